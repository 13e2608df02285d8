//! The similar names that an error suggests for an unknown command or flag. They are guesses by spelling, and users
//! follow them without reading the help. So none may destroy anything.
//!
//! A command that is typed without its group gets its full name. For a destructive one, the error points to the help:
//!
//! ```text
//! $ etcd replay log.jsonl
//! error: replay is a subcommand; run etcd log replay
//! $ etcd disable
//! error: disable is a subcommand; see etcd auth disable --help
//! ```

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::etcdctl::foreign_flags::without_global_flags;

/// The commands and flags that delete or overwrite data, or change who has access, with their aliases.
const DESTRUCTIVE: &[&str] = &[
    "del",
    "delete",
    "disable",
    "drop-damaged",
    "erase",
    "recover",
    "remove",
    "restore",
    "retain",
    "revoke",
    "rm",
    "rotate",
    "undo",
    "--force-new-cluster",
    "--ignore",
    "--intact-part",
    "--yes",
];

/// Refuses a line that runs a subcommand without its group, or asks for its help, with the full names.
pub(super) fn refuse_without_group(
    program: &Command,
    line: &[OsString],
) -> Result<(), clap::Error> {
    let words = without_global_flags(line);
    let first = words.iter().find(|word| **word != "help");
    let Some(name) = first.and_then(|word| word.to_str()) else { return Ok(()) };
    if program.find_subcommand(name).is_some() {
        return Ok(());
    }

    let (verb, flag) = if DESTRUCTIVE.contains(&name) { ("see", " --help") } else { ("run", "") };
    let mut meant = Vec::new();
    for group in program.get_subcommands() {
        if group.find_subcommand(name).is_some() {
            meant.push(format!("{} {} {name}{flag}", program.get_name(), group.get_name()));
        }
    }
    if meant.is_empty() {
        return Ok(());
    }
    let text = format!("{name} is a subcommand; {verb} {}\n", meant.join(", or "));
    Err(clap::Error::raw(ErrorKind::InvalidSubcommand, text))
}

/// Removes the destructive suggestions from an error.
pub(super) fn harmless(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg] {
        let mut names = match error.remove(kind) {
            Some(ContextValue::String(name)) => vec![name],
            Some(ContextValue::Strings(names)) => names,
            _ => continue,
        };
        names.retain(|name| !DESTRUCTIVE.contains(&name.as_str()));
        if names.is_empty() {
            // The usage line would name the suggested flag too.
            error.remove(ContextKind::Usage);
        } else {
            error.insert(kind, ContextValue::Strings(names));
        }
    }
    error
}
