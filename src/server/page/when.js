// Points in time as people type them, in the time zone of the browser. The forms are those of src/commands/flags/when.rs.

import { ask } from "./api.js";
import { now } from "./clock.js";
import { ask as dialog, el, notify } from "./dom.js";

const DAY = 86_400_000;
const UNITS = { s: 1, m: 60, h: 3600, d: 86_400, w: 604_800 };
const DATE = /^(?:(\d{4})-(\d\d?)-(\d\d?)|(today|yesterday))(?:[ t] *(\d\d?):(\d\d?)(?::(\d\d?)(\.\d+)?)? *(z|utc|([+-])(\d\d):?(\d\d)?)?)?$/;
const EXPECTED = "Expected an index (41), a revision (rev:376), a date (2026-12-26, yesterday), a time (02:00, 2026-12-26 02:00), or a duration (-1h30m).";

/** Returns the local offset at an instant. Both are in milliseconds. */
const offsetAt = (instant) => -60_000 * new Date(instant).getTimezoneOffset();
const digits = (instant) => new Date(instant).toISOString().slice(0, 19);
const withOffset = (local, offset) => `${digits(local)}${offset < 0 ? "-" : "+"}${digits(Math.abs(offset)).slice(11, 16)}`;
const named = (instant) => new Date(instant).toLocaleString(undefined, { dateStyle: "full", timeStyle: "long" });

/** Returns the offset of a local time. A day has a first instant, also where the clocks change at midnight. */
function offsetOf(local, isDay) {
  const [before, after] = [offsetAt(local - DAY), offsetAt(local + DAY)];
  const valid = [...new Set([before, after])].filter((offset) => offsetAt(local - offset) === offset);
  if (valid.length === 1 || isDay) return valid[0] ?? before;
  const why = valid.length === 0 ? "does not exist, because the clocks go forward" : "occurs twice, because the clocks go back";
  const [earlier, later] = [Math.max(before, after), Math.min(before, after)].map((offset) => withOffset(local, offset));
  throw new Error(`This local time ${why}. Write ${earlier} for the earlier instant, or ${later} for the later one.`);
}

/** Returns a point in time as the API takes it, and what it means. Throws an error if the text is none. */
export function parse(typed) {
  const text = typed.trim().toLowerCase();
  if (/^\d+$/.test(text)) return { at: text, meaning: `After command #${text}` };
  if (/^rev:[1-9]\d*$/.test(text)) return { at: text, meaning: `Revision ${text.slice(4)}` };
  if (text === "now") return { at: "-0s", meaning: "The newest state" };
  if (/^-(\d+[smhdw])+$/.test(text)) {
    const seconds = [...text.matchAll(/(\d+)(.)/g)].reduce((sum, [, count, unit]) => sum + Number(count) * UNITS[unit], 0);
    // The clock of the cluster decides.
    return { at: text, meaning: `About ${named(Math.max(now() - 1000 * seconds, 0))}` };
  }
  const found = DATE.exec(text) ?? DATE.exec(`today ${text}`);
  if (!found) throw new Error(EXPECTED);
  const [, year, month, day, word, hour, minute, second, fraction = "", zone, sign, hours, minutes] = found;
  const near = new Date(now() + offsetAt(now()) - (word === "yesterday" ? DAY : 0));
  const two = (part = "0") => part.padStart(2, "0");
  const date = word ? digits(near).slice(0, 10) : `${year}-${two(month)}-${two(day)}`;
  const written = `${date}T${two(hour)}:${two(minute)}:${two(second)}`;
  const local = Date.parse(`${written}Z`);
  // Date turns 30 February into a day of March.
  if (Number.isNaN(local) || digits(local) !== written || Number(hours) > 23 || Number(minutes) > 59) throw new Error(EXPECTED);
  const offset = zone ? (sign === "-" ? -60_000 : 60_000) * (60 * Number(hours ?? 0) + Number(minutes ?? 0)) : offsetOf(local, !hour);
  if (local < offset || Number(year) > 2261) throw new Error("The time is not between the years 1970 and 2262.");
  const at = `${digits(local - offset)}${fraction}Z`;
  return { at, meaning: `${named(local - offset)}\n(${at})` };
}

/** Returns the index and the logged time of a point in time. `key` is one that the user may read. */
export async function position(at, key) {
  const { headers } = await ask("GET", "/v1/keys/", { exact: key || "/", at, limit: 1 }).catch((error) => {
    // The key need not have existed then.
    if (error.status !== 404) throw error;
    return error;
  });
  return { index: Number(headers.get("x-etcd-index")), time: headers.get("x-etcd-time") };
}

/** Returns the indexes of typed points in time, or null for those that are empty. `key` is one that the user may read. */
export async function resolve(texts, key) {
  const points = texts.map((text) => (text?.trim() ? { text, ...parse(text) } : null));
  const indexes = await Promise.all(points.map(async (point) => point && (await position(point.at, key)).index));
  const notes = points.flatMap((point, at) => (point && !/^\d+$/.test(point.at) ? [`${point.text}: ${point.meaning}, after #${indexes[at]}.`] : []));
  if (notes.length > 0) notify(notes.join(" "));
  return indexes;
}

/** Asks for points in time. Each has an id, a label, a placeholder and a text. Returns the texts; null if the dialog was cancelled. */
async function askFor(title, ...points) {
  const fields = points.map(([id, label, placeholder, value = ""]) => {
    const meaning = el("output", { id: `${id}-meaning`, className: "meaning faint" });
    const input = el("input", { id, placeholder, value, autocomplete: "off", spellcheck: false, "aria-describedby": meaning.id });
    input.addEventListener("input", () => {
      let problem = "";
      try {
        meaning.textContent = input.value.trim() === "" ? "" : parse(input.value).meaning;
      } catch (error) {
        meaning.textContent = problem = error.message;
      }
      input.setCustomValidity(problem);
    });
    return { input, element: el("div", el("label", label, input), meaning) };
  });
  const isSent = await dialog(title, (form) => form.append(...fields.map(({ element }) => element)));
  return isSent ? fields.map(({ input }) => input.value) : null;
}

const EXAMPLES = "41, yesterday, 2026-12-26 02:00, or -1h30m";

/** Asks for a point in time, and for one to compare it with. */
export const askForPoints = () => askFor("Go to", ["moment", "Point in time (empty: now)", EXAMPLES], ["other-moment", "Compare with (optional)", "-1w"]);

/** Asks for one point in time. */
export const askForPoint = () => askFor("Go to", ["moment", "Point in time (empty: now)", EXAMPLES]);

/** Asks for the beginning and the end of a span. */
export const askForSpan = ([since, until]) => askFor("Span", ["since", "From (empty: 5 minutes ago)", EXAMPLES, since], ["until", "To (empty: now)", "-10m", until]);
