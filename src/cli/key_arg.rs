//! The flag `--exact`, which decides how the key of a command is read.

use clap::Args;
use clap::error::ErrorKind;

use crate::tools::KeyName;

/// How the key of a command is read.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct ExactArg {
    /// Take the key as it is written: a/b is not
    /// /a/b. Clients of etcd v3 use such keys
    #[arg(long, verbatim_doc_comment)]
    exact: bool,
}

impl ExactArg {
    /// Returns the name of a key; without one, that of all keys.
    pub(super) fn name(self, key: Option<&str>) -> Result<KeyName, clap::Error> {
        let Some(key) = key else { return Ok(KeyName::all()) };
        KeyName::new(key, self.exact).map_err(|error| invalid(&error.to_string()))
    }

    /// The same for a change of a subtree. An empty key, as from an unset variable, does not mean `/`.
    pub(super) fn name_to_change(self, key: Option<&str>) -> Result<KeyName, clap::Error> {
        if key == Some("") {
            return Err(invalid("the key is empty; name a key, / or --all"));
        }
        self.name(key)
    }
}

fn invalid(why: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::InvalidValue, format!("{why}\n"))
}
