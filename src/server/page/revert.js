// Undoes one command, or changes that are found by key, user and time. Both show their plan first.

import { account } from "./account.js";
import { ask, lines } from "./api.js";
import { ask as dialog, byId, el, faint, fill, notify, whileLoading } from "./dom.js";
import { isSystem } from "./events.js";
import { ALL } from "./keys.js";
import { firstCopy, mirror, withoutSending } from "./mirror.js";
import { Plan } from "./plan.js";
import { readsStale } from "./stale.js";
import { parse, position } from "./when.js";

/** Returns whether the page offers to undo. On a mirror, the plan ends with a command for its source. */
export const mayUndo = () => !readsStale() && ((account.root && account.writes) || Boolean(mirror.source));

/** The number of expired keys that a request may name. Of more, it names their directory. */
const MAX_NAMED = 1000;

const ABOUT_EXPIRED = "If you include an expired key, it comes back with the time that it had left, and then expires again.";

/** Whether a plan is being loaded. A double click must not open two dialogs. */
let isPlanning = false;

/**
 * Shows the plan for undoing one command, and applies it if the user agrees. A failure is shown as a message.
 * @param {number} index
 * @returns {Promise<void>}
 */
export function undoCommand(index) {
  return offer(() => commandPlan(index));
}

/**
 * Does the same for an entry of the activity, whose keys are in a `directory`.
 * @param {import("./entries.js").Entry} entry
 * @param {string} directory
 * @returns {Promise<void>}
 */
export function undoEntry({ index, change, actions }, directory) {
  return offer(async () => {
    if (!(await isExpiry(change))) return commandPlan(index);
    return expiryPlan(index, [...actions.keys()], directory);
  });
}

/**
 * Does the same for the expiries of one logged time, which follow the command of an index.
 * @param {{index: number, time: string}} expiry
 * @returns {Promise<void>}
 */
export function undoExpiry({ index, time }) {
  return offer(async () => {
    const changes = await lines(await ask("GET", "/v1/history/?exact=", { recursive: true, from: index, to: index }));
    const expired = changes.filter((change) => Date.parse(change.time) === Date.parse(time) && !isSystem(change.key));
    if (expired.length === 0) throw new Error("The history of this expiry is no longer kept.");
    return expiryPlan(index, expired.map(({ key }) => key), ALL);
  });
}

/**
 * An expiry is no command, so it is selected as the deletions after one. `if_index` refuses if later ones are among them.
 * @param {number} index
 * @param {string[]} expired
 * @param {string} directory
 */
async function expiryPlan(index, expired, directory) {
  const all = directory === ALL ? { all: true } : { exact: directory };
  const keys = expired.length <= MAX_NAMED ? { exact: expired } : all;
  const plan = new Plan({ ...keys, at: index, deleted: true, if_index: index });
  plan.element.prepend(el("p", ABOUT_EXPIRED));
  await plan.load().catch((error) => {
    if (error.code !== "conflict") throw error;
    throw new Error(`${error.message}. To undo more than the expiry, use “Find and undo…”.`);
  });
  return { title: `Undo the expiry after #${index}`, plan };
}

/** @param {number} index */
async function commandPlan(index) {
  const plan = new Plan({ all: true, from: index, to: index });
  await plan.load();
  return { title: `Undo #${index}`, plan };
}

/**
 * An expiry has the index of the command before it. The keys of a lease are deleted, so only their later time tells.
 * @param {import("./entries.js").Change} change
 * @returns {Promise<boolean>}
 */
async function isExpiry({ action, index, key, time }) {
  if (action !== "DELETE" || mirror.source) return action === "EXPIRE";
  return Date.parse(time) > Date.parse((await position(index, key)).time);
}

/** @param {() => Promise<{title: string, plan: Plan}>} load */
async function offer(load) {
  if (isPlanning) return;
  isPlanning = true;
  try {
    const { title, plan } = await whileLoading(byId("detail"), load()).finally(() => { isPlanning = false; });
    if (plan.isEmpty) notify("Nothing to undo: the keys are as they were before.");
    else if (await plan.confirm(title)) await plan.apply();
  } catch (error) {
    notify(error.message);
  }
}

/** Returns the first command of a span that begins at a time or a duration. */
async function firstAfter(at, scope) {
  const { index } = await position(at, scope).catch((error) => {
    if (error.headers?.get("x-etcd-gap") !== "first") throw error;
    return { index: 0 };
  });
  if (index > 0) return at.startsWith("-") ? index + 1 : at;
  if (firstCopy()) return firstCopy() + 1;
  // All that was taken over from etcd has the time of the first command, however old it is.
  return (await position((await position(1, scope)).time, scope)).index + 1;
}

/** Returns the fields for the changes that a form selects. */
async function selectionOf(inputs, scope) {
  const name = inputs.keys.value;
  const keys = name ? { [name.includes("*") ? "match" : name[0] === "/" ? "key" : "exact"]: name } : { all: true };
  const [first, to] = [inputs.from, inputs.to].map(({ value }) => (value ? parse(value).at : null));
  const from = /^-|Z$/.test(first) ? await firstAfter(first, scope) : first;
  return { ...keys, by: inputs.by?.value || null, from, to, deleted: inputs.deleted.checked };
}

/** Shows why a selection has no plan. A duration without any command leads to an index that is not reached. */
function failed({ code, headers, message }, { from }) {
  const isAfterNewest = code === "not-reached" && Number(from) > Number(headers.get("x-etcd-index"));
  return el("p", { role: "alert" }, isAfterNewest ? "No changes since then." : message);
}

/** Shows the dialog, at first for a key, and without a span that would select changes. `scope` is a directory that the user may read. */
export async function revert(key, scope) {
  let plan = new Plan({});
  const isSent = await dialog("Find and undo changes", (form, button, _, cancel) => {
    const result = el("div", { id: "found" });
    const preview = el("div.preview", result);
    if (mirror.source) withoutSending(button, cancel);
    const field = (label, name, more = {}) => el("label", label, el("input", { name, ...more }));
    // A plan is only valid for the form as it was.
    const clear = () => {
      plan = new Plan({});
      plan.onchange = () => plan.label(button);
      plan.onchange();
      fill(result);
      return plan;
    };
    const load = async (own) => {
      own.selection = await selectionOf(form.elements, scope);
      await own.load();
    };
    const onclick = async (event) => {
      event.preventDefault();
      const own = clear();
      if (form.elements.from.value.trim() === "") {
        fill(result, faint("p", { role: "alert" }, "Nothing is selected. Enter in “From” where the changes begin."));
        form.elements.from.focus();
        return;
      }
      try {
        await whileLoading(preview, load(own));
        if (own === plan) fill(result, own.element);
      } catch (error) {
        if (own === plan) fill(result, failed(error, own.selection));
      }
    };
    form.append(el("div", { id: "filter", oninput: clear },
      field("Key or pattern", "keys", { value: key, placeholder: "all, or /a/*/b/**" }), !mirror.source && field("User", "by", { placeholder: "any" }),
      field("From", "from", { placeholder: "-10m, 14:05, or an index" }), field("To", "to", { placeholder: "now" }),
      field("Only deleted keys", "deleted", { type: "checkbox" })),
    el("button", { onclick }, "Preview"), preview);
    clear();
  });
  if (isSent) await plan.apply().catch((error) => notify(error.message));
}
