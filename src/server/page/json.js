// Shows JSON indented and coloured. It works on tokens and never on parsed values, which would lose digits, escapes,
// order and repeated names.

import { el, shown } from "./dom.js";
import { isJson, pretty } from "./text.js";

/** A string, which may be unfinished; punctuation; or a literal. */
const TOKEN = /"[^"\\\n]*(?:\\.[^"\\\n]*)*"?|[[\]{},:]|[^\s[\]{},:"]+/g;

/** Longer text is not coloured, since each token is an element. The editor colours its text after each keystroke. */
const MAX_COLOURED = 100_000;
const MAX_COLOURED_IN_EDITOR = 30_000;
/** A value is not indented beyond this length. Deep nesting can make it a hundred times as long. */
const MAX_INDENTED = 1_000_000;

/**
 * The tokens of a text. `gaps` has the whitespace before each of them, and that after the last.
 * @typedef {{tokens: string[], gaps: string[]}} Parts
 */

/**
 * Renders a value for reading. JSON is indented and coloured.
 * @param {string} value
 * @returns {Node}
 */
export function readable(value) {
  if (!isJson(value)) return shown(value);
  const text = indented(value);
  return text.length <= MAX_COLOURED ? coloured(text, shown) : shown(text, text.length);
}

/**
 * Wraps a text area in an element that colours its JSON. The colours are a copy of the text that lies over the area.
 * @param {HTMLTextAreaElement} area
 * @returns {HTMLElement}
 */
export function withColours(area) {
  const copy = el("div.colours", { ariaHidden: "true" });
  const element = el("div.editor", area, copy);
  const follow = () => copy.scrollTo(0, area.scrollTop);
  // JSON keeps its colours while typing breaks it.
  let wasJson = false;
  const draw = () => {
    const isShort = area.value.length <= MAX_COLOURED_IN_EDITOR;
    wasJson = isShort && (wasJson ? /^\s*[[{]/.test(area.value) : isJson(area.value));
    element.classList.toggle("coloured", wasJson);
    // Unlike a text area, an element shows no empty last line.
    copy.replaceChildren(wasJson ? coloured(`${area.value}\n`, (text) => new Text(text)) : "");
    follow();
  };
  area.addEventListener("input", draw);
  area.addEventListener("scroll", follow, { passive: true });
  draw();
  return element;
}

/**
 * Returns whether a value is JSON on one line, which the editor shows indented. Other JSON has its author's layout.
 * @param {string} value
 */
export function isDense(value) {
  return !/\r|\n[^]/.test(value) && indented(value) !== value;
}

/**
 * Gives an edited text the whitespace of the stored value, which was shown indented.
 * @param {string} edited
 * @param {string} stored
 * @returns {string}
 */
export function withLayoutOf(edited, stored) {
  const now = split(edited);
  const before = split(stored);
  const sameAtStart = commonLength(now.tokens, before.tokens);
  const sameAtEnd = commonLength(now.tokens.slice(sameAtStart).reverse(), before.tokens.slice(sameAtStart).reverse());
  const added = now.tokens.length - before.tokens.length;

  // In other text than JSON, whitespace may have a meaning.
  const usual = isJson(edited) ? usualGaps(before) : null;
  /** @param {number} at */
  const gap = (at) => {
    if (at < sameAtStart) return before.gaps[at];
    if (at > now.tokens.length - sameAtEnd) return before.gaps[at - added];
    if (usual === null) return now.gaps[at];
    const kind = kindOfGap(now.tokens, at);
    const isKept = added === 0 && kind === kindOfGap(before.tokens, at);
    return isKept ? before.gaps[at] : usual.get(kind) ?? "";
  };
  return now.gaps.map((_, at) => gap(at) + (now.tokens[at] ?? "")).join("");
}

/** @param {string} value */
function indented(value) {
  const text = pretty(value);
  return text.length <= MAX_INDENTED ? text : value;
}

/**
 * @param {string} text
 * @returns {Parts}
 */
function split(text) {
  return { tokens: text.match(TOKEN) ?? [], gaps: text.split(TOKEN) };
}

/**
 * @param {string[]} one
 * @param {string[]} other
 */
function commonLength(one, other) {
  const different = one.findIndex((token, at) => token !== other[at]);
  return different < 0 ? one.length : different;
}

/**
 * Returns the whitespace that a text has first in each kind of gap, such as a space after a comma.
 * @param {Parts} parts
 * @returns {Map<string, string>}
 */
function usualGaps({ tokens, gaps }) {
  const usual = new Map();
  for (const [at, gap] of gaps.entries()) {
    const kind = kindOfGap(tokens, at);
    if (!usual.has(kind)) usual.set(kind, gap);
  }
  return usual;
}

/**
 * Names the gap before a token by the punctuation before it, or else by that token.
 * @param {string[]} tokens
 * @param {number} at
 */
function kindOfGap(tokens, at) {
  if (at === 0) return "start";
  if (at === tokens.length) return "end";
  return "[{,:".includes(tokens[at - 1]) ? `after ${tokens[at - 1]}` : `before ${tokens[at]}`;
}

/**
 * @param {string} text
 * @param {(text: string) => Node} render
 * @returns {Node}
 */
function coloured(text, render) {
  const { tokens, gaps } = split(text);
  const fragment = document.createDocumentFragment();
  for (const [at, token] of tokens.entries()) {
    const kind = kindOfToken(token, tokens[at + 1]);
    fragment.append(gaps[at], kind === null ? token : el(`span.json-${kind}`, render(token)));
  }
  fragment.append(gaps.at(-1));
  fragment.normalize();
  return fragment;
}

/**
 * Returns what decides the colour of a token; null for punctuation.
 * @param {string} token
 * @param {string | undefined} next
 */
function kindOfToken(token, next) {
  if (token.startsWith('"')) return next === ":" ? "name" : "string";
  return "[]{},:".includes(token) ? null : "literal";
}
