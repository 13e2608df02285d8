// The selected key: its value at a point in time, its children or its history, and the actions on it.

import { account } from "./account.js";
import { ask, binary, inPath, lines, restart, streamed } from "./api.js";
import { isReplay } from "./clock.js";
import { Directory } from "./directory.js";
import { button, el, facts, failure, faint, fillKeepingFocus, heading, isKubernetes, keyLink, notify, plain, shown, time, whileLoading } from "./dom.js";
import { download, Edit } from "./edit.js";
import { before, isSystem } from "./events.js";
import { First } from "./first.js";
import { metadata } from "./gateway.js";
import { history, table } from "./history.js";
import { readable } from "./json.js";
import { ALL, ancestors, below, children, isReadable, name, nextPart, parent } from "./keys.js";
import { decoded, difference } from "./compare.js";
import { leaseId, LEASES } from "./leases.js";
import { firstCopy, isGap, mirror } from "./mirror.js";
import { indexAndRevision } from "./numbers.js";
import { deadline } from "./replay.js";
import { drafts, mayDiscard } from "./unsaved.js";
import { changeTable, command, Writes } from "./writes.js";

/** The number of listed differences. */
const CHANGED = 500;
/** The number of them that are also compared by field or line. Each takes a request; the others have their links. */
const DETAILED = 20;

export class Key {
  /** Calls `go` to change the view: `{ key, at, from }`. The cluster is shown above all keys. */
  constructor(element, cluster, go) {
    this.element = element;
    this.cluster = cluster;
    this.go = go;
    /** The value that is being edited. @type {Edit | null} */
    this.edit = null;
    /** The key whose editor is shown although it has a Secret. @type {string | null} */
    this.unmasked = null;
    /** The number of requests in progress. */
    this.waits = 0;
    this.explanation = indexAndRevision();
    this.writes = new Writes({ go, done: (key) => this.edit?.key === key && this.closeEdit() });
    this.directory = new Directory({ go, renew: () => go({}) });
    this.first = new First((key, value) => this.writes.add(key, value).catch((error) => notify(error.message)));
    setInterval(() => this.edit?.count(), 1000);
  }

  /** Shows a key at a point in time, and its differences from another one. */
  show(key, moments) {
    return whileLoading(this.element, this.update(key, moments));
  }

  /** Does the same without a sign of loading, which would flicker with each live change. */
  async update(key, moments) {
    this.waits += 1;
    try {
      return await this.load(key, moments);
    } finally {
      this.waits -= 1;
    }
  }

  /** Stops loading, since another view takes the element. */
  hide() {
    restart(this);
  }

  async load(key, { at, from }) {
    const signal = restart(this);
    const path = `/v1/keys${inPath(key)}`;
    this.directory.select(key);
    let [found, listed, logged, problem] = [null, null, null, null];
    try {
      ({ found, listed, logged } = await this.read(key, at, signal));
    } catch (error) {
      if (error.name === "AbortError") return null;
      problem = error;
    }
    const [recorded, revisions] = await Promise.all([listed && !found ? [] : history(key, [at, from], signal),
      found && at === null && !isSystem(key) ? this.revisions(key, signal) : null]);
    const changes = recorded.filter((line) => !isGap(line));
    // A key that never had a value may be a directory at the other point in time.
    const isTree = listed !== null || (found === null && changes.every((change) => change.dir));
    const changed = from === null || !isTree ? null : await this.changed(key, from, at, signal);
    if (signal.aborted) return null;
    const isUnreadable = problem !== null && problem.status !== 404;
    const content = isUnreadable ? [key === ALL && at === null ? this.cluster.element : null]
      : problem ? [this.missing(key, at, changes, signal), at === null && this.editOf(key)?.isChanged ? this.edit.element : null]
        : [found && isKubernetes(found.value) ? decoded(found.value) : null, found && this.file(key, at, found), ...(listed ? this.directoryOf(key, at, listed, found !== null, signal) : [])];
    fillKeepingFocus(this.element,
      heading(el("span", { "data-list": "path" }, this.way(key, at))),
      revisions?.matches("dl") ? el("div.counters", revisions, this.explanation) : revisions,
      at === null ? null : this.past(key, at, logged, problem === null),
      isUnreadable ? failure(problem) : null,
      changed, ...content,
      isReplay() && found?.expiration ? deadline(found.expiration, logged) : null,
      table(recorded, { at, from }, this.go),
      command("GET", path, { at, recursive: key === ALL || null, raw: binary(found?.value ?? "") && true }),
    );
    return logged;
  }

  /** Reads the value of a key, and its children. A key of etcd v3 can have both; what it lacks is null. */
  async read(key, at, signal) {
    const path = `/v1/keys${inPath(key)}`;
    const list = () => children(key, { at, limit: this.directory.count }, signal);
    const answer = key === ALL ? null : await ask("GET", path, { at, limit: 1 }, signal);
    const found = await answer?.json();
    if (!found || Array.isArray(found)) {
      const listed = await list();
      return { found: null, listed, logged: listed.logged };
    }
    // The user may have no permission for the keys below it.
    const subtree = await ask("GET", path, { at, recursive: true, leases: true, limit: 1 }, signal).catch(() => null);
    const keys = subtree ? await lines(subtree) : [];
    found.isLeased = !found.expiration && keys.some((it) => it.key === key && it.expiration);
    const hasChildren = subtree !== null && (nextPart(subtree) !== null || keys.length > 1);
    return { found, listed: hasChildren ? await list() : null, logged: answer.headers.get("x-etcd-time") };
  }

  /** Renders the revisions and the lease of a key, or why they are unknown. */
  async revisions(key, signal) {
    try {
      const { mod_revision, create_revision, version, lease } = await metadata(key, signal) ?? {};
      const link = (id) => (isReadable(LEASES) ? plain(() => this.go({ view: "leases", options: { lease: id } }), id) : id);
      return version ? facts("revisions", { Revision: mod_revision, Created: create_revision, Version: version, Lease: lease ? link(leaseId(lease)) : "none" }) : null;
    } catch (error) {
      return el("p.faint", { id: "revisions" }, error.message);
    }
  }

  /** Returns the editor of a key, unless it has another one or was discarded. */
  editOf(key) {
    return this.edit?.key === key && drafts.has(this.edit) ? this.edit : null;
  }

  closeEdit() {
    drafts.delete(this.edit);
    this.edit = null;
  }

  /** Renders the path of a key, with a link for each parent. */
  way(key, at) {
    if (key === ALL) return [at === null && !isReplay() ? "Cluster" : "All keys"];
    const link = (text, to, label = null) => button({ className: "plain", ariaLabel: label, onclick: () => this.go({ key: to }) }, text);
    return [...ancestors(key).slice(1), key].flatMap((one) => {
      if (one === "/") return [isReadable(one) ? link("/", ALL, "All keys") : "/"];
      const [slash, text] = [below(parent(one)).slice(parent(one).length), shown(name(one), 300)];
      return [slash, one === key || name(one) === "" || !isReadable(one) ? el("span", text) : link(text, one)];
    });
  }

  /** Names the point in time that is shown. */
  past(key, at, logged, isThere) {
    return el("div.then", el("span", `State after #${at}`, logged ? [", ", time(logged)] : ""),
      // Any time before the first command leads to #0, and an undo to that state would delete every key. So would a state before a mirror's first copy.
      isThere && at >= (firstCopy() ?? 1) && (account.root || mirror.source) && !isSystem(key) ? button({ id: "restore", onclick: () => this.writes.revert(key, at) }, "Undo later changes…") : null,
      button({ onclick: () => this.go({ at: null, from: null }) }, "Back to now"));
  }

  /** Renders the value, or the editor with its unsaved changes. */
  file(key, at, found) {
    const isFixed = at !== null || isSystem(key) || !account.writes;
    if (isFixed && binary(found.value)) return download(key, at, found.value);
    // The editor would reveal a Secret.
    if (isKubernetes(found.value) && !binary(found.value) && (isFixed || this.unmasked !== key)) {
      return isFixed ? null : button({ onclick: () => { this.unmasked = key; this.go({}); } }, "Edit");
    }
    if (isFixed) return el("pre", { tabIndex: 0, id: "then" }, readable(found.value));
    if (!this.editOf(key)?.isTouched) {
      const discard = async (edit) => (await mayDiscard(edit)) && this.go({});
      this.closeEdit();
      this.edit = new Edit(key, found, { save: (edit) => this.writes.save(edit), discard, remove: (edit) => this.writes.remove(edit) });
      drafts.add(this.edit);
    }
    return this.edit.element;
  }

  /** Renders a directory. That of all keys is below the overview of the cluster. */
  directoryOf(key, at, { found, next }, hasValue, signal) {
    const isNow = at === null && !isSystem(key) && account.writes;
    const isAll = key === ALL;
    const isEmpty = !found.some((child) => !isAll || !isSystem(child.key));
    const system = faint("p", "Machines, users and quotas are in the ",
      plain(() => this.go({ key: "/_etcd" }), "system keys"), ".");
    if (isAll && at === null && isEmpty && next === null && account.writes) return [this.first.element, this.cluster.element, system];
    const remove = () => this.writes.removeDirectory(key, isEmpty);
    const [id, label] = hasValue ? ["delete-all", "Delete all"] : ["delete", "Delete"];
    const actions = isNow ? el("div.actions",
      button({ onclick: () => this.writes.createIn(key) }, isAll ? "New key" : "New key here"),
      isAll || key === "/" ? null : button({ className: "danger", id, onclick: remove }, label)) : null;
    return [isAll && at === null ? this.cluster.element : null,
      el("div.title", el("h2", "Keys"), actions),
      ...this.directory.list(found, at, next, signal), isAll ? system : null];
  }

  missing(key, at, changes, signal) {
    const was = changes.find((change) => change.action !== "SET");
    // A grant on the prefix `/app/` does not permit creating the key `/app`.
    if (!was && account.readable.includes(key)) return el("div", this.directoryOf(key, at, { found: [], next: null }, false, signal));
    return el("div", faint("p", at === null ? "This key does not exist." : "This key did not exist."),
      at === null ? el("p.actions",
        was && !was.prevErased ? button({ className: "main", onclick: () => this.go({ at: before(was) }) }, "Show the last value") : null,
        account.writes && button({ onclick: () => this.writes.create(key, was?.prevValue) }, was && !was.prevErased ? "Create it again" : "Create it")) : null);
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
      const link = (changed) => keyLink(changed, this.go);
      const count = changes.length === 1 ? "1 key" : changes.length > CHANGED ? `more than ${CHANGED} keys` : `${changes.length} keys`;
      const details = changes.filter((it) => it.from && it.to && (isKubernetes(it.to) || /^[[{]|\n./.test(it.to))).slice(0, DETAILED)
        .map((it) => el("li", { "data-row": it.key }, el("p", link(it.key)), difference(it.from, it.to)));
      return el("div", { id: "changed" }, el("h2", `Compare #${from} with ${to === null ? "now" : `#${to}`}: ${count}`),
        changes.length === 0 ? faint("p", "No difference.") : changeTable(changes.slice(0, CHANGED), CHANGED, link),
        details.length > 0 && el("ul.differences", { "data-list": "differences" }, details), command("GET", path, fields));
    } catch (error) {
      return error.name === "AbortError" ? null : failure(error);
    }
  }
}
