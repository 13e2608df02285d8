// Reads the entries of the activity. All changes of one command are one entry, and so are keys that expire together.
//
// A history lists single events, and one command can have millions. So it is read in pages. The command at the end of a
// page is counted by a request of its own, and the next page begins before that command.

import { ask, lines, streamed } from "./api.js";
import { isIn } from "./events.js";
import { isGap } from "./mirror.js";

/**
 * A line of /v1/history.
 * @typedef {{action: string, key: string, index: number, event: number, time: string, dir?: boolean, value?: string,
 *   erased?: {index: number}, restored?: number, by?: string, machine?: string, client?: string, error?: string}} Change
 */

/**
 * `change` stands for the entry. `actions` has the action for each key, without directories. If `isCut`, there are more keys.
 * @typedef {{index: number, change: Change, oldest: Change, actions: Map<string, string>, isCut: boolean}} Entry
 */

/**
 * The changes after the index `from`, up to `to`; null is unlimited. `filter` names what `isWanted` selects.
 * @typedef {{path: string, from: number | null, to: number | null, filter: string, isWanted: (change: Change) => boolean}} Query
 */

/** The number of listed entries. */
const LISTED = 60;
/** The number of events in a page. Also the number of commands after which the search for entries ends. */
const PAGE = 200;
/** Bounds the requests of one load, which is repeated while keys change. */
const MAX_PAGES = 10;
/** The number of events of one index that are counted. Each comes with its values. */
const MAX_COUNTED = 20_000;
/** Expiries that follow each other within this time are simultaneous. */
const SIMULTANEOUS_MS = 1000;

export class Entries {
  constructor() {
    /** The entries of the indexes that the last load has counted, so that each is counted once. @type {Map<string, Entry[]>} */
    this.counted = new Map();
  }

  /**
   * Returns the newest entries with the gaps of a mirror between them, and the number of commands that were searched.
   * @param {Query} query
   * @param {AbortSignal} signal
   * @returns {Promise<{found: (Entry | Change)[], searched: number, isComplete: boolean}>}
   */
  async read(query, signal) {
    const entries = [];
    const gaps = new Map();
    const searched = new Set();
    const counted = new Map();
    const from = query.from === null ? null : query.from + 1;
    let to = query.to;
    let isComplete = from !== null && from - 1 === to;

    for (let pages = 0; pages < MAX_PAGES && !isComplete; pages += 1) {
      const page = await readPage(query.path, { from, to, reverse: true }, pages === 0, signal);
      const changes = page.filter((line) => !isGap(line));
      for (const gap of page.filter(isGap)) gaps.set(gap.index, gap);
      for (const { index } of changes) searched.add(index);

      // A full page may end within its last index.
      const cut = changes.length < PAGE ? null : changes.at(-1).index;
      entries.push(...grouped(changes.filter(({ index }) => index !== cut), query));
      isComplete = cut === null;
      if (isComplete || entries.length >= LISTED) break;

      // Later expiries add events to an index, so its newest event is part of the name.
      const name = JSON.stringify([query.path, query.filter, cut === query.to, changes.find(({ index }) => index === cut).event]);
      counted.set(name, this.counted.get(name) ?? await count(cut, query, signal));
      entries.push(...counted.get(name));

      to = cut - 1;
      isComplete = cut === from;
      if (searched.size >= PAGE) break;
    }
    this.counted = counted;

    // The sort is stable, so a gap follows the entries of its index.
    const found = [...entries, ...gaps.values()].filter((line) => !isGap(line) || isIn(line, query.to));
    found.sort((one, other) => other.index - one.index);
    const end = entries.length > LISTED ? found.indexOf(entries[LISTED]) : found.length;
    return { found: found.slice(0, end), searched: searched.size, isComplete };
  }
}

/**
 * @param {string} path
 * @param {{from: number | null, to: number | null, reverse: boolean}} span
 * @param {boolean} isFirst
 * @param {AbortSignal} signal
 * @returns {Promise<Change[]>}
 */
async function readPage(path, span, isFirst, signal) {
  try {
    const page = await lines(await ask("GET", path, { recursive: true, limit: PAGE, ...span }, signal));
    return page.filter((line) => !line.error);
  } catch (error) {
    // A later page may be older than the kept history.
    if (!isFirst && error.status === 410) return [];
    throw error;
  }
}

/**
 * Reads the entries of one index: those of expiries, and that of the command before them.
 * @param {number} index
 * @param {Query} query
 * @param {AbortSignal} signal
 * @returns {Promise<Entry[]>}
 */
async function count(index, query, signal) {
  const span = { from: index, to: index };
  const entries = [];
  let events = 0;
  let last = null;
  for await (const line of streamed(await ask("GET", query.path, { recursive: true, reverse: true, limit: MAX_COUNTED, ...span }, signal))) {
    if (line.error) throw new Error(line.error);
    if (isGap(line)) continue;
    add(entries, line, query);
    events += 1;
    last = line;
  }
  if (events < MAX_COUNTED) return entries;

  const cut = entries.at(-1);
  if (cut && isTogether(cut.oldest, last)) cut.isCut = true;

  // Many expiries must not hide the command before them.
  const first = (await readPage(query.path, { ...span, reverse: false }, false, signal)).filter((line) => !isGap(line));
  const command = first.filter((change) => change.time === first[0].time && change.action !== "EXPIRE" && !isTogether(last, change));
  for (const entry of grouped(command.reverse(), query)) entries.push({ ...entry, isCut: command.length === PAGE });
  return entries;
}

/**
 * @param {Change[]} changes The newest come first.
 * @param {Query} query
 * @returns {Entry[]}
 */
function grouped(changes, query) {
  const entries = [];
  for (const change of changes) add(entries, change, query);
  return entries;
}

/**
 * Adds the next older change to the last entry, or begins another one.
 * @param {Entry[]} entries
 * @param {Change} change
 * @param {Query} query
 */
function add(entries, change, { to, isWanted }) {
  if (!isIn(change, to) || !isWanted(change)) return;
  if (entries.length === 0 || !isTogether(entries.at(-1).oldest, change)) {
    entries.push({ index: change.index, change, oldest: change, actions: new Map(), isCut: false });
  }

  const entry = entries.at(-1);
  entry.oldest = change;
  if (change.dir || entry.actions.has(change.key)) return;
  if (entry.actions.size === 0) entry.change = change;
  entry.actions.set(change.key, change.action);
}

/**
 * Returns whether two changes belong to one entry. An expiry has the index of the command before it, but a later time.
 * @param {Change} newer
 * @param {Change} older
 */
function isTogether(newer, older) {
  if (newer.index !== older.index) return false;
  if (newer.time === older.time) return true;
  const areExpiries = newer.action === "EXPIRE" && older.action === "EXPIRE";
  return areExpiries && Date.parse(newer.time) - Date.parse(older.time) <= SIMULTANEOUS_MS;
}
