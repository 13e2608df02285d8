//! The registry of counters and histograms. That of Prometheus cannot list a metric that has no series yet, so this
//! one also keeps their descriptions.

use std::borrow::Cow;
use std::cell::RefCell;

use prometheus::core::Collector;
use prometheus::proto::MetricType;

use super::catalog::{Description, MetricKind};

/// The metrics that are registered so far.
#[derive(Debug, Default)]
pub(super) struct Registry {
    collectors: prometheus::Registry,
    descriptions: RefCell<Vec<Description>>,
}

impl Registry {
    /// Adds a metric. Fails if another one has its name.
    pub(super) fn register(&self, metric: Box<dyn Collector>) -> prometheus::Result<()> {
        for (desc, family) in metric.desc().into_iter().zip(metric.collect()) {
            let kind = match family.get_field_type() {
                MetricType::COUNTER => MetricKind::Counter,
                MetricType::HISTOGRAM => MetricKind::Histogram,
                _ => MetricKind::Gauge,
            };
            let labels: Vec<_> = desc.variable_labels.iter().cloned().map(Cow::Owned).collect();
            self.descriptions.borrow_mut().push(Description {
                name: desc.fq_name.clone().into(),
                kind,
                labels: labels.into(),
                help: desc.help.clone().into(),
            });
        }
        self.collectors.register(metric)
    }

    /// Returns the registry from which the values are gathered. It also gets the metrics that are added later.
    pub(super) fn collectors(&self) -> prometheus::Registry {
        self.collectors.clone()
    }

    pub(super) fn into_descriptions(self) -> Vec<Description> {
        self.descriptions.into_inner()
    }
}
