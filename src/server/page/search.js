// The results of a search: the keys that contain a text, or whose values do, with that text marked.

import { restart } from "./api.js";
import {
  button, el, failure, faint, fillKeepingFocus, grid, head, heading, isKubernetes, peek, shown, whileLoading,
} from "./dom.js";
import { isSystem } from "./events.js";
import { matches } from "./keys.js";

/** @typedef {{key: string, value?: string, erased?: {index: number}}} Match */
/** The text, point in time and directory. @typedef {{match: string, at: number | null, scope: string}} Query */

/** The number of results that are listed at first, and added at a time. */
const PART = 100;
/** The number of characters of a value that are shown, and how many of them come before the text that was found. */
const EXCERPT = 160;
const LEAD = 40;
/** The number of characters of a key that are shown. */
const MAX_KEY = 500;

export class Results {
  /**
   * @param {HTMLElement} element
   * @param {(change: object) => unknown} go Changes the view.
   */
  constructor(element, go) {
    this.element = element;
    this.go = go;
    this.match = "";
    this.count = PART;
  }

  /**
   * Searches, and shows the results below a `note` about the point in time.
   * @param {Query} query
   * @param {HTMLElement | null} note
   */
  async show(query, note) {
    const signal = restart(this);
    if (query.match !== this.match) this.count = PART;
    this.match = query.match;

    const content = await whileLoading(this.element, read(query, this.count, signal))
      .then(({ found, hasMore }) => this.render(found, hasMore), (error) => [failure(error)]);
    if (signal.aborted) return;
    const refresh = button({ id: "refresh", onclick: () => this.go({}) }, "Refresh");
    const title = el("div.title", heading("Search for “", shown(query.match, 100), "”"), refresh);
    fillKeepingFocus(this.element, title, note, content);
  }

  /** Stops loading, since another view takes the element. */
  hide() {
    restart(this);
  }

  /** Moves the focus to the first result, if there is one. */
  focus() {
    /** @type {HTMLElement | null} */ (this.element.querySelector("#results button"))?.focus();
  }

  /**
   * @param {Match[]} found
   * @param {boolean} hasMore
   * @returns {(HTMLElement | null)[]}
   */
  render(found, hasMore) {
    if (found.length === 0) return [faint("p", "No key or value contains this text.")];

    const rows = found.map((one) => this.row(one));
    const showMore = () => {
      // The button may disappear, and the new rows follow this one.
      rows.at(-1).querySelector("button").focus();
      this.count = found.length + PART;
      this.go({});
    };
    const count = found.length === 1 ? "1 key" : `${found.length.toLocaleString()} keys`;
    return [
      el("p.faint", { role: "status" }, hasMore ? `The first ${count}` : count),
      el("table.list", { id: "results", ...grid("results", "Results") }, head("Key", "Value"), el("tbody", rows)),
      hasMore ? el("p", button({ id: "more", onclick: showMore }, "Show more")) : null,
    ];
  }

  /** @param {Match} found */
  row({ key, value, erased }) {
    const name = marked(key.slice(0, MAX_KEY), this.match);
    const link = button({ className: "plain key", onclick: () => this.go({ key }) }, name);
    return el("tr", { "data-row": key }, el("td.key", link), el("td.key", erased ? peek({ erased }) : excerpt(value, this.match)));
  }
}

/**
 * Reads at least `count` results, unless there are fewer. System keys are found only by their path.
 * @param {Query} query
 * @param {number} count
 * @param {AbortSignal} signal
 * @returns {Promise<{found: Match[], hasMore: boolean}>}
 */
async function read({ match, at, scope }, count, signal) {
  const isSystemWanted = match.toLowerCase().includes("_etcd");
  const found = [];
  let start = "";
  while (start !== null && found.length < count) {
    const part = await matches(scope, match, { at, start, limit: count }, signal).catch((error) => {
      // The directory need not exist.
      if (error.status !== 404) throw error;
      return { found: [], next: null };
    });
    found.push(...part.found.filter(({ key }) => isSystemWanted || !isSystem(key)));
    start = part.next;
  }
  return { found, hasMore: start !== null };
}

/**
 * Renders the part of a value around the text that was found.
 * @param {string | undefined} value
 * @param {string} match
 */
function excerpt(value, match) {
  if (!value || isKubernetes(value)) return peek({ value });
  const start = value.length <= EXCERPT ? 0 : Math.max(0, value.search(patternOf(match)) - LEAD);
  const end = start + EXCERPT;
  return el("span", start > 0 && "…", marked(value.slice(start, end), match), end < value.length && "…");
}

/**
 * Renders a text with each occurrence of another one marked.
 * @param {string} text
 * @param {string} match
 * @returns {Node[]}
 */
function marked(text, match) {
  // The group of the pattern puts each occurrence between the other parts.
  return text.split(patternOf(match)).map((part, at) => (at % 2 === 1 ? el("mark", shown(part)) : shown(part)));
}

/** @param {string} match */
const patternOf = (match) => new RegExp(`(${match.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "iu");
