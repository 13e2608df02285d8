//! `~` in paths. A shell replaces it only at the start of a word: not in `--data-dir=~/data`, in a
//! configuration file, or in the environment of a service.
//!
//! | path | means |
//! |---|---|
//! | `~/data`, `$HOME/data`, `${HOME}/data` | `data` in the home directory |
//! | the same, if `./~/data` holds something | an error that names the move: releases up to 0.5.4 have stored data there |
//! | `~alice/data` | `./~alice/data` if that holds something, and otherwise an error |
//!
//! This applies to every argument whose type is a path or the place of a backup, in all commands.

use std::any::TypeId;
use std::fs;
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::{Arg, Command};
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
    #[error(
        "{} has data, which a release up to 0.5.4 may have written; move it to {} while no machine uses it, or write its full path",
        literal.display(),
        meant.display()
    )]
    Misplaced { literal: PathBuf, meant: PathBuf },
}

/// Makes a command and its subcommands resolve their paths.
pub(crate) fn install(command: Command) -> Command {
    command.mut_args(install_in).mut_subcommands(install)
}

/// Returns the path that the user means.
pub(crate) fn resolve(path: PathBuf) -> Result<PathBuf, HomeError> {
    let Some(first) = path.iter().next() else { return Ok(path) };
    let is_home = HOME.iter().any(|home| first == *home);
    if !is_home && !first.as_encoded_bytes().starts_with(b"~") {
        return Ok(path);
    }
    let literal = Path::new(".").join(&path);
    if !is_home {
        return if holds_data(&literal) { Ok(literal) } else { Err(HomeError::OtherUser) };
    }

    let home = std::env::home_dir().filter(|home| home.is_absolute());
    let meant = home.ok_or(HomeError::Unknown)?.iter().chain(path.iter().skip(1)).collect();
    if holds_data(&literal) {
        return Err(HomeError::Misplaced { literal, meant });
    }
    Ok(meant)
}

fn install_in(flag: Arg) -> Arg {
    let parsed = flag.get_value_parser().type_id();
    if parsed == TypeId::of::<PathBuf>() {
        flag.value_parser(PathBufValueParser::new().try_map(resolve))
    } else if parsed == TypeId::of::<BackupUrl>() {
        flag.value_parser(resolve_backup)
    } else {
        flag
    }
}

fn resolve_backup(text: &str) -> Result<BackupUrl, String> {
    let url = text.parse::<BackupUrl>().map_err(|error| error.to_string())?;
    if url != BackupUrl::Folder(text.into()) {
        return Ok(url);
    }
    resolve(text.into()).map(BackupUrl::Folder).map_err(|error| error.to_string())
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
        let resolve = |path: &str| resolve(path.into());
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
