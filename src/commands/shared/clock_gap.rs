//! Warnings for commands that are given a time of day, while logged times are not those of the clocks.
//!
//! ```text
//! wall clock   10:00 ─ jumps ─ 11:00 ──── 11:30 ──── …
//! logged       10:00 ───────── 10:00 ──── 10:33 ──── …     --at 11:00 includes the change of 11:30
//! ```
//!
//! A machine reports a gap while it lasts. A gap of this kind also stays in the log: the leader shifts the leases
//! when its log clock begins to catch up, and when it has.
//!
//! *Limits*: Logs before format 9, and those of mirrors, have no shifts. On a running cluster, only users who may
//! read the keys of the system see them, and a gap that lasts needs permission for the metrics. A shift is only
//! written before another batch, so a period includes the idle time after the log clock has caught up.

use std::ops::Range;
use std::time::Duration;

use etcd_base::health::Code;
use etcd_base::util::point_in_time::PointInTime;
use etcd_follow::{Client, Method, Request};
use etcd_log::{Batch, Command, LogTime};
use serde::Deserialize;

/// The conditions under which the times of changes are wrong.
const GAPS: [Code; 2] = [Code::ClockAheadOfLog, Code::ClockBehindLog];

/// The timeout of the requests for a warning. It is short, since the command waits for a hanging machine again.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The periods in which a log clock was catching up, so that changes were logged too early.
#[derive(Debug, Default)]
pub(crate) struct EarlyTimes(Vec<Range<LogTime>>);

/// A change of the key that records the last shift.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ShiftEvent {
    prev_value: Option<String>,
    value: String,
}

impl EarlyTimes {
    /// Notes the next batch of a log. A shift is always alone in its batch.
    pub(crate) fn note_batch(&mut self, batch: &Batch) {
        if let [Command::ShiftLeases(shift)] = batch.commands.as_slice() {
            self.note_shift(shift.to, shift.fast);
        }
    }

    /// Notes a shift of the leases: its end, and whether the log clock catches up from then on.
    pub(crate) fn note_shift(&mut self, to: LogTime, is_fast: bool) {
        if let Some(open) = self.0.last_mut().filter(|period| period.end == LogTime::MAX) {
            open.end = to;
        }
        if is_fast {
            self.0.push(to..LogTime::MAX);
        }
    }

    /// Logs a warning if a point in time is a time of day in one of the periods.
    pub(crate) fn warn_of(&self, point: Option<PointInTime>) {
        if let Some(PointInTime::Time(time)) = point
            && self.contains(time)
        {
            tracing::warn!(
                "changes around {time} were logged too early, since a clock had jumped ahead; name an index instead"
            );
        }
    }

    fn contains(&self, time: LogTime) -> bool {
        self.0.iter().any(|period| period.contains(&time))
    }

    /// Reads the periods on both sides of a shift, from its line in a history.
    fn around_shift(line: &[u8]) -> Option<Self> {
        let ShiftEvent { prev_value, value } = serde_json::from_slice(line).ok()?;
        let mut times = Self::default();
        for text in prev_value.into_iter().chain([value]) {
            let fast = text.strip_suffix(" fast");
            times.note_shift(fast.unwrap_or(&text).parse().ok()?, fast.is_some());
        }
        Some(times)
    }
}

/// Logs a warning if one of these points is a time of day that the log of a cluster may not have right. It reports
/// no errors, since the command will meet them itself.
pub(crate) async fn warn_of_clock_gap(client: &mut Client, points: &[Option<PointInTime>]) {
    let mut times = Vec::new();
    for point in points {
        if let Some(PointInTime::Time(time)) = point {
            times.push(*time);
        }
    }
    if times.is_empty() {
        return;
    }

    // Unlike the status, the metrics wait for no other machine.
    let request = Request::new(Method::GET, "/metrics").timeout(TIMEOUT).retry_for(Duration::ZERO);
    let Ok(metrics) = Box::pin(client.send(request)).await else { return };
    if !metrics.is_ok() {
        return;
    }
    if reports_gap(&String::from_utf8_lossy(&metrics.body)) {
        tracing::warn!(
            "the logged time differs from the clock of {} by over a minute, so the times of changes are wrong; name an index instead",
            metrics.url
        );
        return;
    }
    for time in times {
        let early = Box::pin(early_times_near(client, time)).await;
        early.unwrap_or_default().warn_of(Some(PointInTime::Time(time)));
    }
}

fn reports_gap(metrics: &str) -> bool {
    let conditions = metrics.lines().filter_map(|line| line.strip_prefix("etcd_condition{"));
    let mut holding = conditions.filter(|line| line.ends_with(" 1"));
    holding.any(|line| GAPS.iter().any(|code| line.contains(code.name())))
}

/// Asks the machine in use for the last shift before a time. That needs no majority, and does not change which
/// machines the command asks.
async fn early_times_near(client: &mut Client, time: LogTime) -> Option<EarlyTimes> {
    let request = Request::new(Method::GET, "/v1/history/_etcd/shifted").query("to", time);
    let request = request.query("reverse", true).query("limit", 1).query("timeout", 1);
    let request = request.query("stale", true).timeout(TIMEOUT);
    let response = client.send_once(&request).await.ok()?;
    EarlyTimes::around_shift(&response.body)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the seconds 5, 15 and 25 are in the periods around a shift.
    fn early(line: &str) -> [bool; 3] {
        let times = EarlyTimes::around_shift(line.as_bytes()).unwrap_or_default();
        [5, 15, 25].map(|seconds| times.contains(LogTime(0).plus_seconds(seconds)))
    }

    #[test]
    fn times_are_early_from_a_fast_shift_to_the_next_one() {
        assert_eq!(early(r#"{"value":"1970-01-01T00:00:10Z fast"}"#), [false, true, true]);
        let ended = r#"{"prevValue":"1970-01-01T00:00:10Z fast","value":"1970-01-01T00:00:20Z"}"#;
        assert_eq!(early(ended), [false, true, false]);
        let outage = r#"{"prevValue":"1970-01-01T00:00:10Z","value":"1970-01-01T00:00:20Z"}"#;
        assert_eq!(early(outage), [false; 3]);
        assert_eq!(early(""), [false; 3]);
    }

    #[test]
    fn only_a_condition_of_the_clock_that_holds_is_a_gap() {
        let reports = |code: &str, value: u8| {
            reports_gap(&format!(
                "etcd_condition{{code=\"{code}\",severity=\"warning\"}} {value}\n"
            ))
        };
        assert!(reports("clock-behind-log", 1) && reports("clock-ahead-of-log", 1));
        assert!(!reports("clock-ahead-of-log", 0) && !reports("quota-near", 1));
    }
}
