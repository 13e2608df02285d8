//! Example: a custom statistic from the history of a log. Counts the keys in each directory.
//!
//! ```sh
//! cargo run --example directories -- tests/recorded/workload.jsonl
//! ```
//!
//! The argument is an exported log, the data directory of a stopped machine, or a copy of one.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write};

use etcd_log::History;
use etcd_projections::{Change, Event, OutcomeKind, State, later};

fn main() -> Result<(), Box<dyn Error>> {
    let path = std::env::args().nth(1).ok_or("usage: directories LOG")?;
    directories(History::open(path)?.without_end(), &mut io::stdout().lock())
}

/// Prints the number of keys directly in each directory. Separate from `main` for tests.
pub(crate) fn directories(log: History, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let (mut state, mut keys) = (State::new(1), BTreeMap::new());
    for batch in log {
        for outcome in state.replay(&batch?)? {
            if let OutcomeKind::Event(event) = outcome.what {
                count(&event, &mut keys);
            }
        }
    }
    for (directory, keys) in keys {
        writeln!(out, "{keys:6} {directory}")?;
    }
    Ok(())
}

fn count(event: &Event, keys: &mut BTreeMap<String, u64>) {
    // Clients of etcd v3 also write keys without any slash, such as `foo`.
    let directory = match event.key.as_str().rsplit_once('/') {
        Some((directory, _)) => format!("{directory}/"),
        None => "(no directory)".to_owned(),
    };
    let count = keys.entry(directory).or_default();
    match &event.change {
        // An existing key has already been counted.
        Change::Set { prev, .. } => *count += u64::from(prev.is_none()),
        Change::Delete { .. } | Change::Expire { .. } => *count -= 1,
        Change::DeleteDir => {}
        change => later(change),
    }
}
