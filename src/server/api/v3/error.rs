//! Errors: etcd's gRPC codes and texts, which clients compare.

use std::collections::BTreeSet;
use std::sync::Mutex;

use etcd_base::util::lock::lock;
use etcd_cluster::authentication::LoginError;
use etcd_machine::operations::{
    PastError, ReadError, TxnError, Unavailable, WatchError, WriteError,
};
use etcd_projections::{Denied, Refusal, unknown_variant};

use crate::api::transport::grpc::Code::{
    DeadlineExceeded, FailedPrecondition, InvalidArgument, NotFound, OutOfRange, PermissionDenied,
    ResourceExhausted, Unauthenticated, Unavailable as IsUnavailable, Unimplemented,
};
use crate::api::transport::grpc::Failure;
use crate::api::transport::grpc::NO_MEMORY;

pub(super) const EMPTY_KEY: Failure = Failure(InvalidArgument, "etcdserver: key is not provided");
pub(super) const VALUE_PROVIDED: Failure =
    Failure(InvalidArgument, "etcdserver: value is provided");
pub(super) const LEASE_PROVIDED: Failure =
    Failure(InvalidArgument, "etcdserver: lease is provided");
const LEASE_NOT_FOUND: Failure = Failure(NotFound, "etcdserver: requested lease not found");
const UNKNOWN_METHOD: Failure = Failure(Unimplemented, "unknown service or method");
const NO_DOWNGRADE: Failure = Failure(
    Unimplemented,
    "this store cannot be downgraded by a request; if the members have --compatible-with, restart each with the release that it names",
);
pub(super) const SORT_OPTION: Failure = Failure(InvalidArgument, "etcdserver: invalid sort option");
pub(super) const STREAM_SORTS: Failure =
    Failure(Unimplemented, "RangeStream does not support custom sort orders");
pub(super) const STREAM_FILTERS: Failure =
    Failure(Unimplemented, "RangeStream does not support revision filters");
pub(super) const TOO_MANY_OPERATIONS: Failure =
    Failure(InvalidArgument, "etcdserver: too many operations in txn request");
pub(super) const DUPLICATE_KEY: Failure =
    Failure(InvalidArgument, "etcdserver: duplicate key given in txn request");
pub(super) const REQUEST_TOO_LARGE: Failure =
    Failure(InvalidArgument, "etcdserver: request is too large");
pub(super) const COMPACTED: Failure =
    Failure(OutOfRange, "etcdserver: mvcc: required revision has been compacted");
pub(super) const FUTURE_REVISION: Failure =
    Failure(OutOfRange, "etcdserver: mvcc: required revision is a future revision");
pub(super) const PERMISSION_DENIED: Failure =
    Failure(PermissionDenied, "etcdserver: permission denied");
pub(super) const INVALID_TOKEN: Failure =
    Failure(Unauthenticated, "etcdserver: invalid auth token");
const NO_USER: Failure = Failure(Unauthenticated, "etcdserver: user name is empty");

pub(super) const TTL_TOO_LARGE: Failure = Failure(OutOfRange, "etcdserver: too large lease TTL");
pub(super) const STOPPED: Failure = Failure(IsUnavailable, "etcdserver: server stopped");

/// The reasons for which no watch is created.
pub(super) const DUPLICATE_WATCH: &str = "mvcc: duplicate watch ID provided on the WatchStream";
pub(super) const EMPTY_WATCH: &str = "mvcc: watcher range is empty";

pub(super) const RESPONSE_TOO_LARGE: Failure =
    Failure(ResourceExhausted, "etcdserver: the response is larger than 2 GiB: use a limit");

pub(super) const INVALID_KEY: Failure = Failure(
    InvalidArgument,
    "etcdserver: invalid key: until all members are upgraded, it must have more than slashes, and at most 1350 bytes with a lease",
);
/// The write may or may not have happened. Clients do not repeat it.
pub(super) const OUTCOME_UNKNOWN: Failure = Failure(IsUnavailable, "etcdserver: request timed out");

pub(super) const KEY_NOT_FOUND: Failure = Failure(InvalidArgument, "etcdserver: key not found");
const LEASE_EXISTS: Failure = Failure(FailedPrecondition, "etcdserver: lease already exists");
const TOO_MANY_LEASES: Failure =
    Failure(ResourceExhausted, "etcdserver: more than 100000 leases, or keys of a lease");
const NO_SPACE: Failure = Failure(ResourceExhausted, "etcdserver: mvcc: database space exceeded");
pub(in crate::api) const TOO_MANY_REQUESTS: Failure =
    Failure(ResourceExhausted, "etcdserver: too many requests");
pub(in crate::api) const READ_ONLY_REPLAY: Failure = Failure(
    FailedPrecondition,
    "etcdserver: this is a replay, which cannot be changed; to write, use etcd log fork",
);
pub(super) const NO_LEADER: Failure = Failure(IsUnavailable, "etcdserver: no leader");
/// etcd has no error for the reason.
const REFUSED: Failure = Failure(FailedPrecondition, "etcdserver: request was refused");
const NOT_CAPABLE: Failure = Failure(FailedPrecondition, "etcdserver: not capable");
const NOT_STORED: Failure =
    Failure(IsUnavailable, "etcdserver: history is still being read from the log");
pub(super) const TOO_MUCH: Failure = Failure(
    ResourceExhausted,
    "etcdserver: the response needs more memory than this machine has: use a limit",
);
const TOO_MANY_DELETIONS: Failure = Failure(
    InvalidArgument,
    "etcdserver: too many keys for the memory of the machines: delete them in parts",
);
pub(super) const LATE: Failure = Failure(DeadlineExceeded, "context deadline exceeded");

/// The Go client opens a watch again only after `Unavailable`, and with a text that it does not know.
const WATCH_LATER: Failure = Failure(IsUnavailable, "etcdserver: too many requests, try again");
pub(super) const AUTHENTICATE_AGAIN: Failure =
    Failure(IsUnavailable, "etcdserver: the credentials are no longer valid, authenticate again");

/// Returns the failure of a gRPC call that was not admitted, such that a rate limit ends no watch for good.
/// The Go client authenticates before each stream.
pub(in crate::api) fn resumable(method: &str, failure: Failure) -> Failure {
    let begins_watch =
        matches!(method, "/etcdserverpb.Watch/Watch" | "/etcdserverpb.Auth/Authenticate");
    if begins_watch && failure == TOO_MANY_REQUESTS { WATCH_LATER } else { failure }
}

/// Returns the failure of a method that this store does not have.
pub(super) fn unknown_method(method: &str) -> Failure {
    if method == "/etcdserverpb.Maintenance/Downgrade" { NO_DOWNGRADE } else { UNKNOWN_METHOD }
}

const LISTING: Failure =
    Failure(IsUnavailable, "etcdserver: the mirror is copying the keys of etcd");
const STOPPED_LISTING: Failure = Failure(
    IsUnavailable,
    "etcdserver: the mirror has stopped while copying the keys of etcd; read an earlier revision",
);
const SOURCE_NOT_REACHED: Failure = Failure(
    FailedPrecondition,
    "etcdserver: the mirror may be behind etcd; use a serializable read (--consistency=s)",
);

/// Returns the failure of a write to a mirror.
fn mirror_of(urls: &str) -> Failure {
    precondition(format!("etcdserver: this is a mirror; write to {urls}"))
}

/// Returns a failed precondition with a text that names machines. A failure owns no text, so each one stays for the
/// life of the process. There is a further one only if an operator changes the machines, or the URLs of a mirror.
fn precondition(text: String) -> Failure {
    static TEXTS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut texts = lock(&TEXTS);
    let kept = texts.get(&*text).copied().unwrap_or_else(|| text.leak());
    texts.insert(kept);
    Failure(FailedPrecondition, kept)
}

impl From<Unavailable> for Failure {
    fn from(unavailable: Unavailable) -> Self {
        match unavailable {
            Unavailable::NoLeader
            | Unavailable::NoMajority
            | Unavailable::NotReached
            | Unavailable::LostFiles
            | Unavailable::NoSpace => NO_LEADER,
            Unavailable::Busy | Unavailable::Overloaded => TOO_MANY_REQUESTS,
            Unavailable::NoMemory => NO_MEMORY,
            Unavailable::Late => LATE,
            Unavailable::Listing => LISTING,
            Unavailable::StoppedListing => STOPPED_LISTING,
            Unavailable::SourceNotReached => SOURCE_NOT_REACHED,
        }
    }
}

impl From<Denied> for Failure {
    fn from(denied: Denied) -> Self {
        if denied.by.is_some() { PERMISSION_DENIED } else { NO_USER }
    }
}

impl From<LoginError> for Failure {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Wrong => INVALID_TOKEN,
            LoginError::TooManyTries(_) => TOO_MANY_REQUESTS,
        }
    }
}

impl From<WatchError> for Failure {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::EndOfReplay | WatchError::Shutdown => STOPPED,
            WatchError::Denied(denied) => denied.into(),
            WatchError::Unreadable { .. }
            | WatchError::Gone { .. }
            | WatchError::Gap(_)
            | WatchError::Ahead { .. }
            | WatchError::Restored { .. } => COMPACTED,
            WatchError::Log(_) | WatchError::NoStore => NOT_STORED,
        }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Denied(denied) => denied.into(),
            ReadError::Unavailable(unavailable) => unavailable.into(),
        }
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Unavailable(unavailable) => unavailable.into(),
            WriteError::DiskFull | WriteError::DataLimit => NO_SPACE,
            WriteError::TooLarge => REQUEST_TOO_LARGE,
            WriteError::TooManyDeletions => TOO_MANY_DELETIONS,
            WriteError::UpgradeNotFinished(_) => NOT_CAPABLE,
            WriteError::OldLog { .. } => precondition(format!("etcdserver: {error}")),
            WriteError::Denied(denied) => denied.into(),
            WriteError::Mirror(urls) => mirror_of(&urls),
            WriteError::Replay => READ_ONLY_REPLAY,
            WriteError::OwnerOnly => PERMISSION_DENIED,
            WriteError::Unknown => OUTCOME_UNKNOWN,
        }
    }
}

impl From<TxnError> for Failure {
    fn from(error: TxnError) -> Self {
        match error {
            TxnError::Write(error) => error.into(),
            TxnError::Refused(refused) => refused.into(),
        }
    }
}

impl From<Refusal> for Failure {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::KeyNotFound => KEY_NOT_FOUND,
            Refusal::Compacted(_) => COMPACTED,
            Refusal::FutureRevision(_) => FUTURE_REVISION,
            Refusal::LeaseNotFound(_) => LEASE_NOT_FOUND,
            Refusal::LeaseExists(_) => LEASE_EXISTS,
            Refusal::Denied(denied) => denied.into(),
            Refusal::Mirror(urls) => mirror_of(&urls),
            Refusal::Reserved(_) => PERMISSION_DENIED,
            Refusal::OverQuota { .. } => NO_SPACE,
            Refusal::TreeTooLarge(_) => TOO_MANY_OPERATIONS,
            Refusal::LeaseFull(_) | Refusal::TooManyLeases => TOO_MANY_LEASES,
            Refusal::NotAFile(_) => INVALID_KEY,
            Refusal::RequestForgotten => OUTCOME_UNKNOWN,
            Refusal::Erased
            // The methods that can get these have their own errors for them.
            | Refusal::KeyExists(_)
            | Refusal::AccountNotFound(_)
            | Refusal::RootNeeded
            | Refusal::NothingToDo
            | Refusal::InvalidMachine(_)
            | Refusal::OtherHistory(_)
            // Only the v1 API sends these commands.
            | Refusal::TestFailed { .. }
            | Refusal::NotADirectory(_)
            | Refusal::NotEmpty(_)
            | Refusal::Overtaken { .. }
            | Refusal::NotStaged(_)
            | Refusal::Repeated(_)
            | Refusal::RequestIdUsed
            | Refusal::TooManyTokens(_) => REFUSED,
            _ => unknown_variant(&refusal),
        }
    }
}

impl From<PastError> for Failure {
    fn from(error: PastError) -> Self {
        match error {
            PastError::Gone { .. }
            | PastError::OtherHistory
            | PastError::Skipped(_)
            | PastError::InGap { .. }
            | PastError::Erased(_) => COMPACTED,
            PastError::NotReached { .. } => FUTURE_REVISION,
            PastError::Refused(refusal) => refusal.into(),
            PastError::Unavailable(unavailable) => unavailable.into(),
            PastError::Write(error) => error.into(),
            PastError::TooMuch { .. } => TOO_MUCH,
            _ => NOT_STORED,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refused_key_is_an_invalid_key() {
        assert_eq!(Failure::from(Refusal::NotAFile(etcd_log::KeyPath::root())), INVALID_KEY);
        assert_eq!(Failure::from(Refusal::Erased), REFUSED);
    }

    #[test]
    fn too_many_changes_are_no_timeout_and_no_gap() {
        assert_eq!(Failure::from(PastError::TooMuch { max: 1 }), TOO_MUCH);
    }
}
