// The latest changes of all keys or of a directory, up to the point in time that is shown.

import { ask, inPath, lines, restart } from "./api.js";
import { byId, el, faint, fill, keyLink, peek } from "./dom.js";
import { isIn, isSystem, what, when } from "./events.js";
import { ALL, isReadable } from "./keys.js";
import { gapLine, isGap, joinGaps } from "./mirror.js";

/** The number of listed changes, and of those that are searched for them. */
const [LISTED, READ] = [60, 200];

export class Activity {
  constructor(go) {
    this.go = go;
    /** The first and the last index of the span; null is unlimited. @type {number | null} */
    this.from = null;
    /** @type {number | null} */
    this.to = null;
    this.scope = ALL;
    /** Whether there were changes since the last load. */
    this.isStale = true;
    this.list = byId("events");
    this.action = /** @type {HTMLSelectElement} */ (byId("action"));
    this.action.addEventListener("change", () => this.load());
  }

  /** Shows the changes in a directory up to a point in time, or those between two. */
  show({ at, from }, scope) {
    const [older, newer] = from === null ? [null, at] : [Math.min(from, at ?? Infinity), at === null ? null : Math.max(from, at)];
    const isSame = !this.isStale && older === this.from && newer === this.to && scope === this.scope;
    [this.from, this.to, this.scope] = [older, newer, scope];
    const end = newer === null ? "now" : `#${newer}`;
    const span = older !== null ? `#${older} to ${end}` : newer === null ? "" : `up to ${end}`;
    byId("span").textContent = scope === ALL ? span : `in ${scope} ${span}`.trim();
    /** @type {HTMLElement} */ (this.action.querySelector("[value=SYSTEM]")).hidden = !isReadable("/_etcd");
    if (!isSame) this.load();
  }

  /** Reloads the list if there were changes since; the past does not change. */
  renew() {
    if (this.isStale && this.to === null) this.load();
  }

  async load() {
    const signal = restart(this);
    this.isStale = false;
    const [from, to, action] = [this.from, this.to, this.action.value];
    const isSystemShown = action === "SYSTEM";
    const isWanted = (event) => isSystem(event.key) === isSystemShown && (isSystemShown || !action || event.action === action);
    try {
      const fields = { recursive: true, reverse: true, limit: READ, from: from === null ? null : from + 1, to };
      const path = isSystemShown ? "/v1/history/_etcd" : `/v1/history${inPath(this.scope)}`;
      const isEmpty = from !== null && from === to;
      const events = isEmpty ? [] : (await lines(await ask("GET", path, fields, signal))).filter((event) => !event.error);
      const wanted = joinGaps(events.filter((event) => isIn(event, to) && (isGap(event) || isWanted(event))));
      const nothing = events.length < READ ? "No changes." : `None of the last ${READ} changes.`;
      fill(this.list, wanted.slice(0, LISTED).map((event) => this.event(event)), wanted.every(isGap) ? faint("li", nothing) : null);
    } catch (error) {
      if (error.name === "AbortError") return;
      this.isStale = true;
      fill(this.list, el("li.bad", error.message));
    }
  }

  event(event) {
    if (isGap(event)) return el("li", gapLine(event));
    const { key, value, index } = event;
    return el("li",
      el("div.line", keyLink(key, this.go),
        faint("span", `#${index}`)),
      el("div.value.key", what(event), " ", peek(value, 120)),
      faint("div", when(event)));
  }
}
