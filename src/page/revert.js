// Finds changes by key, user and time, or deleted keys, and undoes those that stay selected in the preview.

import { account, login } from "./account.js";
import { ask, lines } from "./api.js";
import { difference } from "./compare.js";
import { ask as dialog, el, fill, notify, shown } from "./dom.js";
import { firstCopy, mirror, revertCommand, withoutSending } from "./mirror.js";
import { parse, position } from "./when.js";

/** The number of listed changes, and of listed conflicts. */
const LISTED = 200;

const restore = (fields) => ask("POST", "/v1/restore", fields);
const count = (keys) => `${keys.toLocaleString()} key${keys === 1 ? "" : "s"}`;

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

/** Returns the changes that a form selects. Durations become indexes, so that they mean the same after the preview. */
async function filterOf(inputs, scope) {
  let [from, to] = [inputs.from, inputs.to].map(({ value }) => (value ? parse(value).at : null));
  if (/^-|Z$/.test(from)) from = await firstAfter(from, scope);
  if (to?.startsWith("-")) to = (await position(to, scope)).index;
  return { by: inputs.by?.value || null, from, to, deleted: inputs.deleted.checked, leases: inputs.leases.checked };
}

/** Labels the button that makes changes. If they delete keys, it says how many. */
export function label(button, verb, changes) {
  const deleted = changes.filter(({ to }) => to === undefined).length;
  const others = changes.length - deleted;
  button.textContent = deleted === 0 ? `${verb} ${count(others)}` : `${others ? `${verb} ${count(others)} and` : "Revert:"} delete ${count(deleted)}`;
  button.classList.toggle("danger", deleted > 0);
}

/** Renders a change. Its values are compared when it is opened. */
export function comparison({ key, from, to }) {
  const what = from === undefined ? "will come back" : to === undefined ? "will be deleted" : "will change";
  const details = el("details", el("summary", shown(key, 200), ` ${what}`));
  details.addEventListener("toggle", () => details.append(difference(from, to)), { once: true });
  return details;
}

const row = (change) => el("li", el("input", { type: "checkbox", checked: true, value: change.key, ariaLabel: change.key }), comparison(change));

const conflictRow = ({ key, conflict, by, index }) =>
  el("li.bad", shown(`${key} will be left alone: ${conflict}${by ? ` by ${by}` : ""}${index ? ` in #${index}` : ""}`, 500));

/** Renders a preview, and calls `select` with the selected changes and the request that reverts them. */
async function preview(inputs, scope, select) {
  const { value } = inputs.keys;
  const keys = value ? { [value.includes("*") ? "match" : value[0] === "/" ? "key" : "exact"]: value } : { all: true };
  const filter = await filterOf(inputs, scope);
  const response = await restore({ ...keys, ...filter, dry_run: true });
  const [found, permanent] = [await lines(response), Number(response.headers.get("x-etcd-permanent"))];
  const [changes, conflicts] = [found.filter((line) => !line.conflict), found.filter((line) => line.conflict)];
  const onchange = () => {
    const boxes = list.querySelectorAll("input");
    const checked = changes.filter((_, at) => boxes[at]?.checked);
    const match = checked.map(({ key }) => key.replace(/[*\\]/g, "\\$&"));
    const isPart = list.querySelector("input:not(:checked)");
    select(isPart ? checked : changes, { ...(isPart ? { match } : keys), ...filter, if_index: response.headers.get("x-etcd-index") });
  };
  const list = el("ul.wide", { onchange }, changes.slice(0, LISTED).map(row), conflicts.slice(0, LISTED).map(conflictRow));
  onchange();
  return [el("p", { role: "status" }, `${count(changes.length)} to revert, ${conflicts.length} to leave alone.`,
    found.length > list.children.length && ` ${list.children.length} are listed.`, permanent > 0 && ` ${count(permanent)} would never expire.`), list];
}

/** Renders the command for a request on a mirror. It ends where the preview does, since it may be run much later. */
const commandFor = ({ if_index, ...fields }) => revertCommand({ ...fields, to: fields.to ?? if_index, user: login() });

/** Sends a revert, and offers to undo it. */
async function send(fields) {
  try {
    const { changed, index, conflicts = [], moreConflicts = 0 } = await (await restore(fields)).json();
    const onclick = () => send({ all: true, from: index, to: index, leases: true });
    notify(`Reverted ${count(changed)}, ${conflicts.length + moreConflicts} left alone.`, changed ? el("button", { id: "undo", onclick }, "Undo") : "");
  } catch (error) {
    notify(error.message);
  }
}

/** Shows the dialog, at first for a key. `scope` is a directory that the user may read. */
export async function revert(key, scope) {
  let [request, turn] = [null, 0];
  const isSent = await dialog("Find and revert changes", (form, button, _, cancel) => {
    const [result, command] = [el("div", { id: "found" }), el("div")];
    if (mirror.source) withoutSending(button, cancel);
    const field = (label, name, more = {}) => el("label", label, el("input", { name, ...more }));
    const select = (changes, fields = null) => {
      if (mirror.source) return fill(command, changes.length === 0 ? null : commandFor(fields));
      request = fields;
      button.disabled = changes.length === 0 || !account.root;
      if (account.root) label(button, "Revert", changes);
      else button.textContent = "Only root can revert";
    };
    // A preview is only valid for the form as it was.
    const clear = () => { select([]); fill(result); return ++turn; };
    const onclick = async (event) => {
      event.preventDefault();
      const own = clear();
      // A duration without any command leads to an index that is not reached.
      const failed = ({ message }) => el("p", { role: "alert" }, /^From: \d+ Is Not R/.test(message) ? "No changes since then." : message);
      const found = await preview(form.elements, scope, (changes, fields) => own === turn && select(changes, fields)).catch(failed);
      if (own === turn) fill(result, found);
    };
    form.append(el("div", { id: "filter", oninput: clear },
      field("Key or pattern", "keys", { value: key, placeholder: "all, or /a/*/b/**" }), !mirror.source && field("User", "by", { placeholder: "any" }),
      field("From", "from", { value: "-1h" }), field("To", "to", { placeholder: "now" }),
      field("Only deleted keys", "deleted", { type: "checkbox" }), field("With leases", "leases", { type: "checkbox", checked: true })),
    el("button", { onclick }, "Preview"), result, mirror.source ? command : "");
    clear();
  });
  if (isSent) await send(request);
}
