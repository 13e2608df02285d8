// Words for the events of a history.

import { el, time } from "./dom.js";
import { beside, gapOf } from "./mirror.js";

const WORDS = { SET: "set", DELETE: "deleted", EXPIRE: "expired" };

/** Whether a key belongs to the system: machines, users, roles, tokens and quotas. */
export const isSystem = (key) => key === "/_etcd" || key.startsWith("/_etcd/");

/** Renders the word for what an event did. */
export function what({ action, restored = undefined }) {
  const word = WORDS[action] ?? action.toLowerCase();
  const text = restored === undefined ? word : `${word} by an undo to #${restored}`;
  return el("span", { className: action === "SET" ? "verb" : "verb bad" }, text);
}

/** Renders the time of an event, and who made the change: a user, a machine, or the address of a client. In a gap, it is not the time of the change. */
export function when({ key, index, time: at, by = undefined, machine = undefined, client = undefined }) {
  const [who, gap] = [by ?? machine ?? client, !isSystem(key) && gapOf(index)];
  const note = gap ? (gap.cause === "late" ? "arrived late" : "found by listing") : who && `by ${who}`;
  const from = [machine && `machine ${machine}`, client && `client ${client}`].filter(Boolean).join(", ");
  return el("span.when", time(at), note ? [" ", el("span.by", { title: from || null }, note)] : null);
}

/** Whether an event is part of the state directly after an index. Later expiries have the same index. */
export const isIn = (event, at) => at === null || event.index < at || (event.index === at && event.action !== "EXPIRE");

/** The newest index of the state before an event. An expiry has the index of the command before it. */
export const before = ({ action, index }) => beside(action === "EXPIRE" ? index : index - 1, "from");
