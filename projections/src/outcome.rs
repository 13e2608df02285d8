//! Outcomes: the results of commands and of the advancing clock.

use std::fmt;
use std::sync::Arc;

use etcd_log::{
    Command, EventNumber, Index, KeyPath, LeaseId, LogTime, RequestHash, RequestId, Revision,
    SecretHash, UserName,
};
use serde::{Deserialize, Serialize};

use crate::denied::Denied;
use crate::event::Event;

/// A position in the history of a state.
///
/// Positions are ordered: none of the fields ever decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Position {
    /// The index of the last command; 0 before the first.
    pub index: Index,
    /// The number of the last event; 0 before the first.
    pub event: EventNumber,
    /// The logged time.
    pub time: LogTime,
}

/// The result of a command, or of the clock advancing.
///
/// A command has one outcome, except for restores, recursive deletions and changes of accounts, which
/// can have several events.
#[derive(Clone, Debug, PartialEq, Eq)]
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

/// The identity of a client's request, for detecting retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Requested {
    /// The request id.
    pub id: RequestId,
    /// The hash of the request.
    pub hash: RequestHash,
    /// For a restore, the index whose state was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Index>,
    /// The authenticated user; absent while authentication is disabled. Users have separate request
    /// ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<UserName>,
}

/// The recorded outcome of a command with a request id. Retries get it as their answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FirstAnswer {
    /// The request.
    pub requested: Arc<Requested>,
    /// The index of the command.
    pub index: Index,
    /// The logged time of the command.
    pub time: LogTime,
    /// The outcome.
    pub came: RecordedOutcome,
    /// The number of keys that the command changed.
    pub changed: u32,
}

/// The recorded outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum RecordedOutcome {
    /// The event; if there were several, the first.
    Event(Arc<Event>),
    /// The reason for the rejection.
    Refused(Rejection),
    /// The outcome was evicted to save memory. The log still contains the command.
    LetGo,
}

impl RecordedOutcome {
    /// The same as [`RecordedOutcome::LetGo`].
    #[expect(non_upper_case_globals, reason = "it was the name of the variant")]
    pub const Evicted: Self = Self::LetGo;

    /// Returns the total length of its texts, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Event(event) => event.key.as_str().len() + event.change.values(),
            Self::Refused(rejection) => rejection.size(),
            Self::LetGo => 0,
        }
    }
}

impl Rejection {
    /// Returns whether the rejection is recorded under the request id of its command. If it is, a
    /// retry gets it again. If not, the retry is decided anew.
    ///
    /// This is part of the log format: the answer for a variant must never change.
    pub(crate) fn is_recorded(&self) -> bool {
        match self {
            Self::KeyNotFound
            | Self::TestFailed { .. }
            | Self::NotAFile(_)
            | Self::NotADirectory(_)
            | Self::NotEmpty(_)
            | Self::KeyExists(_)
            | Self::NothingToDo
            | Self::AccountNotFound(_)
            | Self::RootNeeded
            | Self::TooManyTokens(_)
            | Self::Reserved(_)
            | Self::Refreshed(_)
            | Self::InvalidMachine(_) => true,
            // The first three are about the request id itself. After the others, a retry may
            // succeed: a restore is computed again, a user may have got the right, and data may
            // have been deleted.
            Self::Repeated(_)
            | Self::RequestIdUsed
            | Self::RequestForgotten
            | Self::Overtaken { .. }
            | Self::Denied(_)
            | Self::TreeTooLarge(_)
            | Self::OverQuota { .. }
            // These commands cannot have a request id.
            | Self::Executed { .. }
            | Self::Compacted(_)
            | Self::FutureRevision(_)
            | Self::LeaseNotFound(_)
            | Self::LeaseExists(_)
            | Self::LeaseFull(_)
            | Self::TooManyLeases => false,
        }
    }

    /// Adds the user of a refresh. No other reason has one.
    pub(crate) fn by(mut self, by: Option<&UserName>) -> Self {
        if let (Self::Refreshed(event), Some(by)) = (&mut self, by) {
            *event = Arc::new(Event { by: Some(by.clone()), ..Event::clone(event) });
        }
        self
    }

    /// Returns the length of the texts in it, in bytes. The memory limit for recorded outcomes is
    /// based on this.
    pub fn size(&self) -> usize {
        match self {
            Self::TestFailed { found, expected } => found.len() + expected.len(),
            Self::NotAFile(key)
            | Self::NotADirectory(key)
            | Self::NotEmpty(key)
            | Self::KeyExists(key)
            | Self::TreeTooLarge(key)
            | Self::Reserved(key) => key.as_str().len(),
            Self::Refreshed(event) => event.key.as_str().len(),
            Self::InvalidMachine(name) => name.len(),
            Self::KeyNotFound
            | Self::Overtaken { .. }
            | Self::NothingToDo
            | Self::Repeated(_)
            | Self::RequestIdUsed
            | Self::RequestForgotten
            | Self::Denied(_)
            | Self::AccountNotFound(_)
            | Self::RootNeeded
            | Self::TooManyTokens(_)
            | Self::Executed { .. }
            | Self::Compacted(_)
            | Self::FutureRevision(_)
            | Self::LeaseNotFound(_)
            | Self::LeaseExists(_)
            | Self::LeaseFull(_)
            | Self::TooManyLeases
            | Self::OverQuota { .. } => 0,
        }
    }
}

/// The data for undoing an event that the event itself does not contain. It is empty for most
/// events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Undo {
    /// For a set, the deadline of the replaced value, as logged time; `None` if it had none.
    pub deadline: Option<LogTime>,
    /// For a set, the number of parent directories that it created.
    pub made: u32,
}

/// The kinds of outcomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutcomeKind {
    /// A key changed.
    Event(Arc<Event>),
    /// A command made no event. It took an index and changed nothing, except for
    /// [`Rejection::Refreshed`].
    Rejection(Rejection),
    /// The clock advanced, and no key was due.
    Tick,
}

/// The reason why a command made no event. It is deterministic, like an event: every machine rejects
/// the same commands for the same reasons.
///
/// All but [`Self::Refreshed`] and [`Self::Executed`] mean that the command failed and changed
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum Rejection {
    /// The key does not exist.
    KeyNotFound,
    /// The key does not have the expected value.
    TestFailed {
        /// The current value.
        found: Arc<str>,
        /// The expected value.
        expected: Arc<str>,
    },
    /// The key is a directory, and the command needs a value.
    NotAFile(KeyPath),
    /// The key has a value, and the command needs a directory.
    NotADirectory(KeyPath),
    /// The directory to delete is not empty.
    NotEmpty(KeyPath),
    /// The key already exists.
    KeyExists(KeyPath),
    /// A restore was computed from an earlier state: another command came in between.
    Overtaken {
        /// The index that the restore was computed from.
        base: Index,
    },
    /// No change of the restore was necessary.
    NothingToDo,
    /// The command is a retry. The client gets the first outcome as its answer.
    #[serde(skip)]
    Repeated(Arc<FirstAnswer>),
    /// The request id was used for another command.
    #[serde(skip)]
    RequestIdUsed,
    /// The request id may have been evicted since the first attempt, so the command may have
    /// already run.
    #[serde(skip)]
    RequestForgotten,
    /// The user lacks the right to the command.
    #[serde(skip)]
    Denied(Denied),
    /// The user, role, token or quota does not exist.
    #[serde(skip)]
    AccountNotFound(KeyPath),
    /// Authentication requires a `root` user with a password.
    #[serde(skip)]
    RootNeeded,
    /// The user has the maximum number of tokens.
    #[serde(skip)]
    TooManyTokens(UserName),
    /// The command would exceed a quota.
    #[serde(skip)]
    OverQuota {
        /// The root of the limited subtree.
        prefix: KeyPath,
        /// The limit, in bytes.
        most: u64,
    },
    /// The command succeeded: it moved the deadline of a key. A refresh makes no event, so that it
    /// wakes no watches.
    ///
    /// The change has the number of the last event. No value of any key is different, so a
    /// projection of values can ignore it.
    Refreshed(Arc<Event>),
    /// The command was a transaction, and was executed. Its changes are the events after this
    /// outcome: they have its index, and may be none.
    #[serde(skip)]
    Executed {
        /// Whether its conditions held.
        succeeded: bool,
        /// The revision after it.
        revision: Revision,
    },
    /// The revision is no longer readable. This one is the first that is.
    #[serde(skip)]
    Compacted(Revision),
    /// The revision does not exist yet.
    #[serde(skip)]
    FutureRevision(Revision),
    /// The lease does not exist, or has ended.
    #[serde(skip)]
    LeaseNotFound(LeaseId),
    /// There is a lease with this identity.
    #[serde(skip)]
    LeaseExists(LeaseId),
    /// The lease has as many keys as can end with it.
    #[serde(skip)]
    LeaseFull(LeaseId),
    /// There are as many leases as a new leader can extend.
    #[serde(skip)]
    TooManyLeases,
    /// The directory to delete exceeds the limits of a command: see
    /// [`Restore::MOST_CHANGES`](etcd_log::Restore::MOST_CHANGES).
    #[serde(skip)]
    TreeTooLarge(KeyPath),
    /// The key is reserved for the system.
    Reserved(KeyPath),
    /// The machine's name or URLs cannot be encoded as a key and its value.
    InvalidMachine(Arc<str>),
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyNotFound => f.write_str("key not found"),
            Self::TestFailed { found, expected } => write!(f, "test {found}=={expected} fails"),
            Self::NotAFile(key) => write!(f, "not a file: {key}"),
            Self::NotADirectory(key) => write!(f, "not a directory: {key}"),
            Self::NotEmpty(key) => write!(f, "not empty: {key}"),
            Self::KeyExists(key) => write!(f, "key already exists: {key}"),
            Self::Overtaken { base } => write!(f, "another command was applied after {base}"),
            Self::NothingToDo => f.write_str("nothing to do"),
            Self::Repeated(first) => write!(f, "duplicate of command {}", first.index),
            Self::RequestIdUsed => f.write_str("request id was used for another command"),
            Self::RequestForgotten => f.write_str("request id may have expired"),
            Self::Denied(denied) => denied.fmt(f),
            Self::AccountNotFound(key) => write!(f, "not found: {key}"),
            Self::RootNeeded => f.write_str("user root with a password required"),
            Self::TooManyTokens(user) => write!(f, "too many tokens for user {user}"),
            Self::OverQuota { prefix, most } => {
                write!(f, "quota exceeded: at most {most} bytes under {prefix}")
            }
            Self::Refreshed(event) => write!(f, "refreshed {}", event.key),
            Self::Executed { .. } => f.write_str("executed"),
            Self::Compacted(revision) => write!(f, "compacted up to {revision}"),
            Self::FutureRevision(revision) => write!(f, "{revision} does not exist yet"),
            Self::LeaseNotFound(id) => write!(f, "lease not found: {id}"),
            Self::LeaseExists(id) => write!(f, "lease already exists: {id}"),
            Self::LeaseFull(id) => write!(f, "too many keys have the lease {id}"),
            Self::TooManyLeases => f.write_str("too many leases"),
            Self::TreeTooLarge(key) => write!(f, "too large for one command: {key}"),
            Self::Reserved(key) => write!(f, "reserved for the system: {key}"),
            Self::InvalidMachine(name) => write!(f, "invalid machine: {name}"),
        }
    }
}

/// Returns the outcome of each command. `last` is the index of the last command before these
/// outcomes. Of several events, returns the first; skips expiries.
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
    /// Returns the position after the next command.
    pub fn after_command(self, time: LogTime, makes_event: bool) -> Self {
        let index = self.index.next();
        Self { index, ..self.after_clock(time, makes_event) }
    }

    /// Returns the position after a [`Command::Skip`].
    pub fn after_skip(self, time: LogTime) -> Self {
        let skipped = |number: u64| number.saturating_add(Command::SKIPPED);
        Self {
            index: Index(skipped(self.index.0)),
            event: EventNumber(skipped(self.event.0)),
            time,
        }
    }

    /// Returns the position after the clock advances, with an expiry or without.
    pub fn after_clock(self, time: LogTime, makes_event: bool) -> Self {
        let event = if makes_event { self.event.next() } else { self.event };
        Self { index: self.index, event, time }
    }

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
        assert!(
            (is_next || next == self.after_skip(next.time))
                && next.time >= self.time
                && next != *self,
            "outcome at {next:?} does not follow {self:?}"
        );
    }
}

/// A read model that is computed from the log, one outcome at a time.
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
