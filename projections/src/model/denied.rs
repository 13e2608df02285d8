//! Denied access: the requested permission and the user who lacks it.

use std::fmt;

use etcd_log::{KeyPath, KeyRange, UserName};
use serde::{Deserialize, Serialize};

/// A requested permission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Permission {
    /// To read a key.
    Read(KeyPath),
    /// To read a key and all keys below it.
    ReadBelow(KeyPath),
    /// To write a key.
    Write(KeyPath),
    /// To write a key and all keys below it.
    WriteBelow(KeyPath),
    /// To read the keys of a range.
    ReadRange(KeyRange),
    /// To write the keys of a range.
    WriteRange(KeyRange),
    /// To do something that is reserved for `root`.
    Everything,
    /// To do something that requires a password or a certificate. A token is not sufficient.
    InPerson,
}

/// The error of a request whose user lacks permission for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct Denied {
    /// The user; `None` for an unauthenticated client.
    pub by: Option<UserName>,
    /// The requested permission.
    #[serde(rename = "permission")]
    pub wanted: Permission,
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.by {
            Some(user) => user.fmt(f)?,
            None => f.write_str("an unauthenticated client")?,
        }
        match &self.wanted {
            Permission::Read(key) | Permission::ReadBelow(key) => write!(f, " may not read {key}"),
            Permission::Write(key) | Permission::WriteBelow(key) => {
                write!(f, " may not write {key}")
            }
            Permission::ReadRange(range) => write!(f, " may not read the range {range}"),
            Permission::WriteRange(range) => write!(f, " may not write the range {range}"),
            Permission::Everything => f.write_str(" is not root"),
            Permission::InPerson => {
                f.write_str(" must authenticate with a password or certificate")
            }
        }
    }
}
