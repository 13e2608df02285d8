// The view of the users and the roles, with their permissions.

import { account } from "./account.js";
import { isReplay } from "./clock.js";
import { button, el, faint, list, shown } from "./dom.js";
import { listed, requireReadable, unescaped } from "./system.js";

const AUTH = "/_etcd/auth";
/** The number of users, and of roles, that are listed at first. */
const PART = 200;
const RIGHTS = { read: "read", write: "write", readwrite: "read and write" };

/** Returns a character for each byte of a percent-encoded text. */
const bytesOf = (text) => text.replace(/%(..)/g, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

/** Renders the keys from `start` up to `end`, which is empty for no end. Both are percent-encoded. */
function range(start, end) {
  const key = (text) => el("code", shown(unescaped(text), 200));
  if (end === "") return start === "" || start === "%00" ? ["all keys"] : ["the keys from ", key(start), " on"];
  if (end === `${start}%00`) return ["the key ", key(start)];
  const afterPrefix = bytesOf(start).replace(/([^\xff])\xff*$/, (_, last) => String.fromCharCode(last.charCodeAt(0) + 1));
  return bytesOf(end) === afterPrefix ? ["the prefix ", key(start)] : ["the keys from ", key(start), " to before ", key(end)];
}

/** Renders grants such as `read=/app/,/app0`. */
function permissions(grants) {
  return grants.length === 0 ? faint("span", "none") : grants.map((grant) => {
    const [, right, start, end] = /^(\w+)=(.*),(.*)$/.exec(grant);
    return el("div", `${RIGHTS[right]} `, range(start, end));
  });
}

/** Renders the users and the roles; without `all`, only the first ones. */
export async function users({ all }, { set, signal }) {
  requireReadable(AUTH, "users and roles");
  const [{ found: users }, { found: roles }] = await Promise.all(["users", "roles"].map((name) => listed(`${AUTH}/${name}`, {}, signal)));
  const grants = new Map(roles.map(({ name, value }) => [name, value === "nothing" ? [] : value.split(" ")]));
  const named = (name) => shown(unescaped(name));
  const user = ({ name, value }) => {
    const own = value.split(" roles=")[1].split(",").filter((role) => role !== "");
    return [named(name), value.startsWith("password=yes") ? "yes" : "no", own.length === 0 ? faint("span", "none") : own.map((role) => el("div", named(role))),
      [name, ...own].includes("root") ? "everything" : permissions([...new Set(own.flatMap((role) => grants.get(role) ?? []))])];
  };
  const role = ({ name }) => [named(name), permissions(grants.get(name))];
  const table = (id, titles, found, row) => (found.length === 0 ? [faint("p", `There are no ${id}.`)]
    : [list(id, titles, (all ? found : found.slice(0, PART)).map(row)),
      all || found.length <= PART ? null : el("p", button({ onclick: () => set({ all: "true" }) }, `Show all ${found.length.toLocaleString()} ${id}`))]);
  const withoutLogin = isReplay() ? "These permissions do not apply to a replay." : "Authentication is disabled: every client may do everything.";
  return [el("p", account.enabled ? "Authentication is enabled." : withoutLogin),
    el("h2", "Users"), ...table("users", ["User", "Password", "Roles", "Permissions"], users, user),
    el("h2", "Roles"), ...table("roles", ["Role", "Permissions"], roles, role)];
}
