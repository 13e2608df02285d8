// The filter of the log: the beginning of a key, a user, and a result.

import { button, el } from "./dom.js";

/** @typedef {import("./excerpt.js").Filter} Filter */

const RESULTS = { "": "All", done: "Done", refused: "Refused", expired: "Expired" };
/** The pause in typing after which a search begins, in milliseconds. */
const TYPING_MS = 250;

export class FilterForm {
  /** @param {() => void} onchange */
  constructor(onchange) {
    this.onchange = onchange;
    /** What the list shows. The fields are ahead of it during typing. @type {Filter} */
    this.value = {};
    this.typing = undefined;

    this.prefix = this.field("log-prefix", "Key begins with");
    this.by = this.field("log-by", "User");
    this.results = Object.entries(RESULTS).map(([result, label]) =>
      button({ id: `result-${result || "all"}`, value: result, onclick: () => this.apply(result) }, label));
    const toolbar = el("div.segments", { role: "toolbar", ariaLabel: "Result", "data-list": "result" }, this.results);
    this.element = el("div.filter", { role: "search", ariaLabel: "Filter the log" }, this.prefix, this.by, toolbar);
  }

  get isEmpty() {
    return Object.values(this.value).every((text) => text === undefined);
  }

  /**
   * @param {Filter} filter
   * @returns {boolean}
   */
  equals({ prefix, by, result }) {
    return prefix === this.value.prefix && by === this.value.by && result === this.value.result;
  }

  /** @param {Filter} filter */
  set({ prefix, by, result }) {
    this.cancel();
    this.value = { prefix, by, result };
    if (this.prefix.value !== (prefix ?? "")) this.prefix.value = prefix ?? "";
    if (this.by.value !== (by ?? "")) this.by.value = by ?? "";
    for (const choice of this.results) choice.ariaPressed = String(choice.value === (result ?? ""));
  }

  /** Forgets the search that typing was about to begin. */
  cancel() {
    clearTimeout(this.typing);
  }

  /** @param {string | undefined} result */
  apply(result) {
    this.set({ prefix: this.prefix.value || undefined, by: this.by.value || undefined, result: result || undefined });
    this.onchange();
  }

  /**
   * @param {string} id
   * @param {string} label
   * @returns {HTMLInputElement}
   */
  field(id, label) {
    const oninput = () => {
      this.cancel();
      this.typing = setTimeout(() => this.apply(this.value.result), TYPING_MS);
    };
    return el("input", { id, ariaLabel: label, placeholder: label, autocomplete: "off", oninput });
  }
}
