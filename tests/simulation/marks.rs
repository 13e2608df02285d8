//! Marks: which rare paths of the product the runs have reached.
//!
//! Every log statement is a mark, so no list of them has to be maintained. To mark another path, give it a
//! `tracing::debug!`.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs, io};

use tracing::subscriber::DefaultGuard;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;

use super::world::World;

/// The folders whose code runs in the simulation.
const FOLDERS: [&str; 11] = [
    "cluster/consensus",
    "cluster/members",
    "cluster/peers",
    "cluster/publishing",
    "cluster/reads_and_writes",
    "machine/operations",
    "machine/past",
    "machine/upkeep",
    "storage/checkpoint",
    "storage/erasure_pass",
    "storage/events",
];

struct Counter(World);

impl<S: Subscriber> Layer<S> for Counter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let place = event.metadata();
        self.0.count(&format!("{}:{}", place.file().unwrap(), place.line().unwrap()), 1);
    }
}

/// Counts the marks that this process reaches. With `SIM_LOG_LEVEL`, prints the log lines instead.
pub(crate) fn count_in(world: &World) {
    if !print_log_lines() {
        counter(world).init();
    }
}

/// Counts the marks that this thread reaches, until the guard is dropped.
pub(crate) fn count_on_this_thread(world: &World) -> DefaultGuard {
    tracing::subscriber::set_default(counter(world))
}

fn counter(world: &World) -> impl Subscriber + Send + Sync + use<> {
    let product = Targets::new().with_target("etcd", Level::DEBUG);
    tracing_subscriber::registry().with(Counter(world.clone())).with(product)
}

/// Returns the file and line of the mark with this message.
pub(crate) fn place_of(message: &str) -> String {
    all().into_iter().find(|(_, text)| text == message).expect("the sources have the mark").0
}

/// Prints the log lines of this process if `SIM_LOG_LEVEL` is set. Returns whether it is.
pub(crate) fn print_log_lines() -> bool {
    let Ok(level) = env::var("SIM_LOG_LEVEL") else { return false };
    let lines = tracing_subscriber::fmt::layer().without_time().with_writer(io::stderr);
    let shown = level.parse::<Targets>().unwrap().with_target("simulation", Level::ERROR);
    tracing_subscriber::registry().with(lines).with(shown).init();
    true
}

/// Returns the message of each mark in the sources, by its file and line.
pub(crate) fn all() -> BTreeMap<String, String> {
    let mut marks = BTreeMap::new();
    let mut paths: Vec<_> = FOLDERS.iter().map(|it| Path::new("src").join(it)).collect();
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        let text = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
        for level in ["debug", "info", "warn", "error"] {
            for (at, _) in text.match_indices(&format!("tracing::{level}!")) {
                let line = text[..at].lines().count();
                let message = text[at..].split('"').nth(1).unwrap_or_default();
                marks.insert(format!("{}:{line}", path.display()), message.to_owned());
            }
        }
    }
    marks
}
