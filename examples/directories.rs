//! Example: a custom statistic from the history of a log. Counts the keys in each directory.
//!
//! ```sh
//! cargo run --example directories -- examples/logs/first-etcd.jsonl
//! ```
//!
//! The argument is an exported log, the data directory of a stopped machine, or a copy of one.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write};

use etcd_log::History;
use etcd_projections::{KeyChange, State};

fn main() -> Result<(), Box<dyn Error>> {
    let path = std::env::args().nth(1).ok_or("usage: directories LOG")?;
    directories(History::open(path)?.without_end(), &mut io::stdout().lock())
}

/// Prints the number of keys directly in each directory. Separate from `main` for tests.
pub(crate) fn directories(log: History, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let (mut state, mut keys) = (State::new(1), BTreeMap::new());
    for batch in log {
        for commit in state.commit_next(&batch?)? {
            commit.changes.iter().for_each(|change| count(change, &mut keys));
        }
    }
    for (directory, keys) in keys {
        writeln!(out, "{keys:6} {directory}")?;
    }
    Ok(())
}

fn count(change: &KeyChange, keys: &mut BTreeMap<String, u64>) {
    // Clients of etcd v3 also write keys without any slash, such as `foo`.
    let directory = match change.key().to_string().rsplit_once('/') {
        Some((directory, _)) => format!("{directory}/"),
        None => "(no directory)".to_owned(),
    };
    let count = keys.entry(directory).or_default();
    *count = *count + u64::from(change.after().is_some()) - u64::from(change.before().is_some());
}
