// The page. Its URL contains the selected key and point in time, or another view with its options, so that a view can be shared.

import { account, isLimited, loadAccount } from "./account.js";
import { Activity } from "./activity.js";
import { ask, inPath, lines } from "./api.js";
import { isReplay } from "./clock.js";
import { Cluster } from "./cluster.js";
import { byId, mark, notify, throttled } from "./dom.js";
import { bookmark, elementAt, enter, keepFocus, placeOf } from "./focus.js";
import { Key } from "./key.js";
import { ALL, below, entryOf, isReadable, scopeOf } from "./keys.js";
import { manageLists } from "./lists.js";
import { Live } from "./live.js";
import { beside, firstCopy, isGap } from "./mirror.js";
import { revert } from "./revert.js";
import { Results } from "./search.js";
import { listen, showHelp } from "./shortcuts.js";
import { watchMajority } from "./stale.js";
import { Time } from "./time.js";
import { Tree } from "./tree.js";
import { changedDraft, mayDiscard } from "./unsaved.js";
import { VIEWS, Views } from "./views.js";
import { askForPoints, resolve } from "./when.js";

const search = /** @type {HTMLInputElement} */ (byId("search"));
const detail = byId("detail");
const typed = new URLSearchParams(location.search);
manageLists();
keepFocus();
await loadAccount();
let shown = read();

function read() {
  if (isReplay() && location.search === "") return normalized({ key: ALL, match: "", view: "log", options: {} });
  const { key = ALL, at, from, match = "", results, view, ...options } = Object.fromEntries([...new URLSearchParams(location.search)].filter(([, value]) => value));
  const number = (text) => (/^\d+$/.test(text) ? Number(text) : null);
  return normalized({ key, at: number(at), from: number(from), match, results: results === "true", view: Object.hasOwn(VIEWS, view) ? view : null, options });
}

/** Only the view of a key has points in time, and only the others have options. The results of a search take the place of the key. */
function normalized(state) {
  const results = state.view === null && state.match !== "" && (state.results || state.key === ALL);
  return { ...state, results, key: entryOf(state.key), ...(state.view === null ? { options: {} } : { at: null, from: null }) };
}

function address({ key, at, from, match, results, view, options }) {
  const fields = Object.entries({ view, ...options, key: key === ALL ? null : key, at, from, match: match || null, results: (results && key !== ALL) || null });
  const query = new URLSearchParams(fields.filter(([, value]) => value !== null));
  // Without a query, a replay opens on the log.
  if (query.size === 0) return isReplay() ? "/?view=keys" : "/";
  return `/?${query}`;
}

const cluster = new Cluster();
const activity = new Activity(go);
const key = new Key(detail, cluster, go);
const views = new Views(detail, go);
const results = new Results(detail, go);
const tree = new Tree(byId("tree"), (chosen) => go({ key: chosen }));
const time = new Time(byId("time"), go);

/** Returns whether the editor has unsaved changes that a state would lose. They survive a look at the past. */
const losesChanges = (next) => (next.key !== shown.key || next.view !== shown.view) && changedDraft() !== undefined;

/** Returns whether only the filter or the point of the log differs from an earlier state. */
const staysInLog = (before) => before?.view === "log" && shown.view === "log";

/** Applies a change to the view and the URL. A key or a point in time leads to the view of the keys. */
async function go(change) {
  const isOfKeys = "key" in change || (change.at ?? change.from ?? null) !== null;
  const next = normalized({ ...shown, ...(isOfKeys ? { view: null } : {}), ...("key" in change ? { results: false } : {}), ...change });
  if (losesChanges(next) && !(await mayDiscard())) return tree.reveal(shown.key);
  const before = shown;
  shown = next;
  const isSliding = change.at !== undefined && before.at !== null && shown.at !== null;
  const isReplaced = isSliding || staysInLog(before) || address(shown) === address(before);
  const focused = /** @type {HTMLElement} */ (document.activeElement);
  // The browser's Back returns the focus to this element.
  if (!isReplaced && detail.contains(focused)) history.replaceState({ focus: placeOf(focused, detail) }, "");
  history[isReplaced ? "replaceState" : "pushState"](null, "", address(shown));
  await open(before);
}

/** Draws the view. If that replaces the one with the focus, the focus goes to a `place` in the new one, or to its heading. */
async function open(before, place = null) {
  const content = (state) => address({ ...state, at: null, from: null, match: "" });
  const focused = document.activeElement;
  // A button that sets an option stays in its view.
  const isOption = staysInLog(before) || (before.view === shown.view && focused.hasAttribute("aria-pressed"));
  const isLeft = content(before) !== content(shown) && !isOption && (detail.contains(focused) || focused === document.body);
  // The element of all views holds the focus meanwhile.
  if (isLeft) detail.focus({ preventScroll: true });

  const opened = shown;
  await draw(before);
  // The user may have gone on.
  if (shown !== opened || document.activeElement !== detail) return;
  const element = place && elementAt(place, detail);
  if (element) element.focus();
  else enter(detail, { preventScroll: !isLeft });
}

async function draw(before) {
  const scope = scopeOf(shown.key);
  live.follow(scope);
  // A user who may read no directory may still read the key of a link.
  const isLinked = mark("linked", account.user !== null && shown.key !== ALL);
  if (scope === undefined) return void (isLinked && key.show(shown.key, shown));
  document.title = [VIEWS[shown.view]?.title ?? shown.key, "etcd"].filter((part) => part !== ALL).join(" · ");
  mark("other-view", shown.view !== null);
  mark("log-view", shown.view === "log");
  mark("past", shown.at !== null);
  mark("searching", shown.match !== "");
  if (!mark("results", shown.results)) results.hide();
  document.querySelector(".keys .moment").textContent = shown.at === null ? "" : `after #${shown.at}`;
  time.set(shown);
  activity.show(shown, scope);
  const isEntered = before === null || scopeOf(before.key) !== scope;
  if (isEntered || before.at !== shown.at || before.match !== shown.match) {
    tree.show(shown.at, shown.match, scope).then(() => tree.reveal(shown.key, isEntered && isLimited() && shown.key === scope));
  } else tree.reveal(shown.key);
  if (before === null || before.key !== shown.key) time.load(isReadable(shown.key) ? shown.key : scope);
  const viewed = (before === null || before.options !== shown.options) && views.show(shown.view, shown.options);
  if (shown.view !== null) {
    key.hide();
    if (!staysInLog(before)) cluster.load();
    return viewed;
  }
  if (shown.results) {
    key.hide();
    cluster.load();
    return results.show({ ...shown, scope }, shown.at === null ? null : key.past(scope, shown.at, null, false));
  }
  const logged = await key.show(shown.key, shown);
  if (logged) time.set(shown, logged);
  if (cluster.element.isConnected) cluster.load();
  renew();
}

/** Selects the previous or the next change of the key. */
time.onstep = async (by) => {
  if (shown.view === "log") return views.log.step(by);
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
    while (isStale && key.waits === 0 && shown.at === null && shown.view === null && !shown.results) {
      isStale = false;
      await throttled(() => key.update(shown.key, shown));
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
    if (!isReplay()) watchMajority(line);
    const isMissed = isFirst && time.newest !== undefined && line.index > time.newest;
    time.reach(Math.max(line.index, time.newest ?? 0));
    // There were changes while the stream was interrupted.
    activity.isStale ||= isMissed;
    if (isMissed) draw(null);
    if (line.events === 0) return;
    views.log.markStale(true);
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
window.addEventListener("majority", () => {
  activity.open();
  draw(null);
});

let typing;
search.value = shown.match;
search.addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(showResults, 200);
});
search.addEventListener("keydown", async (event) => {
  if (!["Enter", "ArrowDown"].includes(event.key) || event.isComposing) return;
  event.preventDefault();
  if (search.value === "") return tree.element.focus();
  clearTimeout(typing);
  await showResults();
  if (document.activeElement === search) results.focus();
});

function showResults() {
  return go(search.value === "" ? { match: "" } : { match: search.value, results: true, view: null });
}

byId("skip-detail").addEventListener("click", () => enter(detail));
byId("skip-revert").addEventListener("click", () => byId("revert").click());
byId("new").addEventListener("click", () => account.writes && key.writes.createIn(shown.key));
byId("revert").addEventListener("click", () => revert(shown.key, scopeOf(shown.key)));
byId("help").addEventListener("click", () => showHelp(shortcuts));
window.addEventListener("popstate", async ({ state }) => {
  const next = read();
  if (losesChanges(next) && !(await mayDiscard())) return history.pushState(null, "", address(shown));
  const before = shown;
  shown = next;
  search.value = shown.match;
  open(before, state?.focus);
});

/** Returns the focus to where it was before the shortcut of the search. @type {(() => void) | null} */
let leaveSearch = null;

/** @type {import("./shortcuts.js").Shortcuts} */
const shortcuts = new Map([
  ["/", ["Search", startSearch]],
  ["n", ["New key", () => byId("new").click()]],
  ["e", ["Edit the value", () => (byId("value") ?? byId("file"))?.focus()]],
  ["r", ["Find and undo", () => byId("revert").click()]],
  ["u", ["Go to Undo in the message", () => byId("undo")?.focus()]],
  ["t", ["Go to the tree", () => tree.element.focus()]],
  ["v", ["Go to the details", () => enter(detail)]],
  ["a", ["Go to the activity", () => inKeysView(() => activity.focus())]],
  ["l", ["Go to the timeline", () => inKeysView(() => time.slider.focus())]],
  ["[", ["Previous change", () => time.onstep(-1)]],
  ["]", ["Next change", () => time.onstep(1)]],
  ["g", ["Go to an index or a time", () => moment()]],
  ["d", ["Compare two points in time", () => time.toggle()]],
  ["Escape", ["Return to the present", () => go({ at: null, from: null })]],
  ["1", ["Show the keys", () => openView(null)]],
  ["2", ["Show Top", () => openView("top")]],
  ["3", ["Show the leases", () => openView("leases")]],
  ["4", ["Show users and roles", () => openView("users")]],
  ["5", ["Show the log", () => openView("log")]],
  ["?", ["Show this help", () => showHelp(shortcuts)]],
]);
if (isReplay()) for (const writing of ["n", "e", "r", "u"]) shortcuts.delete(writing);
listen(shortcuts, { isEnabled: () => live.scope !== undefined, leave });

function startSearch() {
  leaveSearch = bookmark();
  search.focus();
  search.addEventListener("blur", () => { leaveSearch = null; }, { once: true });
}

/** Takes the focus out of a field, so that the shortcuts work. */
function leave(field) {
  if (field === search && leaveSearch !== null) leaveSearch();
  else if (field === activity.action) activity.focus();
  else enter(detail, { preventScroll: true });
}

function openView(view) {
  detail.focus({ preventScroll: true });
  return go({ view, options: {} });
}

/** Moves the focus to a part of the page that only the view of the keys has. */
async function inKeysView(focus) {
  if (shown.view !== null) await go({ view: null });
  focus();
}

async function moment() {
  if (shown.view === "log") return views.log.askForCommand();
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

draw(null);
// A link may have other points in time than indexes.
const points = [typed.get("at"), typed.get("from")];
if (live.scope !== undefined && points.some((text) => /\D/.test(text ?? ""))) goTo(points);
