// The list of the log. Only the visible rows and the selected one are rendered, and the focus stays on the list.

import { preciseTime, renderRow, renderTitles } from "./command.js";
import { el } from "./dom.js";

/** @typedef {import("./excerpt.js").Row} Row */

/**
 * @typedef {object} Handlers
 * @property {(row: Row) => void} select
 * @property {(end: "top" | "bottom") => void} approach Called while few rows are left beyond the visible ones.
 * @property {((row: Row) => void) | null} undo
 */

/** The number of rows that are rendered above the visible ones, and below them. */
const OVERSCAN = 10;
/** More rows are asked for when fewer than these are left. */
const RESERVE = 60;
/** The number of characters that the title of a column needs. */
const MIN_COLUMN = 5;

export class Commands {
  /** @param {Handlers} handlers */
  constructor(handlers) {
    this.handlers = handlers;
    /** From top to bottom. @type {Row[]} */
    this.rows = [];
    /** @type {Row | null} */
    this.selected = null;
    /** @type {Map<Row, HTMLElement>} */
    this.rendered = new Map();
    /** The height of a row, which depends on the width of the window. */
    this.rowHeight = 1;

    this.titles = renderTitles(handlers.undo !== null);
    this.space = el("div.rows", { role: "rowgroup" });
    const attributes = { id: "commands", role: "grid", ariaLabel: "Commands", ariaRowCount: "-1", tabIndex: 0 };
    this.element = el("div", attributes, this.titles, this.space);
    this.element.addEventListener("scroll", () => this.draw(), { passive: true });
    new ResizeObserver(() => this.resize()).observe(this.element);
  }

  /** The number of rows that fit. */
  get pageSize() {
    return Math.max(1, Math.floor(this.height / this.rowHeight));
  }

  get height() {
    return this.element.clientHeight - this.titles.offsetHeight;
  }

  get firstVisible() {
    return Math.floor(this.element.scrollTop / this.rowHeight);
  }

  /**
   * Lists other rows. Those that are visible and stay do not move.
   * @param {Row[]} rows
   */
  show(rows) {
    const { scrollTop } = this.element;
    const before = this.firstVisible;
    const after = rows.indexOf(this.rows[before]);
    this.rows = rows;
    this.fitColumns();
    this.measure();
    this.element.scrollTop = after < 0 ? 0 : scrollTop + (after - before) * this.rowHeight;
    this.draw();
  }

  /**
   * Marks a row, and scrolls to it.
   * @param {Row | null} row
   */
  select(row) {
    this.selected = row;
    this.reveal();
  }

  /**
   * Returns the row that is some rows below the selected one. Without that, it is the first visible one.
   * @param {number} distance
   * @returns {Row | undefined}
   */
  neighbour(distance) {
    const number = this.rows.indexOf(this.selected);
    if (number < 0) return this.rows[this.firstVisible];
    return this.rows[Math.min(Math.max(number + distance, 0), this.rows.length - 1)];
  }

  /** Scrolls as little as it takes to show the selected row. */
  reveal() {
    const number = this.rows.indexOf(this.selected);
    if (number >= 0) {
      const top = number * this.rowHeight;
      const lowest = top + this.rowHeight - this.height;
      this.element.scrollTop = Math.min(Math.max(this.element.scrollTop, lowest), top);
    }
    this.draw();
  }

  /** Scrolls the selected row to the middle. */
  center() {
    this.element.scrollTop = (this.rows.indexOf(this.selected) - Math.floor(this.pageSize / 2)) * this.rowHeight;
    this.draw();
  }

  resize() {
    if (!this.element.isConnected) return;
    const wasNear = Math.abs(this.rows.indexOf(this.selected) - this.firstVisible) <= this.pageSize + OVERSCAN;
    const before = this.rowHeight;
    this.measure();
    if (wasNear || this.rowHeight !== before) this.reveal();
    else this.draw();
  }

  /** Each row is a grid of its own, so the widths of the index and the time are set for all. */
  fitColumns() {
    if (this.rows.length === 0) return;
    const ends = [this.rows[0], this.rows.at(-1)];
    const width = (textOf) => `${Math.max(MIN_COLUMN, ...ends.map((row) => textOf(row).length)) + 1}ch`;
    this.element.style.setProperty("--index", width((row) => `#${row.index}`));
    this.element.style.setProperty("--time", width((row) => preciseTime(row.time).textContent));
  }

  measure() {
    this.rowHeight = parseFloat(getComputedStyle(this.element).getPropertyValue("--row"));
    this.space.style.height = `${this.rows.length * this.rowHeight}px`;
  }

  draw() {
    if (!this.element.isConnected) return;
    const first = this.firstVisible;
    const last = first + this.pageSize;
    const wanted = new Map();
    for (const [number, row] of this.rows.entries()) {
      const isNear = number >= first - OVERSCAN && number <= last + OVERSCAN;
      if (isNear || row === this.selected) wanted.set(row, this.place(row, number));
    }
    this.replace(wanted);

    const active = wanted.get(this.selected);
    if (active) this.element.setAttribute("aria-activedescendant", active.id);
    else this.element.removeAttribute("aria-activedescendant");

    if (first < RESERVE) this.handlers.approach("top");
    if (last + RESERVE >= this.rows.length) this.handlers.approach("bottom");
  }

  /**
   * Returns the element of a row, at its position.
   * @param {Row} row
   * @param {number} number
   * @returns {HTMLElement}
   */
  place(row, number) {
    let element = this.rendered.get(row);
    if (!element) {
      element = renderRow(row, this.handlers.undo);
      element.addEventListener("click", () => this.handlers.select(row));
    }
    element.style.top = `${number * this.rowHeight}px`;
    element.ariaSelected = String(row === this.selected);
    // Tab leads from the list to the button of the selected row.
    element.querySelector("button")?.setAttribute("tabindex", row === this.selected ? "0" : "-1");
    return element;
  }

  /**
   * Renders these rows, without moving those that stay: that would cancel a click, and drop the focus.
   * @param {Map<Row, HTMLElement>} wanted
   */
  replace(wanted) {
    for (const [row, element] of this.rendered) if (!wanted.has(row)) element.remove();
    for (const [number, element] of [...wanted.values()].entries()) {
      const present = this.space.children[number] ?? null;
      if (present !== element) this.space.insertBefore(element, present);
    }
    this.rendered = wanted;
  }
}
