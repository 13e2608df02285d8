//! The similar names that an error suggests for an unknown command or flag. They are guesses by spelling, and users
//! follow them without reading the help. So none may destroy anything.

use clap::error::{ContextKind, ContextValue};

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
    "revert",
    "revoke",
    "rm",
    "rotate",
    "undo",
    "--force-new-cluster",
    "--ignore",
    "--intact-part",
    "--yes",
];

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
