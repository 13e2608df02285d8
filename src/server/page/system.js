// The keys of the system, in which leases, users and roles are stored. Unlike those of etcd v3, their listings have pages.

import { account } from "./account.js";
import { ask, lines } from "./api.js";
import { isReplay, now } from "./clock.js";
import { isReadable, nextPart } from "./keys.js";

/** The percent-encoded bytes of a character, or else one byte. */
const CHARACTER = /%[CD].%[89AB].|%E.(%[89AB].){2}|%F.(%[89AB].){3}|%../g;

/** Decodes a percent-encoded name or key. Bytes that are not UTF-8 are written as the API writes them. */
export function unescaped(text) {
  return text.replace(/%E2%90%9B(?=[89A-F][\dA-F])/g, "␛E2␛90␛9B").replace(CHARACTER, (found) => {
    try {
      return decodeURIComponent(found);
    } catch {
      return found.replaceAll("%", "␛");
    }
  });
}

/** Throws an error unless the user may read a directory, which has `what`. */
export function requireReadable(directory, what) {
  if (!isReadable(directory)) throw new Error(`${account.user} may not see ${what}. That needs the role root, or permission to read ${directory}.`);
}

/** Loads the keys below a directory, each with its path from there as `name`. `now` is the time of the machine. */
export async function listed(exact, fields, signal) {
  try {
    const answer = await ask("GET", "/v1/keys/", { exact, recursive: true, ...fields }, signal);
    const found = (await lines(answer)).map((line) => ({ ...line, name: line.key.slice(exact.length + 1) }));
    const date = isReplay() ? null : Date.parse(answer.headers.get("date"));
    return { found, next: nextPart(answer), now: date || now() };
  } catch (error) {
    if (error.status !== 404) throw error;
    return { found: [], next: null, now: now() };
  }
}
