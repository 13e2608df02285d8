// The key tree. Only visible rows are rendered, and children are loaded on demand.

import { isLimited } from "./account.js";
import { restart } from "./api.js";
import { el, fill, peek, shown, throttled, whileLoading } from "./dom.js";
import { isSystem } from "./events.js";
import { ALL, ancestors, children, isReadable, listedIn, matches, name } from "./keys.js";

const ROW = 28;
/** The number of children that are loaded at a time. */
const PART = 300;
/** How long a changed key is highlighted, in milliseconds. */
const FRESH = 2000;
/** The number of characters of a value that are shown beside its key. */
const PEEK = 120;

const nodeOf = ({ key, dir = false, value = undefined, erased = undefined }, level) => ({ key, dir, value, erased, level, open: false, children: [], next: "" });
const root = () => ({ ...nodeOf({ key: ALL, dir: true }, 0), open: true });

export class Tree {
  constructor(element, choose) {
    this.element = element;
    this.choose = choose;
    this.root = root();
    /** The keys that have changed since the last refresh; null if they are unknown. */
    this.changed = [];
    this.isRefreshing = false;
    this.at = null;
    this.search = "";
    this.scope = ALL;
    this.stop = new AbortController();
    this.space = el("div.rows", { role: "presentation" });
    this.fresh = new Map();
    element.append(this.space);
    element.addEventListener("scroll", () => this.draw(), { passive: true });
    element.addEventListener("keydown", (event) => this.press(event));
    new ResizeObserver(() => this.draw()).observe(element);
  }

  /** Shows the keys at a point in time, or now if it is null; with `search`, only those in `scope` that contain it. */
  async show(at, search, scope) {
    const before = this.root;
    [this.at, this.search, this.scope, this.root] = [at, search, scope, root()];
    restart(this);
    const open = [...walk(before)].filter((node) => node.open && node.key !== ALL);
    await this.load(this.root);
    // Keep directories open that still exist.
    for (const { key } of open) {
      const node = [...walk(this.root)].find((found) => found.key === key && found.dir);
      if (node) await this.open(node);
    }
    this.draw();
  }

  /** Loads the next children of a directory. */
  async load(node) {
    if (node.next === null || node.loading) return;
    node.loading = true;
    const fields = { limit: PART, start: node.next, at: this.at };
    try {
      const { signal } = this.stop;
      const request = this.search ? matches(this.scope, this.search, fields, signal) : children(node.key, fields, signal);
      const { found, next } = await whileLoading(this.element, request);
      node.children.push(...found.map((child) => nodeOf(child, node.level + 1)));
      node.next = next;
      this.problem = null;
    } catch (error) {
      if (error.name === "AbortError") return;
      // The state of the loaded children is no longer kept, so the directory is read again.
      const isOutdated = error.status === 410 && this.at === null && node.children.length > 0;
      if (isOutdated) node.children = [];
      node.next = isOutdated ? "" : null;
      // Before the first key was set, there is no root.
      this.problem = error.status === 404 || isOutdated ? null : error.message;
    } finally {
      node.loading = false;
    }
    this.rows = null;
    this.draw();
  }

  async open(node) {
    node.open = true;
    this.rows = null;
    if (node.children.length === 0) await this.load(node);
    this.draw();
  }

  close(node) {
    node.open = false;
    this.rows = null;
    this.draw();
  }

  /** Opens the parents of a key, and scrolls to it. With `opens`, it opens the key too. */
  async reveal(key, opens = false) {
    this.chosen = key;
    let node = this.root;
    const parents = ancestors(key).filter((above) => above !== ALL && above !== "/" && isReadable(above));
    if (opens) parents.push(key);
    for (const path of this.search ? [] : parents) {
      node = node.children.find((child) => child.key === path);
      if (!node?.dir) break;
      if (!node.open) await this.open(node);
    }
    const at = this.flat().findIndex((row) => row.key === key);
    const [top, height] = [this.element.scrollTop, this.element.clientHeight];
    if (at >= 0 && (at * ROW < top || (at + 1) * ROW > top + height)) {
      this.element.scrollTop = at * ROW - height / 2;
    }
    this.draw();
  }

  /** Reloads the directories of changed keys, or all open ones if `keys` is null. */
  async refresh(keys) {
    this.changed = keys === null || this.changed === null ? null : [...(this.changed ?? []), ...keys];
    if (this.isRefreshing) return;
    this.isRefreshing = true;
    try {
      while (this.changed === null || this.changed.length > 0) {
        const changed = this.changed;
        this.changed = [];
        await throttled(() => this.reread(changed));
      }
    } finally {
      this.isRefreshing = false;
    }
  }

  async reread(keys) {
    if (this.at || this.search) return;
    const now = Date.now();
    for (const [key, at] of this.fresh) if (now - at > FRESH) this.fresh.delete(key);
    for (const key of keys ?? []) this.fresh.set(key, now);
    const above = new Set(keys?.flatMap((key) => ancestors(key)));
    for (const node of [...walk(this.root)].filter((found) => found.open && (keys === null || above.has(found.key)))) {
      const seen = Math.max(node.children.length, PART);
      // Very large directories are not reloaded.
      if (seen > 5 * PART || node.loading) continue;
      const listed = await children(node.key, { at: null, limit: seen }).catch(() => null);
      if (!listed) continue;
      const known = new Map(node.children.map((child) => [child.key, child]));
      node.children = listed.found.map((child) => {
        const before = known.get(child.key);
        return before?.dir === child.dir ? Object.assign(before, { value: child.value, erased: child.erased }) : nodeOf(child, node.level + 1);
      });
      node.next = listed.next;
    }
    this.rows = null;
    this.draw();
    setTimeout(() => this.draw(), FRESH + 100);
  }

  /** Returns all rows, visible or not. The system keys come last, and are found only by their path. */
  flat() {
    if (this.rows) return this.rows;
    const rows = [];
    const add = (node, children = node.children) => {
      for (const child of children) {
        rows.push(child);
        if (child.open) add(child);
      }
      if (node.next !== null) rows.push({ more: node, key: null, level: node.level + 1 });
    };
    const isFolded = (child) => isSystem(child.key) && !this.search.toLowerCase().includes("_etcd");
    add(this.root, this.root.children.filter((child) => !isFolded(child)));
    this.isEmpty = rows.length === 0;
    if (!this.search) add({ next: null }, this.root.children.filter(isFolded));
    this.rows = rows;
    return rows;
  }

  draw() {
    const rows = this.flat();
    const [top, height] = [this.element.scrollTop, this.element.clientHeight];
    const first = Math.max(0, Math.floor(top / ROW) - 8);
    const last = Math.min(rows.length, Math.ceil((top + height) / ROW) + 8);
    this.space.style.height = `${rows.length * ROW}px`;
    fill(this.space, rows.slice(first, last).map((node, at) => this.row(node, first + at, rows.length)));
    if (this.isEmpty) {
      const nothing = this.search ? `No key or value contains “${this.search}”.` : this.at === null ? "No keys yet." : "There were no keys.";
      this.space.append(el("p.faint.nothing", this.problem ?? nothing));
    }
    const chosen = this.space.querySelector("[aria-selected=true]");
    if (chosen) this.element.setAttribute("aria-activedescendant", chosen.id);
    else this.element.removeAttribute("aria-activedescendant");
  }

  row(node, at, count) {
    if (node.more) {
      this.load(node.more);
      return place(el("div.row.faint", { role: "presentation" }, "…"), at, node.level);
    }
    const isFresh = Date.now() - (this.fresh.get(node.key) ?? 0) < FRESH;
    const label = this.search || (isLimited() && node.level === 1) ? node.key : node.key === "/_etcd" ? "System keys" : name(node.key) || node.key;
    // Otherwise `/a` and `a` would look the same.
    const hasSlash = node.level === 1 && node.key === `/${label}`;
    const row = el("div", {
      id: `row-${at}`, className: `row${isFresh ? " fresh" : ""}${node.key === "/_etcd" ? " system" : ""}`, role: "treeitem",
      "aria-level": node.level, "aria-selected": String(node.key === this.chosen),
      "aria-posinset": at + 1, "aria-setsize": count,
      onclick: () => this.pick(node, true),
    },
    el("span.mark", { ariaHidden: "true" }, node.dir ? (node.open ? "▾" : "▸") : "·"),
    el("span", { className: `name key${hasSlash ? " slash" : ""}` }, el("span", { dir: "ltr" }, shown(label, 200))),
    node.value === undefined && !node.erased ? null : el("span.value.key", node.value === "" ? "" : peek(node, PEEK)));
    if (node.dir) row.setAttribute("aria-expanded", String(node.open));
    return place(row, at, node.level);
  }

  pick(node, toggles = false) {
    this.chosen = node.key;
    if (node.dir && toggles) node.open ? this.close(node) : this.open(node);
    this.draw();
    this.choose(node.key);
  }

  press(event) {
    const rows = this.flat().filter((row) => !row.more);
    const at = rows.findIndex((row) => row.key === this.chosen);
    const node = rows[at];
    const go = (to) => {
      const next = rows[Math.min(Math.max(to, 0), rows.length - 1)];
      if (next) { this.pick(next); this.reveal(next.key); }
    };
    const page = Math.floor(this.element.clientHeight / ROW);
    const moves = { ArrowDown: at + 1, ArrowUp: at - 1, PageDown: at + page, PageUp: at - page, Home: 0, End: rows.length };
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    if (event.key in moves) go(moves[event.key]);
    else if (event.key === "Enter" && node) this.pick(node, true);
    else if (event.key === "ArrowRight" && node?.dir) node.open ? go(at + 1) : this.open(node);
    else if (event.key === "ArrowLeft" && node) {
      if (node.open) this.close(node);
      else go(rows.findIndex((row) => row.key === listedIn(node.key)));
    } else return;
    event.preventDefault();
  }
}

function place(row, at, level) {
  row.style.top = `${at * ROW}px`;
  row.style.paddingLeft = `${4 + Math.min(level - 1, 24) * 14}px`;
  return row;
}

function* walk(node) {
  yield node;
  for (const child of node.children) if (child.dir) yield* walk(child);
}
