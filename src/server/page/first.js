// The first key of a new cluster: a form, and the same with curl.

import { curl, inPath } from "./api.js";
import { button, copy, el } from "./dom.js";

export class First {
  /** Calls `set` with a key and a value. */
  constructor(set) {
    const key = el("input", { id: "first-key", value: "/message", required: true, spellcheck: false, autocomplete: "off" });
    const value = el("input", { id: "first-value", value: "Hello world", required: true, autocomplete: "off" });
    const code = el("pre", { tabIndex: 0 });
    const name = () => (key.value.startsWith("/") ? key.value : `/${key.value}`);
    const draw = () => {
      const path = `/v1/keys${inPath(name())}`;
      code.textContent = [
        "# set it", curl("POST", path, { value: value.value }), "# read it", curl("GET", path),
        "# watch all changes", curl("GET", "/v1/watch/?exact=", { stream: true }),
      ].join("\n");
    };
    const send = (event) => {
      event.preventDefault();
      set(name(), value.value);
    };
    this.element = el("div", { id: "first" },
      el("h2", "Set the first key"),
      el("form", { onsubmit: send, oninput: draw },
        el("label", "Key", key), el("label", "Value", value), el("button.main", "Set key")),
      el("div.title", el("h2", "Or with curl"), button({ onclick: () => copy(code.textContent) }, "Copy")),
      code);
    draw();
  }
}
