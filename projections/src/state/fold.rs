//! The fold: turns the next batch of the log into commits, and feeds their events to the projections.
//!
//! ```text
//! batch ─┬─▶ each due key ──────────────────────────▶ events ─▶ pipeline ─▶ commit: expired
//!        ├─▶ each command ─▶ admit ─┬─▶ execute ────▶ events ─▶ pipeline ─▶ commit: success
//!        │                          └─────────────────────────────────────▶ commit: refusal
//!        └─▶ only a later time ───────────────────────────────────────────▶ commit: tick
//! ```
//!
//! Each commit asserts these invariants. They hold for any batch, since a bad command is refused:
//!
//! 1. **It directly follows the last one.** A command takes one index, each change one event number, and the time never goes
//!    back. So a position names one state, and a reader notices a missing commit.
//! 2. **A refusal changes no key.** All checks come before the first event.
//!
//! Due keys expire before the commands of a batch, so no result depends on when a machine applies it. The digest covers each step, so their order is part of the log format.
//!
//! Not here: whether a command may run (`admit.rs`), which events it makes (`execute.rs`), and what a projection does with
//! them (`pipeline.rs`).

use std::sync::Arc;

use etcd_log::{Batch, Command, KeyPath, LogTime, SecretHash, SkipLengths, UserName};

use super::State;
use super::digest::Item;
use crate::decide::Decision;
use crate::keys::tree::KeyTree;
use crate::model::commit::{Commit, Success};
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::key_change::{KeyChange, Refresh};
use crate::model::position::Position;
use crate::model::refusal::Refusal;
use crate::model::request::Requested;
use crate::model::system_keys::skipped_key;
use crate::pipeline::{Details, Step};

impl State {
    /// Folds a batch, and passes each commit to `sink`. A transaction that reads comes with the keys before it.
    pub(super) fn fold(&mut self, batch: &Batch, sink: &mut dyn FnMut(Commit, Option<KeyTree>)) {
        // The clock of a new leader may be behind.
        let time = batch.time.max(self.position.time);
        self.staged.forget_abandoned(time);

        while let Some(key) = self.next_due(time) {
            sink(Fold::new(self, time).expiry(key), None);
        }

        if let Some(lengths) = batch.skip() {
            sink(Fold::new(self, time).skip(lengths), None);
            return;
        }
        for command in &batch.commands {
            let (commit, keys_before) = Fold::new(self, time).command(command);
            sink(commit, keys_before);
        }

        if time > self.position.time {
            sink(Fold::new(self, time).tick(), None);
        }
    }

    fn next_due(&self, time: LogTime) -> Option<KeyPath> {
        let (deadline, key) = self.expiry().next()?;
        (deadline <= time).then(|| key.clone())
    }
}

/// A commit in progress.
pub(super) struct Fold<'s> {
    pub(super) state: &'s mut State,
    /// The logged time of the batch.
    pub(super) time: LogTime,
    /// The authenticated user of the command.
    pub(super) by: Option<UserName>,
    /// The hash of the password or token that the first event concerns.
    pub(super) secret: Option<SecretHash>,
    /// The request id of the command.
    request: Option<Arc<Requested>>,
    /// The position of the last commit.
    before: Position,
    /// Whether the commit is of a command that has not taken its index yet. Its first step does.
    needs_index: bool,
    changes: Vec<KeyChange>,
}

/// The four kinds of commits.
impl<'s> Fold<'s> {
    fn new(state: &'s mut State, time: LogTime) -> Self {
        Self {
            before: state.position,
            state,
            time,
            by: None,
            secret: None,
            request: None,
            needs_index: false,
            changes: Vec::new(),
        }
    }

    fn command(mut self, command: &Command) -> (Commit, Option<KeyTree>) {
        let (by, command) = command.authored();
        self.by = by.cloned();
        self.request = Requested::of(by, command).map(Arc::new);
        self.needs_index = true;

        let projections = &mut self.state.projections;
        projections.placeholders.inspect(&projections.tree, command, self.before.index);
        if let Command::Sync { .. } = command {
            self.state.digester.restart_if_erased();
        }

        let decision = self.state.admit(by, command, self.time);
        let keys_before = match &decision {
            Ok(Decision::Txn(plan)) if plan.has_reads => Some(self.tree().clone()),
            Ok(_) | Err(_) => None,
        };
        let result = decision.and_then(|decision| self.execute(decision));
        if let Err(refusal) = &result {
            self.record(Item::Refusal(refusal));
        }
        (self.finish(result), keys_before)
    }

    fn expiry(mut self, key: KeyPath) -> Commit {
        self.expire(key);
        self.finish(Ok(Success::Expired))
    }

    /// Skips the numbers that a lost cluster may have used after its backup, and notes that in a key.
    fn skip(mut self, lengths: SkipLengths) -> Commit {
        let position = self.before.after_skip_by(lengths, self.time);
        let skipped = self.tree().skipped().with(lengths, position);
        let (key, change) = self.tree().overwriting(skipped_key(), skipped.to_string());
        self.emit_at(position, key, change, Details::default());
        self.finish(Ok(Success::Changed))
    }

    fn tick(mut self) -> Commit {
        self.record(Item::Tick);
        self.finish(Ok(Success::Tick))
    }

    fn finish(self, result: Result<Success, Refusal>) -> Commit {
        let Self { state, request, secret, before, changes, .. } = self;
        let commit = Commit {
            position: state.position,
            revision: state.tree().revision(),
            digest: state.digest(),
            result,
            request,
            changes,
            secret,
        };
        let position = commit.position;
        assert!(commit.follows(before), "the commit at {position:?} does not follow {before:?}");
        assert!(
            commit.result.is_ok() || commit.changes.is_empty(),
            "the refusal at {position:?} has changed a key"
        );

        state.projections.end_commit(&commit);
        commit
    }
}

/// The steps of a commit. Each adds to the digest, and nothing else moves the position.
impl Fold<'_> {
    /// Returns the keys after the events so far.
    pub(super) fn tree(&self) -> &KeyTree {
        self.state.tree()
    }

    /// Returns the number of events so far.
    pub(super) fn events(&self) -> usize {
        self.changes.len()
    }

    /// Makes room for more events.
    pub(super) fn reserve(&mut self, events: usize) {
        self.changes.reserve_exact(events);
    }

    /// Makes the next event, and feeds it to the projections.
    pub(super) fn emit(&mut self, key: KeyPath, change: TreeChange, details: Details) {
        let mut position = self.next_position();
        position.event = position.event.next();
        self.emit_at(position, key, change, details);
    }

    fn emit_at(&mut self, position: Position, key: KeyPath, change: TreeChange, details: Details) {
        let secret = if self.changes.is_empty() { self.secret.clone() } else { None };
        let event = self.event_at(position, key, change);
        let change = self.state.projections.feed(Step::new(event, details, secret.as_ref()));

        let revisions = self.tree().counts_revisions().then_some(change.revisions());
        self.record_at(position, Item::Event(change.event(), secret.as_ref(), revisions));
        if let Some(listed) = details.listed {
            self.record_at(position, Item::Listed(listed));
        }

        // Most commits have one change, and a vector would start with room for four. One with millions must not double.
        let count = self.changes.len();
        if count == self.changes.capacity() {
            self.reserve(count.clamp(1, 1024).max(count / 16));
        }
        self.changes.push(change);
    }

    /// Moves the deadline of a key, whose lifetime starts again at `time`. That takes no event number.
    pub(super) fn refresh(&mut self, key: KeyPath, time: LogTime, deadline: LogTime) -> Refresh {
        let position = Position { time, ..self.next_position() };
        let event = self.event_at(position, key, TreeChange::Refresh { deadline });
        let change = self.state.projections.feed(Step::new(event, Details::default(), None));
        self.record(Item::Refresh(change.event()));
        Refresh::new(Arc::clone(change.event()), change.undo())
    }

    /// Takes a step that is no event.
    pub(super) fn record(&mut self, item: Item<'_>) {
        self.record_at(self.next_position(), item);
    }

    fn record_at(&mut self, position: Position, item: Item<'_>) {
        let request = if self.needs_index { self.request.as_deref() } else { None };
        let format = self.tree().format();
        self.state.digester.add(format, position, item, request);
        self.state.position = position;
        self.needs_index = false;
    }

    /// Returns the position after a step that is no event.
    fn next_position(&self) -> Position {
        let Position { index, event, .. } = self.state.position;
        let index = if self.needs_index { index.next() } else { index };
        Position { index, event, time: self.time }
    }

    fn event_at(&self, position: Position, key: KeyPath, change: TreeChange) -> TreeEvent {
        let Position { index, event: number, time } = position;
        TreeEvent { number, index, time, key, change, by: self.by.clone() }
    }
}
