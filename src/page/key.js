// The selected key: its value at a point in time, its children or its history, and the actions on it.

import { ask, binary, inPath, streamed } from "./api.js";
import { Directory } from "./directory.js";
import { el, fill, shown, time } from "./dom.js";
import { download, Edit } from "./edit.js";
import { before, isSystem } from "./events.js";
import { First } from "./first.js";
import { history, table } from "./history.js";
import { pretty } from "./compare.js";
import { changeTable, command, Writes } from "./writes.js";

/** The number of listed differences. */
const CHANGED = 500;

export class Key {
  /** Calls `go` to change the view: `{ key, at, from }`. The root shows the cluster above its keys. */
  constructor(element, cluster, go) {
    this.element = element;
    this.cluster = cluster;
    this.go = go;
    /** The value that is being edited. @type {Edit | null} */
    this.edit = null;
    /** The number of requests in progress. */
    this.waits = 0;
    this.writes = new Writes({ go, done: () => { this.edit = null; } });
    this.directory = new Directory({ go, renew: () => go({}) });
    this.first = new First((key, value) => this.writes.add(key, value));
    setInterval(() => this.edit?.count(), 1000);
  }

  /** Shows a key at a point in time, and its differences from another one. */
  async show(key, moments) {
    this.waits += 1;
    try {
      return await this.load(key, moments);
    } finally {
      this.waits -= 1;
    }
  }

  async load(key, { at, from }) {
    this.stop?.abort();
    this.stop = new AbortController();
    const { signal } = this.stop;
    const path = `/v1/keys${inPath(key)}`;
    this.directory.select(key);
    let [found, problem, logged, next] = [null, null, null, null];
    try {
      const answer = await ask("GET", path, { at, limit: this.directory.count }, signal);
      found = await answer.json();
      logged = answer.headers.get("x-etcd-time");
      next = answer.headers.get("x-etcd-next");
    } catch (error) {
      if (error.name === "AbortError") return null;
      problem = error;
    }
    const isDirectory = Array.isArray(found) || key === "/";
    const changes = isDirectory ? [] : await history(key, [at, from], signal);
    const changed = from === null || !isDirectory ? null : await this.changed(key, from, at, signal);
    if (signal.aborted) return null;
    const isUnreadable = problem !== null && problem.status !== 404;
    const content = isUnreadable ? [key === "/" && at === null ? this.cluster.element : null]
      : isDirectory ? this.children(key, at, found ?? [], next, signal)
        : [found === null ? this.missing(key, at, changes) : this.file(key, at, found)];
    this.replace(
      el("h1", {}, this.way(key, at)),
      at === null ? null : this.past(key, at, logged, found !== null),
      isUnreadable ? el("p", { className: "bad" }, problem.message) : null,
      changed, ...content,
      table(changes, { at, from }, this.go),
      command("GET", path, { at, raw: binary(found?.value ?? "") && true }),
    );
    return logged;
  }

  /** Replaces the content, and keeps the focus, also if the element was replaced by one with the same id. */
  replace(...content) {
    const focused = this.element.contains(document.activeElement) ? document.activeElement : null;
    fill(this.element, ...content);
    const now = focused?.isConnected ? focused : focused?.id ? document.getElementById(focused.id) : null;
    /** @type {HTMLElement | null} */ (now)?.focus({ preventScroll: true });
  }

  /** Renders the path of a key, with a link for each parent. */
  way(key, at) {
    if (key === "/") return [at === null ? "Cluster" : "All keys"];
    if (key[0] !== "/") return [shown(key, 300)];
    const parts = key.split("/").slice(1);
    const link = (text, to, label = null) => el("button", { type: "button", className: "plain", ariaLabel: label, onclick: () => this.go({ key: to }) }, text);
    return [link("/", "/", "All keys"), ...parts.map((part, number) => {
      const isLast = number === parts.length - 1;
      return [number > 0 ? "/" : "", isLast ? el("span", {}, shown(part, 300)) : link(shown(part, 300), `/${parts.slice(0, number + 1).join("/")}`)];
    })].flat();
  }

  /** Names the point in time that is shown. */
  past(key, at, logged, isThere) {
    return el("div", { className: "then" }, el("span", {}, `State after #${at}`, logged ? [", ", time(logged)] : ""),
      isThere && !isSystem(key) ? el("button", { type: "button", id: "restore", onclick: () => this.writes.restore(key, at) }, "Restore this state…") : null,
      el("button", { type: "button", onclick: () => this.go({ at: null, from: null }) }, "Back to now"));
  }

  /** Renders the value, or the editor with its unsaved changes. */
  file(key, at, found) {
    const isFixed = at !== null || isSystem(key);
    if (isFixed && binary(found.value)) return download(key, at, found.value);
    if (isFixed) return el("pre", { tabIndex: 0, id: "then" }, shown(pretty(found.value)));
    if (this.edit?.key !== key || !this.edit.isTouched) {
      this.edit = new Edit(key, found, { save: (edit) => this.writes.save(edit), remove: (edit) => this.writes.remove(edit) });
    }
    return this.edit.element;
  }

  /** Renders a directory. That of all keys is below the overview of the cluster. */
  children(key, at, found, next, signal) {
    const isNow = at === null && !isSystem(key);
    const isEmpty = !found.some((child) => key !== "/" || !isSystem(child.key));
    const system = el("p", { className: "faint" }, "Machines, users and quotas are in the ",
      el("button", { type: "button", className: "plain", onclick: () => this.go({ key: "/_etcd" }) }, "system keys"), ".");
    if (key === "/" && at === null && isEmpty && next === null) return [this.first.element, this.cluster.element, system];
    const create = () => this.writes.create(key === "/" ? "/" : `${key}/`);
    const remove = () => this.writes.removeDirectory(key, isEmpty);
    const actions = isNow ? el("div", { className: "actions" },
      el("button", { type: "button", onclick: create }, key === "/" ? "New key" : "New key here"),
      key === "/" ? null : el("button", { type: "button", className: "danger", id: "delete", onclick: remove }, "Delete")) : null;
    return [key === "/" && at === null ? this.cluster.element : null,
      el("div", { className: "title" }, el("h2", {}, "Keys"), actions),
      ...this.directory.list(found, at, next, signal), key === "/" ? system : null];
  }

  missing(key, at, changes) {
    const was = changes.find((change) => change.action !== "SET");
    return el("div", {}, el("p", { className: "faint" }, at === null ? "This key does not exist." : "This key did not exist."),
      at === null ? el("p", { className: "actions" },
        was ? el("button", { type: "button", className: "main", onclick: () => this.go({ at: before(was) }) }, "Show the last value") : null,
        el("button", { type: "button", onclick: () => this.writes.create(key, was?.prevValue) }, was ? "Create it again" : "Create it")) : null);
  }

  /** Renders the differences in a subtree between two points in time. */
  async changed(key, one, other, signal) {
    const [from, to] = [Math.min(one, other ?? Infinity), other === null ? null : Math.max(one, other)];
    const fields = { from, to };
    const path = `/v1/diff${inPath(key)}`;
    try {
      const changes = [];
      for await (const change of streamed(await ask("GET", path, fields, signal))) {
        if (isSystem(key) || !isSystem(change.key)) changes.push(change);
        if (changes.length > CHANGED) break;
      }
      const link = (name) => el("button", { type: "button", className: "plain key", onclick: () => this.go({ key: name }) }, shown(name, 200));
      const count = changes.length === 1 ? "1 key" : changes.length > CHANGED ? `more than ${CHANGED} keys` : `${changes.length} keys`;
      return el("div", { id: "changed" }, el("h2", {}, `Compare #${from} with ${to === null ? "now" : `#${to}`}: ${count}`),
        changes.length === 0 ? el("p", { className: "faint" }, "No difference.") : changeTable(changes.slice(0, CHANGED), CHANGED, link), command("GET", path, fields));
    } catch (error) {
      return error.name === "AbortError" ? null : el("p", { className: "bad" }, error.message);
    }
  }
}
