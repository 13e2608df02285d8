// An excerpt of the log: neighbouring rows that match a filter. It grows at one edge, and then shrinks at the other.
//
//     … older ◀── [ #41  #42  expiry  #43 ] ──▶ newer …
//
// A row is named by its *point*. Expiries have points but no indexes, and indexes may jump, so nothing here counts.

import { ask, lines } from "./api.js";
import { isReplay } from "./clock.js";

/**
 * A line of /v1/log: a command, or the expiries of one logged time.
 * @typedef {object} Row
 * @property {string} point
 * @property {number} index
 * @property {string} time
 * @property {string} action
 * @property {string} text
 * @property {"done" | "refused" | "expired"} result
 * @property {number} changes
 * @property {number} [revision]
 * @property {string} [key]
 * @property {string} [by]
 * @property {string} [client]
 * @property {string} [reason]
 */

/** @typedef {{prefix?: string, by?: string, result?: string}} Filter */
/** @typedef {"older" | "newer"} Side */

/**
 * Where an excerpt goes on.
 * @typedef {object} Edge
 * @property {string | null} point The rows beyond it are not loaded; null is the end of the log.
 * @property {boolean} [isEnd] Whether there are no more rows.
 * @property {boolean} [isSearching] Whether a response had no rows, and the next is awaited.
 * @property {Promise<Row[]>} [loading]
 * @property {Error} [problem]
 */

/** The point before the first command. */
export const BEGINNING = "0";

/** The number of rows in a response. A cluster replays from a checkpoint for each, so it is asked less often. */
const REPLAY_PAGE = 200;
const CLUSTER_PAGE = 1000;
/** The most rows that are kept. */
const MAX_ROWS = 5000;

export class Excerpt {
  /**
   * @param {Filter} filter
   * @param {AbortSignal} signal
   * @param {() => void} onchange Called after each response.
   */
  constructor(filter, signal, onchange) {
    this.filter = filter;
    this.signal = signal;
    this.onchange = onchange;
    /** The oldest comes first. @type {Row[]} */
    this.rows = [];
    /** @type {Record<Side, Edge>} */
    this.edges = { older: { point: null }, newer: { point: null, isEnd: true } };
    /** The first index that is kept, once it is known that earlier ones are not. @type {number | undefined} */
    this.oldest = undefined;
  }

  /**
   * Loads the first rows. Returns that of the point, or else the nearest one.
   * @param {string | null} point Null is the end of the log.
   * @returns {Promise<Row | undefined>}
   */
  async begin(point) {
    if (point !== null) {
      // Both bounds of a request are exclusive, so the row of a point is the one after its predecessor.
      const after = point === BEGINNING ? BEGINNING : await this.predecessor(point);
      this.edges = { older: { point }, newer: { point: after } };
      const [first] = await this.extend("newer");
      if (first) return first;
    }
    await this.extend("older");
    return this.rows.at(-1);
  }

  /**
   * Searches until there are more rows on a side, or the log ends. Returns them.
   * @param {Side} side
   * @returns {Promise<Row[]>}
   */
  async extend(side) {
    const edge = this.edges[side];
    if (edge.isEnd || edge.problem || this.signal.aborted) return [];
    edge.loading ??= this.search(side, edge);
    return edge.loading;
  }

  /** Lets the excerpt grow beyond what was the end of the log. */
  reopen() {
    this.edges.newer = { point: this.rows.at(-1)?.point ?? BEGINNING };
  }

  /**
   * @param {Side} side
   * @param {Edge} edge
   * @returns {Promise<Row[]>}
   */
  async search(side, edge) {
    let rows = [];
    try {
      while (rows.length === 0 && !edge.isEnd) {
        const bound = { [side === "older" ? "before" : "after"]: edge.point };
        const page = await this.read({ ...this.filter, ...bound, limit: isReplay() ? REPLAY_PAGE : CLUSTER_PAGE });
        // The excerpt has shrunk on this side meanwhile.
        if (this.edges[side] !== edge) return [];

        rows = page.rows;
        edge.point = page.next;
        edge.isEnd = page.next === undefined;
        edge.isSearching = rows.length === 0 && !edge.isEnd;
        this.oldest = page.oldest ?? this.oldest;
        if (edge.isSearching) this.onchange();
      }
      this.add(side, rows);
    } catch (error) {
      if (this.signal.aborted) return [];
      edge.problem = error;
      edge.isSearching = false;
    }
    edge.loading = undefined;
    this.onchange();
    return rows;
  }

  /**
   * @param {Side} side
   * @param {Row[]} rows The nearest comes first.
   */
  add(side, rows) {
    const all = side === "older" ? [...rows.toReversed(), ...this.rows] : [...this.rows, ...rows];
    if (all.length <= MAX_ROWS) {
      this.rows = all;
    } else if (side === "older") {
      this.rows = all.slice(0, MAX_ROWS);
      this.edges.newer = { point: this.rows.at(-1).point };
    } else {
      this.rows = all.slice(-MAX_ROWS);
      this.edges.older = { point: this.rows[0].point };
    }
  }

  /**
   * Returns the point before another one, whatever the filter.
   * @param {string} point
   * @returns {Promise<string>}
   */
  async predecessor(point) {
    let before = point;
    while (before !== undefined) {
      const { rows, next } = await this.read({ before, limit: 1 });
      if (rows.length > 0) return rows[0].point;
      before = next;
    }
    return BEGINNING;
  }

  /**
   * @param {object} fields
   * @returns {Promise<{rows: Row[], next?: string, oldest?: number}>}
   */
  async read(fields) {
    const rows = await lines(await ask("GET", "/v1/log", fields, this.signal));
    const last = rows.pop();
    if (!last?.next && !last?.end) throw new Error(last?.error ?? "The response is incomplete.");
    return { rows, next: last.next, oldest: last.oldest };
  }
}
