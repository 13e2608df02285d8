//! Redacted commands: what an erasure leaves of earlier ones (format 9). No machine proposes them.
//!
//! ```text
//! a value                     a placeholder with its size
//! a comparison with a value   its result: `tested`, or the target `erased` in a transaction
//! a refusal because of one    `refused`
//! ```
//!
//! Each has the effect of the original, whether the state has the erased values or their placeholders.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::binary::{SetBytes, SetIf};
use super::command::{Command, TestAndSet, Ttl};
use super::erase::Anchor;
use super::key_path::KeyPath;
use super::numbers::{Digest, RequestHash};
use super::restore::RestoreChange;
use super::take_over::TakenChange;
use super::txn::{Target, Txn, TxnStep};
use super::value::Value;

/// A command that has compared the value of a key, with the result instead of the expected value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tested {
    /// The key.
    pub key: KeyPath,
    /// The placeholder of the expected value, if the key had another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<Value>,
    /// What the command does otherwise.
    pub then: TestedChange,
}

/// The change of a [`Tested`] command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum TestedChange {
    /// Sets the key to a value, with a lifetime or without.
    Set(Value, Option<Ttl>),
    /// Deletes the key.
    Delete,
    /// Gives the key a new lifetime.
    Refresh(Ttl),
}

impl Tested {
    /// Splits a command that compares one key into the successful command and the expected value.
    pub fn of(command: &Command) -> Option<(Self, Value)> {
        let (key, expected, then) = match command {
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl }) => {
                (key, prev_value.into(), TestedChange::Set(value.into(), *ttl))
            }
            Command::SetBytes(SetBytes {
                key,
                value,
                ttl,
                condition: Some(SetIf::Value(prev)),
            }) => (key, prev.clone(), TestedChange::Set(value.clone(), *ttl)),
            Command::TestAndDelete { key, prev_value } => {
                (key, prev_value.into(), TestedChange::Delete)
            }
            Command::Refresh { key, prev_value: Some(prev), ttl } => {
                (key, prev.into(), TestedChange::Refresh(*ttl))
            }
            _ => return None,
        };
        Some((Self { key: key.clone(), missed: None, then }, expected))
    }
}

/// Returns the replacement for the value that a command has for a key; `None` to keep it.
type Replace<'r> = &'r mut dyn FnMut(&KeyPath, &Value) -> Option<Value>;

impl Command {
    /// Offers each value that the command may write to `replace`. Compared values are not among them.
    pub fn replace_values(&mut self, replace: Replace<'_>) {
        if let Some(mut set) = SetBytes::from_text(self) {
            if let Some(value) = replace(&set.key, &set.value) {
                set.value = value;
                *self = Self::SetBytes(set);
            }
            return;
        }
        match self {
            Self::SetBytes(SetBytes { key, value, .. })
            | Self::Tested(Tested { key, then: TestedChange::Set(value, _), .. }) => {
                replace_one(key, value, replace);
            }
            Self::As(_) | Self::By(_) | Self::From(_) => self.inner_mut().replace_values(replace),
            Self::Restore(restore) => replace_in_changes(&mut restore.changes, replace),
            Self::Revert(revert) => replace_in_changes(&mut revert.changes, replace),
            Self::Stage(stage) => replace_in_changes(Arc::make_mut(&mut stage.changes), replace),
            Self::Txn(txn) => replace_in_txn(txn, replace),
            Self::TakeOver(taken) => {
                for change in &mut taken.changes {
                    if let TakenChange::Put { key, value, .. } = change {
                        replace_one(key, value, replace);
                    }
                }
            }
            Self::Mirror(step) => {
                step.values_mut().for_each(|(key, value)| replace_one(key, value, replace));
            }
            // There is no wildcard: a value that is missed here would never be erased.
            Self::Set { .. }
            | Self::Create { .. }
            | Self::TestAndSet(_)
            | Self::Tested(_)
            | Self::Delete { .. }
            | Self::TestAndDelete { .. }
            | Self::DeleteDir { .. }
            | Self::DeleteTree { .. }
            | Self::Refresh { .. }
            | Self::Sync { .. }
            | Self::RestoreStaged(_)
            | Self::Upgrade { .. }
            | Self::User { .. }
            | Self::Role { .. }
            | Self::Token { .. }
            | Self::Auth { .. }
            | Self::Quota { .. }
            | Self::Compact { .. }
            | Self::Lease { .. }
            | Self::ExtendLeases { .. }
            | Self::ShiftLeases(_)
            | Self::RestrictJoins { .. }
            | Self::OpenMetrics {}
            | Self::Skip {}
            | Self::SkipBy(_)
            | Self::Alarm { .. }
            | Self::Join(_)
            | Self::Leave { .. }
            | Self::Member { .. }
            | Self::Erase(_)
            | Self::Retain { .. }
            | Self::Refused {} => {}
        }
    }

    /// Erases the hash of the request, which covers its values, if the command has one.
    pub fn erase_request_hash(&mut self) {
        match self {
            Self::By(authored) => authored.command.erase_request_hash(),
            Self::From(addressed) => addressed.command.erase_request_hash(),
            Self::As(asked) => asked.hash = RequestHash::ERASED,
            _ => {}
        }
    }

    /// Returns whether an erasure has changed the command.
    pub fn is_redacted(&self) -> bool {
        let mut is_redacted = match self.inner() {
            Self::Tested(_) | Self::Refused {} => true,
            Self::Erase(erase) => matches!(erase.anchor, Anchor::Digest(_)),
            Self::Txn(txn) => has_erased_condition(txn),
            _ => false,
        };
        self.clone().replace_values(&mut |_, value| {
            is_redacted |= value.is_erased();
            None
        });
        is_redacted
    }
}

impl Batch {
    /// Returns whether a command of the batch is an erasure.
    pub fn has_erasure(&self) -> bool {
        self.commands.iter().any(|command| matches!(command.inner(), Command::Erase(_)))
    }

    /// Returns whether an erasure has changed the batch.
    pub fn is_redacted(&self) -> bool {
        self.check.is_some_and(|check| check.digest == Digest::ERASED)
            || self.commands.iter().any(Command::is_redacted)
    }
}

fn has_erased_condition(txn: &Txn) -> bool {
    txn.conditions.iter().any(|condition| matches!(condition.target, Target::Erased { .. }))
        || txn.steps().any(|step| matches!(step, TxnStep::Txn(txn) if has_erased_condition(txn)))
}

fn replace_one(key: &KeyPath, value: &mut Value, replace: Replace<'_>) {
    if let Some(other) = replace(key, value) {
        *value = other;
    }
}

fn replace_in_changes(changes: &mut [RestoreChange], replace: Replace<'_>) {
    for change in changes {
        match change {
            RestoreChange::Set { key, value, ttl } => {
                if let Some(value) = replace(key, &Value::from(&*value)) {
                    *change = RestoreChange::set(key.clone(), value, *ttl);
                }
            }
            RestoreChange::SetBytes { key, value, .. }
            | RestoreChange::SetLeased { key, value, .. } => replace_one(key, value, replace),
            RestoreChange::Delete(_) | RestoreChange::DeleteDir(_) => {}
        }
    }
}

fn replace_in_txn(txn: &mut Txn, replace: Replace<'_>) {
    for step in txn.then.iter_mut().chain(&mut txn.otherwise) {
        match step {
            TxnStep::Put { key, value: Some(value), lease } => {
                if let Some(value) = replace(key, &Value::from(&*value)) {
                    *step = TxnStep::put(key.clone(), Some(value), *lease);
                }
            }
            TxnStep::PutBytes { key, value, .. } => replace_one(key, value, replace),
            TxnStep::Txn(txn) => replace_in_txn(txn, replace),
            TxnStep::Put { value: None, .. }
            | TxnStep::Delete(_)
            | TxnStep::Read
            | TxnStep::ReadAt(_) => {}
        }
    }
}
