//! What a snapshot of this store has beside its keys: accounts, tokens, quotas, retention rules, and
//! whether joins are restricted.
//!
//! ```text
//! bucket                 key        value
//! eventSourcedSettings   a number   {"command":{"quota":{"prefix":"/app","bytes":1000}}}
//!                                   {"command":{"token":{…}},"until":…}
//! ```
//!
//! The commands are those of the log, in the order in which a restore applies them. The buckets of etcd
//! (`accounts`) have as much of the same as etcd can use.
//!
//! etcd keeps a bucket that it does not know, and copies it into its own snapshots. There it is outdated,
//! and would bring back revoked passwords. So it counts only in a file that etcd has not written to.

use std::io::{self, Read, Seek};
use std::num::NonZeroU64;

use etcd_log::{
    Command, Grant, LogTime, Revision, RoleChange, TokenChange, Ttl, UserChange, UserName,
};
use etcd_projections::{Access, KeyTree, Quotas, Token};
use serde::{Deserialize, Serialize};

use super::accounts::SnapshotAccounts;
use super::page_reader::damaged;
use super::page_writer::PageWriter;
use super::reader::SnapshotReader;
use super::{COMPACTIONS, META, ORIGIN};

const BUCKET: &str = "eventSourcedSettings";

const EARLIER_RELEASE: &str = "the snapshot is of a release before 0.7.0: it has no tokens, quotas and retention rules, and may lack users and authentication; check them before clients connect";

const SECOND: u64 = 1_000_000_000;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Setting {
    command: Command,
    /// When a token expires. A lifetime in the command would begin again with each restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until: Option<LogTime>,
}

impl From<Command> for Setting {
    fn from(command: Command) -> Self {
        Self { command, until: None }
    }
}

impl Setting {
    fn parse(value: &[u8]) -> io::Result<Self> {
        use Command::{Auth, Quota, RestrictJoins, Retain, Role, Token, User};
        let setting: Self = serde_json::from_slice(value).map_err(|error| {
            io::Error::other(format!(
                "a setting is damaged, or written by a later version: {error}"
            ))
        })?;
        match setting.command {
            Auth { .. }
            | Quota { .. }
            | RestrictJoins { .. }
            | Retain { .. }
            | Role { .. }
            | Token { .. }
            | User { .. } => Ok(setting),
            _ => Err(damaged("a command among its settings is no setting")),
        }
    }

    /// Returns the command for a restore at this time; `None` for a token that has expired.
    fn into_command(mut self, now: LogTime) -> Option<Command> {
        if let Some(until) = self.until
            && let Command::Token { change: TokenChange::Add { ttl, .. }, .. } = &mut self.command
        {
            *ttl = Some(Ttl::new(until.0.saturating_sub(now.0) / SECOND)?);
        }
        Some(self.command)
    }
}

/// What is written into a snapshot beside keys and leases.
pub struct SnapshotSettings {
    accounts: SnapshotAccounts,
    /// Without them, a restore here reads the accounts.
    own: Option<OwnSettings>,
}

impl SnapshotSettings {
    /// Returns the accounts and the other settings of a state.
    pub fn of(tree: &KeyTree, access: &Access, quotas: &Quotas) -> Self {
        let own = Some(OwnSettings::of(tree, access, quotas));
        Self { accounts: SnapshotAccounts::of(access), own }
    }

    /// Returns no accounts and no settings.
    pub fn none() -> Self {
        Self { accounts: SnapshotAccounts::default(), own: Some(OwnSettings(Vec::new())) }
    }

    /// Returns the accounts that etcd reads in another snapshot.
    pub fn accounts_in(file: impl Read + Seek) -> io::Result<Self> {
        let accounts = SnapshotAccounts::read(&mut SnapshotReader::open(file)?)?;
        // A name that is not possible here must not fail a restore by etcdutl.
        let commands = accounts.commands().ok();
        let own = commands.map(|all| OwnSettings(all.into_iter().map(Setting::from).collect()));
        Ok(Self { accounts, own })
    }

    /// Returns whether etcd will require authentication.
    pub fn has_authentication(&self) -> bool {
        self.accounts.is_enabled
    }

    pub(super) fn write(&self, database: &mut PageWriter<'_>) -> io::Result<()> {
        self.accounts.write(database)?;
        self.own.as_ref().map_or(Ok(()), |own| own.write(database))
    }
}

/// The contents of the bucket.
struct OwnSettings(Vec<Setting>);

impl OwnSettings {
    fn of(tree: &KeyTree, access: &Access, quotas: &Quotas) -> Self {
        let quotas = quotas.iter().map(|quota| Command::Quota {
            prefix: quota.prefix.clone(),
            bytes: NonZeroU64::new(quota.most),
        });
        let rules = tree.retention().into_iter();
        let rules =
            rules.map(|rule| Command::Retain { range: rule.range, seconds: Some(rule.seconds) });
        let joins = tree.restricts_joins().then_some(Command::RestrictJoins { enabled: true });
        let commands = quotas.chain(rules).chain(joins).chain(roles(access)).chain(users(access));
        // Last, since the other commands have no user.
        let enable = access.is_enabled().then(|| Command::Auth { enabled: true }.into());
        Self(commands.map(Setting::from).chain(tokens(access)).chain(enable).collect())
    }

    fn write(&self, database: &mut PageWriter<'_>) -> io::Result<()> {
        let values: Vec<_> = self.0.iter().map(serde_json::to_vec).collect::<Result<_, _>>()?;
        let numbers = (0..=u64::MAX).map(|number| number.to_be_bytes().to_vec());
        database.bucket(BUCKET, numbers.zip(values))
    }
}

fn roles(access: &Access) -> impl Iterator<Item = Command> {
    access.roles().flat_map(|name| {
        let add =
            if name.as_str() == UserName::ROOT { RoleChange::Declare } else { RoleChange::Add };
        let grants = access.role(name.as_str()).into_iter().flat_map(|role| &role.0);
        let grants =
            grants.map(|(range, right)| Grant { right: *right, ranges: vec![range.clone()] });
        let changes = [add].into_iter().chain(grants.map(RoleChange::Grant));
        changes.map(|change| Command::Role { name: name.clone(), change })
    })
}

fn users(access: &Access) -> impl Iterator<Item = Command> {
    access.users().flat_map(|(name, user)| {
        let add = UserChange::Add { password: user.password.clone() };
        let changes = [add].into_iter().chain(user.roles.iter().cloned().map(UserChange::Grant));
        changes.map(|change| Command::User { name: name.clone(), change })
    })
}

fn tokens(access: &Access) -> impl Iterator<Item = Setting> {
    access.tokens().map(|(id, token)| {
        let Token { of, secret, until } = token.clone();
        let change = TokenChange::Add { of, secret, ttl: None };
        Setting { command: Command::Token { id, change }, until }
    })
}

/// The settings that a restore takes from a snapshot.
pub struct RestoredSettings {
    /// The commands that create them, after the keys.
    pub commands: Vec<Command>,
    /// What the snapshot lacks, for the operator.
    pub warnings: Vec<String>,
}

impl RestoredSettings {
    /// Reads the settings for a restore at this time.
    pub fn read(snapshot: &mut SnapshotReader<impl Read + Seek>, now: LogTime) -> io::Result<Self> {
        let is_of_etcd = is_written_by_etcd(snapshot)?;
        if is_of_etcd || snapshot.database.find_bucket(BUCKET)?.is_none() {
            let accounts = SnapshotAccounts::read(snapshot)?;
            let of_age = (!is_of_etcd).then(|| EARLIER_RELEASE.to_owned());
            let warnings = of_age.into_iter().chain(accounts.warning()).collect();
            return Ok(Self { commands: accounts.commands()?, warnings });
        }
        let mut commands = Vec::new();
        snapshot.database.bucket(BUCKET, &mut |_, value| {
            commands.extend(Setting::parse(value)?.into_command(now));
            Ok(())
        })?;
        Ok(Self { commands, warnings: Vec::new() })
    }
}

/// Returns whether the keys of a snapshot that ends at a revision are those of this store. They still are after
/// etcd's tool has restored it, but not once etcd has written another revision.
pub fn is_of_this_store(
    snapshot: &mut SnapshotReader<impl Read + Seek>,
    last: Revision,
) -> io::Result<bool> {
    let mut is_unchanged = false;
    if snapshot.database.find_bucket(ORIGIN)?.is_some() {
        snapshot.database.bucket(ORIGIN, &mut |_, revision| {
            is_unchanged = revision == last.0.to_be_bytes();
            Ok(())
        })?;
    }
    Ok(is_unchanged || !is_written_by_etcd(snapshot)?)
}

/// Returns whether etcd or one of its tools has written to a snapshot.
fn is_written_by_etcd(snapshot: &mut SnapshotReader<impl Read + Seek>) -> io::Result<bool> {
    // etcd records its Raft index there, from the restore on.
    let mut is_of_etcd = false;
    snapshot.database.bucket(META, &mut |name, _| {
        is_of_etcd |= COMPACTIONS.iter().all(|own| own.as_bytes() != name);
        Ok(())
    })?;
    Ok(is_of_etcd)
}

#[cfg(test)]
mod tests {
    use etcd_log::{SecretHash, TokenId, TokenOf};

    use super::*;

    #[test]
    fn restore_does_not_prolong_a_token() {
        let token = |ttl| {
            let change =
                TokenChange::Add { of: TokenOf::Newcomer, secret: SecretHash::locked(), ttl };
            Command::Token { id: TokenId(1), change }
        };
        let at = |seconds| LogTime(0).plus_seconds(seconds);
        let restored = |until, now| Setting { command: token(None), until }.into_command(at(now));
        assert_eq!(restored(Some(at(100)), 70), Some(token(Ttl::new(30))));
        assert_eq!(restored(Some(at(100)), 100), None);
        assert_eq!(restored(None, 100), Some(token(None)));
    }
}
