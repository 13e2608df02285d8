//! Readings: metrics whose values are read when they are requested. `catalog` declares them.

use std::time::Duration;

use prometheus::core::Collector as _;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntCounter, IntGauge, IntGaugeVec, Opts};

use super::catalog::{self, Description, MetricKind};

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
        read.fact(&catalog::SERVER_VERSION, env!("CARGO_PKG_VERSION"));
        read.flag(&catalog::HAS_LEADER, has_leader);
        read
    }

    /// Adds a number.
    pub fn count(&mut self, metric: &Description, value: u64) {
        if metric.kind == MetricKind::Counter {
            let counter = IntCounter::with_opts(options(metric)).expect(NAMES);
            counter.inc_by(value);
            self.families.extend(counter.collect());
        } else {
            let gauge = IntGauge::with_opts(options(metric)).expect(NAMES);
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
            self.families.extend(gauge.collect());
        }
    }

    /// Adds a number for each text of the metric's label.
    pub fn counts(&mut self, metric: &Description, values: &[(&str, u64)]) {
        let gauges = labelled_gauges(metric);
        for (text, value) in values {
            gauges.with_label_values(&[text]).set(i64::try_from(*value).unwrap_or(i64::MAX));
        }
        self.families.extend(gauges.collect());
    }

    /// Adds 0 or 1 for each pair of texts of the metric's two labels, unless there is none.
    pub fn flags(
        &mut self,
        metric: &Description,
        values: impl IntoIterator<Item = ([String; 2], bool)>,
    ) {
        let gauges = labelled_gauges(metric);
        for (texts, is_so) in values {
            gauges.with_label_values(&texts).set(is_so.into());
        }
        self.families.extend(gauges.collect().into_iter().filter(|it| !it.get_metric().is_empty()));
    }

    /// Adds 0 or 1.
    pub fn flag(&mut self, metric: &Description, is_so: bool) {
        self.count(metric, is_so.into());
    }

    /// Adds a duration.
    pub fn seconds(&mut self, metric: &Description, time: Duration) {
        let gauge = Gauge::with_opts(options(metric)).expect(NAMES);
        gauge.set(time.as_secs_f64());
        self.families.extend(gauge.collect());
    }

    /// Adds a text: the metric's label, with the value 1.
    pub fn fact(&mut self, metric: &Description, text: &str) {
        self.counts(metric, &[(text, 1)]);
    }
}

fn options(metric: &Description) -> Opts {
    Opts::new(&*metric.name, &*metric.help)
}

fn labelled_gauges(metric: &Description) -> IntGaugeVec {
    let labels: Vec<&str> = metric.labels.iter().map(|label| &**label).collect();
    IntGaugeVec::new(options(metric), &labels).expect(NAMES)
}
