//! Actions: the kinds of commands, and expiry.

use std::fmt;
use std::str::FromStr;

use etcd_log::{Command, TestedChange};
use etcd_projections::{TreeChange, TreeEvent, unknown_variant};

/// The action of a command or an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Set,
    Create,
    TestAndSet,
    Delete,
    DeleteDir,
    DeleteTree,
    TestAndDelete,
    Refresh,
    Restore,
    Txn,
    Compact,
    Lease,
    ExtendLeases,
    ShiftLeases,
    Expire,
    Sync,
    Join,
    Leave,
    Member,
    Upgrade,
    User,
    Role,
    Token,
    Auth,
    Quota,
    Alarm,
    Skip,
    TakeOver,
    Erase,
    Retain,
    Refused,
    RestrictJoins,
    OpenMetrics,
    Mirror,
}

const NAMES: [(Action, &str); 34] = [
    (Action::Set, "set"),
    (Action::Create, "create"),
    (Action::TestAndSet, "testAndSet"),
    (Action::Delete, "delete"),
    (Action::DeleteDir, "deleteDir"),
    (Action::DeleteTree, "deleteTree"),
    (Action::TestAndDelete, "testAndDelete"),
    (Action::Refresh, "refresh"),
    (Action::Restore, "restore"),
    (Action::Txn, "txn"),
    (Action::Compact, "compact"),
    (Action::Lease, "lease"),
    (Action::ExtendLeases, "extendLeases"),
    (Action::ShiftLeases, "shiftLeases"),
    (Action::Expire, "expire"),
    (Action::Sync, "sync"),
    (Action::Join, "join"),
    (Action::Leave, "leave"),
    (Action::Member, "member"),
    (Action::Upgrade, "upgrade"),
    (Action::User, "user"),
    (Action::Role, "role"),
    (Action::Token, "token"),
    (Action::Auth, "auth"),
    (Action::Quota, "quota"),
    (Action::Alarm, "alarm"),
    (Action::Skip, "skip"),
    (Action::TakeOver, "takeOver"),
    (Action::Erase, "erase"),
    (Action::Retain, "retain"),
    (Action::Refused, "refused"),
    (Action::RestrictJoins, "restrictJoins"),
    (Action::OpenMetrics, "openMetrics"),
    (Action::Mirror, "mirror"),
];

impl Action {
    /// Returns the action of a command.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn of_command(command: &Command) -> Self {
        match command {
            Command::Set { .. } => Self::Set,
            Command::Create { .. } => Self::Create,
            Command::TestAndSet(_) => Self::TestAndSet,
            Command::SetBytes(set) => Self::of_command(&set.to_text()),
            Command::Delete { .. } => Self::Delete,
            Command::DeleteDir { .. } => Self::DeleteDir,
            Command::DeleteTree { .. } => Self::DeleteTree,
            Command::TestAndDelete { .. } => Self::TestAndDelete,
            Command::Refresh { .. } => Self::Refresh,
            Command::Restore(_)
            | Command::Stage(_)
            | Command::RestoreStaged(_)
            | Command::Revert(_) => Self::Restore,
            Command::Txn(_) => Self::Txn,
            Command::TakeOver(_) => Self::TakeOver,
            Command::Compact { .. } => Self::Compact,
            Command::Lease { .. } => Self::Lease,
            Command::ExtendLeases { .. } => Self::ExtendLeases,
            Command::ShiftLeases(_) => Self::ShiftLeases,
            Command::Sync { .. } => Self::Sync,
            Command::Join(_) => Self::Join,
            Command::Leave { .. } => Self::Leave,
            Command::Member { .. } => Self::Member,
            Command::RestrictJoins { .. } => Self::RestrictJoins,
            Command::OpenMetrics {} => Self::OpenMetrics,
            Command::Mirror(_) => Self::Mirror,
            Command::Upgrade { .. } => Self::Upgrade,
            Command::User { .. } => Self::User,
            Command::Role { .. } => Self::Role,
            Command::Token { .. } => Self::Token,
            Command::Auth { .. } => Self::Auth,
            Command::Quota { .. } => Self::Quota,
            Command::Alarm { .. } => Self::Alarm,
            Command::Erase(_) => Self::Erase,
            Command::Retain { .. } => Self::Retain,
            Command::Refused {} => Self::Refused,
            Command::Tested(tested) => match tested.then {
                TestedChange::Set(..) => Self::TestAndSet,
                TestedChange::Delete => Self::TestAndDelete,
                TestedChange::Refresh(_) => Self::Refresh,
            },
            Command::Skip {} | Command::SkipBy(_) => Self::Skip,
            Command::As(asked) => Self::of_command(&asked.command),
            Command::By(authored) => Self::of_command(&authored.command),
            Command::From(addressed) => Self::of_command(&addressed.command),
            _ => unknown_variant(command),
        }
    }

    /// Returns the action of an event whose command is unknown: set, delete or expire.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn of_event(event: &TreeEvent) -> Self {
        match &event.change {
            TreeChange::Set { .. } => Self::Set,
            TreeChange::Delete { .. } | TreeChange::DeleteDir => Self::Delete,
            TreeChange::Expire { .. } => Self::Expire,
            TreeChange::Refresh { .. } => Self::Refresh,
            change => unknown_variant(change),
        }
    }

    /// Returns the name of the action.
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(action, _)| *action == self).map_or("", |(_, name)| name)
    }

    /// Returns whether this action can be recognised from an event alone.
    pub fn is_of_events(self) -> bool {
        matches!(self, Self::Set | Self::Delete | Self::Expire)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Action {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = NAMES.iter().find(|(_, name)| name.eq_ignore_ascii_case(text));
        found.map(|(action, _)| *action).ok_or_else(|| {
            let names = NAMES.map(|(_, name)| name);
            format!("expected one of {}", names.join(", "))
        })
    }
}
