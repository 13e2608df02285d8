//! Detects a log in which original commands follow redacted ones, as in a copy made during an erasure.
//!
//! ```text
//! redacted file    put /lock = (placeholder)
//! original file    if /lock == "token" then put /balance     held when it was logged, fails in a replay
//! ```
//!
//! No check reveals that, since the digests there are erased. In a valid log, every comparison with an
//! erased value has been replaced by its result.
//!
//! This only observes the fold. It is not part of the replicated state.

use etcd_log::{Command, Condition, Index, Target, Tested, Txn, TxnStep, Value};

use crate::keys::tree::KeyTree;
use crate::model::event::TreeChange;

/// The error of a replay in which an original command has compared the placeholder of an erased value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "command {index} compares an erased value, so its result is unknown: the log has files from before and after an erasure; use a copy that was not made during one"
)]
pub struct ComparedPlaceholder {
    /// The command.
    pub index: Index,
}

/// The placeholders among the current values of a state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Placeholders {
    /// Their number. It is 0 in a state that serves clients, whose commands thus need no inspection.
    count: usize,
    /// The first command that has compared one.
    compared: Option<ComparedPlaceholder>,
}

impl Placeholders {
    /// Counts a value that a key gets.
    pub(super) fn add(&mut self, value: &Value) {
        self.count += usize::from(value.is_erased());
    }

    /// Counts the values that a change writes and replaces.
    pub(super) fn apply(&mut self, change: &TreeChange) {
        if self.count > 0 && change.prev().is_some_and(Value::is_erased) {
            self.count -= 1;
        }
        if let Some(value) = change.value() {
            self.add(value);
        }
    }

    /// Notes whether the command after `last` compares one of them.
    pub(super) fn inspect(&mut self, tree: &KeyTree, command: &Command, last: Index) {
        if self.count > 0 && self.compared.is_none() && compares(tree, command.inner()) {
            self.compared = Some(ComparedPlaceholder { index: last.next() });
        }
    }

    /// Fails if a command has compared one.
    pub(super) fn check(self) -> Result<(), ComparedPlaceholder> {
        self.compared.map_or(Ok(()), Err)
    }
}

fn compares(tree: &KeyTree, command: &Command) -> bool {
    if let Command::Txn(txn) = command {
        return txn_compares(tree, txn);
    }
    Tested::of(command).is_some_and(|(it, _)| tree.value(&it.key).is_some_and(Value::is_erased))
}

fn txn_compares(tree: &KeyTree, txn: &Txn) -> bool {
    let meets_one = |condition: &Condition| {
        matches!(condition.target, Target::Value(_) | Target::Bytes(_))
            && tree.keys_in(&condition.range).take(Txn::MAX_CHANGES).any(|it| it.value.is_erased())
    };
    txn.conditions.iter().any(meets_one)
        || txn.steps().any(|step| matches!(step, TxnStep::Txn(txn) if txn_compares(tree, txn)))
}
