//! Example: a projection of your own, and its test with a recorded log. `docs/develop/replay.md` explains both.
//!
//! ```sh
//! cargo run --example holders -- examples/logs/lock.jsonl
//! cargo test --example holders
//! ```

use std::error::Error;
use std::io::{self, Write};

use etcd_log::History;
use etcd_projections::{Commit, ModelError, ReadModel, Success, feed};

/// Who has held a lock, and how each turn ended.
#[derive(Default)]
struct Holders {
    turns: Vec<String>,
}

impl ReadModel for Holders {
    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        for change in commit.client_changes() {
            // A turn ends when its key is removed.
            let (Some(held), None) = (change.before(), change.after()) else { continue };
            let end = if commit.result == Ok(Success::Expired) { "lost" } else { "released" };
            self.turns.push(format!("{} {end} {}", held.value, change.key()));
        }
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let path = std::env::args().nth(1).ok_or("usage: holders LOG")?;
    holders(History::open(path)?, &mut io::stdout().lock())
}

/// Prints the turns in a log. Separate from `main` for tests.
pub(crate) fn holders(log: History, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let mut holders = Holders::default();
    feed(log, &mut holders)?;
    for turn in holders.turns {
        writeln!(out, "{turn}")?;
    }
    Ok(())
}

#[test]
fn alice_releases_the_lock_and_bob_loses_it() -> Result<(), Box<dyn Error>> {
    let mut holders = Holders::default();
    let state = feed(History::open("examples/logs/lock.jsonl")?, &mut holders)?;

    assert_eq!(holders.turns, ["alice released /lock", "bob lost /lock"]);
    assert_eq!(state.tree().value(&etcd_log::KeyPath::clean("/lock")?), None);
    assert!(state.expiry().is_empty());
    Ok(())
}
