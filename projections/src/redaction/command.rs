//! The redaction of one command: placeholders for its values, and results for its comparisons.

use etcd_log::{Anchor, Command, Condition, Index, Target, Tested, Txn, TxnStep};

use super::survey::Pinned;
use super::{Redaction, covering, fingerprint};
use crate::model::commit::{StepResult, TxnResult};
use crate::model::erasure::Erasures;

impl Redaction {
    /// Redacts a command of the span.
    pub(super) fn redact(&self, command: &mut Command, index: Index) {
        let mut has_lost_values = self.pin(command.inner_mut(), index);
        let is_staged = matches!(command.inner(), Command::Stage(_));
        command.replace_values(&mut |key, value| {
            let erasure = covering(&self.erasures, key, index)?;
            let stays = if is_staged {
                self.staged.contains(&fingerprint(key, value))
            } else {
                let written = self.span.written.get(key).filter(|written| written.index == index);
                written.is_some_and(|written| written.fingerprint == fingerprint(key, value))
            };
            has_lost_values |= !stays;
            (!stays).then(|| value.erase(&erasure.command))
        });
        if has_lost_values {
            command.erase_request_hash();
        }
    }

    /// Writes the result of a command into it. Returns whether that replaces the value of a test.
    fn pin(&self, command: &mut Command, index: Index) -> bool {
        let result = self.span.results.get(&index);
        if let Some((tested, expected)) = Tested::of(command)
            && let Some(erasure) = covering(&self.erasures, &tested.key, index)
        {
            let missed = matches!(result, Some(Pinned::TestFailed))
                .then(|| expected.erase(&erasure.command));
            *command = Command::Tested(Tested { missed, ..tested });
            return true;
        }
        match (command, result) {
            (Command::Erase(erase), Some(Pinned::Digest(digest))) => {
                erase.anchor = Anchor::Digest(*digest);
            }
            (Command::Txn(txn), Some(Pinned::Txn(result))) => {
                self.pin_txn(txn, Some(result), index);
            }
            (command, Some(Pinned::Refused)) => *command = Command::Refused {},
            _ => {}
        }
        false
    }

    /// Replaces the covered comparisons of a transaction. It has no result if it was not reached.
    fn pin_txn(&self, txn: &mut Txn, result: Option<&TxnResult>, index: Index) {
        let held = result.is_some_and(|result| result.succeeded);
        for condition in
            txn.conditions.iter_mut().filter(|it| is_covered(&self.erasures, it, index))
        {
            condition.target = Target::Erased { held };
        }
        let mut results =
            result.iter().flat_map(|result| &result.steps).filter_map(|step| match step {
                StepResult::Txn(result) => Some(result),
                StepResult::Wrote(_) => None,
            });
        let (taken, other) = if held {
            (&mut txn.then, &mut txn.otherwise)
        } else {
            (&mut txn.otherwise, &mut txn.then)
        };
        for step in taken.iter_mut().chain(other) {
            if let TxnStep::Txn(nested) = step {
                self.pin_txn(nested, results.next(), index);
            }
        }
    }
}

/// Returns whether a command has or had a covered value.
pub(super) fn concerns(erasures: &Erasures, command: &Command, index: Index) -> bool {
    let command = command.inner();
    let is_covered = |tested: &Tested| covering(erasures, &tested.key, index).is_some();
    let mut concerns = Tested::of(command).is_some_and(|(tested, _)| is_covered(&tested))
        || matches!(command, Command::Tested(tested) if is_covered(tested))
        || matches!(command, Command::Txn(txn) if compares(erasures, txn, index))
        || matches!(command, Command::Refused {});
    command.clone().replace_values(&mut |key, _| {
        concerns |= covering(erasures, key, index).is_some();
        None
    });
    concerns
}

/// Returns whether a transaction, or one in it, compares a covered value.
pub(super) fn compares(erasures: &Erasures, txn: &Txn, index: Index) -> bool {
    txn.conditions.iter().any(|condition| is_covered(erasures, condition, index))
        || txn
            .steps()
            .any(|step| matches!(step, TxnStep::Txn(txn) if compares(erasures, txn, index)))
}

fn is_covered(erasures: &Erasures, condition: &Condition, index: Index) -> bool {
    matches!(condition.target, Target::Value(_) | Target::Bytes(_) | Target::Erased { .. })
        && erasures.overlap(&condition.range, index)
}
