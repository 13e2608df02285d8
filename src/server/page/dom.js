// Creates elements without parsing markup, so that text from keys and values stays text.

import { now } from "./clock.js";

/** Creates an element such as `td.value.key`. An object before the children has attributes, or listeners if they begin with `on`. `null` and `false` are omitted. */
export function el(selector, ...children) {
  const [name, ...classes] = selector.split(".");
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  const element = document.createElement(name);
  if (classes.length > 0) element.classList.add(...classes);
  for (const [key, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (key in element && key !== "list" && key !== "form") element[key] = value;
    else element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

/** Creates a button that submits no form. */
export const button = (attributes, ...children) => el("button", { type: "button", ...attributes }, ...children);

/** Creates a button that looks like a link. */
export const plain = (onclick, text) => button({ className: "plain", onclick }, text);

/** Renders an error. */
export const failure = ({ message }) => el("p.bad", message);

export const byId = (id) => document.getElementById(id);

/** Sets or clears a class of the whole page, and returns whether it is set. */
export const mark = (name, isSet) => document.body.classList.toggle(name, isSet);

/** Creates an element with text of less importance. */
export const faint = (name, ...children) => el(`${name}.faint`, ...children);

/** Creates the head of a table. */
export const head = (...titles) => el("thead", el("tr", titles.map((title) => el("th", title))));

/** Returns the attributes of a table that is one stop for Tab. Its `name` tells it from other lists. */
export const grid = (name, label) => ({ role: "grid", ariaLabel: label, "data-list": name });

/** Creates a table from the titles of its columns, and rows of cells. If it has links, it is one stop for Tab. */
export function list(id, titles, rows) {
  const body = el("tbody", rows.map((cells) => el("tr", cells.map((cell) => el("td", cell)))));
  const attributes = body.querySelector("button") ? grid(id, titles.join(", ")) : {};
  return el("table.list", { id, ...attributes }, head(...titles), body);
}

/** Creates the heading of a view, which gets the focus when the view is opened. */
export const heading = (...children) => el("h1", { id: "heading", tabIndex: -1 }, ...children);

/** Creates a row of named values. */
export const facts = (id, values) =>
  el("dl.facts", { id }, Object.entries(values).map(([name, value]) => el("div", el("dt", name), el("dd", value))));

/** Creates a link that selects a key with `go`. */
export const keyLink = (key, go) => button({ className: "plain key", onclick: () => go({ key }) }, shown(key, 200));

/** Replaces the content of an element; `null` is omitted. */
export function fill(element, ...children) {
  element.replaceChildren(...children.flat().filter((child) => child !== null));
}

/** Replaces the content, and keeps the focus, also if the element was replaced by one with the same id. */
export function fillKeepingFocus(element, ...children) {
  const focused = element.contains(document.activeElement) ? document.activeElement : null;
  const scrollTop = focused?.scrollTop;
  fill(element, ...children);
  const current = focused?.isConnected ? focused : focused?.id ? byId(focused.id) : null;
  /** @type {HTMLElement | null} */ (current)?.focus({ preventScroll: true });
  current?.scrollTo({ top: scrollTop });
}

/** The number of loads in progress, for each element. */
const loads = new WeakMap();

/** Shows that an element is loading until a promise settles, and returns its result. */
export async function whileLoading(element, promise) {
  const note = () => element.querySelector(":scope > .loading");
  loads.set(element, (loads.get(element) ?? 0) + 1);
  element.ariaBusy = "true";
  if (!note()) element.prepend(el("p.loading", el("span", "Loading…")));

  try {
    return await promise;
  } finally {
    loads.set(element, loads.get(element) - 1);
    if (loads.get(element) === 0) {
      element.ariaBusy = "false";
      note()?.remove();
    }
  }
}

export function svg(name, attributes = {}, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

// Control characters, directional formatting characters, and invisible characters.
const ODD = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]/g;

/** Renders text with its control and invisible characters made visible. Long text is truncated. */
export function shown(text, most = 100_000) {
  const fragment = document.createDocumentFragment();
  const cut = text.length > most ? text.slice(0, most) : text;
  let end = 0;
  for (const found of cut.matchAll(ODD)) {
    const code = found[0].codePointAt(0).toString(16).padStart(4, "0");
    fragment.append(cut.slice(end, found.index), el("span.odd", `U+${code.toUpperCase()}`));
    end = found.index + found[0].length;
  }
  fragment.append(cut.slice(end));
  if (cut.length < text.length) fragment.append(faint("span", ` … ${text.length - most} more`));
  return fragment;
}

/** Returns whether a value is shown only decoded: it is in protobuf or encrypted ("azhz" is "k8s" in Base64), or may be a Secret. */
export const isKubernetes = (value) => /^(data:;base64,azhz|k8s\0|k8s:enc:)|kind["'\s]*:["'\s]*Secret(List)?\b/.test(value);

/** Renders the beginning of a value, or the command that has `erased` it. Nothing stands for no value, which differs from an empty one. */
export function peek({ value = undefined, erased = undefined }, most = 200) {
  if (erased) return faint("span", `(erased in #${erased.index})`);
  if (value === undefined) return "";
  return value === "" || isKubernetes(value) ? faint("span", value ? "(Kubernetes object)" : "(empty)") : shown(value.slice(0, most));
}

/** Renders a time in the local time zone, with the exact time as its title. Another day than today is named. */
export function time(text, format = undefined) {
  const date = new Date(text);
  const isToday = date.toDateString() === new Date(now()).toDateString();
  return el("time", { dateTime: text, title: text }, (isToday ? "" : `${day(date)}, `) + date.toLocaleTimeString(undefined, format));
}

/** Returns a number of bytes with its unit. */
export function size(count) {
  const unit = Math.min(Math.floor(Math.log2(Math.max(count, 1)) / 10), 4);
  const number = count / 2 ** (10 * unit);
  return `${number.toLocaleString(undefined, { maximumFractionDigits: number < 10 && unit > 0 ? 1 : 0 })} ${["B", "KiB", "MiB", "GiB", "TiB"][unit]}`;
}

/** Returns the day of a time, with the year unless it is the current one. */
export function day(date) {
  const year = date.getFullYear() === new Date(now()).getFullYear() ? undefined : "numeric";
  return date.toLocaleDateString(undefined, { day: "numeric", month: "short", year });
}

/** Shows a dialog, whose form `complete` fills. Returns whether it was confirmed. */
export function ask(title, complete) {
  return new Promise((resolve) => {
    const cancel = button({ onclick: () => dialog.close("") }, "Cancel");
    const send = el("button.main", { value: "sent" }, "OK");
    const form = el("form", { method: "dialog" }, el("h2", { id: "asked" }, title));
    const dialog = el("dialog", { "aria-labelledby": "asked" }, form);
    complete(form, send, dialog, cancel);
    form.append(el("div.actions", cancel, send));
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(dialog.returnValue === "sent");
    });
    document.body.append(dialog);
    dialog.showModal();
    if (!form.querySelector("input, textarea")) cancel.focus();
  });
}

/** Runs a repeated task, then pauses for a multiple of its duration, at most two seconds, to limit the load. */
export async function throttled(work, times = 4) {
  const begun = performance.now();
  await work();
  const rest = Math.min(2000, times * (performance.now() - begun));
  await new Promise((resolve) => setTimeout(resolve, rest));
}

export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // Pages without TLS may only copy a selection.
    const focused = /** @type {HTMLElement} */ (document.activeElement);
    const area = el("textarea", { value: text });
    (document.querySelector("dialog") ?? document.body).append(area);
    area.select();
    document.execCommand("copy");
    area.remove();
    focused.focus();
  }
  notify("Copied.");
}

let hiding;

/** Shows a message for a limited time, with optional buttons. */
export function notify(text, ...buttons) {
  const message = byId("message");
  const close = button({ ariaLabel: "Close", onclick: () => message.replaceChildren() }, "×");
  message.replaceChildren(el("span", text), ...buttons, close);
  clearTimeout(hiding);
  hiding = setTimeout(() => message.replaceChildren(), buttons.length > 0 ? 60_000 : 8_000);
}
