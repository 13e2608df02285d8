//! The survey of a span: what its replay tells about the values and the results that have to stay.

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{Batch, Command, Digest, Index, KeyPath, KeyRange, Txn, TxnStep};

use super::command::compares;
use super::{Redaction, fingerprint};
use crate::model::commit::{Commit, StepResult, Success, TxnResult};
use crate::model::event::TreeEvent;
use crate::model::refusal::Refusal;

/// What is known of a span, up to the last batch that was [surveyed](Redaction::survey).
#[derive(Debug, Default)]
pub struct Survey {
    /// The last covered write of each key that no covered change has deleted since.
    pub(super) written: BTreeMap<KeyPath, Written>,
    /// The keys whose values from before the span a covered change has replaced.
    pub(super) replaced: BTreeSet<KeyPath>,
    /// The fingerprints of the staged values that were written after the bound of their erasure.
    pub(super) staged: BTreeSet<u128>,
    pub(super) results: BTreeMap<Index, Pinned>,
}

/// The write of a value.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) index: Index,
    pub(super) fingerprint: u128,
    /// Whether an earlier command has the value.
    pub(super) is_staged: bool,
}

/// A result that a replay cannot find out without the values.
#[derive(Debug)]
pub(super) enum Pinned {
    TestFailed,
    Refused,
    Txn(TxnResult),
    Digest(Digest),
}

impl Redaction {
    /// Adds the next batch of a span to its survey, with the commits of its replay.
    pub fn survey(&self, survey: &mut Survey, batch: &Batch, commits: &[Commit]) {
        let mut commands = batch.commands.iter().map(Command::inner);
        for commit in commits {
            let command = if commit.is_of_command() { commands.next() } else { None };
            if let Some(result) = command.and_then(|command| self.pinned(command, commit)) {
                survey.results.insert(commit.position.index, result);
            }
            let mut unchanged = Vec::new();
            if let (Some(Command::Txn(txn)), Ok(Success::Txn(result))) = (command, &commit.result) {
                keys_that_keep_their_values(txn, result, &mut unchanged);
            }
            for change in commit.client_changes().filter(|it| !unchanged.contains(&&it.event().key))
            {
                self.note(survey, change.event(), command);
            }
        }
    }

    /// Notes a change that a command has made, or else the clock.
    fn note(&self, survey: &mut Survey, event: &TreeEvent, command: Option<&Command>) {
        let TreeEvent { key, index, number, change, .. } = event;
        let Some(upto) = self.erasures.of_key(key).map(|erasure| erasure.upto) else { return };
        let is_staged = matches!(command, Some(Command::RestoreStaged(_)));
        // An expiry has the index of the command before it.
        if *index > upto.index
            || (*index == upto.index && command.is_none() && *number > upto.event)
        {
            survey
                .staged
                .extend(change.value().filter(|_| is_staged).map(|it| fingerprint(key, it)));
            return;
        }
        let is_first = survey.written.remove(key).is_none();
        if is_first && change.prev().is_some_and(|prev| *index >= self.floor || !prev.is_erased()) {
            survey.replaced.insert(key.clone());
        }
        if let Some(value) = change.value() {
            let written =
                Written { index: *index, fingerprint: fingerprint(key, value), is_staged };
            survey.written.insert(key.clone(), written);
        }
    }

    fn pinned(&self, command: &Command, commit: &Commit) -> Option<Pinned> {
        let (erasures, index) = (&self.erasures, commit.position.index);
        match (command, &commit.result) {
            (Command::Erase(_), Ok(_)) if index <= erasures.last() => {
                Some(Pinned::Digest(commit.digest))
            }
            (Command::Txn(txn), result) if compares(erasures, txn, index) => Some(match result {
                Ok(Success::Txn(result)) => Pinned::Txn(result.clone()),
                Ok(_) | Err(_) => Pinned::Refused,
            }),
            // Before log format 9, that depends on the characters of the values.
            (Command::DeleteTree { key }, Err(Refusal::TreeTooLarge(_))) => {
                let is_covered =
                    KeyRange::subtree(key).iter().any(|range| erasures.overlap(range, index));
                is_covered.then_some(Pinned::Refused)
            }
            (_, Err(Refusal::TestFailed { .. }))
                if super::command::concerns(erasures, command, index) =>
            {
                Some(Pinned::TestFailed)
            }
            _ => None,
        }
    }
}

/// Finds the keys that a transaction has put without a value. An earlier command has theirs.
fn keys_that_keep_their_values<'t>(txn: &'t Txn, result: &TxnResult, found: &mut Vec<&'t KeyPath>) {
    let steps = if result.succeeded { &txn.then } else { &txn.otherwise };
    let steps = steps.iter().filter(|step| !matches!(step, TxnStep::Read | TxnStep::ReadAt(_)));
    for step in steps.zip(&result.steps) {
        match step {
            (TxnStep::Put { key, value: None, .. }, StepResult::Wrote(1)) => found.push(key),
            (TxnStep::Txn(txn), StepResult::Txn(result)) => {
                keys_that_keep_their_values(txn, result, found);
            }
            _ => {}
        }
    }
}
