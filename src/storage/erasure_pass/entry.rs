//! The replacement for a log entry, and the assertions that it loses nothing but erased values.

use std::sync::Arc;

use etcd_log::{Command, Entry, Index, KeyPath, Payload, Value};
use etcd_projections::{Erasures, Redaction};

/// Returns what replaces an entry that follows the command `before`; `None` if it stays. The replacement has the
/// same index and term.
///
/// # Panics
///
/// If `redaction` changes the time, the number of commands, or a value that `erasures` do not cover.
pub(super) fn redact_entry(
    redaction: &Redaction,
    erasures: &Erasures,
    entry: &Entry,
    before: Index,
) -> Option<Entry> {
    let old = entry.batch()?;
    let new = redaction.batch(old, before)?;

    assert_eq!(new.time, old.time, "a redacted entry keeps its time");
    assert_eq!(new.commands.len(), old.commands.len(), "a redacted entry keeps its commands");
    let pairs = old.commands.iter().zip(&new.commands);
    for (index, (old, new)) in (before.0 + 1..).zip(pairs) {
        // The message must not show the values.
        assert!(
            keeps_uncovered_values(erasures, Index(index), old, new),
            "the redaction of command {index} changes only values that an erasure covers"
        );
    }
    Some(Entry { id: entry.id, payload: Payload::Batch(Arc::new(new)) })
}

fn keeps_uncovered_values(erasures: &Erasures, index: Index, old: &Command, new: &Command) -> bool {
    // A refused command has written nothing, and is replaced as a whole.
    if old == new || matches!(new.inner(), Command::Refused {}) {
        return true;
    }
    uncovered_values(erasures, index, old) == uncovered_values(erasures, index, new)
}

/// Returns the values that a command may write, and that no erasure covers.
fn uncovered_values(erasures: &Erasures, index: Index, command: &Command) -> Vec<(KeyPath, Value)> {
    let mut values = Vec::new();
    command.clone().replace_values(&mut |key, value| {
        if erasures.of_key(key).is_none_or(|erasure| erasure.upto.index < index) {
            values.push((key.clone(), value.clone()));
        }
        None
    });
    values
}
