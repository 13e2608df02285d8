//! Refusals: why a command changed nothing.

use std::fmt;
use std::sync::Arc;

use etcd_log::{Index, KeyPath, LeaseId, Revision, UserName, Value};
use serde::{Deserialize, Serialize};

use super::denied::Denied;
use super::request::RequestRecord;

/// Why a command failed. It took an index and changed no key. Every machine refuses the same commands
/// for the same reasons.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Refusal {
    /// The key does not exist.
    KeyNotFound,
    /// The key does not have the expected value.
    TestFailed {
        /// The current value.
        found: Value,
        /// The expected value.
        expected: Value,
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
    /// The command with this index is not the last staged part of a restore: another restore has
    /// replaced it, or it is too old.
    NotStaged(Index),
    /// The command is a retry. The client gets the result of the first attempt.
    Repeated(Arc<RequestRecord>),
    /// The request id was used for another command.
    RequestIdUsed,
    /// The request id may have been evicted since the first attempt, so the command may have
    /// already run.
    RequestForgotten,
    /// The user lacks the permission for the command.
    Denied(Denied),
    /// The user, role, token or quota does not exist.
    AccountNotFound(KeyPath),
    /// Authentication requires a `root` user with a password.
    RootNeeded,
    /// The user has the maximum number of tokens.
    TooManyTokens(UserName),
    /// The command would exceed a quota.
    OverQuota {
        /// The root of the limited subtree.
        prefix: KeyPath,
        /// The limit, in bytes.
        max: u64,
    },
    /// The revision is no longer readable. This one is the first that is.
    Compacted(Revision),
    /// The revision does not exist yet.
    FutureRevision(Revision),
    /// The lease does not exist, or has ended.
    LeaseNotFound(LeaseId),
    /// There is a lease with this identity.
    LeaseExists(LeaseId),
    /// The lease has as many keys as can end with it.
    LeaseFull(LeaseId),
    /// There are as many leases as a new leader can extend.
    TooManyLeases,
    /// The directory to delete exceeds the limits of a command: see
    /// [`Restore::MAX_CHANGES`](etcd_log::Restore::MAX_CHANGES).
    TreeTooLarge(KeyPath),
    /// The key is reserved for the system.
    Reserved(KeyPath),
    /// The machine's name or URLs cannot be encoded as a key and its value.
    InvalidMachine(Arc<str>),
    /// The command was refused, and an erasure has removed it with the reason.
    Erased,
    /// The cluster is a mirror, whose keys and leases only change at the etcd with these URLs.
    Mirror(Arc<str>),
    /// A change in the source of a mirror does not continue the versions of this key.
    OtherHistory(KeyPath),
}

impl Refusal {
    /// Returns whether the refusal is recorded under the request id of its command. If it is, a retry
    /// gets it again. If not, the retry is decided again.
    ///
    /// This is part of the log format: the result for a variant must never change.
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
            | Self::InvalidMachine(_) => true,
            // The first three are about the request id itself. After the others, a retry may
            // succeed: a restore is computed again, a user may have got the permission, and data may
            // have been deleted.
            Self::Repeated(_)
            | Self::RequestIdUsed
            | Self::RequestForgotten
            | Self::Overtaken { .. }
            | Self::Denied(_)
            | Self::NotStaged(_)
            | Self::Erased
            | Self::Mirror(_)
            | Self::TreeTooLarge(_)
            | Self::OverQuota { .. }
            // These commands cannot have a request id.
            | Self::Compacted(_)
            | Self::FutureRevision(_)
            | Self::LeaseNotFound(_)
            | Self::LeaseExists(_)
            | Self::LeaseFull(_)
            | Self::OtherHistory(_)
            | Self::TooManyLeases => false,
        }
    }

    /// Returns the length of the texts in it, in bytes. The memory limit for recorded results is based
    /// on this, so it is part of the log format.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::TestFailed { found, expected } => found.encoded_len() + expected.encoded_len(),
            Self::NotAFile(key)
            | Self::NotADirectory(key)
            | Self::NotEmpty(key)
            | Self::KeyExists(key)
            | Self::TreeTooLarge(key)
            | Self::OtherHistory(key)
            | Self::Reserved(key) => key.as_bytes().len(),
            Self::InvalidMachine(text) | Self::Mirror(text) => text.len(),
            Self::KeyNotFound
            | Self::Overtaken { .. }
            | Self::NothingToDo
            | Self::NotStaged(_)
            | Self::Erased
            | Self::Repeated(_)
            | Self::RequestIdUsed
            | Self::RequestForgotten
            | Self::Denied(_)
            | Self::AccountNotFound(_)
            | Self::RootNeeded
            | Self::TooManyTokens(_)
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

impl std::error::Error for Refusal {}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyNotFound => f.write_str("key not found"),
            Self::TestFailed { found, expected } => write!(f, "test {found}=={expected} fails"),
            Self::NotAFile(key) => write!(f, "not a file: {key}"),
            Self::NotADirectory(key) => write!(f, "not a directory: {key}"),
            Self::NotEmpty(key) => write!(f, "not empty: {key}"),
            Self::KeyExists(key) => write!(f, "key already exists: {key}"),
            Self::Overtaken { base } => write!(f, "another command was applied after {base}"),
            Self::Erased => f.write_str("the reason is erased"),
            Self::NothingToDo => f.write_str("nothing to do"),
            Self::NotStaged(index) => write!(f, "the changes of {index} are no longer staged"),
            Self::Repeated(first) => write!(f, "duplicate of command {}", first.index),
            Self::RequestIdUsed => f.write_str("request id was used for another command"),
            Self::RequestForgotten => f.write_str("request id may have expired"),
            Self::Denied(denied) => denied.fmt(f),
            Self::AccountNotFound(key) => write!(f, "not found: {key}"),
            Self::RootNeeded => f.write_str("user root with a password required"),
            Self::TooManyTokens(user) => write!(f, "too many tokens for user {user}"),
            Self::OverQuota { prefix, max } => {
                write!(f, "quota exceeded: at most {max} bytes under {prefix}")
            }
            Self::Compacted(revision) => write!(f, "compacted up to {revision}"),
            Self::FutureRevision(revision) => write!(f, "{revision} does not exist yet"),
            Self::LeaseNotFound(id) => write!(f, "lease not found: {id}"),
            Self::LeaseExists(id) => write!(f, "lease already exists: {id}"),
            Self::LeaseFull(id) => write!(f, "too many keys have the lease {id}"),
            Self::TooManyLeases => f.write_str("too many leases"),
            Self::TreeTooLarge(key) => write!(f, "too large for one command: {key}"),
            Self::Reserved(key) => write!(f, "reserved for the system: {key}"),
            Self::Mirror(urls) => write!(f, "this is a mirror of {urls}"),
            Self::OtherHistory(key) => write!(f, "the versions of {key} do not fit together"),
            Self::InvalidMachine(name) => write!(f, "invalid machine: {name}"),
        }
    }
}
