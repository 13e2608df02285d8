// Changes of keys: save, create, delete and undo, each with a message that can take it back.

import { ask, curl, inPath, streamed } from "./api.js";
import { difference } from "./compare.js";
import { ask as dialog, button, byId, copy, el, grid, head, notify, peek, shown, whileLoading } from "./dom.js";
import { remaining, supervise } from "./edit.js";
import { leaseOf, swap } from "./gateway.js";
import { withColours } from "./json.js";
import { ALL, below, listedIn } from "./keys.js";
import { Plan } from "./plan.js";
import { brokenJson, load } from "./text.js";
import { drafts, mayDiscard } from "./unsaved.js";

export function command(method, path, fields) {
  const text = curl(method, path, fields);
  return el("p.curl", el("code", { title: text }, `$ ${text}`), button({ onclick: () => copy(text) }, "Copy"));
}

/** Renders changed keys with their values before and after. */
export function changeTable(changes, most, name = (key) => shown(key, 200)) {
  const side = (kind, value, erased) => el("td.value.key", value === undefined && !erased ? "" : el(`span.${kind}`, peek({ value, erased })));
  const row = ({ key, from, to, fromErased, toErased }) => el("tr", { "data-row": key }, el("td.key", name(key)),
    side("del", from, fromErased), side("add", to, toErased));
  const rest = changes.length > most ? el("tr", el("td", { colSpan: 3, className: "faint" }, `and ${(changes.length - most).toLocaleString()} more`)) : "";
  return el("table.list", grid("changed", "Changed keys"), head("Key", "Before", "After"),
    el("tbody", changes.slice(0, most).map(row), rest));
}

const undoPath = (key) => (key === ALL ? "/v1/undo/?all=true" : `/v1/undo${inPath(key)}`);

/** Returns the condition that a key has a value, or with null that it does not exist. */
const guard = (value) => (value === null ? { prevExist: false } : { prevValue: value });

/** Gives a key its earlier value and expiry, if it still has the value `now`. */
function putBack({ key, before, expires }, now, lease) {
  return lease ? swap(key, now, before, lease) : ask("PUT", `/v1/keys${inPath(key)}`, { value: before, ttl: remaining(expires), ...guard(now) });
}

export class Writes {
  /** Calls `go` to change the view, after a change with `{}`, and `done` with a key whose editor can be closed. */
  constructor({ go, done }) {
    this.go = go;
    this.done = done;
  }

  async write(method, path, fields, message) {
    try {
      const answer = await ask(method, path, fields);
      notify(message);
      return answer;
    } catch (error) {
      notify(error.message);
      return null;
    }
  }

  async save(edit) {
    await edit.reading;
    if (edit.chosen !== null || (await isAccepted(edit.fields.value, edit.before ?? ""))) await edit.whileLocked(() => this.store(edit));
  }

  /** Stores a value, unless the key has changed since it was loaded. */
  async store(edit) {
    const path = `/v1/keys${inPath(edit.key)}`;
    const { value, ttl } = edit.fields;
    const { key, before, expires } = edit;
    try {
      const lease = await leaseOf(edit);
      if (ttl === undefined && before !== null && (lease || expires)) {
        await swap(key, before, value);
        this.undo(key, null, "Saved.", () => swap(key, value, before));
      } else {
        const answer = await ask("PUT", path, { value, ttl, ...guard(before) });
        const { index } = await answer.json();
        // An undo takes a longer TTL of the same value for a renewal by its owner, and keeps it.
        const isRenewal = before === value && Boolean(expires);
        this.undo(key, isRenewal ? null : index, "Saved.", before === null ? null : () => putBack({ key, before, expires }, value, lease));
      }
    } catch (error) {
      const isChanged = ["test-failed", "key-not-found", "key-exists"].includes(error.code);
      return isChanged ? this.settle(edit, path, value) : notify(error.message);
    }
    this.done(key);
    return this.go({});
  }

  /** Shows a conflicting change, and lets the user overwrite it. */
  async settle(edit, path, value) {
    let theirs = null;
    try {
      theirs = await (await ask("GET", path)).json();
    } catch (error) {
      if (error.status !== 404) return notify(error.message);
    }
    const isMine = await dialog("The key has changed", (form, send) => {
      send.textContent = "Overwrite";
      const what = theirs === null ? "Another client deleted this key. Your value:" : "Another client changed this key. Difference from its value to yours:";
      form.append(el("p", what), difference(theirs?.value, value));
    });
    if (!isMine) return null;
    edit.begin(theirs);
    return this.store(edit);
  }

  /** Deletes a key with the value that is shown. */
  async remove({ key, before, expires }) {
    if (!(await confirmed(`Delete ${key}?`, "This can be undone."))) return;
    const lease = await leaseOf({ key, expires }).catch(() => undefined);
    const answer = await this.write("DELETE", `/v1/keys${inPath(key)}`, { prevValue: before }, "Deleted.");
    if (!answer) return;
    this.done(key);
    const instead = () => putBack({ key, before, expires }, null, lease);
    this.undo(key, (await answer.json()).index, `Deleted ${key}.`, instead);
    this.go({});
  }

  async removeDirectory(key, isEmpty) {
    if (!(await confirmed(`Delete ${key} and everything below it?`, isEmpty ? "The directory is empty." : "This can be undone."))) return;
    const fields = isEmpty ? { dir: true } : { recursive: true };
    const answer = await this.write("DELETE", `/v1/keys${inPath(key)}`, fields, `Deleted ${key}.`);
    if (!answer) return;
    if (!isEmpty) this.undo(key, (await answer.json()).index, `Deleted ${key}.`);
    this.go({ key: listedIn(key) });
  }

  createIn(directory) {
    return this.create(below(directory) || "/");
  }

  /** Asks for a new key. It gets a leading slash, unless the proposed beginning has none. */
  async create(beginning, value = "") {
    const name = el("input", { id: "new-key", value: beginning, required: true, spellcheck: false });
    const text = el("textarea", { id: "new-value", spellcheck: false, ariaLabel: "Value" });
    const read = load(text, value);
    const editor = withColours(text);
    const ttl = el("input", { type: "number", min: 1, placeholder: "no expiry" });
    const [warning, refusal] = [supervise(text), el("p.bad.warning", { role: "alert" })];
    const complete = (form, send) => {
      send.textContent = "Create";
      form.append(el("label", "Key", name), el("label", "Value", editor), warning, el("label", "TTL in seconds", ttl), refusal);
    };
    const untouched = text.value;
    const draft = {
      get key() { return beginning.startsWith("/") && !name.value.startsWith("/") ? `/${name.value}` : name.value; },
      get isChanged() { return text.value !== untouched; },
    };
    drafts.add(draft);
    // The dialog returns with its text, until that is stored or discarded.
    while (drafts.has(draft)) {
      if (!(await dialog("New key", complete))) await mayDiscard(draft);
      else if (await isAccepted(read(), value)) {
        await this.add(draft.key, read(), ttl.value, draft).catch((error) => { refusal.textContent = error.message; });
      }
    }
  }

  /** Sets a key that does not exist, and shows it. Throws an error if that is refused. */
  async add(key, value, ttl = null, draft = null) {
    const made = await ask("PUT", `/v1/keys${inPath(key)}`, { value, ttl, prevExist: false });
    notify(`Created ${key}.`);
    drafts.delete(draft);
    this.go({ key: (await made.json()).key, at: null });
  }

  /** Returns a subtree to a point in time, after a preview of the changes. */
  async revert(key, at) {
    const keys = key === ALL ? { all: true } : inPath(key).includes("?") ? { exact: key } : { key };
    const name = key || "all keys";
    const plan = new Plan({ ...keys, at });
    try {
      await whileLoading(byId("detail"), plan.load());
      if (plan.isEmpty) notify("Nothing to undo: the state is the same.");
      else if (await plan.confirm(`Undo the changes of ${name} after #${at}`, name)) await plan.apply(() => this.go({ key, at: null, from: null }));
    } catch (error) {
      notify(error.message);
    }
  }

  /** Shows a message with a button that undoes a command, unless the keys have changed since. A hazard leads to a plan. */
  undo(key, index, message, instead = null) {
    const restore = (more = {}) => ask("POST", undoPath(key), { at: index - 1, leases: true, if_index: index, ...more });
    const revert = async () => {
      try {
        if (index) return await (await restore()).json();
      } catch (error) {
        if (!instead || ![403, 410, 503].includes(error.status)) throw error;
      }
      // Without an index, the history or the permission to undo, the previous value is set again.
      return instead();
    };
    const back = async () => {
      // Without a preview, the undo itself reports the cause.
      if (index && (await restore({ dry_run: true }).then(hasHazards, () => false))) {
        await this.revert(key, index - 1);
        return;
      }
      notify(await revert().then((result) => (result?.changed === 0 ? "Nothing to undo." : "Undone."), (error) => error.message));
      this.go({ key });
    };
    notify(message, button({ id: "undo", onclick: back }, "Undo"));
  }
}

/** Whether a plan has hazards. A lease is none if the user takes back their own write. */
async function hasHazards(plan) {
  const lines = streamed(plan);
  const { value: head } = await lines.next();
  await lines.return();
  return Object.keys(head.harms).some((hazard) => hazard !== "lease");
}

/** Asks whether a value should be saved although it is broken JSON, unless that before it was broken too. */
async function isAccepted(value, before) {
  const problem = brokenJson(value, before);
  return problem === null || brokenJson(before) !== null || dialog("The value is not valid JSON", (form, send, _, cancel) => {
    [send.textContent, cancel.textContent] = ["Save anyway", "Keep editing"];
    form.append(el("p", problem));
  });
}

function confirmed(title, text) {
  return dialog(title, (form, send) => {
    send.textContent = "Delete";
    send.classList.add("danger");
    form.append(el("p", text));
  });
}
