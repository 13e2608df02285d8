// Keeps the focus on the page when the element that has it is removed, hidden or disabled.
//
// A browser would drop it to the body. Here it goes to the element that has replaced the old one, or else to the region
// of that. When a dialog or a message closes, it returns to where it came from.

import { byId } from "./dom.js";
import { all, positionOf, stopAt } from "./lists.js";

/**
 * Describes an element without referring to it, so that its replacement can be found. The history can store it.
 * @typedef {{id: string, position: import("./lists.js").Position | null, label: string, occurrence: number}} Place
 */

/**
 * An element that had the focus. `origin` had it before the dialog or the message of this element.
 * @typedef {{element: HTMLElement, region: HTMLElement, place: Place, origin: Bookmark | null}} Bookmark
 */

const TRANSIENT = "dialog, #message";
/** The parts of the page that outlast their content. */
const REGION = `${TRANSIENT}, header, #keys, #detail, #activity, #time, body`;
const FOCUSABLE = "a[href], button, input, select, textarea, [tabindex]";
/** The number of characters of its text by which an element is recognized. */
const MAX_LABEL = 200;

/** @type {Bookmark | null} */
let last = null;

/** Begins to watch the focus. */
export function keepFocus() {
  document.addEventListener("focusin", ({ target }) => note(/** @type {HTMLElement} */ (target)));
  const attributeFilter = ["class", "disabled", "hidden", "open"];
  new MutationObserver(check).observe(document.body, { subtree: true, childList: true, attributeFilter });
}

/**
 * Returns a function that gives the focus back to the element that has it now, or to its replacement.
 * @returns {() => void}
 */
export function bookmark() {
  const marked = last;
  return () => restore(marked);
}

/**
 * Moves the focus to the heading of a region, or to the region itself, or to its first control.
 * @param {HTMLElement} region
 * @param {FocusOptions} options
 */
export function enter(region, options = {}) {
  const candidates = [...all(region, "h1[tabindex]"), region, ...all(region, FOCUSABLE)];
  candidates.find((element) => element.matches(FOCUSABLE) && isUsable(element))?.focus(options);
}

/**
 * Describes an element of a region.
 * @param {HTMLElement} element
 * @param {HTMLElement} region
 * @returns {Place}
 */
export function placeOf(element, region) {
  const position = positionOf(element);
  const label = labelOf(element);
  const occurrence = position === null ? labelled(label, region).indexOf(element) : 0;
  return { id: element.id, position, label, occurrence };
}

/**
 * Returns the element that is at a place now, if it can take the focus.
 * @param {Place} place
 * @param {HTMLElement} region
 * @returns {HTMLElement | undefined}
 */
export function elementAt({ id, position, label, occurrence }, region) {
  const candidates = [id && byId(id), position && stopAt(position, region), labelled(label, region)[occurrence]];
  return candidates.find((element) => element && isUsable(element));
}

/** @param {HTMLElement} element */
function note(element) {
  const region = /** @type {HTMLElement} */ (element.closest(REGION));
  let origin = null;
  if (region.matches(TRANSIENT)) origin = last?.region === region ? last.origin : last;
  last = { element, region, place: placeOf(element, region), origin };
}

/** @param {MutationRecord[]} records */
function check(records) {
  const focused = /** @type {HTMLElement} */ (document.activeElement);
  // A window in the background gets no `focusin`.
  if (focused !== document.body && isUsable(focused)) {
    if (focused !== last?.element) note(focused);
    return;
  }
  if (last === null) return;

  const { element } = last;
  const isMoved = records.some(({ removedNodes }) => [...removedNodes].some((node) => node.contains(element)));
  if (isMoved || !isUsable(element)) restore(last);
  // Otherwise the user has left the element, by a click beside it or for the browser's own controls.
  else last = null;
}

/** @param {Bookmark | null} marked */
function restore(marked) {
  const options = { preventScroll: true };
  if (marked === null) {
    enter(isUsable(byId("detail")) ? byId("detail") : document.querySelector("header"), options);
    return;
  }

  const { element, region, place, origin } = marked;
  const replacement = isUsable(element) ? element : elementAt(place, region);
  if (replacement) replacement.focus(options);
  else if (isUsable(region) && region.id !== "message") enter(region, options);
  else restore(origin);
}

/** @type {(element: HTMLElement) => boolean} */
const isUsable = (element) => element.checkVisibility() && !element.matches(":disabled");

/** @type {(label: string, region: HTMLElement) => HTMLElement[]} */
const labelled = (label, region) => all(region, FOCUSABLE).filter((element) => labelOf(element) === label);

/**
 * Returns the kind of an element, with its text if that names it and is no value that may change.
 * @param {HTMLElement} element
 */
function labelOf(element) {
  if (!element.matches("a, button")) return element.localName;
  return `${element.localName} ${element.ariaLabel ?? element.textContent.slice(0, MAX_LABEL)}`;
}
