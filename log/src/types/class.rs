//! The class of each command: who sends it, and what it changes.
//!
//! Rules that treat many commands alike ask for the class, so a new command needs one line here instead of one in
//! each of them. Validation, permissions and mirrors depend on it, so it is part of the log format.
//!
//! Not here: what depends on the fields of a command, such as its size, its values and its format.

use super::binary::SetBytes;
use super::command::{Command, TestAndSet};
use super::key_path::KeyPath;
use super::redacted::Tested;

/// Who sends a command, and what it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommandClass<'c> {
    /// Who sends it.
    pub sender: Sender,
    /// What it changes.
    pub subject: Subject<'c>,
    /// Whether [`Command::As`] may wrap it.
    pub takes_request_id: bool,
}

/// Who sends a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sender {
    /// A client with permission for the keys.
    Client,
    /// A client with all permissions. Any user may change their own password and tokens.
    Admin,
    /// The leader, on its own or after it has validated the request of such a client.
    LeaderOrAdmin,
    /// The leader on its own, or a tool that creates a log.
    Leader,
    /// The machine that follows the source of a mirror.
    Mirror,
}

/// What a command changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Subject<'c> {
    /// One key, or one directory.
    Key(&'c KeyPath),
    /// Any number of keys, now or with a later command.
    Keys,
    /// Leases. A revocation also deletes keys.
    Leases,
    /// At most the keys of the system: accounts, members and settings.
    System,
}

impl Sender {
    /// Returns whether a client can be behind the command, so that it may name a user or an address.
    pub fn may_be_client(self) -> bool {
        match self {
            Self::Client | Self::Admin | Self::LeaderOrAdmin => true,
            Self::Leader | Self::Mirror => false,
        }
    }

    /// Returns whether the leader accepts the command from another machine.
    pub fn may_forward(self) -> bool {
        match self {
            Self::Client | Self::Admin | Self::Mirror => true,
            Self::LeaderOrAdmin | Self::Leader => false,
        }
    }
}

impl<'c> CommandClass<'c> {
    fn new(sender: Sender, subject: Subject<'c>) -> Self {
        Self { sender, subject, takes_request_id: false }
    }

    fn with_request_id(self) -> Self {
        Self { takes_request_id: true, ..self }
    }
}

impl Command {
    /// Returns the class. A command that wraps another one has the sender and the subject of that.
    pub fn class(&self) -> CommandClass<'_> {
        let class = CommandClass::new;
        match self {
            Self::Set { key, .. }
            | Self::Create { key, .. }
            | Self::TestAndSet(TestAndSet { key, .. })
            | Self::SetBytes(SetBytes { key, .. })
            | Self::Delete { key }
            | Self::TestAndDelete { key, .. }
            | Self::DeleteDir { key }
            | Self::DeleteTree { key }
            | Self::Refresh { key, .. }
            | Self::Tested(Tested { key, .. }) => {
                class(Sender::Client, Subject::Key(key)).with_request_id()
            }
            Self::Txn(_) => class(Sender::Client, Subject::Keys),
            Self::Lease { .. } => class(Sender::Client, Subject::Leases),
            Self::Refused {} => class(Sender::Client, Subject::System).with_request_id(),

            Self::Restore(_) | Self::RestoreStaged(_) | Self::Revert(_) => {
                class(Sender::Admin, Subject::Keys).with_request_id()
            }
            Self::Stage(_) => class(Sender::Admin, Subject::Keys),
            Self::User { .. }
            | Self::Role { .. }
            | Self::Token { .. }
            | Self::Auth { .. }
            | Self::Quota { .. }
            | Self::Compact { .. }
            | Self::Alarm { .. }
            | Self::Erase(_)
            | Self::Retain { .. } => class(Sender::Admin, Subject::System),

            Self::Leave { .. } | Self::Member { .. } => {
                class(Sender::LeaderOrAdmin, Subject::System)
            }

            Self::TakeOver(_) => class(Sender::Leader, Subject::Keys),
            Self::ExtendLeases { .. } | Self::ShiftLeases(_) => {
                class(Sender::Leader, Subject::Leases)
            }
            Self::Sync { .. }
            | Self::Upgrade { .. }
            | Self::Skip {}
            | Self::SkipBy(_)
            | Self::Join(_)
            | Self::RestrictJoins { .. }
            | Self::OpenMetrics {} => class(Sender::Leader, Subject::System),

            Self::Mirror(_) => class(Sender::Mirror, Subject::Keys),

            Self::As(_) | Self::By(_) | Self::From(_) => {
                let inner = self.inner().class();
                class(inner.sender, inner.subject)
            }
        }
    }

    /// Checks that [`Self::By`] or [`Self::From`] may wrap the command.
    pub(super) fn check_takes_author(&self) -> Result<(), &'static str> {
        if matches!(self, Self::By(_) | Self::From(_)) {
            return Err("a command has one user or address");
        }
        if !self.class().sender.may_be_client() {
            return Err("only machines send this command");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn class_decides_what_may_wrap_a_command() {
        let with_user = |json: &str| format!(r#"{{"by":{{"user":"alice","do":{json}}}}}"#);
        let with_address = |json: &str| format!(r#"{{"from":{{"address":"::1","do":{json}}}}}"#);
        let with_id = |json: &str| {
            format!(r#"{{"as":{{"id":"a","hash":"0123456789abcdef","since":1,"do":{json}}}}}"#)
        };
        let is_valid = |json: &str| serde_json::from_str::<Command>(json).is_ok();

        let delete = r#"{"delete":{"key":"/a"}}"#;
        for (json, takes_author, takes_id) in [
            (delete, true, true),
            (r#"{"refused":{}}"#, true, true),
            (r#"{"auth":{"enabled":true}}"#, true, false),
            (r#"{"leave":{"name":"a"}}"#, true, false),
            (r#"{"openMetrics":{}}"#, false, false),
            (&with_id(delete), true, false),
            (&with_user(delete), false, false),
            (&with_address(delete), false, false),
        ] {
            assert!(is_valid(json), "{json}");
            assert_eq!(is_valid(&with_user(json)), takes_author, "{json}");
            assert_eq!(is_valid(&with_address(json)), takes_author, "{json}");
            assert_eq!(is_valid(&with_id(json)), takes_id, "{json}");
        }
    }
}
