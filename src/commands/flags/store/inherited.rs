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

/// The variables of etcdctl that may have a password.
const ETCDCTL_LOGIN: [&str; 2] = ["ETCDCTL_USER", "ETCDCTL_PASSWORD"];

/// The connection that a started command gets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inherited {
    /// The long names of flags, with the values that their variables get.
    values: Vec<(&'static str, OsString)>,
    /// Whether this command has logged in with the variables of etcdctl.
    uses_etcdctl_login: bool,
}

impl Inherited {
    /// Returns the variables for a store, and the credentials for it.
    pub(crate) fn of(store: &Store, trust: &TrustArgs) -> Self {
        let uses_etcdctl_login = trust.etcdctl_env;
        let urls = match store {
            Store::Addresses(urls) => urls,
            Store::Directory(dir) => {
                return Self { values: vec![(DATA_DIR, absolute_text(dir))], uses_etcdctl_login };
            }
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
        Self { values, uses_etcdctl_login }
    }

    /// Replaces the connection in the environment of a command.
    pub(crate) fn pass_to(&self, command: &mut Command) {
        for flag in FLAGS {
            command.env_remove(variable_of(flag));
        }
        if self.uses_etcdctl_login {
            for variable in ETCDCTL_LOGIN {
                command.env_remove(variable);
            }
        }
        for (flag, value) in &self.values {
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
