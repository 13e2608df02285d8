//! The metrics of a machine, as a query of Prometheus selects them.

use std::collections::{BTreeMap, BTreeSet};

use super::{Server, WAIT_TIMEOUT, agent};

/// What a machine has exported at one time.
pub struct Metrics(String);

impl Metrics {
    pub fn of(server: &Server) -> Self {
        Self(server.get("/metrics").body)
    }

    pub fn at(url: &str) -> Self {
        let response = agent(WAIT_TIMEOUT).get(format!("{url}/metrics")).call().unwrap();
        Self(response.into_body().read_to_string().unwrap())
    }

    /// Returns the type of each metric, and the names of the labels of its first series.
    pub fn families(&self) -> BTreeMap<&str, (&str, BTreeSet<&str>)> {
        let pairs = self.0.lines().zip(self.0.lines().skip(1));
        let families = pairs.filter_map(|(line, series)| {
            let (name, kind) = line.strip_prefix("# TYPE ")?.split_once(' ')?;
            let labels = series.split(['{', ',']).filter_map(|label| label.split_once("=\""));
            Some((name, (kind, labels.map(|(name, _)| name).collect())))
        });
        families.collect()
    }

    /// Adds up the series of a name that have all of these labels. There must be one, with whole numbers.
    #[track_caller]
    pub fn sum(&self, name: &str, labels: &[(&str, &str)]) -> u64 {
        let sum = self.values(name, labels).reduce(|sum, value| sum + value);
        sum.unwrap_or_else(|| panic!("no series {name} with {labels:?} in\n{}", self.0))
    }

    /// Returns the values of these series.
    pub fn values(&self, name: &str, labels: &[(&str, &str)]) -> impl Iterator<Item = u64> {
        self.0.lines().filter_map(move |line| {
            let (series, value) = line.rsplit_once(' ')?;
            let has =
                |(label, value): &(&str, &str)| series.contains(&format!("{label}=\"{value}\""));
            let is_selected = series.split('{').next() == Some(name) && labels.iter().all(has);
            is_selected.then(|| value.parse().unwrap())
        })
    }
}
