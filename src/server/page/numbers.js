// Explains index and revision, for the views that show both.

import { el } from "./dom.js";

/**
 * Creates the explanation. A view keeps it, so that it stays open when the view is drawn again.
 * @returns {HTMLElement}
 */
export function indexAndRevision() {
  return el("details.numbers",
    el("summary", "Revision or index?"),
    el("p", el("b", "The index"), ", such as #41, counts all commands in the log, also refused ones. ",
      "The history, the timeline and an undo use it."),
    el("p", el("b", "The revision"), " counts only the commands and expiries that change keys. ",
      "Clients of etcd v3 use it, and Kubernetes calls it resourceVersion. ",
      "“Go to…” takes it as ", el("code", "rev:37"), "."));
}
