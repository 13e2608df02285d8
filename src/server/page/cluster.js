// The machines of the cluster, in the header and in the overview, with size and rates.

import { ask } from "./api.js";
import { showConditions } from "./banner.js";
import { isReplay } from "./clock.js";
import { byId, el, fill, head, size, whileLoading } from "./dom.js";
import { COLUMNS, machineRow, ROLES } from "./machine.js";
import { overview } from "./mirror.js";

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
      el("table.list", { id: "members" }, head(...COLUMNS), this.rows));
  }

  /** Reloads the machines, and the numbers of the overview while it is visible. */
  async load() {
    if (isReplay()) return;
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
      fill(this.rows, machines.map(machineRow));
    } catch (error) {
      fill(this.list, el("li.unreachable", error.message));
    }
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
