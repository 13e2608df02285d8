//! Error codes: what kind of error a response reports, for programs.
//!
//! ```text
//! HTTP/1.1 400 Bad Request
//! x-etcd-error: key-exists
//!
//! key already exists: /lock
//! ```
//!
//! The first etcd answered most errors with status 400, and its texts may contain keys and values.
//! So a program distinguishes errors by this code. A code always has the same status, and never
//! changes its meaning. The comment of each code is its row in `docs/reference/errors.md`.

use hyper::StatusCode;
use hyper::header::{HeaderName, HeaderValue};

/// The header of every error response that holds its code.
pub(in crate::api) const X_ETCD_ERROR: HeaderName = HeaderName::from_static("x-etcd-error");

macro_rules! codes {
    ($($(#[doc = $doc:literal])+ $code:ident = $name:literal, $status:ident;)*) => {
        /// The kind of an error.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ErrorCode {
            $($(#[doc = $doc])+ $code,)*
        }

        impl ErrorCode {
            /// All codes.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            /// Returns the code as the header shows it.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }

            /// Returns what it means, in Markdown.
            pub const fn meaning(self) -> &'static str {
                match self {
                    $(Self::$code => concat!($($doc),+).trim_ascii_start(),)*
                }
            }

            /// Returns the status of responses with this code.
            pub const fn status(self) -> StatusCode {
                match self {
                    $(Self::$code => StatusCode::$status,)*
                }
            }
        }
    };
}

codes! {
    /// A field, header, key or value of the request is invalid. The text names it.
    InvalidRequest = "invalid-request", BAD_REQUEST;
    /// The key has another value than `prevValue`.
    TestFailed = "test-failed", BAD_REQUEST;
    /// The key exists, so `prevExist=false` does not hold.
    KeyExists = "key-exists", BAD_REQUEST;
    /// The key is a directory.
    NotAFile = "not-a-file", BAD_REQUEST;
    /// The key, or one above it, has a value.
    NotADirectory = "not-a-directory", BAD_REQUEST;
    /// The directory has children.
    NotEmpty = "not-empty", BAD_REQUEST;
    /// The requested point in time is in the future.
    NotReached = "not-reached", BAD_REQUEST;
    /// The request covers more changes than one response or one command may have.
    TooMuch = "too-much", BAD_REQUEST;
    /// The port supports only TLS: use `https://`.
    TlsRequired = "tls-required", BAD_REQUEST;
    /// The client must authenticate, or its credentials are wrong.
    Unauthenticated = "unauthenticated", UNAUTHORIZED;
    /// The user lacks the permission.
    NotPermitted = "not-permitted", FORBIDDEN;
    /// The key is at or below `/_etcd`, which only the system writes.
    Reserved = "reserved", FORBIDDEN;
    /// The cluster is a mirror, whose keys only change in its source.
    Mirror = "mirror", FORBIDDEN;
    /// The request comes from a web page of another origin, or names a host that is not allowed.
    CrossSite = "cross-site", FORBIDDEN;
    /// The key does not exist.
    KeyNotFound = "key-not-found", NOT_FOUND;
    /// The machine, user, role, token, quota or point of a log does not exist, or the cluster is not a mirror.
    NameNotFound = "name-not-found", NOT_FOUND;
    /// The API has no such path.
    UnknownPath = "unknown-path", NOT_FOUND;
    /// The path does not support the method, or the machine is a served replay. The header `Allow` lists those that it does.
    MethodNotAllowed = "method-not-allowed", METHOD_NOT_ALLOWED;
    /// The request arrived too slowly.
    RequestTimeout = "request-timeout", REQUEST_TIMEOUT;
    /// The state of the keys or of the cluster does not allow the change.
    Conflict = "conflict", CONFLICT;
    /// An undo would not make the changes of its plan.
    PlanOutdated = "plan-outdated", CONFLICT;
    /// Not every machine can read the command: one needs an upgrade, or has `--compatible-with`. Or the log is too old for writes.
    UpgradeNotFinished = "upgrade-not-finished", CONFLICT;
    /// The requested history is no longer kept or is that of another cluster, or the value is erased.
    HistoryExpired = "history-expired", GONE;
    /// A mirror does not know the keys or the changes of that time. For a read, `X-Etcd-Gap` has the cause.
    MirrorGap = "mirror-gap", GONE;
    /// The condition of `If-Match` or `If-None-Match` does not hold.
    PreconditionFailed = "precondition-failed", PRECONDITION_FAILED;
    /// The body exceeds 1 MiB.
    TooLarge = "too-large", PAYLOAD_TOO_LARGE;
    /// The body is multipart, or is neither a form nor sent with `raw=true`.
    UnsupportedBody = "unsupported-body", UNSUPPORTED_MEDIA_TYPE;
    /// The client has tried too many wrong passwords.
    TooManyTries = "too-many-tries", TOO_MANY_REQUESTS;
    /// The client exceeds `--rate-limit`.
    TooManyRequests = "too-many-requests", TOO_MANY_REQUESTS;
    /// The request line and the headers exceed their limits.
    HeadTooLarge = "head-too-large", REQUEST_HEADER_FIELDS_TOO_LARGE;
    /// The machine cannot read or write its files.
    Internal = "internal", INTERNAL_SERVER_ERROR;
    /// There is no leader.
    NoLeader = "no-leader", SERVICE_UNAVAILABLE;
    /// A majority of the machines does not respond.
    NoMajority = "no-majority", SERVICE_UNAVAILABLE;
    /// There are too many writes, connections or large responses.
    Overloaded = "overloaded", SERVICE_UNAVAILABLE;
    /// The machine has not reached `min_index=` in time, or a mirror is copying or cannot read etcd.
    Behind = "behind", SERVICE_UNAVAILABLE;
    /// The machine cannot read the requested history now.
    HistoryUnavailable = "history-unavailable", SERVICE_UNAVAILABLE;
    /// The machine is starting, or fails a health check.
    NotReady = "not-ready", SERVICE_UNAVAILABLE;
    /// The write may or may not have happened. With an `Idempotency-Key`, it is safe to send it again.
    OutcomeUnknown = "outcome-unknown", GATEWAY_TIMEOUT;
    /// The disk of the leader is nearly full.
    DiskFull = "disk-full", INSUFFICIENT_STORAGE;
    /// The write adds data, and the data limit is reached.
    DataLimit = "data-limit", INSUFFICIENT_STORAGE;
    /// The write would exceed a quota.
    QuotaExceeded = "quota-exceeded", INSUFFICIENT_STORAGE;
}

impl From<ErrorCode> for HeaderValue {
    fn from(code: ErrorCode) -> Self {
        Self::from_static(code.name())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_code_has_a_name_of_its_own() {
        let names: BTreeSet<_> = ErrorCode::ALL.iter().map(|code| code.name()).collect();
        assert_eq!(names.len(), ErrorCode::ALL.len());
    }
}
