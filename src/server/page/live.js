// Live changes, from one stream that is open while the page is visible.

import { ask, restart, streamed } from "./api.js";
import { byId, el, fill, svg } from "./dom.js";

/** The duration of the rate chart, in seconds. */
const SECONDS = 60;

export class Live {
  // Calls `summary` with each line of the stream, and whether it is the first; or with null when the stream breaks.
  // Calls `tick` once a second while the page is visible, with the number of changes in the last second.
  constructor({ summary, tick }) {
    this.summary = summary;
    this.ontick = tick;
    this.counts = Array(SECONDS).fill(0);
    document.addEventListener("visibilitychange", () => this.run());
    setInterval(() => this.tick(), 1000);
    /** The directory whose changes are streamed; undefined if the user may read none. @type {string | undefined} */
    this.scope = undefined;
  }

  follow(scope) {
    if (scope === this.scope) return;
    this.scope = scope;
    this.run();
  }

  async run() {
    const signal = restart(this);
    if (document.hidden || this.scope === undefined) return;
    while (!signal.aborted) {
      let isFirst = true;
      try {
        for await (const line of streamed(await ask("GET", `/v1/pulse?exact=${encodeURIComponent(this.scope)}`, {}, signal))) {
          if (line.error) throw new Error(line.error);
          this.counts[SECONDS - 1] += line.events;
          this.summary(line, isFirst);
          isFirst = false;
        }
      } catch (error) {
        if (signal.aborted) return;
      }
      // The machine or its leader is unavailable: reconnect.
      this.summary(null, false);
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }

  tick() {
    if (document.hidden) return;
    this.draw();
    this.ontick(this.counts.at(-1));
    this.counts.push(0);
    this.counts.shift();
  }

  draw() {
    const most = Math.max(...this.counts, 1);
    const points = this.counts.map((count, at) => `${(at * 90) / (SECONDS - 1)},${21 - (19 * count) / most}`);
    fill(byId("rate"),
      svg("svg", { viewBox: "0 0 90 22" }, svg("path", { d: `M${points.join("L")}` })),
      el("span", `${this.counts.at(-1).toLocaleString()}/s`));
  }
}
