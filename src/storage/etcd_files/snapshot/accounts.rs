//! The users and roles of a snapshot.
//!
//! ```text
//! bucket      key           value
//! auth        authEnabled   1 or 0
//! authUsers   name          name, bcrypt hash, roles
//! authRoles   name          name, permissions
//! ```

use std::collections::BTreeMap;
use std::io::{self, Read, Seek};
use std::str::FromStr;

use etcd_base::v3_messages::{RangePermission, UserAddOptions};
use etcd_log::{
    Command, Grant, InvalidName, KeyRange, Right, RoleChange, RoleName, SecretHash, UserChange,
    UserName,
};
use etcd_projections::Access;
use prost::Message as _;

use super::page_writer::PageWriter;
use super::reader::{SnapshotReader, decode};
use crate::etcd_files::names::{AccountKind, check_name};

const SETTINGS: &str = "auth";
const USERS: &str = "authUsers";
const ROLES: &str = "authRoles";
const ENABLED: &[u8] = b"authEnabled";

/// `authpb.User`.
#[derive(prost::Message)]
struct UserRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    options: Option<UserAddOptions>,
}

/// `authpb.Role`.
#[derive(prost::Message)]
struct RoleRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<RangePermission>,
}

/// Users and roles as etcd stores them, each sorted by name.
#[derive(Default)]
pub(super) struct SnapshotAccounts {
    pub(super) is_enabled: bool,
    users: Vec<UserRecord>,
    roles: Vec<RoleRecord>,
}

impl SnapshotAccounts {
    pub(super) fn read(snapshot: &mut SnapshotReader<impl Read + Seek>) -> io::Result<Self> {
        let (mut accounts, database) = (Self::default(), &mut snapshot.database);
        database.bucket(SETTINGS, &mut |name, value| {
            accounts.is_enabled |= name == ENABLED && value == [1];
            Ok(())
        })?;
        database.bucket(USERS, &mut |_, value| decode(value).map(|it| accounts.users.push(it)))?;
        database.bucket(ROLES, &mut |_, value| decode(value).map(|it| accounts.roles.push(it)))?;
        Ok(accounts)
    }

    /// Returns the commands that create these accounts. Fails if a name is not possible here.
    pub(super) fn commands(&self) -> io::Result<Vec<Command>> {
        let mut commands = Vec::new();
        for role in &self.roles {
            let name: RoleName = name_of(AccountKind::Role, &role.name)?;
            if role.name == UserName::ROOT {
                // It has all permissions, whatever was granted.
                commands.push(Command::Role { name, change: RoleChange::Declare });
                continue;
            }
            let changes = [RoleChange::Add].into_iter().chain(role.grants().map(RoleChange::Grant));
            commands.extend(changes.map(|change| Command::Role { name: name.clone(), change }));
        }
        for user in &self.users {
            let name: UserName = name_of(AccountKind::User, &user.name)?;
            let password = match &*user.password {
                // Authentication needs a hash of `root`, if only one that no password matches.
                "" if user.name == UserName::ROOT => Some(SecretHash::locked()),
                "" => None,
                hash => Some(SecretHash::from(hash.to_owned())),
            };
            let mut changes = vec![UserChange::Add { password }];
            for role in &user.roles {
                changes.push(UserChange::Grant(name_of(AccountKind::Role, role)?));
            }
            commands.extend(
                changes.into_iter().map(|change| Command::User { name: name.clone(), change }),
            );
        }
        commands.extend(self.is_enabled.then_some(Command::Auth { enabled: true }));
        Ok(commands)
    }

    /// Returns a warning if users had passwords that the snapshot lacks.
    pub(super) fn warning(&self) -> Option<String> {
        let had_password =
            |user: &UserRecord| user.options.as_ref().is_some_and(|it| !it.no_password);
        let lost = self.users.iter().filter(|user| had_password(user) && user.password.is_empty());
        let names: Vec<_> = lost.map(|user| user.name.as_str()).collect();
        if names.is_empty() {
            return None;
        }
        let remedy = if self.is_enabled {
            "; set them with etcd user password"
        } else {
            ", and has authentication disabled: any client can read and write; set them with etcd user password, and run etcd auth enable"
        };
        Some(format!("the snapshot lacks the passwords of {}{remedy}", names.join(", ")))
    }

    /// Converts the accounts of this store. etcd verifies only hashes of bcrypt, so it accepts no password for a
    /// user without one. Authentication stays enabled even if that user is `root`.
    pub(super) fn of(access: &Access) -> Self {
        let mut users = Vec::new();
        // etcd has no permissions for clients without credentials.
        for (name, user) in access.users().filter(|(name, _)| name.as_str() != UserName::GUEST) {
            let hash = user.password.as_ref().filter(|hash| !hash.is_locked());
            let password = hash.and_then(SecretHash::bcrypt);
            let mut roles: Vec<_> = user.roles.iter().map(ToString::to_string).collect();
            if name.as_str() == UserName::ROOT {
                roles.extend((!user.has(UserName::ROOT)).then(|| UserName::ROOT.to_owned()));
                roles.sort();
            }
            users.push(UserRecord {
                name: name.to_string(),
                password: password.unwrap_or_default().to_owned(),
                roles,
                options: Some(UserAddOptions { no_password: hash.is_none() }),
            });
        }
        let role = |name: &RoleName| {
            let grants = access.role(name.as_str()).into_iter().flat_map(|role| &role.0);
            RoleRecord {
                name: name.to_string(),
                permissions: grants.map(stored_permission).collect(),
            }
        };
        let mut roles: Vec<_> = access.roles().map(role).collect();
        if access.role(UserName::ROOT).is_none()
            && users.iter().flat_map(|user| &user.roles).any(|role| role == UserName::ROOT)
        {
            roles.push(RoleRecord { name: UserName::ROOT.to_owned(), permissions: Vec::new() });
            roles.sort_by(|one, other| one.name.cmp(&other.name));
        }
        if access.is_enabled()
            && passwords_without_bcrypt(access).any(|it| it.as_str() == UserName::ROOT)
        {
            tracing::warn!(
                "root cannot log in after etcdutl has restored this snapshot: its password has no bcrypt hash; set it again with etcd user password root, and take a new snapshot"
            );
        }
        Self { is_enabled: access.is_enabled(), users, roles }
    }

    pub(super) fn write(&self, database: &mut PageWriter<'_>) -> io::Result<()> {
        database.bucket(SETTINGS, [(ENABLED.into(), vec![self.is_enabled.into()])].into_iter())?;
        let roles = self.roles.iter().map(|it| (it.name.clone().into(), it.encode_to_vec()));
        database.bucket(ROLES, roles)?;
        let users = self.users.iter().map(|it| (it.name.clone().into(), it.encode_to_vec()));
        database.bucket(USERS, users)
    }
}

/// Returns the users whose passwords would not work in etcd.
pub fn passwords_without_bcrypt(access: &Access) -> impl Iterator<Item = &UserName> {
    let lacks_it = |hash: &SecretHash| !hash.is_locked() && hash.bcrypt().is_none();
    let users =
        access.users().filter(move |(_, user)| user.password.as_ref().is_some_and(lacks_it));
    users.map(|(name, _)| name)
}

impl RoleRecord {
    /// Returns one grant for each range. etcd may have several, and unites their rights.
    fn grants(&self) -> impl Iterator<Item = Grant> {
        let mut rights = BTreeMap::new();
        for (range, right) in self.permissions.iter().filter_map(RangePermission::parse) {
            let united = rights.entry(range).or_insert(right);
            if *united != right {
                *united = Right::ReadWrite;
            }
        }
        rights.into_iter().map(|(range, right)| Grant { right, ranges: vec![range] })
    }
}

fn stored_permission((range, right): (&KeyRange, &Right)) -> RangePermission {
    let mut permission = RangePermission::new(range, *right);
    // etcd has no empty key, and refuses a permission that begins with it.
    if permission.key.is_empty() {
        permission.key.push(0);
    }
    permission
}

fn name_of<N: FromStr<Err = InvalidName>>(kind: AccountKind, name: &str) -> io::Result<N> {
    check_name(kind, name).map_err(io::Error::other)?;
    name.parse().map_err(io::Error::other)
}
