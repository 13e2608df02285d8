// The page. Its URL contains the selected key and point in time, or another view with its options, so that a view can be shared.

import { account, isLimited, loadAccount } from "./account.js";
import { Activity } from "./activity.js";
import { ask, inPath, lines } from "./api.js";
import { Cluster } from "./cluster.js";
import { ask as dialog, byId, el, mark, notify, throttled } from "./dom.js";
import { Key } from "./key.js";
import { ALL, below, entryOf, isReadable, scopeOf } from "./keys.js";
import { Live } from "./live.js";
import { beside, firstCopy, isGap } from "./mirror.js";
import { revert } from "./revert.js";
import { Time } from "./time.js";
import { Tree } from "./tree.js";
import { changedDraft, mayDiscard } from "./unsaved.js";
import { VIEWS, Views } from "./views.js";
import { askForPoints, resolve } from "./when.js";

const search = /** @type {HTMLInputElement} */ (byId("search"));
const typed = new URLSearchParams(location.search);
await loadAccount();
let shown = read();

function read() {
  const { key = ALL, at, from, match = "", view, ...options } = Object.fromEntries([...new URLSearchParams(location.search)].filter(([, value]) => value));
  const number = (text) => (/^\d+$/.test(text) ? Number(text) : null);
  return normalized({ key, at: number(at), from: number(from), match, view: Object.hasOwn(VIEWS, view) ? view : null, options });
}

/** Only the view of a key has points in time, and only the others have options. */
function normalized(state) {
  return { ...state, key: entryOf(state.key), ...(state.view === null ? { options: {} } : { at: null, from: null }) };
}

function address({ key, at, from, match, view, options }) {
  const fields = Object.entries({ view, ...options, key: key === ALL ? null : key, at, from, match: match || null });
  const query = new URLSearchParams(fields.filter(([, value]) => value !== null));
  return query.size > 0 ? `/?${query}` : "/";
}

const cluster = new Cluster();
const activity = new Activity(go);
const key = new Key(byId("detail"), cluster, go);
const views = new Views(byId("detail"), go);
const tree = new Tree(byId("tree"), (chosen) => go({ key: chosen }));
const time = new Time(byId("time"), go);

/** Returns whether the editor has unsaved changes that a state would lose. They survive a look at the past. */
const losesChanges = (next) => (next.key !== shown.key || next.view !== shown.view) && changedDraft() !== undefined;

/** Applies a change to the view and the URL. A key or a point in time leads to the view of the keys. */
async function go(change) {
  const isOfKeys = "key" in change || (change.at ?? change.from ?? null) !== null;
  const next = normalized({ ...shown, ...(isOfKeys ? { view: null } : {}), ...change });
  if (losesChanges(next) && !(await mayDiscard())) return tree.reveal(shown.key);
  const before = shown;
  shown = next;
  const isSliding = change.at !== undefined && before.at !== null && shown.at !== null;
  history[isSliding || address(shown) === address(before) ? "replaceState" : "pushState"](null, "", address(shown));
  await draw(before);
}

async function draw(before) {
  const scope = scopeOf(shown.key);
  live.follow(scope);
  // A user who may read no directory may still read the key of a link.
  const isLinked = mark("linked", account.user !== null && shown.key !== ALL);
  if (scope === undefined) return void (isLinked && key.show(shown.key, shown));
  document.title = [VIEWS[shown.view]?.title ?? shown.key, "etcd"].filter((part) => part !== ALL).join(" · ");
  mark("other-view", shown.view !== null);
  mark("past", shown.at !== null);
  mark("searching", shown.match !== "");
  document.querySelector(".keys .moment").textContent = shown.at === null ? "" : `after #${shown.at}`;
  time.set(shown);
  activity.show(shown, scope);
  const isEntered = before === null || scopeOf(before.key) !== scope;
  if (isEntered || before.at !== shown.at || before.match !== shown.match) {
    tree.show(shown.at, shown.match, scope).then(() => tree.reveal(shown.key, isEntered && isLimited() && shown.key === scope));
  } else tree.reveal(shown.key);
  if (before === null || before.key !== shown.key) time.load(isReadable(shown.key) ? shown.key : scope);
  if (before === null || before.options !== shown.options) views.show(shown.view, shown.options);
  if (shown.view !== null) {
    key.hide();
    return cluster.load();
  }
  const logged = await key.show(shown.key, shown);
  if (logged) time.set(shown, logged);
  if (cluster.element.isConnected) cluster.load();
  renew();
}

/** Selects the previous or the next change of the key. */
time.onstep = async (by) => {
  const path = `/v1/history${inPath(shown.key)}`;
  const fields = by < 0 ? { reverse: true, to: (shown.at ?? time.newest + 1) - 1 } : { from: (shown.at ?? time.newest) + 1 };
  if (by > 0 && shown.at === null) return;
  const found = await ask("GET", path, { recursive: true, limit: 1, ...fields }).then(lines).catch(() => []);
  const index = found.find((line) => !isGap(line))?.index;
  if (index === undefined) return void (by > 0 && go({ at: null }));
  // What a mirror has found by listing shows at the end of the gap. The step back from there leads to its beginning.
  const end = beside(index, "to");
  if (by > 0) go({ at: end > shown.at ? end : null });
  else go({ at: end >= (shown.at ?? Infinity) ? Math.max(beside(index, "from"), firstCopy() ?? 0) : end });
};
time.onask = () => moment();

/** Whether the selected key has changed since it was loaded. */
let isStale = false;
let isRenewing = false;

/** Reloads the selected key while it is stale, one request at a time. */
async function renew() {
  if (isRenewing) return;
  isRenewing = true;
  try {
    while (isStale && key.waits === 0 && shown.at === null && shown.view === null) {
      isStale = false;
      await throttled(() => key.show(shown.key, shown));
    }
  } finally {
    isRenewing = false;
  }
}

let loading = null;
let seconds = 0;
const live = new Live({
  tick(changes) {
    cluster.rate(changes);
    if (++seconds % 5 === 0) renewAccount();
    if (live.scope === undefined) return;
    if (shown.view === null) activity.renew();
    if (seconds % 5 === 1) cluster.load();
  },
  summary(line, isFirst) {
    mark("away", line === null);
    if (line === null) return;
    const isMissed = isFirst && time.newest !== undefined && line.index > time.newest;
    time.reach(Math.max(line.index, time.newest ?? 0));
    // There were changes while the stream was interrupted.
    activity.isStale ||= isMissed;
    if (isMissed) draw(null);
    if (line.events === 0) return;
    tree.refresh(line.more ? null : line.keys);
    activity.isStale = true;
    isStale ||= line.more || line.keys.some((changed) => changed === shown.key || changed.startsWith(below(shown.key)));
    renew();
    loading ??= setTimeout(() => { loading = null; time.load(shown.key); }, 3000);
  },
});

/** Shows the keys again if the user, the permissions or the gaps of a mirror have changed. */
async function renewAccount() {
  if (!(await loadAccount())) return;
  if (account.user !== null && !isReadable(shown.key)) shown = { ...shown, key: entryOf(ALL) };
  activity.isStale = true;
  draw(null);
}
window.addEventListener("login", renewAccount);

let typing;
search.value = shown.match;
search.addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(() => go({ match: search.value }), 200);
});
byId("new").addEventListener("click", () => account.writes && key.writes.createIn(shown.key));
byId("revert").addEventListener("click", () => revert(shown.key, scopeOf(shown.key)));
byId("help").addEventListener("click", () => help());
window.addEventListener("popstate", async () => {
  const next = read();
  if (losesChanges(next) && !(await mayDiscard())) return history.pushState(null, "", address(shown));
  const before = shown;
  shown = next;
  search.value = shown.match;
  draw(before);
});

const keys = {
  "/": ["Search", () => search.focus()],
  "[": ["Previous change", () => time.onstep(-1)],
  "]": ["Next change", () => time.onstep(1)],
  g: ["Go to an index or a time", () => moment()],
  d: ["Compare two points in time", () => time.toggle()],
  n: ["New key", () => byId("new").click()],
  t: ["Go to the tree (arrows, Enter)", () => tree.element.focus()],
  Escape: ["Return to the present", () => go({ at: null, from: null })],
  "?": ["Show this help", () => help()],
};

function help() {
  dialog("Keyboard shortcuts", (form) => form.append(el("table", Object.entries(keys).map(([name, [what]]) =>
    el("tr", el("td", el("code", name)), el("td", what))))));
}

async function moment() {
  const texts = await askForPoints();
  if (texts) await goTo(texts);
}

/** Shows the state at a typed point in time, and compares it with that at a second one. */
async function goTo(texts) {
  try {
    const [at, from] = await resolve(texts, scopeOf(shown.key));
    go({ at, from });
  } catch (error) {
    notify(error.message);
  }
}

document.addEventListener("keydown", (event) => {
  const target = /** @type {HTMLElement} */ (event.target);
  const isTyping = target.matches("input:not([type=range]):not([type=radio]), textarea, select");
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog") || live.scope === undefined) return;
  if (isTyping && event.key === "Escape") return target.blur();
  if (isTyping || !(event.key in keys)) return;
  event.preventDefault();
  keys[event.key][1]();
});

draw(null);
// A link may have other points in time than indexes.
const points = [typed.get("at"), typed.get("from")];
if (live.scope !== undefined && points.some((text) => /\D/.test(text ?? ""))) goTo(points);
