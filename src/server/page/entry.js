// Renders an entry of the activity: the change of one key, or a summary of several that opens to list them.

import { button, el, faint, fill, keyLink, peek, plain, shown } from "./dom.js";
import { isSystem, what, when } from "./events.js";
import { ALL, below, parent } from "./keys.js";
import { gapOf } from "./mirror.js";
import { mayUndo, undoEntry } from "./revert.js";

/** @typedef {import("./entries.js").Entry} Entry */
/** @typedef {(change: {key: string}) => unknown} Go */

/** The number of keys that an open entry lists at first, and adds at a time. */
const PART = 100;
/** The number of characters of a value that are shown. */
const PEEK = 120;

/**
 * @param {Entry} entry
 * @param {Go} go
 * @returns {HTMLElement}
 */
export function renderEntry(entry, go) {
  const { change, oldest, actions } = entry;
  const attributes = { "data-row": oldest.event };
  const index = faint("span", `#${entry.index}`);
  if (actions.size <= 1 && !entry.isCut) {
    return el("li", attributes,
      el("div.line", keyLink(change.key, go), index),
      el("div.value.key", what(change), " ", peek(change, PEEK)),
      footer(entry));
  }

  const keys = el("ol");
  const isOpen = () => opener.ariaExpanded === "true";
  /** @param {boolean} opens */
  const setOpen = (opens) => {
    opener.focus();
    opener.ariaExpanded = String(opens);
    if (opens) listKeys(keys, entry, go);
    else fill(keys);
  };
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    if (event.altKey || event.key !== (isOpen() ? "ArrowLeft" : "ArrowRight")) return;
    event.preventDefault();
    setOpen(!isOpen());
  };
  const opener = button({ className: "plain key", ariaExpanded: "false", onclick: () => setOpen(!isOpen()) }, ...title(entry));
  return el("li", { ...attributes, onkeydown },
    el("div.line", opener, index), el("div.value.key", summary(entry)), footer(entry), keys);
}

/**
 * Says when the keys have changed, and offers to undo that.
 * @param {Entry} entry
 * @returns {HTMLElement}
 */
function footer(entry) {
  const { change, index, actions } = entry;
  // System keys and empty directories never come back. What a mirror has found in a gap is no command of its source.
  const isOffered = mayUndo() && actions.size > 0 && !isSystem(change.key) && !gapOf(index);
  const ariaLabel = change.action === "EXPIRE" ? `Undo the expiry after #${index}` : `Undo #${index}`;
  const onclick = () => undoEntry(entry, directoryOf(entry));
  return el("div.foot", faint("span", when(change)), isOffered && button({ className: "undo", ariaLabel, onclick }, "Undo"));
}

/**
 * Returns the innermost directory that contains all keys of an entry.
 * @param {Entry} entry
 * @returns {string}
 */
function directoryOf({ actions, change, isCut }) {
  // The keys that were not counted may be in any directory.
  let directory = isCut ? ALL : change.key;
  for (const key of actions.keys()) {
    while (key !== directory && !key.startsWith(below(directory))) directory = parent(directory);
  }
  return directory;
}

/**
 * Says how many keys have changed, and in which directory.
 * @param {Entry} entry
 * @returns {(string | Node)[]}
 */
function title(entry) {
  const count = `${entry.actions.size.toLocaleString()} keys`;
  if (entry.isCut) return [`At least ${count}`];

  const directory = directoryOf(entry);
  return directory === ALL || directory === "/" ? [count] : [`${count} in `, shown(directory, 200)];
}

/**
 * Says what has happened to the keys: `deleted`, or `2 set, 1 deleted`.
 * @param {Entry} entry
 * @returns {(string | Node)[]}
 */
function summary({ actions, change }) {
  const counts = new Map();
  for (const action of actions.values()) counts.set(action, (counts.get(action) ?? 0) + 1);
  if (counts.size <= 1) return [what(change)];

  const parts = [];
  for (const [action, count] of [...counts].sort(([one], [other]) => other.localeCompare(one))) {
    if (parts.length > 0) parts.push(el("span.verb", ", "));
    parts.push(el("span.verb", `${count.toLocaleString()} `), what({ action }));
  }
  if (change.restored !== undefined) parts.push(el("span.verb", ` by an undo to #${change.restored}`));
  return parts;
}

/**
 * Adds the next keys of an entry to its list, in the order of their changes.
 * @param {HTMLElement} list
 * @param {Entry} entry
 * @param {Go} go
 */
function listKeys(list, entry, go) {
  const changes = [...entry.actions].reverse();
  const end = list.childElementCount + PART;
  for (const [key, action] of changes.slice(list.childElementCount, end)) {
    list.append(el("li", { "data-row": `${entry.oldest.event} ${key}` },
      el("div.line", keyLink(key, go), what({ action }))));
  }
  if (end >= changes.length) return;

  const showMore = () => {
    more.remove();
    listKeys(list, entry, go);
    list.children[end].querySelector("button").focus();
  };
  const more = el("li", el("div.line", plain(showMore, `Show more (${(changes.length - end).toLocaleString()} left)`)));
  list.append(more);
}
