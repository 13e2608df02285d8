//! Problems: every response with a status of 400 or more, its code and its line of text.
//!
//! The texts for invalid requests are beside the checks. Here are those for the errors of other
//! folders.

mod past;

use std::borrow::Cow;
use std::time::Duration;

use bytesize::ByteSize;
use etcd_base::health::{self, LimitKind};
use etcd_cluster::authentication::LoginError;
use etcd_log::{EventNumber, Index, Restore};
use etcd_machine::operations::{Cursor, Node, ReadError, Unavailable, WriteError};
use etcd_projections::{Denied, Permission, Refusal, unknown_variant};
use hyper::header::{self, HeaderName, HeaderValue};

use crate::api::transport::body::BodyError;
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// The supported authentication schemes (RFC 9110, section 11.6.1).
const SCHEMES: HeaderValue =
    HeaderValue::from_static("Basic realm=\"etcd\", charset=\"UTF-8\", Bearer");

/// The header with the code of the condition that fails a health check.
const X_ETCD_CONDITION: HeaderName = HeaderName::from_static("x-etcd-condition");

/// The header with the next step, for errors whose text cannot change.
const X_ETCD_HINT: HeaderName = HeaderName::from_static("x-etcd-hint");

/// The text for everything that does not exist, as in the first etcd.
const NOT_FOUND: &str = "404 page not found";

/// The text at the data limit, unless a setting has fixed that.
const NEEDS_MEMORY: &str = "data limit reached: delete keys, or give the machines more memory";

/// The maximum number of shown characters of an unknown name.
const NAME_CHARS: usize = 64;

/// Why a request fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    /// The kind of the error, which determines the status.
    code: ErrorCode,
    text: Cow<'static, str>,
    /// Boxed, so that results are small.
    header: Option<Box<(HeaderName, HeaderValue)>>,
    /// The condition that fails a health check.
    condition: Option<health::Code>,
    closes_connection: bool,
    /// Whether the cause is that other machines do not respond.
    lacks_machines: bool,
}

impl Problem {
    /// Creates a problem from its code and its line of text.
    pub(crate) fn new(code: ErrorCode, text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code,
            text: text.into(),
            header: None,
            condition: None,
            closes_connection: false,
            lacks_machines: false,
        }
    }

    /// Returns its line of text.
    pub(in crate::api) fn text(&self) -> &str {
        &self.text
    }

    /// Replaces its line of text.
    pub(in crate::api) fn with_text(self, text: &'static str) -> Self {
        Self { text: text.into(), ..self }
    }

    /// Returns the status of its response.
    pub(in crate::api) fn status(&self) -> hyper::StatusCode {
        self.code.status()
    }

    /// A part of the request is invalid.
    pub(crate) fn invalid(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(ErrorCode::InvalidRequest, text)
    }

    /// A part of the request has an unknown name. The name is shortened: a client that does not
    /// send a form sends one field with a very long name.
    pub(crate) fn unknown(what: &str, name: &str) -> Self {
        let end = name.char_indices().nth(NAME_CHARS).map_or(name.len(), |(at, _)| at);
        let rest = if end < name.len() { "..." } else { "" };
        let name = if name.is_empty() { "(no name)" } else { &name[..end] };
        Self::invalid(format!("{what}: {name}{rest}"))
    }

    /// The key does not exist.
    pub(crate) fn not_found() -> Self {
        Self::new(ErrorCode::KeyNotFound, NOT_FOUND)
    }

    /// The API has no such path.
    pub(crate) fn unknown_path() -> Self {
        Self::new(ErrorCode::UnknownPath, NOT_FOUND)
    }

    /// The machine or token does not exist.
    pub(crate) fn unknown_name() -> Self {
        Self::new(ErrorCode::NameNotFound, NOT_FOUND)
    }

    /// The machine is a served replay, and the request would change something.
    pub(in crate::api) fn of_replay() -> Self {
        Self::method("GET, HEAD")
            .with_text("this is a replay, which cannot be changed: to write, use etcd log fork")
    }

    /// The request lacks valid credentials.
    pub(in crate::api) fn unauthenticated(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(ErrorCode::Unauthenticated, text).with(header::WWW_AUTHENTICATE, SCHEMES)
    }

    /// The path supports only these methods.
    pub(crate) fn method(allowed: &'static str) -> Self {
        Self::new(ErrorCode::MethodNotAllowed, "method not allowed")
            .with(header::ALLOW, HeaderValue::from_static(allowed))
    }

    /// Only the owner of the data directory may send the request.
    pub(crate) fn owner_only() -> Self {
        let text = "not permitted: use the admin socket in the machine's directory";
        Self::new(ErrorCode::NotPermitted, text)
    }

    /// The machine cannot respond now.
    pub(crate) fn unavailable(code: ErrorCode, text: &'static str) -> Self {
        Self::new(code, text).with(header::RETRY_AFTER, HeaderValue::from_static("1"))
    }

    /// The client has to wait before it tries again.
    pub(crate) fn too_early(code: ErrorCode, what: &str, wait: Duration) -> Self {
        // Fractions of a second are rounded up.
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        let text = format!("{what}: wait {seconds} seconds");
        Self::new(code, text).with(header::RETRY_AFTER, HeaderValue::from(seconds))
    }

    fn with(self, name: HeaderName, value: HeaderValue) -> Self {
        Self { header: Some(Box::new((name, value))), ..self }
    }

    /// Creates the problem of a path that no route has. Its text is that of the first etcd, so a header says more.
    pub(super) fn unknown_route(path: &str) -> Self {
        let hint = if path.starts_with("/v2/") {
            "The API of etcd 2 is not served. Keys are below /v1/keys/, and watches below /v1/watch/"
        } else if path == "/v1/restore" || path.starts_with("/v1/restore/") {
            "Use /v1/undo in place of /v1/restore. It leaves keys with a lease alone, unless you add leases=true"
        } else {
            "Keys are below /v1/keys/. All paths are described in /v1/openapi.yaml"
        };
        Self::unknown_path().with_hint(hint)
    }

    /// Says what the client can do next.
    pub(super) fn with_hint(self, hint: &'static str) -> Self {
        self.with(X_ETCD_HINT, HeaderValue::from_static(hint))
    }

    /// Names the condition that fails a health check.
    pub(super) fn with_condition(self, condition: health::Code) -> Self {
        Self { condition: Some(condition), ..self }
    }

    /// Closes the connection after the response.
    pub(crate) fn closing(self) -> Self {
        Self { closes_connection: true, ..self }
    }

    /// Adds what the machine knows of the cause: the machines that do not respond, or the setting that limits the data.
    pub(crate) fn explained(self, node: &Node) -> Self {
        if self.text == NEEDS_MEMORY {
            return self.naming_data_limit(node.kind_of_data_limit());
        }
        let names = if self.lacks_machines { node.missing() } else { Vec::new() };
        if names.is_empty() {
            return self;
        }
        let verb = if names.len() == 1 { "does" } else { "do" };
        let text = format!("{}: {} {verb} not respond", self.text, names.join(", "));
        Self { text: text.into(), ..self }
    }

    /// Names the setting that limits the data, if that limit is the cause.
    pub(in crate::api) fn naming_data_limit(self, kind: LimitKind) -> Self {
        if self.text != NEEDS_MEMORY {
            return self;
        }
        self.with_text(match kind {
            LimitKind::DataLimit => "data limit reached: delete keys, or raise --data-limit",
            LimitKind::QuotaBackendBytes => {
                "data limit reached: delete keys, or raise --quota-backend-bytes"
            }
            LimitKind::Memory | LimitKind::Quota => NEEDS_MEMORY,
        })
    }

    /// Returns the response: a status, a code and a line of text.
    pub(crate) fn into_response(self) -> Response {
        let mut response = Response::error(self.code, self.text);
        if let Some(condition) = self.condition {
            response = response.with(X_ETCD_CONDITION, HeaderValue::from_static(condition.name()));
        }
        if let Some(header) = self.header {
            response = response.with(header.0, header.1);
        }
        if self.closes_connection { response.closing() } else { response }
    }
}

fn code_of(reason: Unavailable) -> ErrorCode {
    match reason {
        Unavailable::NoLeader => ErrorCode::NoLeader,
        Unavailable::NoMajority => ErrorCode::NoMajority,
        Unavailable::NotReached
        | Unavailable::Listing
        | Unavailable::StoppedListing
        | Unavailable::SourceNotReached => ErrorCode::Behind,
        Unavailable::Busy | Unavailable::NoMemory | Unavailable::Overloaded => {
            ErrorCode::Overloaded
        }
        Unavailable::Late => ErrorCode::HistoryUnavailable,
        Unavailable::LostFiles | Unavailable::NoSpace => ErrorCode::NotReady,
    }
}

fn text_of(reason: Unavailable) -> &'static str {
    match reason {
        Unavailable::NoLeader => "no leader",
        Unavailable::NoMajority => "no majority",
        Unavailable::LostFiles => "files of this machine have vanished: writes are refused",
        Unavailable::NoSpace => "this machine has no disk space to catch up with the leader",
        Unavailable::NotReached => "index not reached",
        Unavailable::Busy => "too many large responses in progress",
        Unavailable::NoMemory => "no memory for the response: retry later",
        Unavailable::Overloaded => "overloaded",
        Unavailable::Listing => "the mirror is copying the keys of etcd",
        Unavailable::StoppedListing => {
            "the mirror has stopped while copying the keys: read an earlier revision"
        }
        Unavailable::SourceNotReached => "the mirror may be behind etcd",
        Unavailable::Late => "reading history timed out: raise timeout=",
    }
}

/// Describes that a watch starts before the oldest kept event.
pub(in crate::api) fn history_expired(cursor: Cursor, oldest: Index) -> String {
    let (from, requested) = start_of(cursor);
    format!("watch {from}: {requested} is no longer kept; the oldest is {}", oldest.0)
}

/// Describes a watch that begins before the cluster was restored.
pub(in crate::api) fn before_restore(cursor: Cursor, first: Cursor) -> String {
    let ((from, requested), (_, first)) = (start_of(cursor), start_of(first));
    format!(
        "watch {from}: {requested} is from before the cluster was restored; the oldest is {first}"
    )
}

/// Describes a watch that begins after an event which the cluster does not have.
pub(in crate::api) fn beyond_newest(after: EventNumber, newest: EventNumber) -> String {
    let (requested, newest) = (after.0, newest.0);
    format!("watch after event: {requested} is not in this cluster; the newest is {newest}")
}

fn start_of(cursor: Cursor) -> (&'static str, u64) {
    match cursor {
        Cursor::Index(index) => ("from index", index.0),
        Cursor::Number(number) => ("from event", number.0),
    }
}

/// Describes which permission is missing.
#[deny(clippy::wildcard_enum_match_arm)]
pub(in crate::api) fn not_permitted(denied: &Denied) -> String {
    let Denied { by, wanted: permission } = denied;
    let Some(user) = by else { return "user or token required".to_owned() };
    match permission {
        Permission::Read(key) | Permission::ReadBelow(key) if key.is_top() => {
            format!("not permitted: {user} may not read all keys")
        }
        Permission::Read(key) | Permission::ReadBelow(key) => {
            format!("not permitted: {user} may not read {key}")
        }
        Permission::Write(key) | Permission::WriteBelow(key) => {
            format!("not permitted: {user} may not write {key}")
        }
        Permission::ReadRange(range) => {
            format!("not permitted: {user} may not read the range {range}")
        }
        Permission::WriteRange(range) => {
            format!("not permitted: {user} may not write the range {range}")
        }
        Permission::Everything => format!("not permitted: {user} is not root"),
        Permission::InPerson => {
            format!("not permitted: {user} must authenticate with a password or certificate")
        }
        _ => unknown_variant(permission),
    }
}

impl From<BodyError> for Problem {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLarge => {
                Self::new(ErrorCode::TooLarge, "body too large: the limit is 1 MiB").closing()
            }
            BodyError::TimedOut => Self::new(ErrorCode::RequestTimeout, "body timed out").closing(),
            BodyError::Incomplete => Self::invalid("body incomplete"),
            BodyError::NoMemory => Unavailable::Overloaded.into(),
        }
    }
}

impl From<Refusal> for Problem {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(refusal: Refusal) -> Self {
        let conflict = ErrorCode::Conflict;
        let (code, text) = match refusal {
            Refusal::KeyNotFound => return Self::not_found(),
            Refusal::RequestForgotten => return WriteError::Unknown.into(),
            Refusal::Denied(denied) => return denied.into(),
            Refusal::Mirror(urls) => return WriteError::Mirror(urls).into(),
            Refusal::TestFailed { found, expected } => {
                (ErrorCode::TestFailed, format!("Test {found}=={expected} fails"))
            }
            Refusal::NotAFile(key) => (ErrorCode::NotAFile, format!("not a file: {key}")),
            Refusal::NotADirectory(key) => {
                (ErrorCode::NotADirectory, format!("not a directory: {key}"))
            }
            Refusal::NotEmpty(key) => (ErrorCode::NotEmpty, format!("not empty: {key}")),
            Refusal::KeyExists(key) => (ErrorCode::KeyExists, format!("key already exists: {key}")),
            Refusal::InvalidMachine(name) => {
                (ErrorCode::InvalidRequest, format!("invalid machine: {name}"))
            }
            Refusal::Overtaken { base: Index(base) } => {
                (conflict, format!("overtaken: another command was applied after index {base}"))
            }
            Refusal::LeaseFull(id) => (conflict, format!("too many keys have the lease {id}")),
            Refusal::NothingToDo => (conflict, "nothing to do".to_owned()),
            Refusal::Erased => (conflict, "refused: the reason was erased".to_owned()),
            Refusal::Repeated(first) => {
                let index = first.index.0;
                (conflict, format!("duplicate request: refused at index {index}, reason expired"))
            }
            Refusal::RequestIdUsed => {
                (conflict, "idempotency key was used for another command".to_owned())
            }
            Refusal::RootNeeded => (conflict, "user root with a password required".to_owned()),
            Refusal::TooManyTokens(user) => (conflict, format!("too many tokens for user {user}")),
            Refusal::AccountNotFound(key) => (ErrorCode::NameNotFound, format!("not found: {key}")),
            Refusal::Reserved(key) => {
                (ErrorCode::Reserved, format!("reserved for the system: {key}"))
            }
            Refusal::OverQuota { prefix, max } => {
                let text = format!("quota exceeded: at most {} under {prefix}", ByteSize(max));
                (ErrorCode::QuotaExceeded, text)
            }
            // Only the etcd v3 API and mirrors send these commands.
            Refusal::Compacted(_)
            | Refusal::FutureRevision(_)
            | Refusal::LeaseNotFound(_)
            | Refusal::LeaseExists(_)
            | Refusal::OtherHistory(_)
            | Refusal::TooManyLeases => unreachable!("{refusal}"),
            Refusal::TreeTooLarge(key) => {
                let (max, bytes) = (Restore::MAX_CHANGES, Restore::MAX_BYTES.div_ceil(1 << 20));
                let text = format!(
                    "delete: {key} exceeds the limit, {} keys ({max} keys or {bytes} MiB until all \
                     machines are upgraded); delete the directories in it first",
                    etcd_log::Command::MAX_CHANGES
                );
                (ErrorCode::TooMuch, text)
            }
            Refusal::NotStaged(_) => {
                (ErrorCode::Conflict, "undo: another undo of this key has begun".to_owned())
            }
            _ => unknown_variant(&refusal),
        };
        Self::new(code, text)
    }
}

impl From<Denied> for Problem {
    /// Responds with 401 without a user, and 403 with one.
    fn from(denied: Denied) -> Self {
        let text = not_permitted(&denied);
        match denied.by {
            Some(_) => Self::new(ErrorCode::NotPermitted, text),
            None => Self::unauthenticated(text),
        }
    }
}

impl From<LoginError> for Problem {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Wrong => Self::unauthenticated("wrong user or password"),
            LoginError::TooManyTries(wait) => {
                Self::too_early(ErrorCode::TooManyTries, "too many tries", wait)
            }
        }
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Denied(denied) => denied.into(),
            ReadError::Unavailable(unavailable) => unavailable.into(),
        }
    }
}

impl From<Unavailable> for Problem {
    fn from(which: Unavailable) -> Self {
        let lacks_machines = matches!(which, Unavailable::NoLeader | Unavailable::NoMajority);
        Self { lacks_machines, ..Self::unavailable(code_of(which), text_of(which)) }
    }
}

impl From<WriteError> for Problem {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Unavailable(which) => which.into(),
            WriteError::DiskFull => Self::new(
                ErrorCode::DiskFull,
                "disk nearly full: writes are refused until there is room",
            ),
            WriteError::DataLimit => Self::new(ErrorCode::DataLimit, NEEDS_MEMORY),
            WriteError::TooManyDeletions => Self::new(
                ErrorCode::TooMuch,
                "too many changes at once for the memory of the machines: delete or undo in parts",
            ),
            WriteError::TooLarge => {
                Self::new(ErrorCode::TooMuch, "too large for the memory of the machines")
            }
            WriteError::UpgradeNotFinished(why) => {
                Self::new(ErrorCode::UpgradeNotFinished, format!("upgrade not finished: {why}"))
            }
            WriteError::OldLog { .. } => {
                Self::new(ErrorCode::UpgradeNotFinished, error.to_string())
            }
            WriteError::Denied(denied) => Refusal::Denied(denied).into(),
            WriteError::Mirror(urls) => {
                Self::new(ErrorCode::Mirror, format!("this is a mirror: write to {urls}"))
            }
            WriteError::Replay => Self::of_replay(),
            WriteError::OwnerOnly => Self::owner_only(),
            WriteError::Unknown => Self::new(
                ErrorCode::OutcomeUnknown,
                "outcome unknown: the write may or may not have happened",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_with_an_erased_reason_is_a_conflict() {
        assert_eq!(Problem::from(Refusal::Erased).code, ErrorCode::Conflict);
    }

    #[test]
    fn name_of_a_field_is_cut_between_characters() {
        let text = |name: &str| Problem::unknown("unknown field", name).text;
        assert_eq!(text(""), "unknown field: (no name)");
        assert_eq!(text(&"ä".repeat(64)), format!("unknown field: {}", "ä".repeat(64)));
        assert_eq!(text(&"ä".repeat(65)), format!("unknown field: {}...", "ä".repeat(64)));
    }
}
