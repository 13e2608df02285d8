// The view of the log: its commands, and below them the selected one, on a replay with the projections after it.
//
// A replay is read from its beginning, so its oldest command is at the top. A cluster has its newest one there.
// Unlike the other views, this one keeps its elements while its options change, and the URL follows it.

import { account } from "./account.js";
import { restart } from "./api.js";
import { isReplay } from "./clock.js";
import { isExpiry, renderInFull } from "./command.js";
import { Commands } from "./commands.js";
import { button, copy, el, failure, fill, heading, notify, plain, whileLoading } from "./dom.js";
import { BEGINNING, Excerpt } from "./excerpt.js";
import { FilterForm } from "./filter.js";
import { ALL } from "./keys.js";
import { Projections } from "./projections.js";
import { undoCommand, undoExpiry } from "./revert.js";
import { askForPoint, resolve } from "./when.js";

/** @typedef {import("./excerpt.js").Row} Row */

/** While a key is held down, the URL and the projections follow at this interval, in milliseconds. */
const FOLLOW_MS = 100;

export class Log {
  /**
   * @param {HTMLElement} parent
   * @param {(change: object) => unknown} go
   */
  constructor(parent, go) {
    this.parent = parent;
    this.go = go;
    this.isShown = false;
    /** The point in the URL. @type {string | null} */
    this.linked = null;
    /** @type {Excerpt | null} */
    this.excerpt = null;
    /** Whether the selection has moved since the URL followed it, and the timer for the next time. */
    this.isMoved = false;
    this.following = null;

    this.filter = new FilterForm(() => this.open(this.linked));
    this.list = new Commands({
      select: (row) => this.select(row),
      approach: (end) => this.excerpt?.extend((end === "top") === isReplay() ? "older" : "newer"),
      undo: isReplay() ? null : (row) => this.undo(row),
    });
    this.projections = isReplay() ? new Projections(go) : null;
    this.newest = button({ id: "newest", onclick: () => this.jump(null) }, "Newest");
    this.status = el("div", { id: "log-status", role: "status" });
    this.point = el("div", { id: "point" });
    this.element = el("div", { id: "log" },
      el("div.title", heading("Log"), this.filter.element, this.toolbar()),
      el("div.frame", this.list.element, this.status),
      this.point,
      this.projections?.element);
    document.addEventListener("keydown", (event) => this.press(event));
  }

  /**
   * Shows what the options of a URL say.
   * @param {import("./excerpt.js").Filter & {point?: string}} options
   */
  async show({ point = null, ...filter }) {
    if (!isReplay() && !account.root) {
      this.hide();
      const problem = el("p.problem", `${account.user} may not see the log. That needs the role root.`);
      fill(this.parent, el("div.title", heading("Log")), problem);
      this.parent.ariaBusy = "false";
      return;
    }
    if (this.isShown && point === this.linked && this.filter.equals(filter)) return;

    if (!this.isShown) fill(this.parent, this.element);
    this.isShown = true;
    this.linked = point;
    this.filter.set(filter);
    await this.load(point);
  }

  /** Stops loading, since another view takes the element. */
  hide() {
    this.isShown = false;
    this.isMoved = false;
    this.filter.cancel();
    restart(this);
  }

  /**
   * Says whether the cluster has commands that are newer than the list.
   * @param {boolean} isStale
   */
  markStale(isStale) {
    this.newest.classList.toggle("main", isStale);
    this.newest.title = isStale ? "There are newer commands" : "";
  }

  /**
   * Selects the previous command with -1, and the next one with 1.
   * @param {number} by
   */
  step(by) {
    this.move(isReplay() ? by : -by);
  }

  /** Asks for an index or a time, and selects the last command up to it. */
  async askForCommand() {
    const texts = await askForPoint();
    if (!texts) return;
    try {
      // The log has a command even where its keys cannot be read.
      const [index] = /^\s*\d+\s*$/.test(texts[0]) ? [texts[0].trim()] : await resolve(texts, ALL);
      if (!this.isShown) return;
      this.list.element.focus();
      await this.open(index === null ? null : String(index));
    } catch (error) {
      notify(error.message);
    }
  }

  /** @returns {HTMLElement} */
  toolbar() {
    const tool = (id, text, onclick, ariaLabel = null) => button({ id, ariaLabel, title: ariaLabel, onclick }, text);
    return el("div.actions", { role: "toolbar", ariaLabel: "Point in the log", "data-list": "point" },
      tool("oldest", "Oldest", () => this.jump(BEGINNING)),
      tool("previous", "◀", () => this.step(-1), "Previous command"),
      tool("next", "▶", () => this.step(1), "Next command"),
      this.newest,
      tool("go-to", "Go to…", () => this.askForCommand()));
  }

  /** @param {KeyboardEvent} event */
  press(event) {
    const target = /** @type {HTMLElement} */ (event.target);
    // The keys also work in a view that was just opened.
    const isForList = this.list.element.contains(target) || target.matches("body, #detail, #heading");
    if (!this.isShown || !isForList || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;

    const actions = {
      ArrowUp: () => this.move(-1),
      ArrowDown: () => this.move(1),
      ArrowLeft: () => this.step(-1),
      ArrowRight: () => this.step(1),
      PageUp: () => this.move(-this.list.pageSize),
      PageDown: () => this.move(this.list.pageSize),
      Home: () => this.jump(isReplay() ? BEGINNING : null),
      End: () => this.jump(isReplay() ? null : BEGINNING),
    };
    if (!Object.hasOwn(actions, event.key)) return;
    event.preventDefault();
    this.list.element.focus({ preventScroll: true });
    actions[event.key]();
  }

  /** @param {number} distance The number of rows downwards. */
  move(distance) {
    const row = this.list.neighbour(distance);
    if (row) this.select(row);
  }

  /**
   * Selects the oldest row or the newest one.
   * @param {string | null} end
   */
  async jump(end) {
    const row = await this.open(end);
    if (row) this.select(row);
  }

  /** @param {Row} row */
  select(row) {
    if (row === this.list.selected && row.point === this.linked) return;
    this.list.select(row);
    this.describe(row);
    this.isMoved = true;
    if (this.following === null) this.follow();
  }

  /** Lets the URL and the projections catch up with the selection. */
  follow() {
    this.following = this.isMoved ? setTimeout(() => this.follow(), FOLLOW_MS) : null;
    if (!this.isMoved) return;
    this.isMoved = false;
    this.link(this.list.selected.point);
    this.projections?.show(this.list.selected);
  }

  /**
   * Writes the filter and a point into the URL.
   * @param {string | null} point
   */
  link(point) {
    this.linked = point;
    const options = Object.entries({ ...this.filter.value, point }).filter(([, value]) => value);
    this.go({ view: "log", options: Object.fromEntries(options) });
  }

  /**
   * Goes to a point, or with null to the end.
   * @param {string | null} point
   * @returns {Promise<Row | undefined>}
   */
  open(point) {
    this.link(point);
    return this.load(point);
  }

  /**
   * Lists the rows around a point, and returns the nearest one.
   * @param {string | null} point
   * @returns {Promise<Row | undefined>}
   */
  async load(point) {
    const signal = restart(this);
    const excerpt = new Excerpt(this.filter.value, signal, () => this.draw(excerpt));
    this.isMoved = false;
    if (point === null) this.markStale(false);

    let row;
    try {
      row = await whileLoading(this.parent, excerpt.begin(point));
    } catch (error) {
      if (!signal.aborted) this.fail(error);
      return undefined;
    }
    if (signal.aborted) return undefined;
    // The user may have selected a row during a long search.
    if (!excerpt.rows.includes(this.list.selected)) this.arrive(row, point);
    return row;
  }

  /**
   * Shows the row to which a point has led.
   * @param {Row | undefined} row
   * @param {string | null} point
   */
  arrive(row, point) {
    const selected = point === null && !isReplay() ? null : (row ?? null);
    this.isMoved = false;
    this.list.select(selected);
    this.describe(selected);
    this.projections?.show(selected);
    if (point === null || selected === null) return;

    if (selected.point !== point && point !== BEGINNING && this.filter.isEmpty) {
      notify(`The log has no #${point}. This is the nearest command.`);
    }
    if (selected.point !== point) this.link(selected.point);
    this.list.center();
    // Only with the rows before it can it be in the middle.
    this.excerpt.extend("older").then((added) => {
      if (added.length > 0 && this.list.selected === selected) this.list.center();
    });
  }

  /** @param {Error} error */
  fail(error) {
    this.excerpt = null;
    this.list.show([]);
    this.arrive(undefined, null);
    fill(this.status, failure(error));
  }

  /** @param {Excerpt} excerpt */
  draw(excerpt) {
    this.excerpt = excerpt;
    fill(this.status, this.notes(excerpt));
    this.list.show(isReplay() ? excerpt.rows : excerpt.rows.toReversed());
  }

  /**
   * Says why the list has no more rows.
   * @param {Excerpt} excerpt
   * @returns {(HTMLElement | null)[]}
   */
  notes({ edges, rows, oldest }) {
    const both = [edges.older, edges.newer];
    const problem = both.find((edge) => edge.problem)?.problem;
    if (problem) return [el("p.bad", problem.message, " ", plain(() => this.open(this.linked), "Try again"))];
    const searching = both.find((edge) => edge.isSearching);
    if (searching) return [el("p", `Searching, now at #${parseInt(searching.point, 10)}…`)];

    const isEmpty = rows.length === 0 && both.every((edge) => edge.isEnd);
    const beginning = isReplay() ? `The recording begins at #${oldest}.` : `Commands before #${oldest} are not kept.`;
    return [
      isEmpty ? el("p", this.filter.isEmpty ? "The log has no commands." : "No command matches.") : null,
      edges.older.isEnd && oldest > 1 ? el("p", beginning) : null,
    ];
  }

  /**
   * Shows a row in full, with its links.
   * @param {Row | null} row
   */
  describe(row) {
    if (row === null) return fill(this.point);

    const name = isExpiry(row) ? `Expiry after #${row.index}` : `Command #${row.index}`;
    // An index names the state before the expiries that follow its command.
    const showKeys = plain(() => this.go({ key: ALL, at: row.index }), `Keys ${isExpiry(row) ? "before" : "after"} it`);
    const copyLink = plain(() => {
      this.link(row.point);
      copy(location.href);
    }, "Copy link");
    fill(this.point, el("h2", name), renderInFull(row), el("p.links", showKeys, copyLink));
  }

  /**
   * Shows the plan for undoing a row. Afterwards, the list also has the command that did it.
   * @param {Row} row
   */
  async undo(row) {
    const { excerpt } = this;
    await (isExpiry(row) ? undoExpiry(row) : undoCommand(row.index));
    if (this.excerpt !== excerpt || !excerpt.edges.newer.isEnd) return;

    const wasAtTop = this.list.firstVisible === 0;
    excerpt.reopen();
    await excerpt.extend("newer");
    this.markStale(false);
    if (wasAtTop) this.list.element.scrollTop = 0;
    this.list.reveal();
  }
}
