//! Readings: metrics whose values are read when they are requested.

use std::time::Duration;

use prometheus::core::Collector as _;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, GaugeVec, IntCounter, IntGauge, IntGaugeVec, Opts};

/// The readings of a machine.
#[derive(Debug, Default)]
pub struct Readings {
    pub(super) families: Vec<MetricFamily>,
}

/// Every reading has a valid name.
const NAMES: &str = "a name for a metric";

impl Readings {
    /// Returns the readings that a machine has from its start on.
    pub fn new(has_leader: bool) -> Self {
        let mut read = Self::default();
        let version = env!("CARGO_PKG_VERSION");
        read.fact("etcd_server_version", "Version of this machine.", "server_version", version);
        read.flag("etcd_server_has_leader", "Whether a leader is known.", has_leader);
        read
    }

    /// Adds a gauge.
    pub(crate) fn count(&mut self, name: &str, help: &str, value: u64) {
        let gauge = IntGauge::new(name, help).expect(NAMES);
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        self.families.extend(gauge.collect());
    }

    /// Adds a gauge with a value for each text of a label.
    pub(crate) fn counts(&mut self, name: &str, help: &str, label: &str, values: &[(&str, u64)]) {
        let gauges = IntGaugeVec::new(Opts::new(name, help), &[label]).expect(NAMES);
        for (text, value) in values {
            gauges.with_label_values(&[text]).set(i64::try_from(*value).unwrap_or(i64::MAX));
        }
        self.families.extend(gauges.collect());
    }

    /// Adds a gauge that is 0 or 1 for each pair of texts of two labels, unless there is none.
    pub(crate) fn flags(
        &mut self,
        (name, help): (&str, &str),
        labels: [&str; 2],
        values: impl IntoIterator<Item = ([String; 2], bool)>,
    ) {
        let gauges = IntGaugeVec::new(Opts::new(name, help), &labels).expect(NAMES);
        for (texts, is_so) in values {
            gauges.with_label_values(&texts).set(is_so.into());
        }
        self.families.extend(gauges.collect().into_iter().filter(|it| !it.get_metric().is_empty()));
    }

    /// Adds a counter.
    pub(crate) fn total(&mut self, name: &str, help: &str, value: u64) {
        let counter = IntCounter::new(name, help).expect(NAMES);
        counter.inc_by(value);
        self.families.extend(counter.collect());
    }

    /// Adds a gauge that is 0 or 1.
    pub(crate) fn flag(&mut self, name: &str, help: &str, is_so: bool) {
        self.count(name, help, is_so.into());
    }

    /// Adds a duration.
    pub(crate) fn seconds(&mut self, name: &str, help: &str, time: Duration) {
        let gauge = Gauge::new(name, help).expect(NAMES);
        gauge.set(time.as_secs_f64());
        self.families.extend(gauge.collect());
    }

    /// Adds a text: the label of a gauge with the value 1.
    pub(crate) fn fact(&mut self, name: &str, help: &str, label: &str, value: &str) {
        let gauges = GaugeVec::new(Opts::new(name, help), &[label]).expect(NAMES);
        gauges.with_label_values(&[value]).set(1.0);
        self.families.extend(gauges.collect());
    }
}
