// The banner: the conditions that keep the cluster from being healthy, as its machines report them.

import { byId, el, fill } from "./dom.js";

/** The most conditions that are shown, so that the keys stay visible. */
const MAX_SHOWN = 4;

let announced = "";

/**
 * Shows the conditions of these machines, the critical ones first.
 * @param {{status?: {conditions?: {code: string, severity: string, machine: string, facts: string, remedy: string}[]}}[]} machines
 */
export function showConditions(machines) {
  const all = machines.flatMap(({ status }) => status?.conditions ?? []);
  const conditions = ["critical", "problem"].flatMap((level) => all.filter(({ severity }) => severity === level));

  // Screen readers announce each replacement.
  const text = JSON.stringify(conditions);
  if (text === announced) return;
  announced = text;

  const lines = conditions.slice(0, MAX_SHOWN).map(({ code, machine, facts, remedy }) =>
    el("p", { title: code }, el("b", machine), `: ${facts}${remedy === "" ? "" : `; ${remedy}`}`));
  const more = conditions.length - MAX_SHOWN;
  fill(byId("conditions"), lines, more > 0 ? el("p", `and ${more} more: run etcd status`) : null);
}
