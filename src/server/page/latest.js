// The latest change of each listed key, and below each listed directory.
//
// One request for the newest changes answers this for most keys. The others are requested one by one, and only while
// they are on the screen, so that a directory with a million keys costs no more than a small one.

import { ask, inPath, lines } from "./api.js";
import { throttled } from "./dom.js";
import { isIn, when } from "./events.js";
import { ancestors } from "./keys.js";
import { isGap } from "./mirror.js";

/** The number of the newest changes that are read at once. */
const READ = 300;

export class Latest {
  constructor() {
    /** The latest changes by key. */
    this.known = new Map();
    /** The number of the newest event that they include. */
    this.newest = 0;
    /** The directory and the point in time. */
    this.place = "";
  }

  /** Fills the cells of a listing, which are given by their keys. */
  async fill(directory, at, cells, signal) {
    const place = `${directory} ${at}`;
    if (this.place !== place) [this.known, this.newest, this.place] = [new Map(), 0, place];
    for (const key of cells.keys()) this.draw(cells, key);
    const events = await this.read(directory, at, READ, signal);
    if (events === null) return;
    // If there were more changes since the last time, older answers may be outdated.
    const isMissed = events.length >= READ && events.at(-1).event > this.newest + 1;
    const recent = new Map();
    for (const event of events) {
      const child = [...ancestors(event.key), event.key].find((key) => cells.has(key));
      if (child && !recent.has(child)) recent.set(child, event);
    }
    for (const [child, event] of recent) this.known.set(child, event);
    this.newest = events[0]?.event ?? 0;
    for (const key of recent.keys()) this.draw(cells, key);
    const others = [...cells.keys()].filter((key) => (isMissed ? !recent.has(key) : !this.known.has(key)));
    if (events.length >= READ) this.search(others, at, cells, signal);
  }

  /** Requests the latest change of each key that becomes visible. */
  search(keys, at, cells, signal) {
    const [waiting, names] = [new Set(), new Map(keys.map((key) => [cells.get(key), key]))];
    let isReading = false;
    const read = async () => {
      if (isReading) return;
      isReading = true;
      while (waiting.size > 0 && !signal.aborted) {
        // Those that are not known yet come first.
        const key = [...waiting].find((one) => !this.known.has(one)) ?? [...waiting][0];
        waiting.delete(key);
        await throttled(async () => {
          const events = await this.read(key, at, 1, signal);
          if (events?.[0]) this.known.set(key, events[0]);
        }, 1);
        this.draw(cells, key);
      }
      isReading = false;
    };
    const observer = new IntersectionObserver((entries) => {
      for (const { target, isIntersecting } of entries) waiting[isIntersecting ? "add" : "delete"](names.get(/** @type {HTMLElement} */ (target)));
      read();
    });
    for (const cell of names.keys()) observer.observe(cell);
    signal.addEventListener("abort", () => observer.disconnect());
  }

  /** Returns the newest changes at or below a key; null if they cannot be read. */
  async read(key, at, limit, signal) {
    // Expiries after the command have the same index, so one event may not be enough.
    const fields = { recursive: true, reverse: true, limit: at === null ? limit : limit + 10, to: at };
    const answer = await ask("GET", `/v1/history${inPath(key)}`, fields, signal).then(lines).catch(() => null);
    return answer?.filter((event) => !event.error && !isGap(event) && isIn(event, at)) ?? null;
  }

  draw(cells, key) {
    const event = this.known.get(key);
    if (event) cells.get(key)?.replaceChildren(when(event));
  }
}
