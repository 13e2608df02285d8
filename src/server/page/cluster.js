// The machines of the cluster, in the header and in the overview, with size and rates.

import { ask } from "./api.js";
import { showConditions } from "./banner.js";
import { byId, el, faint, fill, head, time, whileLoading } from "./dom.js";
import { overview } from "./mirror.js";

const ROLES = {
  leader: "orders all writes",
  follower: "has a vote, and takes over if the leader fails",
  learner: "has no vote yet",
  replica: "serves clients without a vote",
  unstarted: "was added, and has not started yet",
  unreachable: "does not respond",
};

/** Shows how far back a machine can read, what limits that, and when it removes erased values from its files. */
function past({ history, erasure }) {
  if (!history) return "–";
  const { oldestIndex, oldestTime, limit, retain, shortfall } = history;
  const limits = {
    none: "complete",
    retain: `limited by --retain ${retain}`,
    disk: "limited by the disk",
    backup: "kept until the backup has it",
    fetching: "fetching older history",
  };
  const due = erasure?.dueSeconds;
  return [oldestTime ? time(oldestTime) : `#${oldestIndex}`, faint("div", limits[limit] ?? "no older history is available"),
    shortfall && el("b", shortfall), due >= 0 && faint("div", `cleaning of erased values is due in ${Math.ceil(due / 60)} min`)];
}

export function size(count) {
  const unit = Math.min(Math.floor(Math.log2(Math.max(count, 1)) / 10), 4);
  const number = count / 2 ** (10 * unit);
  return `${number.toLocaleString(undefined, { maximumFractionDigits: number < 10 && unit > 0 ? 1 : 0 })} ${["B", "KiB", "MiB", "GiB", "TiB"][unit]}`;
}

/** Reads the values of metrics in the Prometheus text format; those with several labels are added up. */
function sum(text, name) {
  const values = [...text.matchAll(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, "gm"))].map(([, value]) => Number(value));
  return values.length === 0 ? null : values.reduce((all, value) => all + value, 0);
}

export class Cluster {
  constructor() {
    this.list = byId("machines");
    this.rows = el("tbody");
    const fact = (name, title = null) => {
      const value = el("dd", { title }, "–");
      this.facts.append(el("div", el("dt", name), value));
      return value;
    };
    this.facts = el("dl.facts");
    this.keys = fact("Keys and directories");
    this.size = fact("Data");
    this.kept = fact("Archive", "Sealed log files: the older history");
    this.changes = fact("Changes");
    this.requests = fact("Requests", "Requests to this machine");
    this.element = el("div", { id: "cluster" }, overview, this.facts,
      el("table.list", head("Machine", "Role", "Lag", "Address", "History since"), this.rows));
  }

  /** Reloads the machines, and the numbers of the overview while it is visible. */
  async load() {
    const loaded = Promise.all([this.machines(), this.element.isConnected ? this.numbers() : null]);
    await (this.rows.childElementCount === 0 ? whileLoading(this.element, loaded) : loaded);
  }

  async machines() {
    try {
      const machines = await (await ask("GET", "/v1/machines", { detail: true, verbose: true })).json();
      showConditions(machines);
      fill(this.list, machines.map(({ name, role, lag, clientUrl }) =>
        el("li", { className: role, title: `${clientUrl}: ${ROLES[role] ?? role}` },
          el("b", name), ` ${role}`, lag > 0 ? ` · lag ${lag.toLocaleString()}` : "")));
      fill(this.rows, machines.map((machine) => this.machine(machine)));
    } catch (error) {
      fill(this.list, el("li.unreachable", error.message));
    }
  }

  machine({ name, role, lag, index, clientUrl, status }) {
    const delay = lag === undefined ? "–" : lag === 0 ? "none" : `${lag.toLocaleString()} commands`;
    return el("tr", el("td", el("b", name)), el("td", el("span", { className: `role ${role}`, title: ROLES[role] ?? null }, role)),
      el("td", { title: index === undefined ? null : `has applied #${index}` }, delay), el("td.key", clientUrl),
      el("td", past(status ?? {})));
  }

  /** Reads size and rates from the metrics of this machine, which some users may not read. */
  async numbers() {
    const text = await ask("GET", "/metrics").then((answer) => answer.text()).catch(() => "");
    const show = (element, value, format) => { element.textContent = value === null ? "–" : format(value); };
    show(this.keys, sum(text, "etcd_debugging_mvcc_keys_total"), (count) => count.toLocaleString());
    show(this.size, sum(text, "etcd_mvcc_db_total_size_in_bytes"), size);
    const kept = sum(text, "etcd_log_archive_bytes");
    this.kept.parentElement.hidden = !kept;
    show(this.kept, kept, size);
    const [now, count] = [performance.now(), sum(text, "etcd_http_request_duration_seconds_count")];
    const { now: then, count: old } = this.last ?? { now, count: null };
    this.last = { now, count };
    const rate = count === null || old === null || count < old ? null : (1000 * (count - old)) / (now - then);
    show(this.requests, rate, (value) => `${Math.round(value).toLocaleString()}/s`);
  }

  /** Shows the number of changes in the last second. */
  rate(changes) {
    this.changes.textContent = `${changes.toLocaleString()}/s`;
  }
}
