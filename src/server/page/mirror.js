// A mirror of an etcd: its state, its gaps, and the command that writes an undo to that etcd.

import { ask, quoted } from "./api.js";
import { button, byId, copy, el, facts, faint, fill, list, mark, shown, time } from "./dom.js";
import { indexAndRevision } from "./numbers.js";

/** The last response of /v1/mirror. Any other cluster has no `source`. */
export const mirror = { source: null, gaps: [] };

/** Its part of the overview of the cluster. */
export const overview = el("div", { id: "mirror" });
const explanation = indexAndRevision();

/** The number of listed gaps. */
const LISTED = 20;

const CAUSES = {
  first: "earlier changes are unknown",
  compacted: "etcd had compacted the changes",
  backlog: "the mirror was too far behind",
  skipped: "etcd skipped revisions",
  unsupported: "a change could not be recorded",
  late: "changes arrived late, so their times are unknown",
};

let isOtherCluster = false;

/** Loads and shows the state. After a failure, the last one stays. */
export async function loadMirror() {
  if (isOtherCluster) return;
  try {
    const status = await (await ask("GET", "/v1/mirror")).json();
    draw(Object.assign(mirror, status));
  } catch (error) {
    isOtherCluster = error.status === 404 && !mirror.source;
  }
}

function draw({ source, state, problem, revision, sourceRevision, lagSeconds, verified, gaps, oldest, restore }) {
  const lag = lagSeconds === null ? "unknown" : `${lagSeconds.toLocaleString(undefined, { maximumFractionDigits: 1 })} s`;
  mark("mirror", true);
  fill(byId("source").firstElementChild, "Read-only mirror of ", el("b", shown(source)), ` · ${state} · lag ${lag}`);
  const row = (gap) => [cause(gap), gap.since ? [`rev:${gap.from.revision}, `, time(gap.since)] : "–", gap.to ? [`rev:${gap.to.revision}, `, time(gap.to.time)] : "not ended"];
  fill(overview, facts("progress", {
    Mirror: problem ? [`${state}: `, shown(problem, 1000)] : state, Lag: lag, Revision: `${revision} of ${sourceRevision ?? "?"}`,
    "Last comparison": verified ? [`equal at rev:${verified.revision}, `, time(verified.time)] : "none yet",
    History: oldest ? [`since rev:${oldest.revision}, `, time(oldest.time)] : "unknown",
  }), explanation, restore ? el("p", `etcd was restored after rev:${restore.from.revision}. etcd undo --lost returns the writes that it has lost.`) : null,
  list("gaps", ["Gap", "From", "To"], gaps.slice(-LISTED).reverse().map(row)),
  gaps.length > LISTED ? faint("p", `and ${gaps.length - LISTED} older gaps`) : null);
}

/** Whether a line of a history is a gap, and no change. */
export const isGap = (line) => line.action === "GAP";

export const cause = (gap) => `${gap.cause === "first" ? "First copy" : "Gap"}: ${CAUSES[gap.cause] ?? gap.cause}`;

/** Renders a gap as a line of a history. */
export const gapLine = (gap) => el("p.gap", cause(gap),
  faint("small", gap.count && `${gap.count} times from `, gap.since && [time(gap.since), " to "], gap.to ? time(gap.to.time) : "now"));

/** Joins neighbouring gaps of one cause in a history that begins with its newest line. They would crowd out the changes. */
export const joinGaps = (lines) => lines.reduce((joined, line) => {
  const newer = joined.at(-1);
  if (isGap(line) && line.cause === newer?.cause && !line.isAfterCut) [newer.since, newer.count] = [line.since, (newer.count ?? 1) + 1];
  else joined.push(isGap(line) ? { ...line } : line);
  return joined;
}, []);

/** Returns the gap in which a command was recorded, if there is one. */
export const gapOf = (index) => mirror.gaps.find(({ from, to }) => index > from.index && index <= (to?.index ?? index));

/** Returns an index, or if a gap hides its state, the one on a side of the gap: `from` or `to`. An open gap has only the first. */
export function beside(index, side) {
  const gap = gapOf(index);
  return !gap || gap.cause === "late" || index === gap.to?.index ? index : (gap[side] ?? gap.from).index;
}

/** Returns the index at which the first copy was complete; undefined on any other cluster. */
export const firstCopy = () => mirror.gaps.find((gap) => gap.cause === "first")?.to?.index;

/** Renders the command that writes an undo to the source. It takes the fields of /v1/undo, and the `user` of the mirror. */
export function shellCommand({ key = undefined, exact = undefined, ...fields }) {
  const name = key ?? exact;
  // A word that begins with a dash would be taken for a flag.
  const flag = (option, value) => (value === true ? option : /^-/.test(value) ? `${option}=${quoted(value)}` : `${option} ${quoted(String(value))}`);
  const flags = Object.entries({ exact: exact !== undefined, ...fields, "write-to": mirror.source })
    .flatMap(([option, values]) => [values].flat().filter((value) => value || value === 0).map((value) => flag(`--${option}`, value)));
  if ([name, fields.match, fields.skip].join().includes("\0")) return el("p.bad", "A command cannot name a key with a NUL byte. Undo the changes of its directory.");
  const words = [...flags, flag("-u", location.origin)];
  const text = ["etcd undo", ...(!name ? words : name[0] === "-" ? [...words, "--", quoted(name)] : [quoted(name), ...words])].join(" ");
  return el("div", { id: "command" },
    el("p.title", "A mirror only reads. To change etcd, run this with your credentials:", button({ onclick: () => copy(text) }, "Copy")),
    el("pre", { tabIndex: 0 }, text));
}

/** Leaves a dialog only the button that closes it. */
export function withoutSending(send, cancel) {
  [send.hidden, send.disabled, cancel.textContent] = [true, true, "Close"];
}
