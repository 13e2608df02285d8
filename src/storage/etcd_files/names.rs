//! Which names of etcd's users and roles this store can take over.

use std::fmt;

use etcd_log::{InvalidName, RoleName, UserName};

/// What a name belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountKind {
    /// A user.
    User,
    /// A role.
    Role,
}

impl fmt::Display for AccountKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::User => "user",
            Self::Role => "role",
        })
    }
}

/// The error of a name that etcd allows, and this store does not. Its text has the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} {name:?} needs another name before the snapshot is taken: {why}")]
pub struct UnsupportedName {
    kind: AccountKind,
    name: String,
    why: String,
}

/// Checks that a user or role of etcd can keep its name here.
///
/// # Errors
///
/// If the name is too long, has a control character, or is that of the user `guest`.
pub fn check_name(kind: AccountKind, name: &str) -> Result<(), UnsupportedName> {
    let invalid: Option<InvalidName> = match kind {
        AccountKind::User => name.parse::<UserName>().err(),
        AccountKind::Role => name.parse::<RoleName>().err(),
    };
    let why = match invalid {
        Some(invalid) => invalid.to_string(),
        None if kind == AccountKind::User && name == UserName::GUEST => {
            "it stands for all clients here".to_owned()
        }
        None => return Ok(()),
    };
    Err(UnsupportedName { kind, name: name.to_owned(), why })
}
