// Without a majority, a machine refuses linearizable reads. The page then reads what this machine has, and says so.

import { byId, el, fill, mark, time } from "./dom.js";

/** The routes that take `stale=true`. */
const READS = /^\/v1\/(keys|list|history|diff|timeline|top|log)\b/;

let isWithoutMajority = false;
/** The newest command that this machine has applied. @type {{index: number, time: string} | null} */
let newest = null;
let isProbing = false;

/** Returns whether the page shows stale keys. When that changes, the window gets the event `majority`. */
export const readsStale = () => isWithoutMajority;

/** Returns whether a route can be read without a majority. @param {string} path */
export const mayBeStale = (path) => READS.test(path);

/** Returns whether a request was refused for lack of a majority. @param {Response} response */
export const lacksMajority = (response) => ["no-leader", "no-majority"].includes(response.headers.get("x-etcd-error"));

/**
 * Takes a line of /v1/pulse. A refused read takes seconds, so the page does not wait for one if there is no leader.
 * @param {{index: number, time: string, leader?: string}} pulse
 */
export async function watchMajority(pulse) {
  const hasMoved = pulse.index !== newest?.index;
  newest = pulse;
  if (isWithoutMajority && hasMoved) draw();
  if (isProbing || (pulse.leader !== undefined && !isWithoutMajority)) return;

  isProbing = true;
  const health = await fetch("/health", { credentials: "omit" }).catch(() => null);
  isProbing = false;
  if (health !== null) setStale(lacksMajority(health));
}

/** @param {boolean} isStale */
export function setStale(isStale) {
  if (isStale === isWithoutMajority) return;
  isWithoutMajority = isStale;
  draw();
  window.dispatchEvent(new Event("majority"));
}

function draw() {
  const state = newest?.time ? [`, up to #${newest.index} of `, time(newest.time)] : [];
  const note = el("p", el("b", "No majority: the keys may be stale."), " The page shows what this machine has", state, ".");
  fill(byId("stale"), mark("stale", isWithoutMajority) ? note : null);
}
