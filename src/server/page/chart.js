// The chart of the timeline: the rate of changes in each part of the history, above its dates.

import { day, el, fill, svg } from "./dom.js";
import { cause, mirror } from "./mirror.js";

const HEIGHT = 28;
/** The width of a date with its distance to the next one. */
const TICK = 150;

/** Returns where an index is on the scale. */
const place = (index, { oldest, newest, width }) => (Math.max(index - oldest, 0) / Math.max(newest - oldest, 1)) * width;

/** Draws a bar for each part; those outside of the selected span are pale. The gaps of a mirror lie behind them. */
export function chart(element, parts, scale, [from, to]) {
  const rates = parts.map((part, number) => {
    const begin = parts[number - 1]?.time ?? part.time;
    return (part.changes ?? 0) / Math.max(1, (Date.parse(part.time) - Date.parse(begin)) / 1000);
  });
  const most = Math.max(...rates, 0);
  const width = Math.max(1, Math.min(12, (0.7 * scale.width) / Math.max(parts.length, 1)));
  element.setAttribute("viewBox", `0 0 ${scale.width} ${HEIGHT}`);
  const gaps = mirror.gaps.filter((gap) => (gap.to?.index ?? Infinity) > scale.oldest).map((gap) => {
    const [x, end] = [gap.from.index, gap.to?.index ?? scale.newest].map((index) => place(Math.min(index, scale.newest), scale));
    return svg("rect", { class: "gap", x, width: Math.max(end - x, 2), height: HEIGHT }, svg("title", {}, cause(gap)));
  });
  fill(element, ...gaps, ...parts.map((part, number) => {
    // A logarithm, so that quiet periods are visible beside busy ones.
    const height = part.changes > 0 ? 3 + ((HEIGHT - 3) * Math.log1p(rates[number] * 100)) / Math.log1p(most * 100) : 1;
    const first = (parts[number - 1]?.index ?? scale.oldest) + 1;
    const bar = svg("rect", { x: place((first + part.index) / 2, scale) - width / 2, y: HEIGHT - height, width, height, rx: Math.min(2, width / 3) });
    if ((to !== null && part.index > to) || (from !== null && part.index <= from)) bar.setAttribute("class", "out");
    const count = part.changes === undefined ? "not counted" : `${part.changes.toLocaleString()} changes`;
    bar.append(svg("title", {}, `#${part.index}, ${new Date(part.time).toLocaleString()}: ${count}`));
    return bar;
  }));
}

/** Writes indexes below the chart, which is linear in them, with the time and the day wherever these change. */
export function ticks(element, parts, scale) {
  const step = Math.max(1, Math.ceil(parts.length / Math.max(1, Math.floor(scale.width / TICK))));
  const chosen = parts.filter((_, number) => (parts.length - 1 - number) % step === 0);
  const isShort = parts.length > 0 && Date.parse(parts.at(-1).time) - Date.parse(parts[0].time) < 600_000;
  let last = [];
  fill(element, chosen.map((part) => {
    const date = new Date(part.time);
    const [today, clock] = [day(date), date.toLocaleTimeString(undefined, { hour: "numeric", minute: "2-digit", second: isShort ? "2-digit" : undefined })];
    const text = today !== last[0] ? `${today}, ${clock}` : clock !== last[1] ? clock : "";
    last = [today, clock];
    const tick = el("li", `#${part.index}`, el("div", text));
    tick.style.left = `${place(part.index, scale)}px`;
    return tick;
  }));
}
