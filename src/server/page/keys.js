// Keys as a tree, and the children of a directory. A key of etcd v3 is any text: `a/b`, `/a//b`, `/a/`.

import { account, isLimited } from "./account.js";
import { ask, inPath, lines } from "./api.js";

/** The directory of all keys. It contains `/`, and the keys that do not begin with a slash. */
export const ALL = "";

const isSlashes = (key) => /^\/*$/.test(key);

/** Returns the beginning of all keys below a directory. */
export const below = (directory) => (isSlashes(directory) ? directory : `${directory}/`);

export function parent(key) {
  if (isSlashes(key)) return key.slice(1);
  // No directory has bytes that are not UTF-8. An escaped ␛ is text.
  const binary = key.replaceAll("␛E2␛90␛9B", "_________").search(/␛[89A-F][0-9A-F]/);
  const beginning = key.slice(0, key.lastIndexOf("/", binary < 0 ? key.length : binary) + 1);
  return isSlashes(beginning) ? beginning : beginning.slice(0, -1);
}

/** Returns the directory that lists a key. The page lists the children of `/` among all keys. */
export const listedIn = (key) => (parent(key) === "/" ? ALL : parent(key));

/** Returns the directories above a key, the outermost first. */
export const ancestors = (key) => (key === ALL ? [] : [...ancestors(parent(key)), parent(key)]);

/** Returns the last part of a key, which may be empty. */
export const name = (key) => key.slice(below(parent(key)).length);

const contains = (directory, key) => key === directory || key.startsWith(below(directory));

/** Returns whether the user may read a key and all keys below it. */
export const isReadable = (key) => !isLimited() || account.readable.some((directory) => contains(directory, key));

/** Returns the directory of the activity and the search: all keys, or the one that the user may read and that has this key. */
export const scopeOf = (key) => (isLimited() ? account.readable.find((directory) => contains(directory, key)) ?? account.readable[0] : ALL);

/** Returns the first directory below a key that the user may read, or else the key. */
export const entryOf = (key) => (isReadable(key) ? key : account.readable.find((directory) => contains(key, directory)) ?? key);

/** Returns the start of the next part of a listing, which keeps to the state of the first; null after the last one. */
export function nextPart(answer) {
  const next = answer.headers.get("x-etcd-next");
  return next === null ? null : decodeURIComponent(next);
}

/** Loads a part of the children of a directory. A child may have a value and be a directory, too. */
async function part(directory, fields, signal) {
  // Unlike /v1/keys, this also lists a directory that has a value.
  const answer = await ask("GET", "/v1/list/", { ...fields, exact: directory }, signal);
  const found = new Map();
  // Only a space separates the objects. No string contains this text, since its quotes would be escaped.
  for (const { Key, Value, Erased, Type } of JSON.parse(`[${(await answer.text()).replaceAll('} {"Key":', '},{"Key":')}]`)) {
    const key = below(directory) + Key;
    if (key !== ALL) found.set(key, { key, dir: false, ...found.get(key), ...(Type === "d" ? { dir: true } : { value: Value, erased: Erased }) });
  }
  return { found: [...found.values()], next: nextPart(answer), logged: answer.headers.get("x-etcd-time") };
}

/** Loads a part of the keys that contain a text, or whose values do, in any case. */
export async function matches(scope, match, fields, signal) {
  const answer = await ask("GET", `/v1/keys${inPath(scope)}`, { ...fields, recursive: true, match, ignore_case: true }, signal);
  return { found: await lines(answer), next: nextPart(answer) };
}

/** Loads the outermost keys that a limited user may read. Those that do not exist are shown as directories. */
async function readable(at, signal) {
  const found = await Promise.all(account.readable.map(async (key) => {
    const { value } = await ask("GET", `/v1/keys${inPath(key)}`, { at, limit: 1 }, signal).then((response) => response.json(), (error) => {
      if (error.status !== 404) throw error;
      return {};
    });
    return { key, value, dir: value === undefined };
  }));
  return { found, next: null, logged: null };
}

/** Loads a part of what the page lists in a directory. Among all keys, those of `/` come first. */
export async function children(directory, { at, limit, start = "" }, signal = undefined) {
  if (directory === ALL && isLimited()) return readable(at, signal);
  if (directory !== ALL || /^[^/]/.test(start)) return part(directory, { at, limit, start }, signal);
  const root = await part("/", { at, limit, start: start.slice(1) }, signal);
  if (root.next !== null) return { ...root, next: `/${root.next}` };
  try {
    // The first entry is `/` itself.
    const rest = Math.max(limit - root.found.length, 0) + 1;
    let others = await part(ALL, { at, limit: rest }, signal);
    if (others.logged !== root.logged) others = await part(ALL, { at: root.logged, limit: rest }, signal);
    return { ...root, found: root.found.concat(others.found), next: others.next };
  } catch (error) {
    if (error.status === 403) return root;
    throw error;
  }
}
