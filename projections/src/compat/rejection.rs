//! Rejections, which are refusals and two kinds of success, and their records.

use std::fmt;
use std::sync::Arc;

use etcd_log::{Index, KeyPath, LeaseId, LogTime, Revision, UserName, Value};
use serde::{Deserialize, Serialize};

use super::{from_text, to_text};
use crate::model::denied::Denied;
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::request::{RecordedResult, RequestRecord, Requested};
use crate::model::text_event::Event;

/// The reason why a command made no event. It is deterministic, like an event: every machine rejects
/// the same commands for the same reasons.
///
/// All but [`Self::Refreshed`] and [`Self::Executed`] mean that the command failed and changed
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
#[deprecated(note = "use `Refusal`")]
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
    /// As [`Refusal::NotStaged`].
    #[serde(skip)]
    NotStaged(Index),
    /// As [`Refusal::Erased`].
    #[serde(skip)]
    Erased,
    /// The command is a retry. The client gets the first outcome as its response.
    #[serde(skip)]
    Repeated(Arc<FirstAnswer>),
    /// The request id was used for another command.
    #[serde(skip)]
    RequestIdUsed,
    /// The request id may have been evicted since the first attempt, so the command may have
    /// already run.
    #[serde(skip)]
    RequestForgotten,
    /// The user lacks permission for the command.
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
    /// [`Restore::MAX_CHANGES`](etcd_log::Restore::MAX_CHANGES).
    #[serde(skip)]
    TreeTooLarge(KeyPath),
    /// The key is reserved for the system.
    Reserved(KeyPath),
    /// The machine's name or URLs cannot be encoded as a key and its value.
    InvalidMachine(Arc<str>),
    /// As [`Refusal::Mirror`].
    #[serde(skip)]
    Mirror(Arc<str>),
    /// As [`Refusal::OtherHistory`].
    #[serde(skip)]
    OtherHistory(KeyPath),
}

/// Converts between refusals and rejections. The listed variants are the same in both.
macro_rules! conversions {
    ($($variant:ident $(($field:ident))? $({ $named:ident })?,)*) => {
        impl From<Refusal> for Rejection {
            fn from(refusal: Refusal) -> Self {
                match refusal {
                    $(Refusal::$variant $(($field))? $({ $named })? => {
                        Self::$variant $(($field))? $({ $named })?
                    })*
                    Refusal::TestFailed { found, expected } => {
                        Self::TestFailed { found: (&found).into(), expected: (&expected).into() }
                    }
                    Refusal::Repeated(first) => Self::Repeated(Arc::new((&*first).into())),
                    Refusal::OverQuota { prefix, max } => Self::OverQuota { prefix, most: max },
                }
            }
        }

        impl Rejection {
            /// Returns the refusal; `None` if the command has succeeded.
            pub(super) fn refusal(&self) -> Option<Refusal> {
                Some(match self.clone() {
                    $(Self::$variant $(($field))? $({ $named })? => {
                        Refusal::$variant $(($field))? $({ $named })?
                    })*
                    Self::TestFailed { found, expected } => {
                        let [found, expected] = [found, expected].map(Value::from_encoded);
                        Refusal::TestFailed { found, expected }
                    }
                    Self::Repeated(first) => Refusal::Repeated(Arc::new((&*first).into())),
                    Self::OverQuota { prefix, most } => Refusal::OverQuota { prefix, max: most },
                    Self::Refreshed(_) | Self::Executed { .. } => return None,
                })
            }
        }
    };
}

conversions! {
    KeyNotFound, NotAFile(key), NotADirectory(key), NotEmpty(key),
    KeyExists(key), Overtaken { base }, NothingToDo, NotStaged(index), RequestIdUsed,
    RequestForgotten, Denied(denied), AccountNotFound(key), RootNeeded,
    TooManyTokens(user), Compacted(first), FutureRevision(revision), LeaseNotFound(id),
    LeaseExists(id), LeaseFull(id), TooManyLeases, TreeTooLarge(key),
    Reserved(key), InvalidMachine(name), Erased, Mirror(urls), OtherHistory(key),
}

impl Rejection {
    /// Returns the length of the texts in it, in bytes.
    pub fn size(&self) -> usize {
        if let Self::Refreshed(event) = self {
            return event.key.as_str().len();
        }
        self.refusal().map_or(0, |refusal| refusal.size())
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.refusal()) {
            (_, Some(refusal)) => refusal.fmt(f),
            (Self::Refreshed(event), None) => write!(f, "refreshed {}", event.key),
            (_, None) => f.write_str("executed"),
        }
    }
}

/// The recorded outcome of a command with a request id. Retries get it as their response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[deprecated(note = "use `RequestRecord`")]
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
#[deprecated(note = "use `RecordedResult`")]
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
}

impl From<&RequestRecord> for FirstAnswer {
    fn from(record: &RequestRecord) -> Self {
        let RequestRecord { request, index, time, result, changed } = record.clone();
        let came = match result {
            RecordedResult::Succeeded(event)
                if matches!(event.change, TreeChange::Refresh { .. }) =>
            {
                RecordedOutcome::Refused(Rejection::Refreshed(to_text(&event)))
            }
            RecordedResult::Succeeded(event) => RecordedOutcome::Event(to_text(&event)),
            RecordedResult::Refused(refusal) => RecordedOutcome::Refused(refusal.into()),
            RecordedResult::Evicted => RecordedOutcome::LetGo,
        };
        Self { requested: request, index, time, came, changed }
    }
}

impl From<&FirstAnswer> for RequestRecord {
    fn from(first: &FirstAnswer) -> Self {
        let FirstAnswer { requested, index, time, came, changed } = first.clone();
        let result = match came {
            RecordedOutcome::Event(event)
            | RecordedOutcome::Refused(Rejection::Refreshed(event)) => {
                RecordedResult::Succeeded(from_text(&event))
            }
            RecordedOutcome::Refused(rejection) => {
                rejection.refusal().map_or(RecordedResult::Evicted, RecordedResult::Refused)
            }
            RecordedOutcome::LetGo => RecordedResult::Evicted,
        };
        Self { request: requested, index, time, result, changed }
    }
}
