// Lists, tables and toolbars that are one stop for Tab. Arrow keys, Home and End move within them.
//
// This is the "roving tabindex" of the WAI-ARIA practices. Such an element has its name in `data-list`, and a row may
// have its name in `data-row`. By these names, a position is found again after the list was rendered again.

/** @typedef {{list: string, row: string | null, number: number, column: number}} Position */

const LIST = "[data-list]";
const ROW = "tr, li";
const CONTROL = "button, input, summary, a[href], pre";
/** The cells of a table are stops too, so that a screen reader reads them. */
const STOP = `${CONTROL}, tbody td:not(:has(${CONTROL}))`;
const UNREACHABLE = ":disabled, [hidden], details:not([open]) > :not(summary) *";

/** The number of rows by which Page Up and Page Down move. */
const PAGE = 10;
/** The number of lists whose positions are kept. Each visited directory is one. */
const MAX_REMEMBERED = 100;

/** The stop that had the focus last, for each list. @type {WeakMap<Element, HTMLElement>} */
const lastStops = new WeakMap();
/** The same by the name of the list, which outlasts its element. @type {Map<string, Position>} */
const lastPositions = new Map();

/** Makes all lists work, including those that are rendered later. */
export function manageLists() {
  document.addEventListener("keydown", move);
  document.addEventListener("focusin", ({ target }) => remember(/** @type {HTMLElement} */ (target)));

  const observer = new MutationObserver((records) => {
    for (const list of all(document, LIST)) {
      if (records.some(({ target }) => list.contains(target) || target.contains(list))) chooseTabStop(list);
    }
  });
  observer.observe(document.body, { subtree: true, childList: true, attributeFilter: ["disabled", "hidden", "open"] });
}

/**
 * Returns where an element is in its list; null if it is no stop of one.
 * @param {HTMLElement} element
 * @returns {Position | null}
 */
export function positionOf(element) {
  const list = listOf(element);
  if (list === null) return null;

  const rows = rowsOf(list);
  const number = rows.findIndex((stops) => stops.includes(element));
  if (number < 0) return null;
  return { list: list.dataset.list, row: rowName(element), number, column: rows[number].indexOf(element) };
}

/**
 * Returns the stop at a position, or the nearest one if its row is gone.
 * @param {Position} position
 * @param {Element} region
 * @returns {HTMLElement | undefined}
 */
export function stopAt(position, region) {
  const list = all(region, LIST).find(({ dataset }) => dataset.list === position.list);
  if (!list) return undefined;

  const rows = rowsOf(list);
  const row = namedRow(rows, position.row) ?? nearest(rows, position.number);
  return row && nearest(row, position.column);
}

/** @param {HTMLElement} element */
function remember(element) {
  const position = positionOf(element);
  if (position === null) return;

  lastStops.set(listOf(element), element);
  lastPositions.delete(position.list);
  lastPositions.set(position.list, position);
  if (lastPositions.size > MAX_REMEMBERED) lastPositions.delete(lastPositions.keys().next().value);
  chooseTabStop(listOf(element));
}

/**
 * Lets Tab reach only one stop of a list: the last one that had the focus, or else the first.
 * @param {HTMLElement} list
 */
function chooseTabStop(list) {
  const rows = rowsOf(list);
  const stops = rows.flat();
  let chosen = lastStops.get(list);
  if (!stops.includes(chosen)) {
    const position = lastPositions.get(list.dataset.list);
    const row = position && namedRow(rows, position.row);
    chosen = row ? nearest(row, position.column) : stops[0];
  }

  for (const stop of all(list, STOP)) {
    const index = stop === chosen ? "0" : "-1";
    if (stop.getAttribute("tabindex") !== index) stop.setAttribute("tabindex", index);
  }
}

/** @param {KeyboardEvent} event */
function move(event) {
  const from = /** @type {HTMLElement} */ (event.target);
  const list = listOf(from);
  if (list === null || event.defaultPrevented || event.altKey || event.metaKey || event.shiftKey) return;
  // A long text needs the vertical keys to scroll.
  if (from.matches("pre") && from.scrollHeight > from.clientHeight && !["ArrowLeft", "ArrowRight"].includes(event.key)) return;

  // A narrow window hides some columns.
  const rows = rowsOf(list).map((stops) => stops.filter((stop) => stop.checkVisibility()));
  const number = rows.findIndex((stops) => stops.includes(from));
  if (number < 0) return;

  const column = rows[number].indexOf(from);
  const isToolbar = from.closest(ROW) === null;
  const to = isToolbar ? inToolbar(event.key, rows[0], column) : inRows(event.key, rows, number, column);
  if (!to) return;
  event.preventDefault();
  to.focus();
}

/**
 * Returns the stop to which a key leads in a single row.
 * @param {string} key
 * @param {HTMLElement[]} stops
 * @param {number} column
 * @returns {HTMLElement | undefined}
 */
function inToolbar(key, stops, column) {
  const columns = { ArrowLeft: column - 1, ArrowRight: column + 1, Home: 0, End: Infinity };
  return key in columns ? nearest(stops, columns[key]) : undefined;
}

/**
 * Returns the stop to which a key leads in a list or a table.
 * @param {string} key
 * @param {HTMLElement[][]} rows
 * @param {number} number
 * @param {number} column
 * @returns {HTMLElement | undefined}
 */
function inRows(key, rows, number, column) {
  const numbers = { ArrowUp: number - 1, ArrowDown: number + 1, PageUp: number - PAGE, PageDown: number + PAGE, Home: 0, End: Infinity };
  if (key in numbers) return nearest(nearest(rows, numbers[key]), column);
  return inToolbar(key, rows[number], column);
}

/**
 * Returns the stops of a list, row by row.
 * @param {HTMLElement} list
 * @returns {HTMLElement[][]}
 */
function rowsOf(list) {
  const rows = new Map();
  for (const stop of all(list, STOP)) {
    if (stop.matches(UNREACHABLE)) continue;
    const row = stop.closest(ROW);
    if (!rows.has(row)) rows.set(row, []);
    rows.get(row).push(stop);
  }
  return [...rows.values()];
}

/** @type {(rows: HTMLElement[][], name: string | null) => HTMLElement[] | undefined} */
const namedRow = (rows, name) => (name === null ? undefined : rows.find(([first]) => rowName(first) === name));

/** @type {(stop: HTMLElement) => string | null} */
const rowName = (stop) => stop.closest(ROW)?.getAttribute("data-row") ?? null;

/** @type {(element: Element) => HTMLElement | null} */
const listOf = (element) => element.closest(LIST);

/** @type {<T>(items: T[], index: number) => T | undefined} */
const nearest = (items, index) => items[Math.min(Math.max(index, 0), items.length - 1)];

/** @type {(parent: ParentNode, selector: string) => HTMLElement[]} */
export const all = (parent, selector) => /** @type {HTMLElement[]} */ ([...parent.querySelectorAll(selector)]);
