//! Commands: the changes that clients, operators and machines request.
//!
//! ```text
//! {"set":{"key":"/foo","value":"bar","ttl":5}}
//! {"by":{"user":"alice","do":{"delete":{"key":"/old"}}}}
//! ```
//!
//! Values may be empty since format 6. Since format 7, keys may be other texts than clean paths, and
//! numbers called revisions count the changes. Since format 9, keys and values may be any bytes.
//!
//! The JSON is part of the log format. A command never changes its meaning, so that an old log
//! always replays to the same state: another meaning needs a new command. Unknown fields are
//! rejected, never skipped.
//!
//! Not here: whether a command succeeds (`etcd-projections`).

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::access::{AuthenticatedCommand, RoleChange, SecretHash, TokenChange, UserChange};
use super::addressed::AddressedCommand;
use super::alarm::Alarm;
use super::binary::SetBytes;
use super::erase::Erase;
use super::format::LogFormat;
use super::key_path::KeyPath;
use super::key_range::KeyRange;
use super::lease::{LeaseChange, LeaseShift};
use super::member::MemberChange;
use super::mirror::MirrorStep;
use super::name::{RoleName, UserName};
use super::numbers::{ClusterId, Index, LeaseId, LogTime, NodeId, Revision, TokenId};
use super::redacted::Tested;
use super::request::IdempotentCommand;
use super::restore::{Restore, RestoreChange};
use super::revert::Revert;
use super::skip::SkipLengths;
use super::staged::{Stage, StagedRestore};
use super::take_over::TakeOver;
use super::txn::Txn;

/// The lifetime of a key or token, in whole seconds, at least 1.
pub type Ttl = NonZeroU64;

/// A requested change. It takes an [`Index`] whether it succeeds or is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum Command {
    /// Sets a key, whether it exists or not.
    #[serde(rename_all = "camelCase")]
    Set {
        /// The key.
        key: KeyPath,
        /// The new value.
        value: Arc<str>,
        /// The lifetime in seconds; absent if the key does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl: Option<Ttl>,
    },
    /// Sets a key if it does not exist (format 2).
    #[serde(rename_all = "camelCase")]
    Create {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Arc<str>,
        /// The lifetime in seconds; absent if the key does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl: Option<Ttl>,
    },
    /// Sets a key if it has the expected value.
    TestAndSet(TestAndSet),
    /// Sets a key to a binary value, as one of the three commands before does (format 9).
    SetBytes(SetBytes),
    /// Deletes a key.
    Delete {
        /// The key.
        key: KeyPath,
    },
    /// Deletes a key if it has the expected value (format 2).
    #[serde(rename_all = "camelCase")]
    TestAndDelete {
        /// The key.
        key: KeyPath,
        /// The expected value.
        prev_value: Arc<str>,
    },
    /// Deletes an empty directory.
    ///
    /// It counts as format 2, because some programs that read format 1 do not know it. Logs of
    /// format 1 may still contain it, because some programs that write format 1 used it.
    DeleteDir {
        /// The directory.
        key: KeyPath,
    },
    /// Deletes a key, or a directory with everything below it (format 6).
    DeleteTree {
        /// The key.
        key: KeyPath,
    },
    /// Moves the deadline of a key and keeps its value (format 6). This makes no event.
    #[serde(rename_all = "camelCase")]
    Refresh {
        /// The key.
        key: KeyPath,
        /// The expected value; absent if the key may have any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prev_value: Option<Arc<str>>,
        /// The new lifetime, in seconds.
        ttl: Ttl,
    },
    /// Creates a cluster, or gives an existing one a new identity. The first command of every log.
    Sync {
        /// The identity of the cluster after this command.
        cluster: ClusterId,
        /// The log format that it activates; absent for the first format.
        #[serde(default, skip_serializing_if = "LogFormat::is_first")]
        format: LogFormat,
    },
    /// Runs a client's command at most once per request id (format 3).
    As(IdempotentCommand),
    /// Applies many changes below a directory at once, to restore an earlier state (format 2).
    Restore(Restore),
    /// Keeps changes for a later [`Self::RestoreStaged`], and changes no key (format 9).
    Stage(Stage),
    /// Applies the staged changes of a directory at once (format 9).
    RestoreStaged(StagedRestore),
    /// Applies changes of any keys at once, to undo earlier ones (format 9).
    Revert(Revert),
    /// Activates a newer log format, which all members can read (format 2).
    Upgrade {
        /// The format.
        format: LogFormat,
    },
    /// Runs a command as a user, if the user has permission for it (format 4).
    By(AuthenticatedCommand),
    /// Runs a command of a client without a user, and names its address (format 6).
    From(AddressedCommand),
    /// Creates, changes or deletes a user (format 4).
    User {
        /// The user.
        name: UserName,
        /// The change.
        change: UserChange,
    },
    /// Creates, changes or deletes a role (format 4).
    Role {
        /// The role.
        name: RoleName,
        /// The change.
        change: RoleChange,
    },
    /// Creates or revokes a token (format 4).
    Token {
        /// The token.
        id: TokenId,
        /// The change.
        change: TokenChange,
    },
    /// Enables or disables authentication and access control (format 4).
    Auth {
        /// Whether to enable it.
        enabled: bool,
    },
    /// Limits the size of a subtree, or removes the limit (format 5).
    Quota {
        /// The root of the subtree.
        prefix: KeyPath,
        /// The limit for keys and values together, in bytes; absent to remove it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bytes: Option<NonZeroU64>,
    },
    /// Reads and writes several keys at once, if conditions hold (format 7).
    Txn(Txn),
    /// Makes all revisions before this one unreadable for clients of etcd v3 (format 7). The log keeps
    /// them.
    Compact {
        /// The first revision that remains readable.
        revision: Revision,
    },
    /// Creates, extends or revokes a lease (format 7).
    Lease {
        /// The lease.
        id: LeaseId,
        /// The change.
        change: LeaseChange,
        /// The time from which the lifetime counts, if it is later than that of the batch. A leader adds
        /// it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from: Option<LogTime>,
    },
    /// Gives every lease its whole lifetime again (format 7). Only leaders send it.
    ExtendLeases {
        /// The time from which the lifetimes count.
        from: LogTime,
    },
    /// Moves the deadlines of all leases (format 9). Only leaders send it.
    ShiftLeases(LeaseShift),
    /// Takes [`Command::SKIPPED`] indexes and event numbers instead of one (format 8), so that a restored
    /// cluster reuses none that the lost one has shown to its clients. Its event has the last of them.
    ///
    /// It must be the only command of its batch, and is rejected otherwise.
    Skip {},
    /// Raises or clears an alarm (format 8).
    Alarm {
        /// The alarm.
        alarm: Alarm,
        /// Whether it is raised afterwards.
        raised: bool,
    },
    /// Registers a machine, or updates its addresses.
    Join(Machine),
    /// Removes a machine from the registry.
    Leave {
        /// The machine's name.
        name: Arc<str>,
    },
    /// Adds a member before it starts, or changes its role or its peer URLs (format 9).
    Member {
        /// The member.
        node: NodeId,
        /// The change.
        change: MemberChange,
    },
    /// Repeats changes of another store at their revision, before any machine has joined (format 9).
    TakeOver(TakeOver),
    /// Removes earlier values from history (format 9).
    Erase(Box<Erase>),
    /// Limits how long replaced values are kept, or removes the limit (format 9). The leader erases them.
    Retain {
        /// The keys.
        range: KeyRange,
        /// The limit; absent to remove it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seconds: Option<u64>,
    },
    /// What an erasure leaves of a command that has compared one key (format 9).
    Tested(Tested),
    /// What an erasure leaves of a command whose refusal may depend on the values (format 9).
    Refused {},
    /// Sets whether a machine must be added before it joins, while authentication is enabled (format 10).
    /// The leader enforces that.
    RestrictJoins {
        /// Whether it must.
        enabled: bool,
    },
    /// Records that the cluster is created with the flags of etcd, whose metrics need no user (format 10).
    /// Each machine decides with its settings whether they do.
    OpenMetrics {},
    /// Records what a mirror has learnt of the etcd that it follows (format 10). Only machines send it.
    Mirror(MirrorStep),
    /// Like [`Self::Skip`], with lengths of its own (format 11), so that two restores of one backup use
    /// different numbers.
    SkipBy(SkipLengths),
}

/// The fields of [`Command::TestAndSet`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TestAndSet {
    /// The key.
    pub key: KeyPath,
    /// The expected value.
    pub prev_value: Arc<str>,
    /// The new value.
    pub value: Arc<str>,
    /// The lifetime in seconds; absent if the key does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Ttl>,
}

/// A registered machine of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Machine {
    /// The name, unique in the cluster. It is a single part of a key.
    pub name: Arc<str>,
    /// The machine's identity.
    pub node: NodeId,
    /// The URL for the other machines.
    pub peer_url: Arc<str>,
    /// The URL for clients.
    pub client_url: Arc<str>,
}

impl Machine {
    /// Returns the peer address as `host:port`.
    pub fn peer_address(&self) -> &str {
        self.peer_url.strip_prefix("http://").unwrap_or(&self.peer_url)
    }
}

impl Command {
    /// How many numbers [`Self::Skip`] takes: more than a lost cluster has used after its last backup.
    pub const SKIPPED: u64 = 1_000_000_000;

    /// The maximum number of keys and directories that a deletion or a restore changes, from format 9 on.
    /// A million keys fit with three directories each. It is part of the log format.
    pub const MAX_CHANGES: usize = 1 << 22;

    /// Returns the oldest log format that supports the command.
    pub fn format(&self) -> LogFormat {
        let of_values = if self.has_empty_value() { LogFormat(6) } else { LogFormat::FIRST };
        self.format_of_kind().max(self.format_of_keys()).max(self.format_of_names()).max(of_values)
    }

    /// Returns the oldest log format that has this kind of command, and all its parts.
    fn format_of_kind(&self) -> LogFormat {
        match self {
            Self::SetBytes(_)
            | Self::Stage(_)
            | Self::RestoreStaged(_)
            | Self::Revert(_)
            | Self::Role { change: RoleChange::Declare, .. } => LogFormat::BYTES,
            Self::User {
                change: UserChange::Add { password: Some(hash) } | UserChange::Password(hash),
                ..
            } if hash.both().is_some() => SecretHash::SECOND_HASH_FORMAT,
            Self::Txn(txn) if txn.is_large() => LogFormat(10),
            Self::Txn(txn) if txn.needs_bytes() => LogFormat::BYTES,
            Self::Restore(restore) if restore.needs_bytes() => LogFormat::BYTES,
            Self::Role { change, .. } if change.has_long_range() => LogFormat::BYTES,
            Self::Set { .. }
            | Self::TestAndSet(_)
            | Self::Delete { .. }
            | Self::Join(_)
            | Self::Leave { .. } => LogFormat::FIRST,
            // The first format has no field `format`.
            Self::Sync { format, .. } => (*format).min(LogFormat(2)),
            Self::Create { .. }
            | Self::TestAndDelete { .. }
            | Self::DeleteDir { .. }
            | Self::Restore(_)
            | Self::Upgrade { .. } => LogFormat(2),
            Self::As(asked) => asked.command.format().max(LogFormat(3)),
            Self::By(authored) => authored.command.format().max(LogFormat(4)),
            Self::User { .. } | Self::Role { .. } | Self::Token { .. } | Self::Auth { .. } => {
                LogFormat(4)
            }
            Self::Quota { .. } => LogFormat(5),
            Self::DeleteTree { .. } | Self::Refresh { .. } => LogFormat(6),
            Self::From(addressed) => addressed.command.format().max(LogFormat(6)),
            Self::Txn(_)
            | Self::Compact { .. }
            | Self::Lease { .. }
            | Self::ExtendLeases { .. } => LogFormat(7),
            Self::Skip {} | Self::Alarm { .. } => LogFormat(8),
            Self::Member { change, .. } => change.format(),
            Self::ShiftLeases(_)
            | Self::TakeOver(_)
            | Self::Erase(_)
            | Self::Retain { .. }
            | Self::Tested(_)
            | Self::Refused {} => LogFormat(9),
            Self::RestrictJoins { .. } | Self::OpenMetrics {} | Self::Mirror(_) => LogFormat(10),
            Self::SkipBy(_) => LogFormat(11),
        }
    }

    /// Returns the oldest log format that has the keys of the command.
    fn format_of_keys(&self) -> LogFormat {
        let of = |key: &KeyPath| match key {
            _ if key.is_clean() => LogFormat::FIRST,
            _ if key.is_path() => LogFormat(7),
            _ => LogFormat::BYTES,
        };
        match self {
            Self::Set { key, .. }
            | Self::Create { key, .. }
            | Self::TestAndSet(TestAndSet { key, .. })
            | Self::Delete { key }
            | Self::TestAndDelete { key, .. }
            | Self::DeleteDir { key }
            | Self::DeleteTree { key }
            | Self::Refresh { key, .. }
            | Self::Quota { prefix: key, .. } => of(key),
            Self::Restore(restore) => {
                restore.changes.iter().map(|it| of(it.key())).fold(of(&restore.key), Ord::max)
            }
            _ => LogFormat::FIRST,
        }
    }

    /// Returns whether the command sets or expects an empty value, which earlier formats do not
    /// have.
    fn has_empty_value(&self) -> bool {
        match self {
            Self::Set { value, .. } | Self::Create { value, .. } => value.is_empty(),
            Self::TestAndSet(TestAndSet { prev_value, value, .. }) => {
                value.is_empty() || prev_value.is_empty()
            }
            Self::TestAndDelete { prev_value, .. } => prev_value.is_empty(),
            Self::Restore(restore) => restore.changes.iter().any(RestoreChange::sets_empty_value),
            _ => false,
        }
    }

    /// Returns the log format that the command activates, if it does.
    pub fn puts_in_force(&self) -> Option<LogFormat> {
        match self.inner() {
            Self::Sync { format, .. } | Self::Upgrade { format } => Some(*format),
            _ => None,
        }
    }

    /// Returns the command itself, without the user or address and the request id around it.
    pub fn inner(&self) -> &Self {
        match self {
            Self::By(authored) => authored.command.inner(),
            Self::From(addressed) => addressed.command.inner(),
            Self::As(asked) => &asked.command,
            _ => self,
        }
    }

    /// Returns the user, if the command has one, and the command without the user or address.
    pub fn authored(&self) -> (Option<&UserName>, &Self) {
        match self {
            Self::By(authored) => (Some(&authored.user), &authored.command),
            Self::From(addressed) => (None, &addressed.command),
            _ => (None, self),
        }
    }

    /// Returns the index whose state the command restores, if it is a restore.
    pub fn restored(&self) -> Option<Index> {
        match self.inner() {
            Self::Restore(Restore { at, .. })
            | Self::RestoreStaged(StagedRestore { at, .. })
            | Self::Revert(Revert { at, .. }) => Some(*at),
            _ => None,
        }
    }

    /// Returns the address of the client, if the command names it.
    pub fn address(&self) -> Option<IpAddr> {
        if let Self::From(addressed) = self { Some(addressed.address) } else { None }
    }

    /// Returns a copy in which [`SecretHash::LOCKED`] replaces the hash of a password or token;
    /// `None` if the command has no such hash.
    pub fn without_secrets(&self) -> Option<Self> {
        self.secret()?;
        let mut command = self.clone();
        *command.secret_mut()? = SecretHash::locked();
        Some(command)
    }

    /// Returns the hash of the password or token that the command sets.
    pub fn secret(&self) -> Option<&SecretHash> {
        match self.inner() {
            Self::User { change: UserChange::Add { password }, .. } => password.as_ref(),
            Self::User { change: UserChange::Password(password), .. } => Some(password),
            Self::Token { change: TokenChange::Add { secret, .. }, .. } => Some(secret),
            _ => None,
        }
    }

    /// Returns that hash, for modification.
    pub fn secret_mut(&mut self) -> Option<&mut SecretHash> {
        match self.inner_mut() {
            Self::User { change: UserChange::Add { password }, .. } => password.as_mut(),
            Self::User { change: UserChange::Password(password), .. } => Some(password),
            Self::Token { change: TokenChange::Add { secret, .. }, .. } => Some(secret),
            _ => None,
        }
    }

    /// Returns the command itself, as [`Self::inner`] does, for modification.
    pub fn inner_mut(&mut self) -> &mut Self {
        match self {
            Self::By(authored) => authored.command.inner_mut(),
            Self::From(addressed) => addressed.command.inner_mut(),
            Self::As(asked) => &mut asked.command,
            _ => self,
        }
    }

    /// Returns the maximum number of keys that the command changes.
    pub fn changes(&self) -> usize {
        match self.inner() {
            Self::Restore(restore) => restore.changes.len(),
            Self::Revert(revert) => revert.changes.len(),
            Self::DeleteTree { .. } | Self::RestoreStaged(_) => Self::MAX_CHANGES,
            Self::Txn(txn) => txn.changes(),
            Self::TakeOver(taken) => taken.changes.len(),
            Self::Mirror(step) => step.change_count(),
            _ => 1,
        }
    }
}

#[cfg(test)]
#[path = "command_tests.rs"]
mod tests;
