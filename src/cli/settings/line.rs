//! The settings on a command line.
//!
//! The flags of etcd are read as in Go: with one dash or two, and a switch with or without a value. This program's
//! own flags stay on the line as they are, for clap.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::{Arg, Command};

use super::table::{Fate, Kind, rule};
use super::{MergedSettings, Setting, SettingError, Source, flag};

/// Returns the settings. All words but the flags of etcd are added to the merged line.
pub(super) fn read(
    command: &Command,
    line: Vec<OsString>,
    merged: &mut MergedSettings,
) -> Vec<Setting> {
    let (mut words, mut settings) = (line.into_iter().peekable(), Vec::new());
    merged.line.extend(words.next());
    while let Some(word) = words.next().filter(|it| it != "--" || words.peek().is_some()) {
        let Some((written, value)) = split(&word) else {
            merged.line.push(word);
            continue;
        };
        let (name, value) = (written.trim_start_matches('-'), value.map(OsStr::to_owned));
        // This flag of ours may have one dash, too.
        let name =
            if written == "-watch-progress" { "watch-progress-notify-interval" } else { name };
        if let Some(rule) = rule(name) {
            let value = value.or_else(|| match rule.kind {
                Kind::Switch => Some("true".into()),
                Kind::Place => {
                    words.next_if(|next| next == "-" || !next.as_bytes().starts_with(b"-"))
                }
                _ => words.next(),
            });
            if value.is_some() || rule.fate != Fate::Followed {
                settings.push(Setting::new(Source::Line, name, value.unwrap_or_default(), written));
                continue;
            }
        } else if written.starts_with("--") {
            let has_value = flag(command, name)
                .is_some_and(|it| it.get_action().takes_values() && !it.is_require_equals_set());
            let value = value.or_else(|| words.peek().filter(|_| has_value).cloned());
            settings.push(Setting::new(Source::Own, name, value.unwrap_or_default(), written));
        } else if (value.is_some() && name.contains('-'))
            || name.starts_with("initial-")
            || flag(command, name).is_some()
        {
            // `-disk-reserve=1MiB` would mean `-d isk-reserve=1MiB`, and `-initial-cluser` would mean `-i -n itial-cluser`.
            merged.errors.push(SettingError(format!(
                "{written} has one dash, but long flags need two; see etcd --help-all"
            )));
            continue;
        } else {
            settings.extend(
                short_flags(command, name).map(|it| Setting::new(Source::Own, it, "", written)),
            );
        }
        merged.line.push(word);
    }
    settings
}

/// Splits a flag into its name, with the dashes, and its value.
fn split(word: &OsStr) -> Option<(&str, Option<&OsStr>)> {
    let mut parts = word.as_bytes().splitn(2, |byte| *byte == b'=');
    let name = str::from_utf8(parts.next()?).ok().filter(|name| name.starts_with('-'))?;
    Some((name, parts.next().map(OsStr::from_bytes)))
}

/// Returns the long names of combined short flags. After one with a value, the rest of the word is that value.
fn short_flags<'c>(command: &'c Command, letters: &str) -> impl Iterator<Item = &'c str> {
    let flags = letters
        .chars()
        .map_while(|it| command.get_arguments().find(|flag| flag.get_short() == Some(it)));
    itertools::Itertools::take_while_inclusive(flags, |flag| !flag.get_action().takes_values())
        .filter_map(Arg::get_long)
}
