//! Commits: what each command or expiry did.

use std::sync::Arc;

use etcd_log::{Digest, Revision, SecretHash};
use serde::{Deserialize, Serialize};

use super::event::TreeEvent;
use super::key_change::{KeyChange, Refresh};
use super::position::{Bookmark, Position};
use super::refusal::Refusal;
use super::request::Requested;
use super::system_keys::is_of_gap;

/// One step of the state: a command, the expiry of a key or a lease, or a tick of the clock. It is the
/// same on every machine and in every replay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Commit {
    /// The position after it.
    pub position: Position,
    /// The revision of the keys after it.
    pub revision: Revision,
    /// The digest of the state after it.
    pub digest: Digest,
    /// What it did, or why it did nothing.
    #[serde(with = "NamedResult")]
    pub result: Result<Success, Refusal>,
    /// The request id of its command, if that has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Arc<Requested>>,
    /// All its changes, in order; none if it was refused.
    pub changes: Vec<KeyChange>,
    /// The hash of the password or token that its first change concerns. It is never serialized.
    #[serde(skip)]
    pub(crate) secret: Option<SecretHash>,
}

/// What a commit did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Success {
    /// A command made one or more changes.
    Changed,
    /// A command moved a deadline, and made no changes.
    Refreshed(Refresh),
    /// A transaction was executed, with any number of changes. Every write of a key by a client of
    /// etcd v3 is one.
    Txn(TxnResult),
    /// A command kept changes for a later restore, and made none.
    Staged,
    /// A key or a lease expired. That is the first change; the keys of a lease follow.
    Expired,
    /// The clock advanced without a command, and nothing expired.
    Tick,
}

/// The course that a transaction took.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TxnResult {
    /// Whether its conditions held, which chose the branch.
    pub succeeded: bool,
    /// The result of each step of that branch, without the marks of reads.
    pub steps: Vec<StepResult>,
}

/// The result of a step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum StepResult {
    /// A put or a deletion made this many of the next [`Commit::client_changes`].
    Wrote(usize),
    /// A nested transaction was executed.
    Txn(TxnResult),
}

/// The JSON form of [`Commit::result`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "Result<Success, Refusal>")]
enum NamedResult {
    #[serde(rename = "success")]
    Ok(Success),
    #[serde(rename = "refusal")]
    Err(Refusal),
}

impl Commit {
    /// Returns where a read model resumes after this commit.
    pub fn bookmark(&self) -> Bookmark {
        Bookmark { position: self.position, digest: self.digest }
    }

    /// Returns whether this is the next commit after a position, with all of its changes.
    pub fn follows(&self, before: Position) -> bool {
        let Position { index, event, time } = self.position;
        let is_next = index.0.checked_sub(before.index.0) == Some(u64::from(self.is_of_command()))
            && event.0.checked_sub(before.event.0) == Some(self.changes.len() as u64);
        (is_next || self.is_skip_after(before)) && time >= before.time && self.position != before
    }

    fn is_skip_after(&self, before: Position) -> bool {
        let [change] = &self.changes[..] else { return false };
        let Some(lengths) = change.event().skip() else { return false };
        self.position == before.after_skip_by(lengths, self.position.time)
    }

    /// Returns whether a command made this commit, and not the clock.
    pub fn is_of_command(&self) -> bool {
        !matches!(self.result, Ok(Success::Expired | Success::Tick))
    }

    /// Returns the changes of the values that clients have written: all but the
    /// [internal](KeyChange::is_internal) ones.
    pub fn client_changes(&self) -> impl Iterator<Item = &KeyChange> + Clone {
        self.changes.iter().filter(|change| !change.is_internal())
    }

    /// Returns whether it changes or refreshes a key that begins with these bytes. The beginning and the end of a mirror's gap
    /// concern all keys.
    pub fn concerns(&self, prefix: &[u8]) -> bool {
        self.events().any(|event| concerns(event, prefix))
    }

    /// Returns a copy with only the changes that concern a prefix.
    pub(crate) fn limited_to(&self, prefix: &[u8]) -> Self {
        let changes = self.changes.iter().filter(|change| concerns(change.event(), prefix));
        self.with_changes(changes.cloned().collect())
    }

    /// Returns the refresh, if the commit is one.
    pub fn refresh(&self) -> Option<&Refresh> {
        if let Ok(Success::Refreshed(refresh)) = &self.result { Some(refresh) } else { None }
    }

    /// Returns the refresh or the changes, as events.
    pub fn events(&self) -> impl Iterator<Item = &Arc<TreeEvent>> {
        let refresh = self.refresh().map(Refresh::event);
        refresh.into_iter().chain(self.changes.iter().map(KeyChange::event))
    }

    /// Returns a copy with other changes and without its secret, to send a large commit in parts.
    pub fn with_changes(&self, changes: Vec<KeyChange>) -> Self {
        let Self { position, revision, digest, .. } = *self;
        let (result, request) = (self.result.clone(), self.request.clone());
        Self { position, revision, digest, result, request, changes, secret: None }
    }

    /// Returns the approximate size of the commit in memory, in bytes.
    pub fn size(&self) -> usize {
        let events = self.events().map(|event| size_of::<KeyChange>() + event.size());
        let refusal = match &self.result {
            Ok(_) => 0,
            Err(Refusal::Repeated(first)) => first.result.size(),
            Err(refusal) => refusal.size(),
        };
        size_of::<Self>() + events.sum::<usize>() + refusal
    }
}

fn concerns(event: &TreeEvent, prefix: &[u8]) -> bool {
    event.key.as_bytes().starts_with(prefix) || is_of_gap(&event.key)
}
