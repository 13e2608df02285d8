//! What the workers of a thread have measured, and how often they have failed.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::fmt;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::printable::Printable;
use etcd_follow::Response;

use super::histogram::Histogram;
use crate::keys::KeyError;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Measure {
    /// The time from a read to its response.
    Read,
    /// The time from a write to its response.
    Write,
    /// The time from a write until a watch has its event.
    Event,
    /// The time until a client holds the lock.
    Lock,
    /// The time from an attempt to take the lock to its response.
    Attempt,
}

impl Measure {
    /// All measures.
    pub(super) const ALL: [Self; 5] =
        [Self::Read, Self::Write, Self::Event, Self::Lock, Self::Attempt];

    /// Returns the name in reports.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Event => "event",
            Self::Lock => "lock",
            Self::Attempt => "attempt",
        }
    }
}

/// The kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultKind {
    /// The connection cannot be opened.
    Connect,
    /// The connection was lost before the response was complete.
    Lost,
    /// There was no response within the timeout.
    Timeout,
    /// The response is not HTTP.
    Malformed,
    /// The machine has responded with this status.
    Status(u16),
    /// A watch has not received an event within the timeout.
    MissingEvent,
    /// Another client still held the lock long after the end of the run.
    Locked,
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect => f.write_str("cannot connect"),
            Self::Lost => f.write_str("connection lost"),
            Self::Timeout => f.write_str("no response"),
            Self::Malformed => f.write_str("malformed response"),
            Self::Status(status) => write!(f, "status {status}"),
            Self::MissingEvent => f.write_str("event not received"),
            Self::Locked => f.write_str("lock not acquired"),
        }
    }
}

/// A failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}: {why}")]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) why: String,
}

impl Fault {
    /// Returns the failure that a response with this status is. Its reason fits on a line.
    pub(super) fn refusal(status: u16, response: &Response) -> Self {
        let text = String::from_utf8_lossy(&response.body);
        let line = Printable(text.lines().next().unwrap_or_default()).to_string();
        Self { kind: FaultKind::Status(status), why: line.chars().take(100).collect() }
    }

    /// Returns the failure for a fault of the connection to a machine.
    pub(super) fn of_connection(url: &str, fault: &etcd_follow::Fault) -> Self {
        use etcd_follow::Fault::{Ended, Http, Io, NoTls, Silent};
        let cause = ErrorChain(fault.source().unwrap_or(fault));
        let (kind, why) = match fault {
            Io(_) | NoTls => (FaultKind::Connect, format!("{url}: {cause}")),
            Silent { seconds } => (FaultKind::Timeout, format!("within {seconds} s")),
            Ended => (FaultKind::Lost, "the stream has ended".to_owned()),
            Http(error) if !error.is_parse() => (FaultKind::Lost, cause.to_string()),
            _ => (FaultKind::Malformed, cause.to_string()),
        };
        Self { kind, why }
    }
}

impl From<&Fault> for KeyError {
    fn from(fault: &Fault) -> Self {
        match fault.kind {
            FaultKind::Status(status) if !matches!(status, 408 | 429 | 503 | 504) => {
                Self::Refused(fault.to_string())
            }
            FaultKind::Locked => Self::Condition(fault.to_string()),
            _ => Self::Unavailable(fault.to_string()),
        }
    }
}

/// How often something has failed, and the reason of the first time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FaultCount {
    pub(super) count: u64,
    pub(super) first: String,
}

/// The results of some workers.
#[derive(Default)]
pub(super) struct Counters {
    latencies: [Histogram; Measure::ALL.len()],
    pub(super) faults: BTreeMap<FaultKind, FaultCount>,
    /// How many workers are connected, or were until they ended.
    pub(super) connected: usize,
    /// How many of the latencies are those of requests that were due, but not sent.
    unsent: [u64; Measure::ALL.len()],
}

impl Counters {
    /// Counts a latency.
    pub(super) fn record(&mut self, measure: Measure, latency: Duration) {
        self.latencies[measure as usize].record(latency, 1);
    }

    /// Counts a failure.
    pub(super) fn fail(&mut self, Fault { kind, why }: Fault) {
        self.faults.entry(kind).or_insert(FaultCount { count: 0, first: why }).count += 1;
    }

    /// Counts requests that were due, but not sent before the end of the run. Their latency is the
    /// time for which they have waited until then.
    pub(super) fn add_unsent(&mut self, measure: Measure, latency: Duration, requests: u64) {
        self.latencies[measure as usize].record(latency, requests);
        self.unsent[measure as usize] += requests;
    }

    /// Returns how many requests were due, but not sent.
    pub(super) fn unsent(&self) -> u64 {
        self.unsent.iter().sum()
    }

    /// Returns how many latencies of one kind were measured, without those of requests that were not
    /// sent.
    pub(super) fn measured(&self, measure: Measure) -> u64 {
        self.latencies(measure).count() - self.unsent[measure as usize]
    }

    /// Returns the latencies of one kind.
    pub(super) fn latencies(&self, measure: Measure) -> &Histogram {
        &self.latencies[measure as usize]
    }

    /// Returns the most frequent failure.
    pub(super) fn main_fault(&self) -> Option<Fault> {
        let (&kind, main) = self.faults.iter().max_by_key(|(_, fault)| fault.count)?;
        Some(Fault { kind, why: main.first.clone() })
    }

    /// Adds the results of other workers.
    pub(super) fn add(&mut self, other: &Self) {
        for measure in Measure::ALL {
            self.latencies[measure as usize].add(other.latencies(measure));
            self.unsent[measure as usize] += other.unsent[measure as usize];
        }
        for (kind, more) in &other.faults {
            let none = || FaultCount { count: 0, first: more.first.clone() };
            self.faults.entry(*kind).or_insert_with(none).count += more.count;
        }
        self.connected += other.connected;
    }
}
