//! The metrics of a machine, as a query of Prometheus selects them.

use super::Server;

/// What a machine has exported at one time.
pub struct Metrics(String);

impl Metrics {
    pub fn of(server: &Server) -> Self {
        Self(server.get("/metrics").body)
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
