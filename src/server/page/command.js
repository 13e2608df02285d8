// Renders a row of the log: in the list, and in full for the one that is selected.

import { button, el, faint, shown, time } from "./dom.js";
import { gapOf } from "./mirror.js";

/** @typedef {import("./excerpt.js").Row} Row */

/** Many commands share a second. @type {Intl.DateTimeFormatOptions} */
const PRECISE = { hour: "numeric", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3 };

/** Returns whether a row has expiries. Its index is then that of the command before. @type {(row: Row) => boolean} */
export const isExpiry = (row) => row.result === "expired";

/** @type {(text: string) => HTMLElement} */
export const preciseTime = (text) => time(text, PRECISE);

/**
 * Renders the titles of the columns.
 * @param {boolean} hasUndo
 * @returns {HTMLElement}
 */
export function renderTitles(hasUndo) {
  const title = (name, content) => el(`div.${name}`, { role: "columnheader" }, content);
  return el("div.command.titles", { role: "row" },
    title("index", "Index"), title("time-of", "Time"), title("text", "Command"), title("author", "By"),
    title("outcome", "Result"), hasUndo && title("action", el("span.hidden", "Undo")));
}

/**
 * @param {Row} row
 * @param {((row: Row) => void) | null} undo Null if the list offers none.
 * @returns {HTMLElement}
 */
export function renderRow(row, undo) {
  const cell = (name, ...content) => el(`div.${name}`, { role: "gridcell" }, ...content);
  const canUndo = undo !== null && row.changes > 0 && !gapOf(row.index);
  const ariaLabel = isExpiry(row) ? `Undo the expiry after #${row.index}` : `Undo #${row.index}`;
  const undoButton = canUndo && button({ ariaLabel, onclick: () => undo(row) }, "Undo");
  return el(`div.command.${row.result}`, { id: `point-${row.point}`, role: "row" },
    cell("index", isExpiry(row) ? el("span.hidden", `After #${row.index}`) : `#${row.index}`),
    cell("time-of", preciseTime(row.time)),
    cell("text", text(row)),
    cell("author", shown(row.by ?? row.client ?? "", 200)),
    cell("outcome", el("span.result", row.result), " ", outcome(row)),
    undo !== null && cell("action", undoButton));
}

/**
 * Renders all of a row, which the list may have cut off.
 * @param {Row} row
 * @returns {HTMLElement}
 */
export function renderInFull(row) {
  const author = [row.by && `by ${row.by}`, row.client && `from ${row.client}`].filter(Boolean).join(" ");
  return el(`p.${row.result}`, { id: "selected" },
    text(row), " ", el("span.result", row.result), " ", outcome(row), " ",
    faint("span", "at ", preciseTime(row.time), " ", shown(author, 400)));
}

/**
 * Renders what a command asks for, with its key emphasized.
 * @param {Row} row
 * @returns {HTMLElement}
 */
function text({ text: words, key }) {
  const start = key ? words.indexOf(` ${key}`) + 1 : 0;
  if (start === 0) return el("code", shown(words));

  const end = start + key.length;
  return el("code", shown(words.slice(0, start)), el("b", shown(key)), shown(words.slice(end)));
}

/**
 * Says why a command had no effect, or else how many keys it has changed, if that is not obvious.
 * @param {Row} row
 * @returns {HTMLElement | null}
 */
function outcome({ reason, changes }) {
  if (reason) return el("span.reason", shown(reason, 1000));
  return changes > 1 ? el("span.reason", `${changes.toLocaleString()} keys`) : null;
}
