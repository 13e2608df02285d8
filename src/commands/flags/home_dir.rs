//! `~` in paths. A shell replaces it only at the start of a word: not in `--data-dir=~/data`, in a
//! configuration file, or in the environment of a service.
//!
//! | path | means |
//! |---|---|
//! | `~/data`, `$HOME/data`, `${HOME}/data` | `data` in the home directory |
//! | the same, if `./~/data` holds something | `./~/data`, with a warning: versions up to 0.5.4 wrote there |
//! | `~alice/data` | `./~alice/data` if that holds something, and otherwise an error |
//!
//! This applies to every argument whose type is a path or the place of a backup, in all commands.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::{Arg, Command};
use etcd_base::util::lock::lock;
use etcd_storage::backup::BackupUrl;

/// The first parts of a path that stand for the home directory.
const HOME: [&str; 3] = ["~", "$HOME", "${HOME}"];

/// The reason why a path cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HomeError {
    #[error("the home directory is unknown; set HOME, or write the full path")]
    Unknown,
    #[error("~USER is not supported; write the full path, or begin with ./ for a name with ~")]
    OtherUser,
}

/// Resolves the paths of a command line, and collects the warnings. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct PathResolver {
    warnings: Arc<Mutex<BTreeSet<String>>>,
}

impl PathResolver {
    /// Makes a command and its subcommands resolve their paths.
    pub(crate) fn install(&self, command: Command) -> Command {
        command.mut_args(|flag| self.install_in(flag)).mut_subcommands(|below| self.install(below))
    }

    /// Returns the warnings about the paths so far.
    pub(crate) fn warnings(&self) -> Vec<String> {
        lock(&self.warnings).iter().cloned().collect()
    }

    /// Returns the path that the user means.
    pub(crate) fn resolve(&self, path: PathBuf) -> Result<PathBuf, HomeError> {
        let Some(first) = path.iter().next() else { return Ok(path) };
        let is_home = HOME.iter().any(|home| first == *home);
        if !is_home && !first.as_encoded_bytes().starts_with(b"~") {
            return Ok(path);
        }
        let literal = Path::new(".").join(&path);
        if !is_home {
            return if holds_data(&literal) { Ok(literal) } else { Err(HomeError::OtherUser) };
        }
        if holds_data(&literal) {
            lock(&self.warnings).insert(format!(
                "using {}, which exists, instead of {} in the home directory; move it there while no machine uses it, or write its full path",
                literal.display(),
                path.display()
            ));
            return Ok(literal);
        }
        let home = std::env::home_dir().filter(|home| home.is_absolute());
        Ok(home.ok_or(HomeError::Unknown)?.iter().chain(path.iter().skip(1)).collect())
    }

    fn install_in(&self, flag: Arg) -> Arg {
        let (parsed, resolver) = (flag.get_value_parser().type_id(), self.clone());
        if parsed == TypeId::of::<PathBuf>() {
            flag.value_parser(PathBufValueParser::new().try_map(move |path| resolver.resolve(path)))
        } else if parsed == TypeId::of::<BackupUrl>() {
            flag.value_parser(move |text: &str| resolver.resolve_backup(text))
        } else {
            flag
        }
    }

    fn resolve_backup(&self, text: &str) -> Result<BackupUrl, String> {
        let url = text.parse::<BackupUrl>().map_err(|error| error.to_string())?;
        if url != BackupUrl::Folder(text.into()) {
            return Ok(url);
        }
        self.resolve(text.into()).map(BackupUrl::Folder).map_err(|error| error.to_string())
    }
}

/// Returns whether a path is a file, or a directory that is not known to be empty.
fn holds_data(path: &Path) -> bool {
    fs::read_dir(path).map_or_else(|_| path.exists(), |mut entries| entries.next().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_part_of_a_path_is_replaced() {
        let resolve = |path: &str| PathResolver::default().resolve(path.into());
        let home = std::env::home_dir().unwrap();
        assert_eq!(resolve("~").unwrap(), home);
        for path in ["~/a/~", "~//a/~", "$HOME/a/~", "${HOME}/a/~"] {
            assert_eq!(resolve(path).unwrap(), home.join("a/~"), "{path}");
        }
        for path in ["./~/a", "/~/a", "a~", "-", "$HOMES/a"] {
            assert_eq!(resolve(path).unwrap(), Path::new(path));
        }
        assert!(matches!(resolve("~alice/a"), Err(HomeError::OtherUser)));
    }
}
