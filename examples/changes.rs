//! Example: a read model of your own. Counts the changes of each key, and the refused commands.
//!
//! ```sh
//! cargo run --example changes -- examples/logs/first-etcd.jsonl
//! ```
//!
//! The argument is an exported log (`etcd log export DIR > FILE`), or the data directory of a stopped
//! machine.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write};

use etcd_log::History;
use etcd_projections::{Commit, Key, ModelError, ReadModel, feed};

/// The number of changes of each key: sets, deletions and expiries.
#[derive(Default)]
struct Changes {
    by_key: BTreeMap<Key, u64>,
    refused: u64,
}

impl ReadModel for Changes {
    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        self.refused += u64::from(commit.result.is_err());
        for change in commit.client_changes() {
            *self.by_key.entry(change.key()).or_default() += 1;
        }
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let path = std::env::args().nth(1).ok_or("usage: changes LOG")?;
    changes(History::open(path)?.without_end(), &mut io::stdout().lock())
}

/// Prints the keys of a log, those with the most changes first. Separate from `main` for tests.
pub(crate) fn changes(log: History, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let mut changes = Changes::default();
    feed(log, &mut changes)?;
    let mut sorted: Vec<_> = changes.by_key.into_iter().collect();
    sorted.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
    for (key, times) in sorted {
        writeln!(out, "{times:6} {key}")?;
    }
    writeln!(out, "{:6} refused", changes.refused)?;
    Ok(())
}
