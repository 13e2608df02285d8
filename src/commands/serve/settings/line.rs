//! The settings on a command line.
//!
//! The flags of etcd are read as in Go: with one dash or two, and a switch with or without a value. This program's
//! own flags stay on the line as they are, for clap.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::Command;

use super::table::{Fate, Kind, Rule, rule};
use super::{MergedSettings, Setting, SettingError, SettingSource, flag};
use crate::flags::scanner::{Flag, Scanner, split_flag};

/// Returns the settings. All words but the flags of etcd are added to the merged line.
pub(super) fn read(
    command: &Command,
    line: &[OsString],
    merged: &mut MergedSettings,
) -> Vec<Setting> {
    let mut settings = Vec::new();
    let mut scanner = Scanner::new(command, line);
    merged.line.extend(line.first().cloned());
    while let Some(word) = scanner.rest().first() {
        // The flags that are added to the line must not follow it.
        if word == "--" && scanner.rest().len() == 1 {
            break;
        }

        let (written, attached) = split_flag(word).unwrap_or_default();
        if let Some(rule) = rule_of(written) {
            scanner.take_word();
            let value = attached.or_else(|| take_value(&mut scanner, rule.kind));
            if value.is_none() && rule.fate == Fate::Followed {
                // clap reports the missing value.
                merged.line.push(word.clone());
            } else {
                let value = value.unwrap_or_default();
                settings.push(Setting::new(SettingSource::Line, rule.name, value, written));
            }
        } else if lacks_a_dash(command, written, attached.is_some()) {
            scanner.take_word();
            merged.errors.push(SettingError(format!(
                "{written} has one dash, but long flags need two; see etcd --help-all"
            )));
        } else if let Some(argument) = scanner.next() {
            settings.extend(argument.flags().iter().filter_map(own_setting));
            merged.line.extend_from_slice(argument.words);
        }
    }
    settings
}

/// Returns the rule for a flag of etcd, which is written with its dashes.
fn rule_of(written: &str) -> Option<Rule> {
    // This flag of ours may have one dash, too.
    if written == "-watch-progress" {
        return rule("watch-progress-notify-interval");
    }
    rule(written.trim_start_matches('-'))
}

/// Returns the value of a flag of etcd that has no `=`.
fn take_value<'a>(scanner: &mut Scanner<'a>, kind: Kind) -> Option<&'a OsStr> {
    let is_flag = |word: &OsString| word != "-" && word.as_bytes().starts_with(b"-");
    match kind {
        Kind::Switch => Some(OsStr::new("true")),
        Kind::Place if scanner.rest().first().is_some_and(is_flag) => None,
        _ => scanner.take_word(),
    }
}

/// `-disk-reserve=1MiB` would mean `-d isk-reserve=1MiB`, and `-initial-cluser` would mean `-i -n itial-cluser`.
fn lacks_a_dash(command: &Command, written: &str, has_value: bool) -> bool {
    let Some(name) = written.strip_prefix('-').filter(|name| !name.starts_with('-')) else {
        return false;
    };
    (has_value && name.contains('-'))
        || name.starts_with("initial-")
        || flag(command, name).is_some()
}

fn own_setting(flag: &Flag<'_>) -> Option<Setting> {
    let name = flag.definition.get_long()?;
    // A short flag wins over the YAML file, so it has no value that could differ from the one there.
    let is_long = flag.written.starts_with("--");
    let value = if is_long { flag.value.unwrap_or_default() } else { OsStr::new("") };
    Some(Setting::new(SettingSource::Own, name, value, &flag.written))
}
