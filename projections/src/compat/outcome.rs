//! Outcomes: commits, cut into a flat sequence of events and rejections.

use std::sync::Arc;

use etcd_log::{Index, SecretHash};

use super::rejection::Rejection;
use super::to_text;
use crate::model::commit::{Commit, Success};
use crate::model::key_change::{Refresh, Undo};
use crate::model::position::Position;
use crate::model::request::Requested;
use crate::model::text_event::Event;

impl Commit {
    /// Returns the outcomes of the commit. The first one has its request id and its secret.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = Outcome> {
        let first = match &self.result {
            Ok(Success::Changed | Success::Expired) => None,
            Ok(Success::Staged) => Some(OutcomeKind::Rejection(Rejection::NothingToDo)),
            Ok(Success::Tick) => Some(OutcomeKind::Tick),
            Ok(Success::Refreshed(refresh)) => {
                Some(OutcomeKind::Rejection(Rejection::Refreshed(to_text(refresh.event()))))
            }
            Ok(Success::Txn(txn)) => {
                let (succeeded, revision) = (txn.succeeded, self.revision);
                Some(OutcomeKind::Rejection(Rejection::Executed { succeeded, revision }))
            }
            Err(refusal) => Some(OutcomeKind::Rejection(refusal.clone().into())),
        };
        let first = first.map(|what| {
            let mut position = self.position;
            position.event.0 -= self.changes.len() as u64;
            let undo = self.refresh().map_or_default(Refresh::undo);
            Outcome { undo, ..Outcome::new(position, what) }
        });
        let events = self.changes.iter().map(|change| {
            let what = OutcomeKind::Event(to_text(change.event()));
            Outcome { undo: change.undo(), ..Outcome::new(change.event().position(), what) }
        });
        let (mut requested, mut secret) = (self.request.clone(), self.secret.clone());
        let all = first.into_iter().chain(events);
        all.map(move |it| Outcome { requested: requested.take(), secret: secret.take(), ..it })
    }
}

/// The result of a command, or of the clock advancing.
///
/// A command has one outcome, except for restores, recursive deletions and changes of accounts, which
/// can have several events.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `Commit`")]
pub struct Outcome {
    /// The position after this outcome.
    pub position: Position,
    /// The event, or the reason for the rejection.
    pub what: OutcomeKind,
    /// The data for undoing the event that the event itself does not contain. The digest does not
    /// include it, because it follows from the history.
    pub undo: Undo,
    /// The request id of the command, if it has one. If a command has several events, only the
    /// first one has this.
    pub requested: Option<Arc<Requested>>,
    /// The hash of the password or token that the event concerns. No key contains it, because users
    /// with read access must not see it.
    pub secret: Option<SecretHash>,
}

impl Outcome {
    /// Creates an outcome without additional data.
    pub fn new(position: Position, what: OutcomeKind) -> Self {
        Self { position, what, undo: Undo::default(), requested: None, secret: None }
    }

    /// Returns the change of a key: that of the event, or a refresh, which is no event of its own.
    pub fn effect(&self) -> Option<&Arc<Event>> {
        match &self.what {
            OutcomeKind::Event(event) | OutcomeKind::Rejection(Rejection::Refreshed(event)) => {
                Some(event)
            }
            OutcomeKind::Rejection(_) | OutcomeKind::Tick => None,
        }
    }

    /// Returns the event of a command.
    ///
    /// # Errors
    ///
    /// If the command made no event, with the reason.
    ///
    /// # Panics
    ///
    /// If this is not the outcome of a command, but an [`OutcomeKind::Tick`].
    pub fn into_event(self) -> Result<Arc<Event>, Rejection> {
        match self.what {
            OutcomeKind::Event(event) => Ok(event),
            OutcomeKind::Rejection(rejection) => Err(rejection),
            OutcomeKind::Tick => unreachable!("a command makes an event, or is refused"),
        }
    }
}

/// The kinds of outcomes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `Commit::result`")]
pub enum OutcomeKind {
    /// A key changed.
    Event(Arc<Event>),
    /// A command made no event. It took an index and changed nothing, except for
    /// [`Rejection::Refreshed`].
    Rejection(Rejection),
    /// The clock advanced, and no key was due.
    Tick,
}

/// Returns the outcome of each command. `last` is the index of the last command before these
/// outcomes. Of several events, returns the first; skips expiries.
#[deprecated(note = "use `Commit::is_of_command`")]
pub fn of_commands(last: Index, outcomes: &[Outcome]) -> impl Iterator<Item = &Outcome> {
    let mut last = last;
    // An expiry has the index of the command before it.
    outcomes.iter().filter(move |outcome| {
        let is_next = outcome.position.index > last;
        last = outcome.position.index;
        is_next
    })
}

impl Position {
    /// Advances to the position of the next outcome.
    ///
    /// # Panics
    ///
    /// If the outcome does not directly follow. A missing outcome would make all later state wrong.
    #[inline]
    pub fn follow(&mut self, outcome: &Outcome) {
        let next = outcome.position;
        // Every projection checks every outcome, so the most frequent case comes first.
        let is_next_event = matches!(outcome.what, OutcomeKind::Event(_))
            && self.event.0.checked_add(1) == Some(next.event.0)
            && self.index.0.checked_add(1) == Some(next.index.0)
            && next.time >= self.time;
        if !is_next_event {
            self.check_next(outcome);
        }
        *self = next;
    }

    /// Panics if an outcome does not directly follow.
    #[inline(never)]
    fn check_next(&self, outcome: &Outcome) {
        let next = outcome.position;
        let events = u64::from(matches!(outcome.what, OutcomeKind::Event(_)));
        let is_next = next.event.0 == self.event.0.saturating_add(events)
            && (next.index == self.index || next.index == self.index.next());
        let skip = if let OutcomeKind::Event(event) = &outcome.what { event.skip() } else { None };
        let is_skip = skip.is_some_and(|lengths| next == self.after_skip_by(lengths, next.time));
        assert!(
            (is_next || is_skip) && next.time >= self.time && next != *self,
            "outcome at {next:?} does not follow {self:?}"
        );
    }
}

/// A read model that is computed from the log, one outcome at a time.
#[deprecated(note = "use `ReadModel`")]
pub trait Projection {
    /// Returns the position of the last applied outcome; zero before the first.
    fn position(&self) -> Position;

    /// Applies the next outcome. If it has no event, only the position changes.
    ///
    /// # Panics
    ///
    /// If `outcome` does not directly follow [`Projection::position`].
    fn fold(&mut self, outcome: &Outcome);
}
