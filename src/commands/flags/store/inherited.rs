//! The variables by which a command that this program starts means the same store.
//!
//! ```text
//! etcd lock /l -d node1 -- job                 ETCD_CLI_DATA_DIR=/home/alice/node1
//! etcd lock /l -u a:1 --token-file t -- job    ETCD_CLI_URL=a:1 ETCD_CLI_TOKEN_FILE=/home/alice/t
//! etcd lock /l -u a:1 --user bob:pw -- job     ETCD_CLI_URL=a:1
//! ```
//!
//! The other variables of a connection are removed, so a password in `ETCD_CLI_USER` is not passed on either. Paths
//! are absolute, since the command may change its directory.

use std::ffi::OsString;
use std::path::{Path, absolute};
use std::process::Command;

use super::Store;
use crate::flags::connection::{FLAGS, variable_of};
use crate::flags::environment::DATA_DIR;
use crate::flags::trust_args::TrustArgs;

/// The paths that mean another file in each process.
const OWN_DESCRIPTORS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc/self"];

/// The long names of flags, with the values that their variables get.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inherited(Vec<(&'static str, OsString)>);

impl Inherited {
    /// Returns the variables for a store, and the credentials for it.
    pub(crate) fn of(store: &Store, trust: &TrustArgs) -> Self {
        let urls = match store {
            Store::Addresses(urls) => urls,
            Store::Directory(dir) => return Self(vec![(DATA_DIR, absolute_text(dir))]),
        };
        let mut values = vec![("url", urls.join(",").into())];
        for (flag, path) in [
            ("ca-file", &trust.authority),
            ("cert-file", &trust.certificate),
            ("key-file", &trust.own_key),
            ("token-file", &trust.token_file),
        ] {
            if let Some(path) = path.as_deref().filter(|path| can_be_read_again(path)) {
                values.push((flag, absolute_text(path)));
            }
        }

        // With a user alone, a command would take its input for the password.
        if let Some((user, path)) = trust.user_with_password_file()
            && can_be_read_again(path)
        {
            values.push(("user", user.into()));
            values.push(("password-file", absolute_text(path)));
        }
        Self(values)
    }

    /// Replaces the connection in the environment of a command.
    pub(crate) fn pass_to(&self, command: &mut Command) {
        for flag in FLAGS {
            command.env_remove(variable_of(flag));
        }
        for (flag, value) in &self.0 {
            command.env(variable_of(flag), value);
        }
    }
}

/// Returns whether another process finds the same contents at a path, which it does not for a pipe.
fn can_be_read_again(path: &Path) -> bool {
    path.is_file() && !OWN_DESCRIPTORS.iter().any(|own| path.starts_with(own))
}

/// Keeps symbolic links, which are replaced when a secret is rotated.
fn absolute_text(path: &Path) -> OsString {
    absolute(path).unwrap_or_else(|_| path.to_owned()).into()
}
