//! The plan of a run, and what it has measured. Times count seconds from its start.

use serde::{Deserialize, Serialize};

use crate::support::thousands;

/// The run of one store.
#[derive(Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) plan: Plan,
    pub(crate) samples: Vec<Sample>,
    pub(crate) requests: Requests,
}

/// The length of a run, and the size of the Kubernetes cluster.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) seconds: f64,
    pub(crate) nodes: u64,
}

#[derive(Clone, Copy)]
pub(crate) enum Event {
    Compaction,
    Snapshot,
    Restart,
}

impl Plan {
    /// Returns the time between samples.
    pub(crate) fn step(self) -> f64 {
        self.seconds / 120.0
    }

    /// Returns the time between compactions: five minutes as in Kubernetes, or less in a short run.
    pub(crate) fn period(self) -> f64 {
        (self.seconds / 4.0).min(300.0)
    }

    /// Returns the events with their times.
    pub(crate) fn events(self) -> Vec<(f64, Event)> {
        let times = (1..u32::MAX).map(|number| f64::from(number) * self.period());
        let compactions = times.take_while(|at| *at < self.seconds);
        let once =
            [(self.seconds * 0.375, Event::Snapshot), (self.seconds * 0.625, Event::Restart)];
        compactions.map(|at| (at, Event::Compaction)).chain(once).collect()
    }

    pub(crate) fn title(self) -> String {
        format!("{} nodes, {} minutes", thousands(self.nodes), self.seconds / 60.0)
    }
}

/// What the members have used.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) at: f64,
    /// The processor time of all members since the start.
    pub(crate) processor: f64,
    /// The MiB that all members have written since the start.
    pub(crate) written: f64,
    /// The peak of the largest member since the previous sample, in MiB.
    pub(crate) memory: f64,
    /// The size of the largest data directory, in MiB.
    pub(crate) disk: f64,
}

/// What the load has measured. Latencies are in ms, and those of writes and gets unless named otherwise.
#[derive(Serialize, Deserialize)]
pub(crate) struct Requests {
    pub(crate) sent: f64,
    /// The requests that had to be retried.
    pub(crate) failed: f64,
    pub(crate) median: f64,
    /// The highest 99.9th percentile of a minute.
    pub(crate) worst_minute: f64,
    /// The median time for all pages of a list.
    pub(crate) list: f64,
    pub(crate) steps: Vec<Latency>,
}

/// The latency of the requests that were due in the step before a time.
#[derive(Serialize, Deserialize)]
pub(crate) struct Latency {
    pub(crate) at: f64,
    pub(crate) median: f64,
    /// The 99.9th percentile.
    pub(crate) tail: f64,
}

/// Shows a figure with three digits, or as a whole number with its thousands separated.
pub(crate) fn shown(figure: f64) -> String {
    match figure {
        ..10.0 if figure.fract() > 0.0 => format!("{figure:.2}"),
        ..100.0 if figure.fract() > 0.0 => format!("{figure:.1}"),
        _ => thousands(format!("{figure:.0}").parse().unwrap()),
    }
}
