// The children of a directory, with their values and latest changes.

import { button, el, faint, grid, head, peek, shown } from "./dom.js";
import { isSystem } from "./events.js";
import { ALL, name } from "./keys.js";
import { Latest } from "./latest.js";

/** The number of children that are listed at first, and added at a time. */
const PART = 100;
/** The number of characters of a value that are shown. */
const PEEK = 300;

export class Directory {
  /** Calls `go` to change the view, `renew` to load it again, and `create` with the beginning of a new key. */
  constructor({ go, renew }) {
    this.go = go;
    this.renew = renew;
    this.latest = new Latest();
    this.key = ALL;
    this.count = PART;
  }

  /** Begins with the first children of a directory. */
  select(key) {
    if (this.key === key) return;
    [this.key, this.count] = [key, PART];
  }

  /** Renders the listed children at a point in time. `next` is set if there are more. */
  list(found, at, next, signal) {
    const children = found.filter((child) => isSystem(this.key) || !isSystem(child.key));
    const cells = new Map();
    const rows = children.map((child) => this.row(child, cells));
    this.latest.fill(this.key, at, cells, signal);
    const more = () => {
      // The button may disappear, and the new rows follow this one.
      rows.at(-1)?.querySelector("button").focus();
      this.count += 4 * PART;
      this.renew();
    };
    return [
      children.length === 0 ? el("p.faint", { id: "empty" }, at === null ? "This directory is empty." : "There were no keys.")
        : el("table.list", { id: "children", ...grid(`keys ${this.key}`, "Keys") },
          head("Key", "Value", "Last change"), el("tbody", rows)),
      next === null ? null : el("p", button({ id: "more", onclick: more }, "Show more"),
        faint("span", ` ${children.length.toLocaleString()} are listed. Search finds the others.`)),
    ];
  }

  row({ key, dir, value, erased }, cells) {
    const cell = el("td");
    cells.set(key, cell);
    const label = this.key === ALL ? key : name(key) || key;
    return el("tr", { "data-row": key },
      el("td.key", button({ className: "plain key", onclick: () => this.go({ key }) }, shown(label, 200), dir ? "/" : "")),
      el("td.value.key", value === undefined && !erased ? faint("span", "directory") : peek({ value, erased }, PEEK)), cell);
  }
}
