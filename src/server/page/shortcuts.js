// The keyboard shortcuts, and the dialog that lists them.

import { ask as dialog, el } from "./dom.js";

/** The description and the action for each key. @typedef {Map<string, [string, () => unknown]>} Shortcuts */

/** The keys that lists, the editor and dialogs handle themselves. */
const LOCAL_KEYS = [
  ["Tab", "Next control; a list is one stop"],
  ["↑ ↓", "Previous or next row"],
  ["← →", "Move in a row, a toolbar or the timeline; close or open a directory or an entry"],
  ["Home End", "First or last row"],
  ["PgUp PgDn", "Move by several rows"],
  ["Enter", "Open"],
  ["Space", "Select a box or a version"],
  ["Ctrl+S", "Save the value; also Ctrl+Enter"],
  ["Escape", "Leave a field, or close a dialog"],
];

/**
 * Runs the shortcuts, except in a field or a dialog.
 * @param {Shortcuts} shortcuts
 * @param {{isEnabled: () => boolean, leave: (field: HTMLElement) => void}} page `leave` handles Escape in a field.
 */
export function listen(shortcuts, { isEnabled, leave }) {
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog") || !isEnabled()) return;

    const target = /** @type {HTMLElement} */ (event.target);
    if (target.matches("input:not([type=range]):not([type=radio]), textarea, select")) {
      if (event.key === "Escape") leave(target);
      return;
    }

    if (!shortcuts.has(event.key)) return;
    event.preventDefault();
    const [, run] = shortcuts.get(event.key);
    run();
  });
}

/** @param {Shortcuts} shortcuts */
export function showHelp(shortcuts) {
  const globalKeys = [...shortcuts].map(([key, [description]]) => [key, description]);
  dialog("Keyboard shortcuts", (form) => {
    form.append(el("div.shortcuts", table("Outside of fields", globalKeys), table("In lists and fields", LOCAL_KEYS)));
  });
}

/**
 * @param {string} caption
 * @param {string[][]} keys
 * @returns {HTMLElement}
 */
function table(caption, keys) {
  const rows = keys.map(([key, description]) => el("tr", el("td", el("code", key)), el("td", description)));
  return el("table", el("caption", caption), rows);
}
