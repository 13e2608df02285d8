//! Reads and watches of keys, on the machine that serves them.

use std::time::Instant;

use prometheus::{Histogram, IntCounter, IntGauge};

use super::{Raised, Registry, counted, gauged, timed_each};

/// The metrics of reads and watches.
#[derive(Debug)]
pub struct ReadMetrics {
    pub ranges: IntCounter,
    pub events: IntCounter,
    /// For failures, and for successes.
    range_seconds: [Histogram; 2],
    watch_streams: IntGauge,
    slow_watches: IntGauge,
}

impl ReadMetrics {
    pub(super) fn new(all: &Registry) -> Self {
        let help = "Time to read the keys of a call of Range, after the state is current.";
        let seconds = timed_each(all, "etcd_server_range_duration_seconds", help, &["success"]);
        Self {
            ranges: counted(all, "etcd_mvcc_range_total", "Reads of a key or a range."),
            events: counted(
                all,
                "etcd_debugging_mvcc_events_total",
                "Events sent to watches of etcd v3.",
            ),
            range_seconds: ["false", "true"].map(|success| seconds.with_label_values(&[success])),
            watch_streams: gauged(
                all,
                "etcd_debugging_mvcc_watch_stream_total",
                "Open streams of watches of etcd v3.",
            ),
            slow_watches: gauged(
                all,
                "etcd_debugging_mvcc_slow_watcher_total",
                "Watches of etcd v3 that read older events from the disk.",
            ),
        }
    }

    /// Records the time that reading the keys of a range has taken.
    pub fn range_read(&self, begun: Instant, has_succeeded: bool) {
        self.range_seconds[usize::from(has_succeeded)].observe(begun.elapsed().as_secs_f64());
    }

    /// Counts a stream of watches, until the result is dropped.
    pub fn watch_stream(&self) -> Raised {
        Raised::new(self.watch_streams.clone())
    }

    /// Counts a watch that reads from the disk, until the result is dropped.
    pub fn slow_watch(&self) -> Raised {
        Raised::new(self.slow_watches.clone())
    }
}
