//! The results of a run, as text or JSON.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use etcd_log::json_line;
use indicatif::HumanCount;
use serde::Serialize;

use super::chart::{Look, millis, steps, write_chart};
use super::counters::{Counters, FaultCount, FaultKind, Measure};
use super::plan::{Plan, Workload};
use crate::keys::KeyError;

/// The titles of the table.
const COLUMNS: &str =
    "latency in ms   50 %    90 %    99 %  99.9 % longest        count      per s";

/// The format of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Text for people.
    Text(Look),
    /// One JSON object.
    Json,
}

/// The results of a run.
pub(super) struct Report {
    pub(super) plan: Arc<Plan>,
    pub(super) counters: Counters,
    /// The time in which requests were sent. The last responses may have arrived later.
    pub(super) took: Duration,
    /// Whether a client was connected at the end.
    pub(super) is_connected: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonReport {
    workload: &'static str,
    api: &'static str,
    machines: Vec<String>,
    connections: usize,
    rate: Option<u32>,
    keys: u64,
    value_bytes: usize,
    seconds: f64,
    results: BTreeMap<&'static str, JsonLatencies>,
    failures: Vec<JsonFailure>,
    unsent: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonLatencies {
    count: u64,
    per_second: u64,
    p50_ms: f64,
    p90_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    longest_ms: f64,
    histogram: Vec<JsonStep>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonStep {
    up_to_ms: f64,
    count: u64,
}

#[derive(Serialize)]
struct JsonFailure {
    kind: String,
    first: String,
    count: u64,
}

impl Report {
    /// Writes the results.
    pub(super) fn write(&self, format: Format, out: &mut dyn Write) -> io::Result<()> {
        match format {
            Format::Text(look) => self.write_text(look, out),
            Format::Json => json_line::write(out, &self.json()),
        }
    }

    /// Returns an error if the cluster cannot be reached at the end, or has answered no request
    /// successfully.
    pub(super) fn failure(&self) -> Option<KeyError> {
        if !self.is_connected {
            let why =
                self.counters.faults.clone().remove(&FaultKind::Connect).map(|fault| fault.first);
            let why = why.unwrap_or_else(|| "no machine responds".to_owned());
            return Some(KeyError::Unavailable(format!("lost all connections: {why}")));
        }
        let has_succeeded = self.main_measures().any(|of| self.counters.measured(of) > 0);
        self.counters.main_fault().filter(|_| !has_succeeded).map(|fault| (&fault).into())
    }

    /// Returns what the workload measures. The first is the most important.
    fn measures(&self) -> &'static [Measure] {
        match self.plan.workload {
            Workload::Put => &[Measure::Write],
            Workload::Get => &[Measure::Read],
            Workload::Mixed { .. } => &[Measure::Read, Measure::Write],
            Workload::Watch { .. } => &[Measure::Event, Measure::Write],
            Workload::Lock => &[Measure::Lock, Measure::Attempt],
        }
    }

    /// Returns the measures that have a chart. If none of them has a result, the run has failed.
    fn main_measures(&self) -> impl Iterator<Item = Measure> {
        let is_mixed = matches!(self.plan.workload, Workload::Mixed { .. });
        self.measures().iter().copied().take(if is_mixed { 2 } else { 1 })
    }

    fn write_text(&self, look: Look, out: &mut dyn Write) -> io::Result<()> {
        let (title, failure) = (look.title(), look.failure());
        writeln!(out, "{}, {:.1} s", self.settings(), self.took.as_secs_f64())?;
        writeln!(out, "machines: {}", self.machines().join(", "))?;
        writeln!(out, "\n{title}{COLUMNS}{title:#}")?;
        for measure in self.measures() {
            let (name, latencies) = (measure.name(), self.counters.latencies(*measure));
            write!(out, "{name:<12}")?;
            for per_mille in [500, 900, 990, 999] {
                write!(out, "{:>8}", millis(latencies.quantile(per_mille)))?;
            }
            let (count, longest) = (self.counters.measured(*measure), millis(latencies.longest()));
            let per_second = HumanCount(per_second(count, self.took)).to_string();
            writeln!(out, "{longest:>8}{:>13}{per_second:>11}", HumanCount(count).to_string())?;
        }
        for (kind, FaultCount { count, first }) in self.counters.faults.clone() {
            let count = HumanCount(count).to_string();
            writeln!(out, "{failure}{:<12}{count:>8}  {kind}: {first}{failure:#}", "failures")?;
        }
        if self.counters.unsent() > 0 {
            let count = HumanCount(self.counters.unsent()).to_string();
            let why = "due requests were not sent before the end of the run";
            writeln!(out, "{failure}{:<12}{count:>8}  {why}{failure:#}", "unsent")?;
        }
        for measure in self.main_measures() {
            writeln!(out, "\n{title}{}{title:#}", measure.name())?;
            write_chart(out, self.counters.latencies(measure), look)?;
        }
        Ok(())
    }

    /// Describes the run.
    fn settings(&self) -> String {
        let Plan { workload, connections, keys, value_bytes, rate, .. } = &*self.plan;
        let clients = match workload {
            Workload::Watch { writers: 1 } => format!("{connections} watches, 1 writer"),
            Workload::Watch { writers } => format!("{connections} watches, {writers} writers"),
            _ => format!("{connections} connections"),
        };
        let keys = match workload {
            Workload::Lock => String::new(),
            _ => format!(", {} keys, values of {value_bytes} bytes", HumanCount(*keys)),
        };
        let rate = rate.map(|rate| format!(", {} requests/s", HumanCount(rate.into())));
        format!("{}: {clients}{keys}{}", workload.name(), rate.unwrap_or_default())
    }

    /// Returns the addresses of the machines.
    fn machines(&self) -> Vec<&str> {
        let urls = self.plan.client.urls().iter();
        urls.map(|url| url.split_once("://").map_or(&**url, |it| it.1).trim_end_matches('/'))
            .collect()
    }

    fn json(&self) -> JsonReport {
        let plan = &self.plan;
        let results =
            self.measures().iter().map(|measure| (measure.name(), self.json_latencies(*measure)));
        let failure = |(kind, FaultCount { count, first }): (FaultKind, _)| JsonFailure {
            kind: kind.to_string(),
            first,
            count,
        };
        JsonReport {
            workload: plan.workload.name(),
            api: plan.api.name(),
            machines: self.machines().into_iter().map(str::to_owned).collect(),
            connections: plan.connections,
            rate: plan.rate,
            keys: plan.keys,
            value_bytes: plan.value_bytes,
            seconds: rounded(self.took.as_secs_f64()),
            results: results.collect(),
            failures: self.counters.faults.clone().into_iter().map(failure).collect(),
            unsent: self.counters.unsent(),
        }
    }

    fn json_latencies(&self, measure: Measure) -> JsonLatencies {
        let (latencies, count) =
            (self.counters.latencies(measure), self.counters.measured(measure));
        let millis = |latency: Duration| rounded(latency.as_secs_f64() * 1e3);
        let quantile = |per_mille| millis(latencies.quantile(per_mille));
        let step = |(bound, count)| JsonStep { up_to_ms: millis(bound), count };
        JsonLatencies {
            count,
            per_second: per_second(count, self.took),
            p50_ms: quantile(500),
            p90_ms: quantile(900),
            p99_ms: quantile(990),
            p999_ms: quantile(999),
            longest_ms: millis(latencies.longest()),
            histogram: steps(latencies).into_iter().map(step).collect(),
        }
    }
}

/// Returns how many requests a count in this time is per second.
pub(super) fn per_second(count: u64, time: Duration) -> u64 {
    let nanos = time.as_nanos().max(1);
    let rounded = (u128::from(count) * 1_000_000_000 + nanos / 2) / nanos;
    u64::try_from(rounded).unwrap_or(u64::MAX)
}

/// Rounds to four decimals.
fn rounded(number: f64) -> f64 {
    (number * 1e4).round() / 1e4
}
