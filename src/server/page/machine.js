// The row of a machine in the overview of the cluster: its role, disk, limit, backup and history.

import { el, faint, size, time } from "./dom.js";

export const ROLES = {
  leader: "orders all writes",
  follower: "has a vote, and takes over if the leader fails",
  learner: "has no vote yet",
  replica: "serves clients without a vote",
  unstarted: "was added, and has not started yet",
  unreachable: "does not respond",
};

const LIMITS = {
  "memory": "limited by memory",
  "data-limit": "limited by --data-limit",
  "quota-backend-bytes": "limited by --quota-backend-bytes",
  "quota": "limited by a quota",
};

/** The `status` of a machine in /v1/machines. @typedef {Record<string, any>} Status */
/** @typedef {(string | Node | false)[]} Content */

/**
 * The columns after the first. Each returns null for what a machine does not report.
 * @type {Record<string, (status: Status) => Content | null>}
 */
const CELLS = { "Disk": disk, "Limit": limit, "Backup": backup, "History since": past };

export const COLUMNS = ["Machine", ...Object.keys(CELLS)];

/**
 * @param {{name: string, role: string, lag?: number, index?: number, clientUrl: string, status?: Status}} machine
 * @returns {HTMLElement}
 */
export function machineRow({ name, role, lag, index, clientUrl, status }) {
  const badge = el("span", { className: `role ${role}`, title: ROLES[role] }, role);
  const delay = lag === 0 ? "no lag" : `lag of ${lag?.toLocaleString()} command${lag === 1 ? "" : "s"}`;
  const progress = lag !== undefined && el("span.faint.lag", { title: `has applied #${index}` }, delay);
  const first = el("td", el("b", name), " ", badge, " ", progress, faint("div", clientUrl));
  const cells = Object.entries(CELLS).map(([title, render]) =>
    el("td", { "data-title": title }, (status && render(status)) ?? "–"));
  return el("tr", first, cells);
}

/** @param {Status} status */
function disk({ diskFreeBytes }) {
  return diskFreeBytes === undefined ? null : [size(diskFreeBytes), faint("div", "free")];
}

/** Shows the nearest limit for data. @param {Status} status */
function limit({ limit: nearest }) {
  if (!nearest) return null;
  const { kind, usedBytes, maxBytes } = nearest;
  return [`${size(usedBytes)} of ${size(maxBytes)}`, faint("div", LIMITS[kind] ?? kind)];
}

/** Shows the age of the continuous backup, and of its last check. @param {Status} status */
function backup({ backup: state }) {
  if (!state) return ["none"];
  if (state.unusable) return [el("b.bad", "cannot be restored"), faint("div", state.unusable)];
  if (state.pending) return ["none yet", faint("div", `since the start ${ago(state.ageSeconds)}`)];
  const check = state.verifiedSeconds === undefined ? "not checked yet" : `checked ${ago(state.verifiedSeconds)}`;
  return [ago(state.ageSeconds), faint("div", check)];
}

/**
 * Shows how far back a machine can read, what limits that, and when it removes erased values from its files.
 * @param {Status} status
 */
function past({ history, erasure }) {
  if (!history) return null;
  const { oldestIndex, oldestTime, retain, shortfall } = history;
  const limits = {
    none: "complete",
    retain: `limited by --retain ${retain}`,
    disk: "limited by the disk",
    backup: "kept until the backup has it",
    fetching: "fetching older history",
  };
  const due = erasure?.dueSeconds;
  return [
    oldestTime ? time(oldestTime) : `#${oldestIndex}`,
    faint("div", limits[history.limit] ?? "no older history is available"),
    shortfall && el("b", shortfall),
    due >= 0 && faint("div", `cleaning of erased values is due in ${Math.ceil(due / 60)} min`),
  ];
}

/** @param {number} seconds */
function ago(seconds) {
  const units = [{ name: "days", length: 86_400 }, { name: "h", length: 3600 }, { name: "min", length: 60 }];
  const unit = units.find(({ length }) => seconds >= 2 * length) ?? { name: "s", length: 1 };
  return `${Math.floor(seconds / unit.length)}\u00a0${unit.name} ago`;
}
