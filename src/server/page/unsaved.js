// Warnings before typed text is lost: within the page by a dialog, and otherwise by that of the browser.

import { ask as dialog, el, shown } from "./dom.js";

/** The open editors. Each has a `key`, and tells whether it `isChanged`. */
export const drafts = new Set();

/** Returns the open editor with unsaved changes; undefined if there is none. */
export const changedDraft = () => [...drafts].find((draft) => draft.isChanged);

/** Asks whether the changes of an editor may be lost, if it has any. Then it is no longer open. */
export async function mayDiscard(draft = changedDraft()) {
  const may = !draft?.isChanged || await dialog("Discard unsaved changes?", (form, send, _, cancel) => {
    [send.textContent, cancel.textContent] = ["Discard", "Keep editing"];
    send.classList.add("danger");
    form.append(el("p", "Your changes to ", el("code", shown(draft.key, 200)), " are not saved."));
  });
  if (may) drafts.delete(draft);
  return may;
}

window.addEventListener("beforeunload", (event) => {
  if (changedDraft()) event.preventDefault();
});
