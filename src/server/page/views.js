// The views other than that of a key, and the buttons that select them. A view is loaded on demand, and does not follow changes.

import { restart } from "./api.js";
import { button, byId, el, fill, fillKeepingFocus, heading, whileLoading } from "./dom.js";
import { leases } from "./leases.js";
import { Log } from "./log.js";
import { top } from "./top.js";
import { users } from "./users.js";

/** Each view has a button, a title, and a function that renders it for the options in the URL. The log renders itself. */
export const VIEWS = {
  top: { label: "Top", title: "Top", render: top },
  leases: { label: "Leases", title: "Leases", render: leases },
  users: { label: "Users", title: "Users and roles", render: users },
  log: { label: "Log", title: "Log" },
};

export class Views {
  /** Calls `go` to change the view: `{ view, options }` or `{ key }`. */
  constructor(element, go) {
    this.element = element;
    this.go = go;
    this.log = new Log(element, go);
    this.buttons = new Map([[null, { label: "Keys" }], ...Object.entries(VIEWS)].map(([view, { label }]) =>
      [view, button({ id: `view-${view ?? "keys"}`, onclick: () => go({ view, options: {} }) }, label)]));
    fill(byId("views"), [...this.buttons.values()]);
  }

  /** Shows a view; null leaves the element to the selected key. */
  async show(view, options) {
    const signal = restart(this);
    for (const [name, one] of this.buttons) one.ariaCurrent = name === view ? "page" : null;
    const isEntered = view !== this.view;
    this.view = view;
    if (view === "log") return this.log.show(options);
    this.log.hide();
    if (view === null) return;
    const { title, render } = VIEWS[view];
    const set = (change) => this.go({ view, options: Object.fromEntries(Object.entries({ ...options, ...change }).filter(([, value]) => value)) });
    const bar = el("div.title", heading(title), button({ id: "refresh", onclick: () => set({}) }, "Refresh"));
    if (isEntered) fill(this.element, bar);
    let content;
    try {
      content = await whileLoading(this.element, render(options, { go: this.go, set, signal }));
    } catch (error) {
      content = [el("p.problem", error.message)];
    }
    if (signal.aborted) return;
    fillKeepingFocus(this.element, bar, ...content);
    this.element.scrollIntoView();
    this.element.scrollTop = 0;
  }
}
