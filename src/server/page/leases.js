// The view of the leases, and that of one lease with its keys. Both have pages: there can be millions.

import { button, el, facts, faint, keyLink, list, plain } from "./dom.js";
import { mirror } from "./mirror.js";
import { listed, requireReadable, unescaped } from "./system.js";

/** It has a key for each lease, and below that one for each key with the lease. */
export const LEASES = "/_etcd/leases";
/** The number of leases on a page, of the keys that are named for each, and of the keys on a page of one lease. */
const [PAGE, NAMED, KEYS] = [50, 3, 200];

/** Returns the id of a lease as etcdctl writes it, from the signed number of etcd v3. */
export const leaseId = (number) => BigInt.asUintN(64, BigInt(number)).toString(16).padStart(16, "0");

/** Returns seconds in their two largest units. */
export function duration(seconds) {
  const parts = [[seconds / 86_400, "d"], [(seconds / 3600) % 24, "h"], [(seconds / 60) % 60, "min"], [seconds % 60, "s"]];
  const texts = parts.map(([count, unit]) => (Number(count) >= 1 ? `${Math.floor(Number(count))} ${unit}` : ""));
  const first = texts.findIndex((text) => text !== "");
  return first < 0 ? "0 s" : texts.slice(first, first + 2).join(" ").trim();
}

/** Returns a function that describes the key of a lease. Deadlines are later than those of these keys, by an offset in nanoseconds. */
async function describer(signal) {
  const { found: [offset], now } = await listed(`${LEASES}/offset`, {}, signal);
  return ({ value, expiration }) => {
    const [ttl, left] = [parseInt(value, 10), (Date.parse(expiration) + Number(offset?.value ?? 0) / 1e6 - now) / 1000];
    // Only etcd knows when a mirrored lease ends.
    if (mirror.source) return { ttl: value.includes("assumed") ? "unknown" : duration(ttl), left: "unknown" };
    return { ttl: duration(ttl), left: duration(Math.min(Math.max(left, 0), ttl)) };
  };
}

/** Loads the leases of a page with their first keys, and the start of the next page. */
async function page(start, signal) {
  const leases = [];
  while (start !== null && leases.length <= PAGE) {
    const { found, next } = await listed(LEASES, { start, limit: KEYS }, signal);
    for (const line of found) {
      const [id, key] = line.name.split("/");
      if (key !== undefined) leases.at(-1)?.keys.push(unescaped(key));
      else if (id !== "offset") leases.push({ ...line, keys: [], isCut: false });
    }
    const last = leases.at(-1);
    // A lease that is cut off is read again from its beginning, unless it fills a response. `0` follows `/` in ASCII.
    if (!last || !next?.includes("/")) start = last ? next : null;
    else if (last.name !== found[0].name) start = leases.pop().name;
    else [start, last.isCut] = [`${last.name}0`, true];
  }
  return { leases: leases.slice(0, PAGE), next: leases[PAGE]?.name ?? null };
}

function pager(start, next, set) {
  return !start && next === null ? null : el("p.actions",
    button({ id: "first-page", disabled: !start, onclick: () => set({ start: null }) }, "First page"),
    button({ id: "next-page", disabled: next === null, onclick: () => set({ start: next }) }, "Next page"));
}

async function all({ start = "" }, { go, set, signal }) {
  const [describe, { leases, next }] = await Promise.all([describer(signal), page(start, signal)]);
  const row = (lease) => {
    const { name, keys, isCut } = lease;
    const [{ ttl, left }, open] = [describe(lease), () => set({ lease: name, start: null })];
    const rest = keys.length <= NAMED ? null : plain(open, `and ${isCut ? "many" : keys.length - NAMED} more`);
    return [button({ className: "plain key", onclick: open }, name), ttl, left,
      keys.length === 0 ? faint("span", "none") : [...keys.slice(0, NAMED).map((key) => el("div", keyLink(key, go))), rest]];
  };
  const find = (event) => {
    event.preventDefault();
    set({ lease: id.value.trim().toLowerCase().padStart(16, "0"), start: null });
  };
  const id = el("input", { id: "lease-id", required: true, pattern: " *[0-9a-fA-F]{1,16} *", ariaLabel: "Id of a lease", placeholder: "Id, in hexadecimal", title: "Up to 16 hexadecimal digits" });
  if (leases.length === 0 && !start) return [faint("p", "There are no leases. Clients of etcd v3 grant them, and attach keys that end with them.")];
  return [el("form.actions", { onsubmit: find }, id, el("button", "Find")),
    list("leases", ["Lease", "TTL", "Left", "Keys"], leases.map(row)), pager(start, next, set)];
}

async function one({ lease, start = "" }, { go, set, signal }) {
  const read = (fields) => listed(`${LEASES}/${lease}`, fields, signal);
  const [describe, { found: [own] }, { found }] = await Promise.all([describer(signal), read({ limit: 1 }), read({ start, limit: KEYS + 1 })]);
  // The address names only a key. With `X-Etcd-Next`, it would show this state whenever it is opened.
  const next = found.splice(KEYS)[0]?.name ?? null;
  const back = el("p", plain(() => set({ lease: null, start: null }), "All leases"));
  if (!own?.expiration) return [back, el("p", `The lease ${lease} does not exist. It may have expired, or been revoked.`)];
  const { ttl, left } = describe(own);
  const rows = found.filter(({ name }) => name !== "").map(({ name }) => [keyLink(unescaped(name), go)]);
  return [back, facts("lease", { Lease: lease, TTL: ttl, Left: left }),
    rows.length === 0 ? faint("p", "No keys.") : list("attached", ["Key"], rows), pager(start, next, set)];
}

/** Renders the leases from `start` on; with `lease`, its keys from there on. */
export function leases(options, context) {
  requireReadable(LEASES, "the leases");
  return options.lease ? one(options, context) : all(options, context);
}
