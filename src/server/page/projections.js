// The three projections after a point of a replay: the key tree, the watch ring and the expiry index.

import { ask, binary, restart } from "./api.js";
import { preciseTime } from "./command.js";
import { button, el, failure, faint, fill, keyLink, peek, whileLoading } from "./dom.js";
import { what } from "./events.js";
import { timeLeft } from "./replay.js";

/** @typedef {import("./excerpt.js").Row} Row */
/** @typedef {(name: string) => HTMLElement} Link */

/**
 * @typedef {object} Change
 * @property {number} event
 * @property {number} index
 * @property {string} action
 * @property {string} key
 * @property {string} [value]
 * @property {string} [prevValue]
 * @property {string} [expiration]
 * @property {boolean} [dir]
 * @property {boolean} [erased]
 * @property {boolean} [prevErased]
 */

/**
 * The response of /v1/log/POINT.
 * @typedef {object} Point
 * @property {Row} command
 * @property {{keys: number, changed: number, changes: Change[]}} tree
 * @property {{length: number, capacity: number, events: Change[]}} ring
 * @property {{length: number, next: {key?: string, lease?: string, expiration: string}[]}} expiry
 */

/** The number of characters of a value that are shown in the tree, and in the ring. */
const TREE_PEEK = 300;
const RING_PEEK = 60;

export class Projections {
  /** @param {(change: object) => unknown} go */
  constructor(go) {
    this.go = go;
    this.element = el("div", { id: "projections" });
  }

  /** @param {Row | null} row */
  async show(row) {
    const signal = restart(this);
    if (row === null) return fill(this.element);

    const link = (key) => keyLink(key, () => this.go({ key, at: row.index }));
    const leaseLink = (lease) => {
      const onclick = () => this.go({ view: "leases", options: { lease } });
      return button({ className: "plain key", onclick }, `lease ${lease}`);
    };
    try {
      const request = ask("GET", `/v1/log/${encodeURIComponent(row.point)}`, {}, signal);
      const point = await whileLoading(this.element, request.then((response) => response.json()));
      fill(this.element, keyTree(point, link), watchRing(point, link), expiryIndex(point, link, leaseLink));
      const ring = this.element.querySelector("#watch-ring ol");
      ring?.scrollTo({ top: ring.scrollHeight });
    } catch (error) {
      if (!signal.aborted) fill(this.element, failure(error));
    }
  }
}

/**
 * @param {Point} point
 * @param {Link} link
 * @returns {HTMLElement}
 */
function keyTree({ command, tree }, link) {
  const items = tree.changes.map((change) => el("li",
    el("div.line", link(change.key), what(change), change.dir && faint("span", "directory")),
    side("del", "−", change.prevValue, change.prevErased),
    change.action === "SET" && side("add", "+", change.value, change.erased),
    change.action === "SET" && change.expiration && faint("div", "until ", preciseTime(change.expiration))));
  const unchanged = command.result === "refused" ? "A refused command changes nothing." : "Nothing has changed.";
  const size = `${tree.keys.toLocaleString()} keys and directories`;
  return card("key-tree", "Key tree", size, [...items, ...more(tree.changed - items.length)], unchanged);
}

/**
 * @param {Point} point
 * @param {Link} link
 * @returns {HTMLElement}
 */
function watchRing({ tree, ring }, link) {
  const firstNew = ring.events.length - tree.changed;
  const items = ring.events.map((change, number) => el("li", { className: marked(number >= firstNew) },
    el("span.index", { title: `Event ${change.event}` }, `#${change.index}`), what(change), link(change.key),
    change.action === "SET" && el("code.value", value(change.value, change.erased, RING_PEEK))));
  const size = `${ring.length.toLocaleString()} of ${counted(ring.capacity, "event")}`;
  return card("watch-ring", "Watch ring", size, items, "There are no events yet.");
}

/**
 * @param {Point} point
 * @param {Link} link
 * @param {Link} leaseLink
 * @returns {HTMLElement}
 */
function expiryIndex({ command, tree, expiry }, link, leaseLink) {
  const changed = new Set(tree.changes.map(({ key }) => key));
  const items = expiry.next.map(({ key, lease, expiration }) => el("li", { className: marked(changed.has(key)) },
    key === undefined ? leaseLink(lease) : link(key),
    el("time.left", { dateTime: expiration, title: expiration }, timeLeft(expiration, command.time))));
  const rest = more(expiry.length - items.length);
  return card("expiry-index", "Expiry index", counted(expiry.length, "deadline"), [...items, ...rest], "Nothing expires.");
}

/**
 * @param {string} id
 * @param {string} title
 * @param {string} size
 * @param {HTMLElement[]} items
 * @param {string} otherwise The text if there are no items.
 * @returns {HTMLElement}
 */
function card(id, title, size, items, otherwise) {
  return el("div.projection", { id, role: "group", ariaLabel: title },
    el("div.title", el("h3", title), faint("span", size)),
    items.length > 0 ? el("ol", { "data-list": id }, items) : faint("p", otherwise));
}

/**
 * Renders the value before a change or after it, if there is one.
 * @param {string} kind
 * @param {string} sign
 * @param {string | undefined} text
 * @param {boolean | undefined} isErased
 * @returns {HTMLElement | null}
 */
function side(kind, sign, text, isErased) {
  if (text === undefined && !isErased) return null;
  return el(`div.key.${kind}`, `${sign} `, value(text, isErased, TREE_PEEK));
}

/**
 * @param {string | undefined} text
 * @param {boolean | undefined} isErased
 * @param {number} length The most characters that are shown.
 * @returns {(string | Node)[]}
 */
function value(text, isErased, length) {
  if (isErased) return ["(erased)"];
  if (text === undefined) return [];
  const beginning = peek({ value: text }, length);
  // An element says what the value is, instead of showing it.
  if (beginning instanceof Element) return [beginning];
  return binary(text) ? ["(binary)"] : [beginning, text.length > length ? "…" : ""];
}

/** @type {(isChanged: boolean) => string} */
const marked = (isChanged) => (isChanged ? "line changed" : "line");

/** @type {(count: number) => HTMLElement[]} */
const more = (count) => (count > 0 ? [faint("li", `and ${count.toLocaleString()} more`)] : []);

/** @type {(count: number, noun: string) => string} */
const counted = (count, noun) => `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;
