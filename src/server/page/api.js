// Requests to the API. Errors show the text of the API.

import { ask as dialog, el } from "./dom.js";
import { lacksMajority, mayBeStale, readsStale, setStale } from "./stale.js";

const SHOWN = "etcd-authorization";

/** Moves the token of a served replay from the address into the session. No token of a cluster has its form. */
function takeReplayToken() {
  const token = /^#token=([0-9a-f]{64})$/.exec(location.hash)?.[1];
  if (token === undefined) return false;
  sessionStorage.setItem(SHOWN, `Bearer ${token}`);
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

takeReplayToken();
// The address of the next replay on this port differs only in its fragment, so the browser loads nothing.
window.addEventListener("hashchange", () => takeReplayToken() && location.reload());

export class Refused extends Error {
  constructor({ status, headers }, text) {
    super(text);
    this.status = status;
    this.headers = headers;
    this.code = headers.get("x-etcd-error");
  }
}

/** Encodes a key for a path, or for a query if no path names it. */
export function inPath(key) {
  if (/^(?!\/)|\/\/|.\/$|\/\.\.?(\/|$)/s.test(key)) return `/?exact=${encodeURIComponent(key)}`;
  return key.split("/").map(encodeURIComponent).join("/");
}

function query(fields) {
  const pairs = Object.entries(fields).filter(([, value]) => value !== null && value !== undefined);
  return new URLSearchParams(pairs.flatMap(([name, values]) => [values].flat().map((value) => [name, value]))).toString();
}

const joined = (path, search) => (search ? path + (path.includes("?") ? "&" : "?") + search : path);

const BINARY = "data:;base64,";

/** Returns the bytes of a binary value; null for text. */
export function binary(value) {
  try {
    return value.startsWith(BINARY) ? Uint8Array.from(atob(value.slice(BINARY.length)), (byte) => byte.charCodeAt(0)) : null;
  } catch {
    // It only begins like a binary value.
    return null;
  }
}

export const bytes = (value) => binary(value) ?? new TextEncoder().encode(value);

/** Returns a character for each byte, as `btoa` takes them. */
export const latin1 = (read) => read.reduce((text, byte) => text + String.fromCharCode(byte), "");

/** Returns the content of a file as the API shows it. */
export async function content(file) {
  const read = new Uint8Array(await file.arrayBuffer());
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(read);
    if (!text.startsWith(BINARY)) return text;
  } catch {
    // It is not text.
  }
  return BINARY + btoa(latin1(read));
}

/** Returns the link to a binary value. Links send no token, so after a login it contains the value itself. */
export function link(key, at, value) {
  if (isLoggedIn()) return value.replace(":", ":application/octet-stream");
  return joined(`/v1/keys${inPath(key)}`, query({ at, raw: true }));
}

const escaped = (byte) => (/\w/.test(String.fromCharCode(byte)) ? String.fromCharCode(byte) : `%${byte.toString(16).padStart(2, "0")}`);

/** Returns the query and the body of a write. A form cannot contain an empty value, so `raw` is used for one. */
function written({ value = undefined, prevValue = undefined, ...others }) {
  if (value !== "" && prevValue !== "") return ["", query({ value, prevValue, ...others })];
  const condition = typeof prevValue === "string" ? `&prevValue=${Array.from(bytes(prevValue), escaped).join("")}` : "";
  return [query({ ...others, raw: true }) + condition, bytes(value ?? "")];
}

/** Sends a request. Fields go into the query of a GET, and into the body of a write; null and undefined ones are omitted. */
export async function ask(method, path, fields = {}, signal = undefined) {
  const reads = method === "GET";
  const isJson = path.startsWith("/v3/");
  const hasStaleForm = reads && mayBeStale(path);
  const stale = (hasStaleForm && readsStale()) || null;
  const [search, body] = reads ? [query({ stale, ...fields }), undefined] : isJson ? ["", JSON.stringify(fields)] : written(fields);
  const headers = {};
  const shown = sessionStorage.getItem(SHOWN);
  if (shown) headers.authorization = shown;
  if (!reads) headers["content-type"] = isJson ? "application/json" : "application/x-www-form-urlencoded";
  // Otherwise the browser would open its own login dialog.
  const answer = await fetch(joined(path, search), { method, headers, body, signal, credentials: "omit" });
  asksForToken = answer.headers.has("x-etcd-replay");
  if (answer.status === 401 && (shown !== sessionStorage.getItem(SHOWN) || (!isDeclined && (await logIn())))) return ask(method, path, fields, signal);
  if (hasStaleForm && !stale && lacksMajority(answer)) {
    setStale(true);
    return ask(method, path, fields, signal);
  }
  // A user who may not read all keys may still read those below `/`.
  if (answer.status === 403 && reads && path.endsWith("?exact=")) return ask(method, path.replace("?exact=", ""), fields, signal);
  if (!answer.ok) throw new Refused(answer, isJson ? (await answer.json()).message : (await answer.text()).trim());
  return answer;
}

/** Aborts the requests of a view, and returns the signal for its next ones. */
export function restart(view) {
  view.stop?.abort();
  view.stop = new AbortController();
  return view.stop.signal;
}

/** Parses a line of JSON. A set of an erased value is a set like any other here; its field `erased` tells it apart. */
function parsed(text) {
  const line = JSON.parse(text);
  return line.action === "ERASED" && line.event ? { ...line, action: "SET" } : line;
}

export async function lines(answer) {
  const text = await answer.text();
  return text.split("\n").filter((line) => line !== "").map(parsed);
}

/** Yields the JSON lines of a streamed response as they arrive. */
export async function* streamed(answer) {
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      const parts = (rest + value).split("\n");
      rest = parts.pop();
      for (const part of parts) if (part !== "") yield parsed(part);
    }
  } finally {
    // The caller may need only the first lines.
    reader.cancel().catch(() => {});
  }
}

let asking;
/** Whether a login takes the token of a served replay, and no password. */
let asksForToken = false;
/** Whether the user has cancelled the login or logs out. Then requests fail without a dialog. */
let isDeclined = false;

export const isLoggedIn = () => sessionStorage.getItem(SHOWN) !== null;

/** Shows one login dialog, also if several requests need it. Returns whether it was completed. */
export function logIn() {
  asking ??= (async () => {
    sessionStorage.removeItem(SHOWN);
    isDeclined = !(await (asksForToken ? askForToken() : askForPassword()));
    window.dispatchEvent(new Event("login"));
    return !isDeclined;
  })().finally(() => { asking = undefined; });
  return asking;
}

async function askForToken() {
  const token = el("input", { type: "password", autocomplete: "off", required: true, pattern: "[0-9a-f]{64}" });
  const isSent = await dialog("Log in", (form) => form.append(
    el("p", "This replay needs the token in the address that it has printed."), el("label", "Token", token)));
  if (!isSent) return false;
  sessionStorage.setItem(SHOWN, `Bearer ${token.value}`);
  // After a cancelled login, the page was set up for a cluster.
  if (isDeclined) location.reload();
  return true;
}

async function askForPassword(name = "", problem = null) {
  const user = el("input", { autocomplete: "username", required: true, value: name });
  const password = el("input", { type: "password", autocomplete: "current-password", autofocus: name !== "" });
  const isSent = await dialog("Log in", (form) => form.append(el("label", "User", user), el("label", "Password", password),
    problem === null ? "" : el("p.bad", { role: "alert" }, problem)));
  if (!isSent) return false;
  // A colon would end the name.
  const bytes = new TextEncoder().encode(`${user.value.replace(/[%:]/g, encodeURIComponent)}:${password.value}`);
  const basic = `Basic ${btoa(String.fromCharCode(...bytes))}`;
  // The password is exchanged for a token that is valid for eight hours, and not stored.
  const headers = { authorization: basic, "content-type": "application/x-www-form-urlencoded" };
  const body = query({ user: user.value, ttl: 8 * 3600 });
  const made = await fetch("/v1/auth/tokens", { method: "POST", headers, body, credentials: "omit" });
  if ([401, 429].includes(made.status)) return askForPassword(user.value, await made.text());
  sessionStorage.setItem(SHOWN, made.ok ? `Bearer ${(await made.json()).token}` : basic);
  return true;
}

/** Revokes the token, forgets it even if that fails, and loads the page again, so that it keeps no data. */
export async function logOut() {
  isDeclined = true;
  const id = /^Bearer ([^.]+)/.exec(sessionStorage.getItem(SHOWN))?.[1];
  const revoked = id && ask("DELETE", `/v1/auth/tokens/${id}`).catch(() => null);
  sessionStorage.removeItem(SHOWN);
  await revoked;
  location.replace("/");
}

/** Returns a text as one word of a POSIX shell. A terminal would act on control characters, or hide them, so `printf` makes them. */
export function quoted(text) {
  const printed = (odd) => `'"$(printf '${Array.from(bytes(odd), (byte) => "\\" + byte.toString(8)).join("")}')"'`;
  // The shell would drop a newline from the output of `printf`.
  return /^[\w./:=@%,-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''").replace(/(?!\n)[\p{C}\u2028\u2029]/gu, printed)}'`;
}

/** Returns the curl command for a request. A raw value is written to a file. */
export function curl(method, path, fields = {}) {
  const given = Object.entries(fields).filter(([, value]) => value !== null && value !== undefined && value !== "");
  if (method === "GET") {
    const form = query(Object.fromEntries(given));
    const file = fields.raw ? ` -o ${quoted(path.split(/[/=]|%2F/).pop() || "value")}` : "";
    return `curl ${quoted(location.origin + joined(path, form))}${file}`;
  }
  const data = given.map(([name, value]) => ` --data-urlencode ${quoted(`${name}=${value}`)}`).join("");
  const how = method === "POST" ? "" : ` -X ${method}`;
  return `curl ${quoted(location.origin + path)}${how}${data}`;
}
