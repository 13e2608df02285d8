// A served replay: the banner that says where its time stands, and deadlines as seen from a logged time.

import { stopClock } from "./clock.js";
import { byId, el, fill, mark, time } from "./dom.js";
import { duration } from "./leases.js";

/** Identifies what was served when the page was loaded. @type {string | undefined} */
let served;

/**
 * Finds out from a response about the present whether a replay is served. If so, it stops the clock and shows the banner.
 * @param {Response} response
 */
export function detectReplay({ headers }) {
  const position = { index: headers.get("x-etcd-index"), time: headers.get("x-etcd-time") };
  const end = headers.has("x-etcd-replay") ? position : null;
  if (served !== undefined) {
    // Another log, or another point of it, is served on this port.
    if (served !== JSON.stringify(end)) location.reload();
    return;
  }

  served = JSON.stringify(end);
  if (end === null) return;
  stopClock(end.time);
  mark("replay", true);
  const named = new Date(end.time).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "long" });
  const still = el("time", { dateTime: end.time, title: end.time }, named);
  fill(byId("replay"), el("p", el("b", "Read-only replay"), ` up to #${end.index}. Its time stands still at `, still));
}

/**
 * Says how long after a logged time a deadline is.
 * @param {string} expiration
 * @param {string} logged
 * @returns {string}
 */
export function timeLeft(expiration, logged) {
  const milliseconds = Date.parse(expiration) - Date.parse(logged);
  if (milliseconds <= 0) return "now";
  return milliseconds < 1000 ? `in ${milliseconds} ms` : `in ${duration(Math.round(milliseconds / 1000))}`;
}

/**
 * Renders when a key expires.
 * @param {string} expiration
 * @param {string} logged The time of the state that is shown.
 * @returns {HTMLElement}
 */
export function deadline(expiration, logged) {
  return el("p.faint", { id: "deadline" }, `Expires ${timeLeft(expiration, logged)}, at `, time(expiration));
}
