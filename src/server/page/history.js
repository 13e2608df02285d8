// The history of a key: its changes, any two of which can be compared.

import { ask, inPath, lines } from "./api.js";
import { difference } from "./compare.js";
import { button, el, faint, fill, grid, head, peek } from "./dom.js";
import { isIn, what, when } from "./events.js";
import { beside, gapLine, isGap, joinGaps } from "./mirror.js";

/** The number of changes that are loaded at a time. */
const CHANGES = 50;

async function read(key, to, signal) {
  const fields = { reverse: true, limit: CHANGES, to };
  const answer = await ask("GET", `/v1/history${inPath(key)}`, fields, signal).then(lines).catch(() => []);
  return answer.filter((line) => !line.error);
}

/** Identifies a line. A gap is no event. */
const idOf = ({ event, index }) => event ?? -index;

/** Loads the newest changes of a key, and those before the given points in time, with the gaps of a mirror. The newest come first. */
export async function history(key, moments, signal) {
  const changes = await read(key, null, signal);
  for (const to of moments) {
    if (to === null || changes.length < CHANGES || changes.at(-1).index < to) continue;
    const known = new Set(changes.map(idOf));
    const found = await read(key, to, signal);
    const older = found.filter((line) => !known.has(idOf(line)));
    if (older.length > 0 && older.length === found.length) older[0].isAfterCut = true;
    changes.push(...older);
  }
  return changes.sort((one, other) => other.index - one.index || other.event - one.event);
}

/** Returns the change that made the state at a point in time; null if there was none. */
const madeBy = (changes, at) => changes.find((change) => isIn(change, at)) ?? null;

/** Renders the changes of a key. The one that made the shown state is marked, and compared with the one before it, or with that of the other point in time. */
export function table(recorded, { at, from }, go) {
  const changes = recorded.filter((line) => !isGap(line));
  if (changes.length === 0) return null;
  const current = madeBy(changes, at);
  const other = from !== null ? madeBy(changes, from) : current === null ? null : changes[changes.indexOf(current) + 1];
  const [newer, older] = [current, other].filter((change) => change).sort((one, two) => two.event - one.event);
  const pick = { from: older ?? null, to: newer ?? changes.at(-1) };
  const differences = el("div", { id: "difference" });
  const alone = from === null ? `Changed by #${pick.to.index}` : `New since #${Math.min(from, at ?? from)}`;
  const draw = () => fill(differences,
    el("h2", pick.from === null ? alone : `Compare #${pick.from.index} with #${pick.to.index}`),
    pick.from?.erased || pick.to.erased ? faint("p", "An erased value cannot be compared.") : difference(pick.from?.value, pick.to.value));
  // The buttons have no `name`: in a group, Tab would skip all but the checked one.
  const radios = { from: [], to: [] };
  const radio = (side, change) => {
    const onchange = () => {
      for (const other of radios[side]) other.checked = other === input;
      pick[side] = change;
      draw();
    };
    const ariaLabel = `${side === "from" ? "Compare" : "With"} #${change.index}`;
    const input = el("input", { type: "radio", checked: pick[side] === change, ariaLabel, onchange });
    radios[side].push(input);
    return input;
  };
  const link = (index) => button({ className: "plain", title: "Show all keys after this change", onclick: () => go({ at: beside(index, "to") }) }, `#${index}`);
  const marked = { className: "current", "aria-current": "true" };
  const row = (change) => el("tr", { "data-row": change.event, ...(at !== null && change === current ? marked : {}) },
    el("td", changes.length > 1 ? [radio("from", change), radio("to", change)] : null),
    el("td", link(change.index)),
    el("td.value.key", what(change), " ", peek(change)),
    el("td", when(change)));
  draw();
  const wide = (content) => el("tr", el("td", { colSpan: 4 }, content));
  return el("div", el("h2", "History"),
    el("table.list", { id: "changes", ...grid("history", "History") },
      head(el("span", { className: changes.length > 1 ? null : "hidden" }, "Compare"), "Index", "Change", "Time"),
      el("tbody", joinGaps(recorded).flatMap((line) => [line.isAfterCut && wide(faint("span", "…")), isGap(line) ? wide(gapLine(line)) : row(line)]))),
    changes.length > 1 || pick.from !== null ? differences : null);
}
