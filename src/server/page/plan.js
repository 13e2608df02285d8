// The plan of an undo. The user leaves keys out or includes hazards, and exactly what is then shown is applied.

import { account, login } from "./account.js";
import { ask, lines } from "./api.js";
import { difference } from "./compare.js";
import { ask as dialog, button, el, fill, fillKeepingFocus, notify, shown, whileLoading } from "./dom.js";
import { mirror, shellCommand, withoutSending } from "./mirror.js";

/** The number of listed changes, and of listed conflicts. */
const LISTED = 200;

/** The time after which the keys are read again, and how many of those that did not stay are named. */
const SETTLE_MS = 3000;
const NAMED = 5;

const count = (keys) => `${keys.toLocaleString()} key${keys === 1 ? "" : "s"}`;

/** Whether a value is an object of Kubernetes: JSON, or bytes that begin with `k8s`. */
const isObject = (value) => /^(\{"(apiVersion|kind)"|k8s|data:;base64,azhz)/.test(value ?? "");

/** Renders a change. Its values are compared when it is opened. */
function comparison({ key, from, to }) {
  const what = from === undefined ? "will come back" : to === undefined ? "will be deleted" : "will change";
  const details = el("details", el("summary", shown(key, 200), ` ${what}`));
  details.addEventListener("toggle", () => details.append(difference(from, to)), { once: true });
  return details;
}

function conflictRow({ key, conflict, reason, hazard, by, index }) {
  const why = [reason ?? conflict, hazard && `(${hazard})`, by && `by ${by}`, index && `in #${index}`];
  return el("li.bad", shown(`${key} will be left alone: ${why.filter(Boolean).join(" ")}`, 500));
}

export class Plan {
  /** Takes the fields of /v1/undo that select the changes. */
  constructor(selection, included = []) {
    this.selection = selection;
    this.included = new Set(included);
    this.skipped = new Set();
    this.head = null;
    this.changes = [];
    this.conflicts = [];
    /** Whether those three belong to the current choices. */
    this.isCurrent = false;
    this.turn = 0;
    this.onchange = () => {};

    this.rows = new Map();
    this.summary = el("div", { role: "status" });
    this.changed = el("ul", { "data-list": "plan" });
    this.left = el("ul");
    this.choices = el("div");
    this.element = el("div.plan", this.summary, el("div.wide", { tabIndex: 0 }, this.changed, this.left), this.choices);
  }

  get fields() {
    const skip = [...this.skipped].map((key) => key.replace(/[*\\]/g, "\\$&"));
    return { ...this.selection, skip, include: [...this.included].join() || null };
  }

  /** Whether it has neither changes nor keys that are left alone. */
  get isEmpty() {
    return this.changes.length + this.conflicts.length === 0;
  }

  /** Requests the plan. A later request omits the keys that have changed since the first. */
  async load() {
    const turn = ++this.turn;
    const [head, ...found] = await lines(await ask("POST", "/v1/undo", { ...this.fields, within: this.head?.plan, dry_run: true }));
    if (turn !== this.turn) return;
    this.head = head;
    this.changes = found.filter((line) => !line.conflict);
    this.conflicts = found.filter((line) => line.conflict);
    this.isCurrent = true;
    this.draw();
    this.onchange();
  }

  /** Adds a name to a set of choices or removes it, and plans again. */
  choose(set, name, isMember) {
    if (isMember) set.add(name);
    else set.delete(name);
    this.isCurrent = false;
    this.onchange();
    this.choices.querySelector("#command")?.remove();
    whileLoading(this.element, this.load()).catch(({ message }) => fill(this.summary, el("p.bad", message)));
  }

  draw() {
    const { head, changes, conflicts } = this;
    const isCut = changes.length > LISTED || conflicts.length > LISTED;
    const refusal = head.refusal && account.root && changes.length > 0 ? el("p.bad", head.refusal) : null;
    fill(this.summary, refusal, head.before.map((step) => el("p.bad", `First, ${step}.`)), head.after.map((step) => el("p", `Afterwards, ${step}.`)),
      el("p", `${count(changes.length)} to undo, ${conflicts.length} to leave alone.`, isCut && ` The first ${LISTED} of each are listed.`));
    this.drawChanges();
    fill(this.left, conflicts.slice(0, LISTED).map(conflictRow));

    const hazards = new Set([...this.included, ...conflicts.flatMap(({ hazard }) => hazard ?? [])]);
    const choice = (hazard) => el("label", el("input", {
      type: "checkbox", id: `include-${hazard}`, checked: this.included.has(hazard),
      onchange: ({ target }) => this.choose(this.included, hazard, target.checked),
    }), `Include keys with the hazard “${hazard}”: ${head.harms[hazard] ?? "there are none"}`);
    const command = mirror.source && changes.length > 0 ? shellCommand({ ...this.fields, plan: head.plan, user: login() }) : null;
    fillKeepingFocus(this.choices, [...hazards].sort().map(choice), command);
  }

  /** Keeps the rows that are there, with their focus and their open comparisons. */
  drawChanges() {
    const listed = new Map(this.changes.slice(0, LISTED).map((change) => [change.key, change]));
    for (const [key, row] of this.rows) {
      if (listed.has(key) || this.skipped.has(key)) continue;
      row.remove();
      this.rows.delete(key);
    }
    for (const [key, change] of listed) {
      if (this.rows.has(key)) continue;
      const onchange = ({ target }) => this.choose(this.skipped, key, !target.checked);
      const row = el("li", el("input", { type: "checkbox", checked: true, value: key, ariaLabel: key, onchange }), comparison(change));
      this.rows.set(key, row);
      this.changed.append(row);
    }
  }

  /** Labels the button that applies it. If it deletes keys, the button says how many. */
  label(send) {
    const deleted = this.changes.filter(({ to }) => to === undefined).length;
    const others = this.changes.length - deleted;
    const text = deleted === 0 ? `Undo ${count(others)}` : `${others ? `Undo ${count(others)} and` : "Undo:"} delete ${count(deleted)}`;
    const offered = this.head === null ? "Undo" : text;
    send.textContent = account.root ? offered : "Only root can undo";
    send.classList.toggle("danger", deleted > 0);
    send.disabled = !this.isCurrent || this.changes.length === 0 || !account.root || Boolean(mirror.source);
  }

  /** Shows it in a dialog, and returns whether the user agrees. For several keys, a `name` has to be typed. */
  confirm(title, name = null) {
    return dialog(title, (form, send, _, cancel) => {
      const typed = el("input", { id: "confirm", autocomplete: "off", spellcheck: false, oninput: () => this.onchange() });
      const needsName = name !== null && this.changes.length > 1 && !mirror.source;
      this.onchange = () => {
        this.label(send);
        send.disabled ||= needsName && typed.value !== name;
      };
      this.onchange();
      if (mirror.source) withoutSending(send, cancel);
      form.append(this.element, needsName ? el("label", `Type “${name}” to confirm`, typed) : "");
    });
  }

  /** Applies it, and calls `done`. If it is outdated, it asks again, without the keys that have changed. */
  async apply(done = () => {}, message = null) {
    try {
      const response = await ask("POST", "/v1/undo", { ...this.fields, plan: this.head.plan });
      this.report(await response.json(), done, message);
    } catch (error) {
      if (error.code !== "plan-outdated") throw error;
      await this.load();
      if (await this.confirm("The plan was outdated, and nothing was changed")) await this.apply(done);
    }
  }

  /** Shows the result, and offers to undo it. */
  report({ changed, index }, done, message) {
    const result = message ?? `Undid ${count(changed)}, ${this.conflicts.length} left alone.`;
    const overwritten = el("span");
    const onclick = () => this.takeBack(index, done).catch((error) => notify(error.message));
    notify([result, ...this.head.after.map((step) => ` Now ${step}.`), overwritten], button({ id: "undo", onclick }, "Undo"));
    done();
    setTimeout(() => this.readAgain(index, overwritten).catch(() => fill(overwritten, " The keys could not be read again.")), SETTLE_MS);
  }

  /** Undoes its command. That needs no question if it is the exact opposite. */
  async takeBack(index, done) {
    const back = new Plan({ all: true, from: index, to: index }, [...this.included]);
    await back.load();
    const isOpposite = back.changes.length === this.changes.length && back.head.before.length === 0;
    if (isOpposite) await back.apply(done, "Undone.");
    else if (await back.confirm(`Undo #${index}`)) await back.apply(done);
  }

  /** Names the keys that were written again since its command. */
  async readAgain(index, report) {
    if (!report.isConnected) return;
    const own = new Set(this.changes.map(({ key }) => key));
    const since = await lines(await ask("GET", "/v1/diff/?exact=", { from: index }));
    // Controllers keep writing the status of an object.
    const again = since.filter(({ key, from, to }) => own.has(key) && !(isObject(from) && isObject(to)));
    const names = again.slice(0, NAMED).map(({ key, to }) => `${key} was ${to === undefined ? "deleted" : "written"} again`);
    if (again.length > 0) fill(report, shown(` ${count(again.length)} did not stay: ${names.join(", ")}.`, 1000));
  }
}
