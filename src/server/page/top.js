// The view of `etcd top`: which prefixes, keys and users write most, and which hold most data.

import { account } from "./account.js";
import { ask } from "./api.js";
import { button, el, faint, keyLink, list, plain, shown, size, time } from "./dom.js";
import { isReadable } from "./keys.js";
import { askForSpan, parse } from "./when.js";
import { command } from "./writes.js";

/** The spans that have a button, by their beginning. The first is the default of the API. */
const SPANS = { "": "5 minutes", "-1h": "1 hour", "-1d": "1 day", "-1w": "1 week" };

const number = (count) => count.toLocaleString();
const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

/** Renders the choice of the span and of the order. */
function choices({ since = "", until = "", sort = "changes" }, set) {
  const choice = (id, isChosen, onclick, text) => button({ id, ariaPressed: String(isChosen), onclick }, text);
  const group = (name, ...buttons) => el("div.actions", { role: "toolbar", ariaLabel: name, "data-list": name }, faint("span", name), ...buttons);
  const other = async () => {
    const texts = await askForSpan([since, until]);
    if (texts) set({ since: texts[0].trim(), until: texts[1].trim() });
  };
  return el("div.choices",
    group("Span", Object.entries(SPANS).map(([from, text]) => choice(`span${from || "-5m"}`, since === from && !until, () => set({ since: from, until: null }), text)),
      choice("span-other", until !== "" || !Object.hasOwn(SPANS, since), other, "Other…")),
    group("Sort by", ["changes", "bytes"].map((name) => choice(`sort-${name}`, sort === name, () => set({ sort: name }), name))));
}

/** Renders a prefix, with a link for each shorter one. */
function way(prefix, set) {
  const link = (text, to) => plain(() => set({ prefix: to }), text);
  const parts = prefix.match(/\/*[^/:]+[/:]?|.+/gs).map((part, at, all) => {
    const to = all.slice(0, at + 1).join("");
    return to === prefix || !isReadable(to) ? el("span", shown(part, 200)) : link(shown(part, 200), to);
  });
  return el("p", { id: "prefix", "data-list": "prefix" }, link("All keys", null), " › ", el("span.key", parts));
}

/** Renders a table. Each row has a bar for its share of `total`, in the field `by`. */
function ranking(id, titles, rows, cells, by, total) {
  if (rows.length === 0) return null;
  const table = list(id, titles, rows.map(cells));
  rows.forEach((row, at) => table.tBodies[0].rows[at].style.setProperty("--share", `${(100 * row[by]) / Math.max(total, 1)}%`));
  return table;
}

/** Says why numbers are not exact. `sampled` names those that a sample affects. */
function accuracy({ sample, exact, gaps }, sampled, what) {
  if (exact) return null;
  const share = sample.toLocaleString(undefined, { style: "percent", maximumSignificantDigits: 2, roundingMode: "floor" });
  return el("p.then.inexact", sample < 1 ? `${sampled} are estimates, from a sample of ${share} of the ${what}.`
    : gaps ? "The mirror has gaps in this time." : "There are too many keys to count each. Rows may be too low, or missing.");
}

function written(writes, by, { prefix, key }) {
  const point = ({ index, time: at }) => [`#${index}`, ...(at && Date.parse(at) > 0 ? [" (", time(at), ")"] : [])];
  const table = (id, title, name) => ranking(`writes-${id}`, [title, "Changes", "Bytes"], writes[id], (row) => [name(row), number(row.changes), size(row.bytes)], by, writes[by]);
  return el("div", { id: "writes" }, el("h2", "Most writes"),
    el("p", `${counted(writes.changes, "change")} with ${size(writes.bytes)}`, faint("small", "From ", point(writes.from), " to ", point(writes.to))),
    accuracy(writes, "These numbers", "changes"),
    table("prefixes", "Prefix", prefix), table("keys", "Key", key), table("users", "User", ({ user }) => (user === null ? faint("span", "(no user)") : shown(user))));
}

function held(data, { prefix, key }) {
  return el("div", { id: "data" }, el("h2", "Most data"), el("p", `${counted(data.count, "key")} with ${size(data.bytes)}`, faint("small", "Now, whatever the span")),
    accuracy(data, "The numbers of prefixes", "keys"),
    ranking("data-prefixes", ["Prefix", "Keys", "Bytes"], data.prefixes, (row) => [prefix(row), number(row.count), size(row.bytes)], "bytes", data.bytes),
    ranking("data-keys", ["Key", "Bytes"], data.keys, (row) => [key(row), size(row.bytes)], "bytes", data.bytes));
}

function explained(error, prefix) {
  if (error.status === 403) return `${account.user} may not read ${prefix ? `all keys that begin with ${prefix}` : "these keys"}.`;
  return error.status === 410 && error.code !== "mirror-gap" ? "The history of this span is no longer kept. Choose a later beginning." : error.message;
}

/** Renders the rankings of the keys with `prefix`, from `since` to `until`, in the order `sort`. */
export async function top(options, { go, set, signal }) {
  const { prefix, since, until, sort } = options;
  const above = [choices(options, set), prefix ? way(prefix, set) : null];
  const names = {
    key: ({ key }) => keyLink(key, go),
    prefix: (row) => (row.prefix === (prefix ?? "") ? el("span.key", shown(row.prefix || "(others)", 200))
      : button({ className: "plain key", onclick: () => set({ prefix: row.prefix }) }, shown(row.prefix, 200))),
  };
  try {
    const fields = { prefix, from: since && parse(since).at, to: until && parse(until).at, sort };
    const { writes, data } = await (await ask("GET", "/v1/top", fields, signal)).json();
    return [...above, el("div.rankings", written(writes, sort ?? "changes", names), held(data, names)), command("GET", "/v1/top", fields)];
  } catch (error) {
    return [...above, el("p.problem", explained(error, prefix))];
  }
}
