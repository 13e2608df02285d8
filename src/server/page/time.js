// The timeline: the kept history with dates, and a handle for each selected point in time.

import { ask, lines } from "./api.js";
import { chart, ticks } from "./chart.js";
import { button, el, fill, svg, time, whileLoading } from "./dom.js";

const PARTS = 120;

export class Time {
  /** Calls `go` with the selected points in time, `{ at, from }`; null is the current state. */
  constructor(element, go) {
    this.element = element;
    this.go = go;
    this.parts = [];
    this.at = null;
    this.from = null;
    this.logged = null;
    /** Called with -1 for the previous change and 1 for the next one. @type {(by: number) => void} */
    this.onstep = () => {};
    /** Called to enter a point in time. @type {() => void} */
    this.onask = () => {};
    /** Whether a handle was moved since the view was changed last, and the timer of the next change. */
    this.isMoved = false;
    this.follows = null;
    const slider = (label, field) => el("input", {
      type: "range", min: 0, max: 0, ariaLabel: label,
      oninput: (event) => this.slide(field, Number(event.target.value)),
    });
    this.slider = slider("Point in time shown", "at");
    this.other = slider("Point in time to compare with", "from");
    this.names = [el("span.name"), el("span.name")];
    this.status = el("output");
    this.bars = svg("svg", { role: "img", "aria-label": "Changes by index" });
    this.ticks = el("ol", { ariaHidden: "true" });
    const tool = (text, key, onclick, label = null) => button({ title: key, ariaLabel: label, onclick }, text);
    this.now = tool("Now", "Esc", () => go({ at: null, from: null }));
    this.compare = tool("Compare", "d", () => this.toggle());
    this.track = el("div.track", { onpointerdown: (event) => this.grab(event) }, this.names, this.bars, this.slider, this.other, this.ticks);
    element.append(
      el("div.bar", { role: "toolbar", ariaLabel: "Point in time", "data-list": "time" }, tool("◀", "[", () => this.onstep(-1), "Previous change"), tool("▶", "]", () => this.onstep(1), "Next change"),
        this.now, tool("Go to…", "g", () => this.onask()), this.compare, this.status, el("span.scale", "Scale: index, not time")), this.track);
    new ResizeObserver(() => this.draw()).observe(this.track);
  }

  /** Loads the changes below a prefix. Only another prefix shows that it is loading. */
  load(prefix) {
    const isOther = prefix !== this.prefix;
    this.prefix = prefix;
    return isOther ? whileLoading(this.element, this.read(prefix)) : this.read(prefix);
  }

  async read(prefix) {
    const answer = await ask("GET", `/v1/timeline?exact=${encodeURIComponent(prefix)}`, { limit: PARTS }).catch(() => null);
    if (!answer || this.prefix !== prefix) return;
    this.parts = await lines(answer);
    const [first, newest] = [this.parts[0]?.index ?? 0, this.parts.at(-1)?.index ?? 0];
    // All parts have the same number of commands, also the first one, whose beginning is not listed.
    this.oldest = Math.max(0, Math.ceil(first - (newest - first || 1) / Math.max(this.parts.length - 1, 1)));
    this.reach(Math.max(newest, this.newest ?? 0));
  }

  reach(newest) {
    this.newest = newest;
    for (const slider of [this.slider, this.other]) [slider.min, slider.max] = [this.oldest ?? 0, newest];
    this.draw();
  }

  /** Moves a handle. The view follows at most ten times a second. */
  slide(field, index) {
    const isNow = field === "at" && index >= this.newest;
    this.logged = null;
    this[field] = isNow ? null : index;
    this.isMoved = true;
    this.draw();
    if (!this.follows) this.follow();
  }

  follow() {
    this.follows = this.isMoved ? setTimeout(() => this.follow(), 100) : null;
    if (!this.isMoved) return;
    this.isMoved = false;
    this.go({ at: this.at, from: this.from });
  }

  /** Moves the nearest handle to the pointer, and lets it follow. */
  grab(event) {
    if (event.button !== 0) return;
    const { left, width } = this.track.getBoundingClientRect();
    const index = ({ clientX }) => Math.round(this.oldest + Math.min(Math.max((clientX - left) / width, 0), 1) * (this.newest - this.oldest));
    const distance = (handle) => Math.abs((handle ?? this.newest) - index(event));
    const isOther = this.from !== null && distance(this.from) < distance(this.at);
    const follow = (moved) => {
      const to = index(moved);
      if (to !== (isOther ? this.from : (this.at ?? this.newest))) this.slide(isOther ? "from" : "at", to);
    };
    const stop = new AbortController();
    this.track.setPointerCapture(event.pointerId);
    this.track.addEventListener("pointermove", follow, { signal: stop.signal });
    for (const end of ["pointerup", "pointercancel"]) this.track.addEventListener(end, () => stop.abort(), { signal: stop.signal });
    event.preventDefault();
    (isOther ? this.other : this.slider).focus();
    follow(event);
  }

  toggle() {
    this.go({ at: this.at, from: this.from === null ? Math.max(this.oldest ?? 0, (this.at ?? this.newest) - 1) : null });
  }

  set({ at, from }, logged) {
    // A handle that is being moved is ahead of the view.
    if (this.isMoved) return;
    if (at !== this.at) this.logged = null;
    [this.at, this.from, this.logged] = [at, from, logged ?? this.logged];
    this.draw();
  }

  draw() {
    const [at, width] = [this.at ?? this.newest ?? 0, this.track.clientWidth];
    this.slider.value = String(at);
    this.other.hidden = this.from === null;
    if (this.from !== null) this.other.value = String(this.from);
    this.compare.ariaPressed = String(this.from !== null);
    this.now.disabled = this.at === null && this.from === null;
    const near = this.parts.find((part) => part.index >= at) ?? this.parts.at(-1);
    const when = this.logged ?? near?.time;
    const name = (index) => (index === null ? "now" : `#${index}`);
    const [older, newer] = this.from !== null && this.at !== null && this.from > this.at ? [this.at, this.from] : [this.from, this.at];
    const now = this.newest === undefined ? "Now" : `Now, after #${at}`;
    fill(this.status, (this.from !== null ? [`Compare ${name(older)} with ${name(newer)}`]
      : this.at === null ? [now] : [`After #${at}`, ...(when ? [", ", time(when)] : [])]));
    this.slider.setAttribute("aria-valuetext", this.status.textContent);
    this.other.setAttribute("aria-valuetext", name(this.from));
    if (width === 0) return;
    const scale = { oldest: this.oldest ?? 0, newest: this.newest ?? 0, width };
    chart(this.bars, this.parts, scale, [this.from === null ? null : (older ?? 0), newer]);
    ticks(this.ticks, this.parts, scale);
    this.label(scale, this.from === null ? [null, name(this.at)] : [`from ${name(older)}`, `to ${name(newer)}`], [older, newer]);
  }

  /** Places the names of the handles in one line, so that they do not overlap. */
  label({ oldest, newest, width }, texts, indexes) {
    const [first, last] = this.names;
    this.names.forEach((element, number) => { element.textContent = texts[number] ?? ""; });
    const place = (element, index) => ((index ?? newest) - oldest) / Math.max(newest - oldest, 1) * width - element.offsetWidth / 2;
    const gap = texts[0] === null ? 0 : first.offsetWidth + 6;
    const right = Math.min(Math.max(place(last, indexes[1]), gap), width - last.offsetWidth);
    const left = Math.max(0, Math.min(place(first, indexes[0]), right - gap));
    // The limit holds when the window narrows, before they are placed again.
    const put = (element, at) => { element.style.left = `min(${at}px, 100% - ${element.offsetWidth}px)`; };
    put(first, left);
    put(last, Math.max(right, texts[0] === null ? 0 : left + gap));
  }
}
