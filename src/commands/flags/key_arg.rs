//! The flags `--exact` and `--prefix`, which decide how the key of a command is read.

use clap::Args;
use clap::error::ErrorKind;

use crate::shared::KeyName;

/// How the key of a command is read.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ExactArg {
    /// Take the key as it is written: a/b is not
    /// /a/b. Clients of etcd v3 use such keys
    #[arg(long, verbatim_doc_comment)]
    pub exact: bool,
}

impl ExactArg {
    /// Returns the name of a key; without one, that of all keys.
    pub(crate) fn name(self, key: Option<&str>) -> Result<KeyName, clap::Error> {
        let Some(key) = key else { return Ok(KeyName::all()) };
        KeyName::new(key, self.exact).map_err(|error| invalid(&error.to_string()))
    }

    /// The same for a change of a subtree. An empty key, as from an unset variable, does not mean `/`.
    pub(crate) fn name_to_change(self, key: Option<&str>) -> Result<KeyName, clap::Error> {
        if key == Some("") {
            return Err(invalid("the key is empty; name a key, / or --all"));
        }
        self.name(key)
    }
}

/// How the key of a command is read, if it may be a prefix.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct PrefixArg {
    /// Select all keys that begin with KEY, as it
    /// is written: session: finds session:123
    #[arg(long, verbatim_doc_comment)]
    pub prefix: bool,
    #[command(flatten)]
    exact: ExactArg,
}

impl PrefixArg {
    /// Returns the name of a key or a prefix; without one, that of all keys.
    pub(crate) fn name(self, key: Option<&str>) -> Result<KeyName, clap::Error> {
        match key {
            Some(key) if self.prefix => {
                KeyName::prefix(key).map_err(|error| invalid(&error.to_string()))
            }
            _ => self.exact.name(key),
        }
    }

    /// The same for a deletion. An empty prefix, as from an unset variable, does not mean all keys.
    pub(crate) fn name_to_delete(self, key: &str) -> Result<KeyName, clap::Error> {
        if self.prefix && key.is_empty() {
            return Err(invalid("the prefix is empty, and would delete all keys; name one"));
        }
        self.name(Some(key))
    }
}

fn invalid(why: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::InvalidValue, format!("{why}\n"))
}
