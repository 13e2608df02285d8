//! Access control: users, roles, grants and tokens, as the log records them.
//!
//! ```text
//! {"user":{"name":"alice","change":{"add":{"password":"$argon2id$…"}}}}
//! {"role":{"name":"dev","change":{"grant":{"right":"read","ranges":["/app,/app%00","/app/,/app0"]}}}}
//! {"user":{"name":"alice","change":{"grant":"dev"}}}
//! {"token":{"id":"00000000000000f1","change":{"add":{"of":{"user":"alice"},"secret":"9f86…","ttl":3600}}}}
//! {"auth":{"enabled":true}}
//! {"by":{"user":"alice","do":{"set":{"key":"/app/a","value":"b"}}}}
//! ```
//!
//! The log holds hashes only, never a password or the secret of a token.
//!
//! Not here: permission checks (`etcd-projections`) and the verification of passwords.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Command, Ttl};
use super::format::LogFormat;
use super::key_range::KeyRange;
use super::name::{self, RoleName, UserName};
use super::numbers::TokenId;

/// The hash of a password or of a token's secret.
///
/// Since log format 10, a hash of Argon2id may be followed by a space and a hash of bcrypt of the same
/// password. That one is only for etcd, which verifies no other.
///
/// Its [`Debug`] output omits the hash.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretHash(Arc<str>);

impl SecretHash {
    /// The hash that no password or token matches.
    pub const LOCKED: &str = "*";

    /// What an export has in place of a hash. No machine logs it: a replay takes it for [`Self::LOCKED`], and counts all
    /// digests from there on as erased.
    pub const OMITTED: &str = "omitted";

    /// The first log format in which a password can have two hashes.
    pub const SECOND_HASH_FORMAT: LogFormat = LogFormat(10);

    /// Returns the hash as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns [`Self::LOCKED`].
    pub fn locked() -> Self {
        Self(Arc::from(Self::LOCKED))
    }

    /// Returns whether this is [`Self::LOCKED`].
    pub fn is_locked(&self) -> bool {
        &*self.0 == Self::LOCKED
    }

    /// Returns [`Self::OMITTED`].
    pub fn omitted() -> Self {
        Self(Arc::from(Self::OMITTED))
    }

    /// Returns whether this is [`Self::OMITTED`].
    pub fn is_omitted(&self) -> bool {
        &*self.0 == Self::OMITTED
    }

    /// Adds a hash of bcrypt to one of Argon2id. The result needs [`Self::SECOND_HASH_FORMAT`].
    pub fn with_bcrypt(&self, bcrypt: &str) -> Self {
        Self::from(format!("{} {bcrypt}", self.primary()))
    }

    /// Returns the hash that this store verifies.
    pub fn primary(&self) -> &str {
        self.both().map_or(&self.0, |(primary, _)| primary)
    }

    /// Returns the hash that etcd verifies, if there is one.
    pub fn bcrypt(&self) -> Option<&str> {
        let last = self.both().map_or(&*self.0, |(_, second)| second);
        last.starts_with("$2").then_some(last)
    }

    /// Returns both hashes, if there are two.
    pub(super) fn both(&self) -> Option<(&str, &str)> {
        self.0.split_once(' ').filter(|(primary, _)| primary.starts_with("$argon2"))
    }
}

impl From<String> for SecretHash {
    fn from(text: String) -> Self {
        Self(Arc::from(text))
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash")
    }
}

/// A kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Right {
    /// Read the current and past values, and watch.
    Read,
    /// Write and delete.
    Write,
    /// Read and write.
    ReadWrite,
}

/// The error of a text that is not a [`Right`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected read, write or readwrite")]
pub struct InvalidRight;

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::ReadWrite => "readwrite",
        })
    }
}

impl FromStr for Right {
    type Err = InvalidRight;

    fn from_str(text: &str) -> Result<Self, InvalidRight> {
        match text {
            "read" => Ok(Self::Read),
            "write" => Ok(Self::Write),
            "readwrite" => Ok(Self::ReadWrite),
            _ => Err(InvalidRight),
        }
    }
}

/// A permission on some ranges of keys, as granted to a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The permission.
    pub right: Right,
    /// The ranges of keys that it applies to.
    pub ranges: Vec<KeyRange>,
}

/// A change of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum UserChange {
    /// Create the user.
    Add {
        /// The hash of the password; absent if the user has none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        password: Option<SecretHash>,
    },
    /// Replace the password.
    Password(SecretHash),
    /// Assign a role.
    Grant(RoleName),
    /// Withdraw a role.
    Revoke(RoleName),
    /// Delete the user and its tokens.
    Remove,
}

/// A change of a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum RoleChange {
    /// Create the role.
    Add,
    /// Grant a permission on some ranges. It replaces what was granted for exactly these ranges.
    Grant(Grant),
    /// Remove all permissions that were granted for exactly these ranges.
    Revoke(Vec<KeyRange>),
    /// Delete the role, and withdraw it from all users.
    Remove,
    /// Add the built-in role `root` to the list of roles. That changes no permission. Since log format 9.
    Declare,
}

impl RoleChange {
    /// Returns the approximate encoded size, in bytes.
    pub(super) fn size(&self) -> usize {
        self.ranges().iter().map(KeyRange::encoded_size).sum()
    }

    /// Returns whether a range needs log format 9.
    pub(super) fn has_long_range(&self) -> bool {
        self.ranges().iter().any(KeyRange::is_long)
    }

    fn ranges(&self) -> &[KeyRange] {
        match self {
            Self::Add | Self::Remove | Self::Declare => &[],
            Self::Grant(grant) => &grant.ranges,
            Self::Revoke(ranges) => ranges,
        }
    }
}

/// A change of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum TokenChange {
    /// Create the token.
    Add {
        /// What the token authenticates.
        of: TokenOf,
        /// The hash of its secret.
        secret: SecretHash,
        /// The lifetime in seconds; absent if the token does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl: Option<Ttl>,
    },
    /// Revoke the token.
    Remove,
}

/// What a token authenticates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum TokenOf {
    /// This user, without a password.
    User(UserName),
    /// A new machine that joins the cluster (a join token).
    Newcomer,
}

/// A command together with the authenticated user who sent it.
///
/// Only commands that a client can send have a user: deserialization fails for the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Read")]
pub struct AuthenticatedCommand {
    /// The user. The command is rejected if the user lacks permission for it.
    pub user: UserName,
    /// The command.
    #[serde(rename = "do")]
    pub command: Box<Command>,
}

/// The unchecked JSON form.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Read {
    user: UserName,
    #[serde(rename = "do")]
    command: Box<Command>,
}

impl TryFrom<Read> for AuthenticatedCommand {
    type Error = &'static str;

    fn try_from(Read { user, command }: Read) -> Result<Self, Self::Error> {
        command.check_takes_author()?;
        Ok(Self { user, command })
    }
}

impl Command {
    /// Returns the names of users and roles in the command, without those in a command that it wraps.
    pub(super) fn names(&self) -> [Option<&str>; 2] {
        match self {
            Self::User { name, change: UserChange::Grant(role) | UserChange::Revoke(role) } => {
                [Some(name.as_str()), Some(role.as_str())]
            }
            Self::User { name, .. }
            | Self::By(AuthenticatedCommand { user: name, .. })
            | Self::Token { change: TokenChange::Add { of: TokenOf::User(name), .. }, .. } => {
                [Some(name.as_str()), None]
            }
            Self::Role { name, .. } => [Some(name.as_str()), None],
            _ => [None, None],
        }
    }

    /// Returns the oldest log format that has these names.
    pub(super) fn format_of_names(&self) -> LogFormat {
        self.names().into_iter().flatten().map(name::format_of).max().unwrap_or_default()
    }
}

impl TokenId {
    /// Returns the full text of a token, `ID.SECRET`, as clients send it.
    pub fn token(self, secret: &str) -> String {
        format!("{self}.{secret}")
    }

    /// Splits the full text of a token into id and secret; `None` if it is malformed.
    pub fn parse_token(text: &str) -> Option<(Self, &str)> {
        let (id, secret) = text.split_once('.')?;
        let is_id = id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        Some((id.parse().ok().filter(|_| is_id)?, secret))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_an_id_and_a_secret() {
        let id = TokenId(0xf1);
        assert_eq!(id.token("s3cret"), "00000000000000f1.s3cret");
        assert_eq!(TokenId::parse_token("00000000000000f1.s3cret"), Some((id, "s3cret")));
        for bad in ["", "f1.s3cret", "00000000000000f1", "0000000000000xyz.s", "+0000000000000f1.s"]
        {
            assert_eq!(TokenId::parse_token(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn debug_output_hides_secret_hashes() {
        let hash = SecretHash::from("$argon2id$v=19$canary".to_owned());
        assert_eq!(format!("{hash:?}"), "SecretHash");
    }
}
