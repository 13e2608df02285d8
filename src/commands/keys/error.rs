//! The reasons why a command for keys fails, and their exit statuses, by which scripts distinguish
//! them.

use std::io;

use etcd_base::tls::TlsFileError;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::printable::Printable;
use etcd_follow::{ClientError, Response, StatusCode};
use etcd_log::KeyPath;
use etcd_machine::operations::PlanId;

use crate::log::ToolError;
use crate::shared::client::{NotReached, RequestError};

/// What to do if there is no machine at the given or the default address.
const CHECK_OR_CHOOSE: &str = "check that it runs, or choose others with -u HOST:PORT";

/// The reason why a command for keys fails.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The key does not exist.
    #[error("{} does not exist; list the keys beside it with {}", Printable(.0), listing_beside(.0))]
    NotFound(KeyPath),
    /// The key does not exist at an earlier point in time.
    #[error(
        "{} does not exist at {at}; list the keys beside it with {} --at {at}",
        Printable(key),
        listing_beside(key)
    )]
    NotFoundAt {
        /// The key.
        key: KeyPath,
        /// The point in time.
        at: PointInTime,
    },
    /// The history contains no change of the key, or of a key below it.
    #[error("{} has no history: it never existed, or has not changed in the history that is kept{}", Printable(.0), slash_hint(.0))]
    NoHistory(KeyPath),
    /// Neither the present state nor the history contains the key, or a key below it.
    #[error("{} never existed in the history that is kept; nothing was undone{}", Printable(.0), slash_hint(.0))]
    NeverExisted(KeyPath),
    /// An erasure names a directory, and would leave the keys in it.
    #[error(
        "{} is or may have been a directory, so nothing was erased; for a key of that name, add --exact; for the keys in it, run etcd erase {}/ --prefix",
        Printable(.0),
        Printable(.0.escaped().trim_end_matches('/'))
    )]
    ErasesDirectory(KeyPath),
    /// An erasure names a path, but only the key as it is written has a history.
    #[error(
        "{} has no history, so nothing was erased; for the key {}, add --exact",
        Printable(path),
        Printable(literal)
    )]
    NotErased {
        /// The path.
        path: KeyPath,
        /// The key as it is written.
        literal: KeyPath,
    },
    /// A write names a path, but a read of the same name uses the key as it is written.
    #[error(
        "nothing was changed, since that name can mean two keys; write {} for the path, or use --exact {} for the key of etcd v3",
        Printable(path),
        Printable(literal)
    )]
    AmbiguousName {
        /// The path.
        path: KeyPath,
        /// The key as it is written.
        literal: KeyPath,
    },
    /// A read has left out this number of keys.
    #[error("keys with an erased value are left out: {0}")]
    ErasedValues(usize),
    /// The condition of a write does not hold.
    #[error("condition failed: {0}")]
    Condition(String),
    /// An undo has not put all keys back for good.
    #[error("not all keys are undone: {left} left alone, {overwritten} did not stay")]
    PartlyUndone {
        /// The number of keys with a conflict or a hazard.
        left: usize,
        /// The number of keys that were written again.
        overwritten: usize,
    },
    /// An undo would not make the changes of this plan.
    #[error("the plan is outdated, or was made with other arguments; nothing was changed")]
    Outdated(PlanId),
    /// The output of a plan has failed.
    #[error("cannot show the plan, so nothing was changed")]
    PlanNotShown(#[source] io::Error),
    /// The user has not agreed to a plan.
    #[error("the plan was not confirmed, so nothing was changed; in a script, add --yes")]
    NotConfirmed,
    /// Another client holds the lock.
    #[error("{} is locked by {}", Printable(key), Printable(holder))]
    Locked {
        /// The key of the lock.
        key: KeyPath,
        /// The value that the holder has written.
        holder: String,
    },
    /// The lock was lost while the command ran, so the command was ended.
    #[error("lost the lock {}: {why}; the command was ended", Printable(key))]
    LockLost {
        /// The key of the lock.
        key: KeyPath,
        /// The reason.
        why: String,
    },
    /// No machine can be reached.
    #[error(transparent)]
    NotReached(ClientError),
    /// A machine, or the source of a mirror, cannot respond.
    #[error("{0}")]
    Unavailable(String),
    /// The cluster rejected the request.
    #[error("request refused: {0}")]
    Refused(String),
    /// The response is malformed.
    #[error("cannot read the response")]
    Response(#[from] serde_json::Error),
    /// The command cannot be run.
    #[error("cannot run {}", Printable(command))]
    Command {
        /// The program.
        command: String,
        /// The error.
        source: io::Error,
    },
    /// The second process cannot be started.
    #[error("cannot start the process that ends the command if this one is killed")]
    Guard(#[source] io::Error),
    /// The second process was killed while the command ran.
    #[error(
        "the process that guards the command was killed, so the command was ended; check for processes that it has left"
    )]
    GuardKilled,
    /// Reading the history failed.
    #[error(transparent)]
    History(ToolError),
    /// The value cannot be read.
    #[error("cannot read the value from {from}")]
    Value {
        /// The file, or the standard input.
        from: String,
        /// The error.
        source: io::Error,
    },
    /// The files for TLS to the source of a mirror cannot be used.
    #[error("cannot set up TLS for --write-to")]
    Tls(#[source] TlsFileError),
    /// The plan of an undo cannot be kept.
    #[error("cannot keep the plan in a temporary file")]
    Spool(#[source] io::Error),
    /// The clients of a measurement cannot be started.
    #[error("cannot start threads")]
    Threads(#[source] io::Error),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// Returns advice for a key that may be copied from a listing, where a directory ends with a slash.
fn slash_hint(key: &KeyPath) -> &'static str {
    let is_listed = key.as_str().ends_with('/') && key.parts().next().is_some();
    if is_listed { "; for a directory, omit the last slash" } else { "" }
}

/// A command that was run has ended with this status, which is passed on without a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the command has ended with status {0}")]
pub(crate) struct CommandStatus(pub u8);

impl CommandStatus {
    /// Returns the status as an error, unless it is 0.
    ///
    /// # Errors
    ///
    /// If the status is not 0.
    pub(crate) fn check(status: u8) -> Result<(), Box<dyn std::error::Error>> {
        if status == 0 { Ok(()) } else { Err(Self(status).into()) }
    }
}

impl KeyError {
    /// Returns the exit status. The help texts and `docs/reference/output.md` list them.
    pub fn status(&self) -> u8 {
        match self {
            Self::NotFound(_)
            | Self::NotFoundAt { .. }
            | Self::AmbiguousName { .. }
            | Self::NoHistory(_)
            | Self::NotErased { .. }
            | Self::ErasesDirectory(_)
            | Self::NeverExisted(_) => 4,
            Self::Condition(_)
            | Self::Outdated(_)
            | Self::PartlyUndone { .. }
            | Self::Locked { .. } => 5,
            Self::Tls(_) => 2,
            Self::NotReached(_) | Self::Unavailable(_) => 6,
            Self::LockLost { .. } => 7,
            // As in shells.
            Self::Command { source, .. } if source.kind() == io::ErrorKind::NotFound => 127,
            Self::Command { .. } => 126,
            _ => 1,
        }
    }

    /// Returns whether another machine may succeed, or the same one later.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::NotReached(_) | Self::Unavailable(_))
    }

    /// Returns the error for a response other than success.
    pub(super) fn of_response(response: &Response, key: &KeyPath) -> Self {
        let text = response.message();
        match response.code() {
            "key-not-found" => Self::NotFound(key.clone()),
            "key-exists" => Self::Condition(format!("{} exists", Printable(key))),
            "test-failed" => Self::Condition(format!("{} has another value", Printable(key))),
            _ => Self::of_status(&response.url, response.status, &text),
        }
    }

    fn of_status(url: &str, status: StatusCode, text: &str) -> Self {
        match status.as_u16() {
            408 | 429 | 503 | 504 => {
                Self::Unavailable(format!("{url} cannot respond: {text}; try again later"))
            }
            401 => Self::Refused(format!("{text}; use --user or --token-file")),
            _ => Self::Refused(text.to_owned()),
        }
    }

    /// Returns the error of a request for a key.
    pub(super) fn of_client(error: ClientError, key: &KeyPath) -> Self {
        match error {
            ClientError::Refused { status: StatusCode::NOT_FOUND, .. } => {
                Self::NotFound(key.clone())
            }
            error => error.into(),
        }
    }
}

impl From<ClientError> for KeyError {
    fn from(error: ClientError) -> Self {
        RequestError::from(error).into()
    }
}

impl From<RequestError> for KeyError {
    fn from(error: RequestError) -> Self {
        let text = ErrorChain(&error).to_string();
        let RequestError::Client(error) = error else { return Self::Unavailable(text) };
        match error {
            ClientError::Refused { url, status, message } => {
                Self::of_status(&url, status, &message)
            }
            // The error of an admin socket says how to start its machine.
            ClientError::Unreachable { ref url, .. } if url.starts_with("unix:") => {
                Self::NotReached(error)
            }
            ClientError::Unreachable { url, source } => {
                let advised = format!("{}; {CHECK_OR_CHOOSE}", ErrorChain(&*source));
                Self::NotReached(ClientError::Unreachable {
                    url,
                    source: NotReached(advised.into()).into(),
                })
            }
            ClientError::OutcomeUnknown { .. } => {
                Self::Unavailable(format!("{text}; read the key to find out"))
            }
            _ => Self::Unavailable(text),
        }
    }
}

impl From<ToolError> for KeyError {
    fn from(error: ToolError) -> Self {
        match error {
            ToolError::Client(error) => error.into(),
            ToolError::Output(error) => error.into(),
            error => Self::History(error),
        }
    }
}

/// Returns the command that lists the directory of a key.
fn listing_beside(key: &KeyPath) -> String {
    match key.parent() {
        Some(parent) if parent.is_clean() => format!("etcd list {}", Printable(parent)),
        Some(parent) => format!("etcd list --exact {}", Printable(parent)),
        None => "etcd list".to_owned(),
    }
}
