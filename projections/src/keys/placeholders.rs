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
//! Release 0.6.0 restored such copies. What they resulted in has been served since, so it is the history of
//! the restored cluster, and is accepted. Its log continues after skipped indexes.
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
pub(crate) struct Placeholders {
    /// Their number. It is 0 in a state that serves clients, whose commands thus need no inspection.
    count: usize,
    /// The last command that has compared one.
    compared: Option<ComparedPlaceholder>,
    /// Erasures before this command are those of a cluster that has been restored since.
    inherited_before: Index,
}

impl Placeholders {
    /// Notes the last command of the log. No erasure takes half as many commands as a restore skips.
    pub(crate) fn set_log_end(&mut self, last: Index) {
        self.inherited_before = Index(last.0.saturating_sub(Command::SKIPPED / 2));
    }

    /// Takes over the last command of the log from another replay of it.
    pub(crate) fn share_log_end(&mut self, other: Self) {
        self.inherited_before = other.inherited_before;
    }

    /// Counts a value that a key gets.
    pub(crate) fn add(&mut self, value: &Value) {
        self.count += usize::from(value.is_erased());
    }

    /// Counts the values that a change writes and replaces.
    pub(crate) fn apply(&mut self, change: &TreeChange) {
        if self.count > 0 && change.prev().is_some_and(Value::is_erased) {
            self.count -= 1;
        }
        if let Some(value) = change.value() {
            self.add(value);
        }
    }

    /// Notes whether the command after `last` compares one of them.
    pub(crate) fn inspect(&mut self, tree: &KeyTree, command: &Command, last: Index) {
        if self.count > 0 && self.compares(tree, command.inner()) {
            self.compared = Some(ComparedPlaceholder { index: last.next() });
        }
    }

    /// Fails if a command has compared one.
    pub(crate) fn check(self) -> Result<(), ComparedPlaceholder> {
        self.compared.map_or(Ok(()), Err)
    }

    fn compares(self, tree: &KeyTree, command: &Command) -> bool {
        if let Command::Txn(txn) = command {
            return self.txn_compares(tree, txn);
        }
        Tested::of(command)
            .and_then(|(it, _)| tree.value(&it.key))
            .is_some_and(|it| self.includes(it))
    }

    fn txn_compares(self, tree: &KeyTree, txn: &Txn) -> bool {
        let meets_one = |condition: &Condition| {
            matches!(condition.target, Target::Value(_) | Target::Bytes(_))
                && tree
                    .keys_in(&condition.range)
                    .take(Txn::MAX_CHANGES)
                    .any(|it| self.includes(it.value))
        };
        txn.conditions.iter().any(meets_one)
            || txn
                .steps()
                .any(|step| matches!(step, TxnStep::Txn(txn) if self.txn_compares(tree, txn)))
    }

    fn includes(self, value: &Value) -> bool {
        value.erased().is_some_and(|erased| erased.index >= self.inherited_before)
    }
}
