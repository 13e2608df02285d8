// The latest changes of all keys or of a directory, up to the point in time that is shown.

import { inPath, restart } from "./api.js";
import { byId, el, faint, throttled, whileLoading } from "./dom.js";
import { Entries } from "./entries.js";
import { renderEntry } from "./entry.js";
import { isSystem } from "./events.js";
import { ALL, isReadable } from "./keys.js";
import { gapLine, isGap, joinGaps } from "./mirror.js";

export class Activity {
  constructor(go) {
    this.go = go;
    /** The first and the last index of the span; null is unlimited. @type {number | null} */
    this.from = null;
    /** @type {number | null} */
    this.to = null;
    this.scope = ALL;
    /** Aborts the current load. @type {AbortController | undefined} */
    this.stop = undefined;
    /** Whether there were changes since the last load. */
    this.isStale = true;
    /** The number of loads in progress. */
    this.loads = 0;
    this.entries = new Entries();
    /** The text of each listed entry while it is closed. */
    this.texts = new WeakMap();
    this.list = byId("events");
    this.action = /** @type {HTMLSelectElement} */ (byId("action"));
    this.action.addEventListener("change", () => this.open());
  }

  /** Shows the changes in a directory up to a point in time, or those between two. */
  show({ at, from }, scope) {
    const [older, newer] = from === null ? [null, at] : [Math.min(from, at ?? Infinity), at === null ? null : Math.max(from, at)];
    const isSame = this.stop !== undefined && older === this.from && newer === this.to && scope === this.scope;
    [this.from, this.to, this.scope] = [older, newer, scope];
    const end = newer === null ? "now" : `#${newer}`;
    const span = older !== null ? `#${older} to ${end}` : newer === null ? "" : `up to ${end}`;
    byId("span").textContent = scope === ALL ? span : `in ${scope} ${span}`.trim();
    /** @type {HTMLElement} */ (this.action.querySelector("[value=SYSTEM]")).hidden = !isReadable("/_etcd");
    if (!isSame) this.open();
    else if (this.isStale && this.loads === 0) this.load();
  }

  /** Reloads the list if there were changes since; the past does not change. */
  async renew() {
    if (!this.isStale || this.to !== null || this.loads > 0) return;
    this.loads += 1;
    await throttled(() => this.load());
    this.loads -= 1;
  }

  /** Moves the focus to the list, or to its region while it is empty. */
  focus() {
    /** @type {HTMLElement} */ (this.list.querySelector("[tabindex='0']") ?? byId("activity")).focus();
  }

  /** Loads another span or filter. */
  open() {
    return whileLoading(byId("entries"), this.load(false));
  }

  /** Loads the entries. `isUpdate` means that the span and the filter are those of the listed ones. */
  async load(isUpdate = true) {
    const signal = restart(this);
    this.isStale = false;
    const filter = this.action.value;
    const isSystemShown = filter === "SYSTEM";
    const isWanted = (event) => isSystem(event.key) === isSystemShown && (isSystemShown || !filter || event.action === filter);
    const path = isSystemShown ? "/v1/history/_etcd" : `/v1/history${inPath(this.scope)}`;

    this.loads += 1;
    try {
      const { found, searched, isComplete } = await this.entries.read({ path, from: this.from, to: this.to, filter, isWanted }, signal);
      if (signal.aborted) return;
      const items = joinGaps(found).map((line) => (isGap(line) ? el("li", gapLine(line)) : this.item(line)));
      if (found.every(isGap)) items.push(faint("li", isComplete ? "No changes." : `None in the last ${searched} commands.`));
      this.draw(items, isUpdate);
    } catch (error) {
      if (signal.aborted) return;
      this.isStale = true;
      this.draw([el("li.bad", error.message)], isUpdate);
    } finally {
      this.loads -= 1;
    }
  }

  /** Renders an entry. If it is listed and has not changed, its element stays, and with it the focus and its open list. */
  item(entry) {
    const item = renderEntry(entry, this.go);
    const listed = this.list.querySelector(`:scope > [data-row="${item.dataset.row}"]`);
    if (listed && this.texts.get(listed) === item.textContent) return listed;
    this.texts.set(item, item.textContent);
    return item;
  }

  /** Lists these items, without moving those that stay. */
  draw(items, isUpdate) {
    // On a busy cluster, newer entries would push out the one with the focus within a second.
    const focused = [...this.list.children].find((item) => item.contains(document.activeElement));
    const isPushedOut = focused !== undefined && !items.some((item) => item.dataset.row === focused.getAttribute("data-row"));
    const wanted = isUpdate && isPushedOut ? [...items, focused] : items;

    for (const item of [...this.list.children]) if (!wanted.includes(item)) item.remove();
    for (const [number, item] of wanted.entries()) {
      const present = this.list.children[number] ?? null;
      if (present !== item) this.list.insertBefore(item, present);
    }
  }
}
