//! The steps of a replayed batch: what happens at each of its points.

use std::sync::Arc;

use etcd_log::{Batch, Command, KeyPath, SetBytes, SetIf, TestAndSet, Value};
use etcd_projections::{Commit, KeyChange, Refusal, Success};

use super::point::LogPoint;
use crate::command_text::key_of_command;

/// A command with its commit, or the expiries of one logged time. No state exists between those.
#[derive(Clone, Copy)]
pub(super) struct Step<'b> {
    /// `None` for expiries.
    pub(super) command: Option<&'b Command>,
    commits: &'b [Commit],
    pub(super) last: &'b Commit,
}

impl<'b> Step<'b> {
    /// Returns the steps of a batch. A tick of the clock in which nothing expires is none.
    pub(super) fn all_of(batch: &'b Batch, commits: &'b [Commit]) -> impl Iterator<Item = Self> {
        let mut commands = batch.commands.iter();
        let runs = commits.chunk_by(|one, next| !one.is_of_command() && !next.is_of_command());
        runs.filter_map(move |commits| {
            let last = commits.iter().rfind(|commit| commit.result != Ok(Success::Tick))?;
            let command = if last.is_of_command() { commands.next() } else { None };
            Some(Self { command, commits, last })
        })
    }

    pub(super) fn point(self) -> LogPoint {
        let position = self.last.position;
        LogPoint {
            index: position.index,
            expiries: self.command.is_none().then_some(position.event),
        }
    }

    /// Returns its changes, those of the system's keys too.
    pub(super) fn changes(self) -> impl Iterator<Item = &'b KeyChange> + Clone {
        self.commits.iter().flat_map(|commit| &commit.changes)
    }

    /// Returns its changes of the values of clients.
    pub(super) fn client_changes(self) -> impl Iterator<Item = &'b KeyChange> + Clone {
        self.changes().filter(|change| !change.is_internal())
    }

    /// Returns the key that stands for it.
    pub(super) fn key(self) -> Option<KeyPath> {
        let changed = self.client_changes().chain(self.changes()).next();
        let own = self.command.and_then(key_of_command);
        own.or_else(|| changed.map(|change| change.event().key.clone()))
            .or_else(|| self.unwritten().into_iter().next().map(|(key, _)| key))
    }

    /// Returns whether the command names such a key, or the step changes one.
    pub(super) fn has_key(self, matches: impl Fn(&KeyPath) -> bool) -> bool {
        let own = self.command.and_then(key_of_command);
        own.is_some_and(|key| matches(&key))
            || self.changes().any(|change| matches(&change.event().key))
            || self.unwritten().iter().any(|(key, _)| matches(key))
    }

    /// Returns whether the step writes, replaces or compares such a value, or would have.
    pub(super) fn has_value(self, matches: impl Fn(&Value) -> bool) -> bool {
        let changes = self.changes().map(|change| &change.event().change);
        let mut values = changes.flat_map(|change| change.value().into_iter().chain(change.prev()));
        let is_found =
            matches!(&self.last.result, Err(Refusal::TestFailed { found, .. }) if matches(found));
        let expected = self.command.and_then(expected_by);
        is_found
            || values.any(&matches)
            || expected.is_some_and(|value| matches(&value))
            || self.unwritten().iter().any(|(_, value)| matches(value))
    }

    /// Returns the values of a command without changes, such as a refused transaction.
    fn unwritten(self) -> Vec<(KeyPath, Value)> {
        let mut values = Vec::new();
        if let Some(command) = self.command.filter(|_| self.last.changes.is_empty()) {
            command.clone().replace_values(&mut |key, value| {
                values.push((key.clone(), value.clone()));
                None
            });
        }
        values
    }
}

/// Returns the value that a key must have for a conditional command of the v1 API.
fn expected_by(command: &Command) -> Option<Value> {
    match command.inner() {
        Command::TestAndSet(TestAndSet { prev_value, .. })
        | Command::TestAndDelete { prev_value, .. }
        | Command::Refresh { prev_value: Some(prev_value), .. } => {
            Some(Value::from_encoded(Arc::clone(prev_value)))
        }
        Command::SetBytes(SetBytes { condition: Some(SetIf::Value(expected)), .. }) => {
            Some(expected.clone())
        }
        _ => None,
    }
}
