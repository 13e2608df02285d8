// The editor of a value. Unsaved changes survive when the key changes meanwhile.

import { binary, content, link } from "./api.js";
import { size } from "./cluster.js";
import { button, el, faint, notify } from "./dom.js";
import { name } from "./keys.js";
import { load, pretty } from "./text.js";

/** Returns the remaining time to live, in seconds, of a key that expires at a time; null if it does not. */
export const remaining = (expires) => (expires === null ? null : Math.max(1, Math.ceil((expires - Date.now()) / 1000)));

/** Renders the size of a binary value, and a link to download it. */
export function download(key, at, value) {
  return el("p", { id: "binary" }, `Binary value, ${size(binary(value).length)} `,
    el("a", { href: link(key, at, value), download: name(key) || "value" }, "Download"));
}

export class Edit {
  /** Edits the loaded value of a key. Calls `save` and `remove` with this editor. */
  constructor(key, found, { save, remove }) {
    const { value, expiration, isLeased } = found;
    this.key = key;
    this.begin(found);
    this.text = el("textarea", { id: "value", spellcheck: false, ariaLabel: "Value" });
    this.read = load(this.text, value);
    this.untouched = this.text.value;
    const isBinary = binary(value) !== null;
    /** The content of the file that replaces a binary value. @type {string | null} */
    this.chosen = null;
    this.input = isBinary ? el("input", { id: "file", type: "file", onchange: () => { this.reading = this.choose(); } }) : this.text;
    this.ttl = el("input", { id: "ttl", type: "number", min: 0, title: "0: no expiry", placeholder: isLeased ? "its lease" : expiration ? "unchanged" : "no expiry", ariaLabel: "TTL in seconds" });
    this.left = faint("span");
    this.text.addEventListener("keydown", (event) => {
      if ((event.ctrlKey || event.metaKey) && (event.key === "s" || event.key === "Enter")) { event.preventDefault(); save(this); }
    });
    const format = () => {
      const formatted = pretty(this.read());
      if (formatted !== this.read()) this.text.value = formatted;
    };
    this.element = el("div", {}, isBinary ? [download(key, null, value), el("p", {}, el("label", {}, "Replace it with ", this.input))] : this.text,
      el("p", { className: "actions" },
        button({ id: "save", className: "main", onclick: () => save(this) }, "Save"),
        pretty(value) === value ? null : button({ onclick: format }, "Format"),
        el("label", {}, "TTL in seconds ", this.ttl, " ", this.left),
        button({ className: "danger", id: "delete", onclick: () => remove(this) }, "Delete")));
    this.count();
  }

  /** Sets the value on which the changes are based; `null` if the key was deleted. */
  begin(found) {
    this.before = found?.value ?? null;
    this.expires = found?.expiration ? Date.parse(found.expiration) : null;
  }

  async choose() {
    const [file] = this.input.files;
    this.chosen = null;
    if (file?.size > 2 ** 20) notify("A value has at most 1 MiB.");
    else if (file) this.chosen = await content(file);
  }

  /** Whether it has the focus or unsaved changes. */
  get isTouched() {
    const isThere = document.activeElement === this.input || document.activeElement === this.ttl;
    return isThere || this.chosen !== null || this.text.value !== this.untouched || this.ttl.value !== "";
  }

  /** The fields of the write. The time to live is undefined if it stays, and null for none. */
  get fields() {
    const value = this.chosen ?? (this.text.value === this.untouched && this.before !== null ? this.before : this.read());
    const ttl = this.ttl.value === "" ? undefined : Number(this.ttl.value) || null;
    return { value, ttl };
  }

  count() {
    const seconds = this.expires === null ? null : Math.max(0, Math.round((this.expires - Date.now()) / 1000));
    this.left.textContent = seconds === null ? "" : `${seconds} s left`;
  }
}
