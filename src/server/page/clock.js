// The present of the page: the time of the browser, or that at which a served replay stands still.

/** @type {number | null} */
let stoppedAt = null;

/** Returns the present, in milliseconds. @type {() => number} */
export const now = () => stoppedAt ?? Date.now();

/** Returns whether the page shows a served replay, and no cluster. @type {() => boolean} */
export const isReplay = () => stoppedAt !== null;

/** @param {string} time */
export function stopClock(time) {
  stoppedAt = Date.parse(time);
}
