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

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Command, Ttl};
use super::format::LogFormat;
use super::key_range::KeyRange;
use super::numbers::TokenId;

/// The error of a text that is not a valid name of a user or role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected 1 to {} letters, digits or -_.@+, starting with a letter or digit",
    UserName::MAX_CHARS
)]
pub struct InvalidName;

macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// Consists of 1 to 64 ASCII letters, digits and `-_.@+`, and starts with a letter or digit.
        /// So it is a single part of a key and needs no quotes in JSON, URLs or shells.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "Arc<str>")]
        pub struct $name(Arc<str>);

        impl $name {
            /// The maximum length, in characters.
            pub const MAX_CHARS: usize = 64;

            /// Returns the name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<Arc<str>> for $name {
            type Error = InvalidName;

            fn try_from(text: Arc<str>) -> Result<Self, InvalidName> {
                let fits = |(at, byte): (usize, u8)| {
                    byte.is_ascii_alphanumeric() || (at > 0 && b"-_.@+".contains(&byte))
                };
                let is_name = (1..=Self::MAX_CHARS).contains(&text.len())
                    && text.bytes().enumerate().all(fits);
                if is_name { Ok(Self(text)) } else { Err(InvalidName) }
            }
        }

        impl FromStr for $name {
            type Err = InvalidName;

            fn from_str(text: &str) -> Result<Self, InvalidName> {
                Self::try_from(Arc::from(text))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

name! {
    /// The name of a user.
    UserName
}

name! {
    /// The name of a role: a set of grants that several users share.
    RoleName
}

impl UserName {
    /// The superuser, who may do everything.
    pub const ROOT: &str = "root";

    /// The user whose permissions apply to requests without credentials.
    pub const GUEST: &str = "guest";

    /// Returns the superuser, [`Self::ROOT`].
    pub fn root() -> Self {
        Self(Arc::from(Self::ROOT))
    }
}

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
        match *command {
            Command::By(_) | Command::From(_) => Err("a command has one user or address"),
            Command::Sync { .. }
            | Command::Skip {}
            | Command::Upgrade { .. }
            | Command::ExtendLeases { .. }
            | Command::ShiftLeases(_)
            | Command::RestrictJoins { .. }
            | Command::OpenMetrics {}
            | Command::TakeOver(_)
            | Command::Join(_) => Err("only machines send this command"),
            _ => Ok(Self { user, command }),
        }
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
    fn names_have_safe_characters_only() {
        for good in ["a", "alice", "svc-1@host.example+x", &"x".repeat(64)] {
            assert_eq!(good.parse::<UserName>().map(|name| name.to_string()), Ok(good.to_owned()));
        }
        for bad in ["", ".", "..", "-a", "a b", "a/b", "a:b", "a,b", "é", &"x".repeat(65)] {
            assert_eq!(bad.parse::<UserName>(), Err(InvalidName), "{bad:?}");
            assert_eq!(bad.parse::<RoleName>(), Err(InvalidName), "{bad:?}");
        }
    }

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
