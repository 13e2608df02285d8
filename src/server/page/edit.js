// The editor of a value. Unsaved changes survive when the key changes meanwhile.

import { binary, content, link } from "./api.js";
import { button, el, faint, notify, size } from "./dom.js";
import { isDense, withColours, withLayoutOf } from "./json.js";
import { name } from "./keys.js";
import { brokenJson, load, pretty } from "./text.js";

/** Returns the remaining time to live, in seconds, of a key that expires at a time; null if it does not. */
export const remaining = (expires) => (expires === null ? null : Math.max(1, Math.ceil((expires - Date.now()) / 1000)));

/** Renders the size of a binary value, and a link to download it. */
export function download(key, at, value) {
  return el("p", { id: "binary" }, `Binary value, ${size(binary(value).length)} `,
    el("a", { href: link(key, at, value), download: name(key) || "value" }, "Download"));
}

/** Makes a text area as high as its lines, and returns a warning that shows while they are broken JSON. */
export function supervise(area, before = "") {
  const warning = el("p.bad.warning", { role: "status" });
  const update = () => {
    // For browsers without `field-sizing`.
    area.rows = area.value.split("\n", 200).length + 1;
    const problem = brokenJson(area.value, before);
    warning.textContent = problem === null ? "" : `Not valid JSON: ${problem}`;
  };
  area.addEventListener("input", update);
  update();
  return warning;
}

export class Edit {
  /** Edits the loaded value of a key. Calls `save`, `discard` and `remove` with this editor. */
  constructor(key, found, { save, discard, remove }) {
    const { value, expiration, isLeased } = found;
    this.key = key;
    this.begin(found);
    this.text = el("textarea", { id: "value", spellcheck: false, ariaLabel: "Value" });
    /** The stored value while it is shown indented and is to keep its own layout. @type {string | null} */
    this.dense = isDense(value) ? value : null;
    this.typed = load(this.text, this.dense === null ? value : pretty(value));
    this.isFormatted = false;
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
    this.note = el("p.faint", { id: "layout", hidden: this.dense === null },
      "Shown indented, but saved on one line. Format indents the value itself.");
    this.discard = button({ id: "discard", hidden: true, onclick: () => discard(this) }, "Discard changes");
    this.element = el("div", { oninput: () => { this.discard.hidden = !this.isChanged; } },
      isBinary ? [download(key, null, value), el("p", el("label", "Replace it with ", this.input))] : [withColours(this.text), supervise(this.text, value)],
      el("p.actions",
        button({ id: "save", className: "main", onclick: () => save(this) }, "Save"), this.discard,
        pretty(value) === value ? null : button({ onclick: () => this.format() }, "Format"),
        el("label", "TTL in seconds ", this.ttl, " ", this.left),
        button({ className: "danger", id: "delete", onclick: () => remove(this) }, "Delete")),
      this.note);
    this.count();
  }

  /** Sets the value on which the changes are based; `null` if the key was deleted. */
  begin(found) {
    this.before = found?.value ?? null;
    this.expires = found?.expiration ? Date.parse(found.expiration) : null;
  }

  /** Returns the edited value. */
  read() {
    return this.dense === null ? this.typed() : withLayoutOf(this.typed(), this.dense);
  }

  /** Indents the text, which is then saved as it is shown. */
  format() {
    this.isFormatted ||= this.dense !== null;
    this.dense = null;
    this.note.hidden = true;
    const formatted = pretty(this.typed());
    if (formatted !== this.typed()) this.text.value = formatted;
    this.text.dispatchEvent(new Event("input", { bubbles: true }));
  }

  /** Whether the user has changed the text, or its layout. */
  get isEdited() {
    return this.isFormatted || this.text.value !== this.untouched;
  }

  async choose() {
    const [file] = this.input.files;
    this.chosen = null;
    if (file?.size > 2 ** 20) notify("A value has at most 1 MiB.");
    else if (file) this.chosen = await content(file);
    this.discard.hidden = !this.isChanged;
  }

  /** Runs `store` unless it runs already. Meanwhile the editor takes no input, which would be lost. */
  async whileLocked(store) {
    if (this.text.readOnly) return;
    const lock = (isLocked) => { this.text.readOnly = this.ttl.readOnly = isLocked; };
    lock(true);
    await store().finally(() => lock(false));
  }

  /** Whether it has unsaved changes. */
  get isChanged() {
    return this.chosen !== null || this.isEdited || this.ttl.value !== "";
  }

  /** Whether it has the focus or unsaved changes. */
  get isTouched() {
    return document.activeElement === this.input || document.activeElement === this.ttl || this.isChanged;
  }

  /** The fields of the write. The time to live is undefined if it stays, and null for none. */
  get fields() {
    const value = this.chosen ?? (!this.isEdited && this.before !== null ? this.before : this.read());
    const ttl = this.ttl.value === "" ? undefined : Number(this.ttl.value) || null;
    return { value, ttl };
  }

  count() {
    const seconds = this.expires === null ? null : Math.max(0, Math.round((this.expires - Date.now()) / 1000));
    this.left.textContent = seconds === null ? "" : `${seconds} s left`;
  }
}
