//! Splits a command line into its arguments before clap parses it, by the definitions of clap.
//!
//! ```text
//! etcd watch -u a:1 /app --exec report --json
//!      ───── ────── ──── ────────────────────
//!      │     flag   │    flag, with the words of another program
//!      subcommand   positional argument
//! ```
//!
//! It checks nothing and parses no value, so it also reads lines that are incomplete or must be rewritten.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::{Arg, Command};

/// The arguments of a command line, after the name of the program.
pub(crate) struct Scanner<'a> {
    /// The last subcommand so far, or the program.
    command: &'a Command,
    line: &'a [OsString],
    /// The position of the next word.
    place: usize,
    is_after_separator: bool,
}

/// A word, with those after it that are its values.
pub(crate) struct Argument<'a> {
    pub kind: Kind<'a>,
    /// The position of its first word on the line.
    pub place: usize,
    /// There is at least one.
    pub words: &'a [OsString],
}

/// What an argument is.
pub(crate) enum Kind<'a> {
    Subcommand(&'a Command),
    /// A long flag, or the short ones of one word.
    Flags(Vec<Flag<'a>>),
    /// A flag that the command lacks. clap defines `--help` and `--version` later, so they are unknown, too.
    UnknownFlag,
    /// `--`, after which all words are positional.
    Separator,
    Positional,
}

/// A flag on the line.
pub(crate) struct Flag<'a> {
    pub(crate) definition: &'a Arg,
    /// Its name or alias as on the line, with the dashes.
    pub written: String,
    /// Its first value, from the same word or from the next one.
    pub value: Option<&'a OsStr>,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(program: &'a Command, line: &'a [OsString]) -> Self {
        Self { command: program, line, place: 1, is_after_separator: false }
    }

    /// Returns the words that have not been read.
    pub(crate) fn rest(&self) -> &'a [OsString] {
        self.line.get(self.place..).unwrap_or_default()
    }

    /// Takes the next word as it is, for a caller that reads it by other rules.
    pub(crate) fn take_word(&mut self) -> Option<&'a OsStr> {
        let word = self.rest().first()?;
        self.place += 1;
        Some(word.as_os_str())
    }

    fn read(&mut self, word: &'a OsStr) -> Kind<'a> {
        if self.is_after_separator {
            return Kind::Positional;
        }
        if word == "--" {
            self.is_after_separator = true;
            return Kind::Separator;
        }
        if let Some(below) = self.command.find_subcommand(word) {
            self.command = below;
            return Kind::Subcommand(below);
        }
        if !looks_like_flag(word) {
            return Kind::Positional;
        }

        let is_long = word.as_bytes().starts_with(b"--");
        let flags = if is_long { self.read_long(word) } else { self.read_shorts(word) };
        flags.map_or(Kind::UnknownFlag, Kind::Flags)
    }

    /// Reads `--limit`, `--limit=2` or `--limit 2`.
    fn read_long(&mut self, word: &'a OsStr) -> Option<Vec<Flag<'a>>> {
        let (written, attached) = split_flag(word)?;
        let definition = long_flag(self.command, written.strip_prefix("--")?)?;
        let value = attached.or_else(|| self.take_values(definition));
        Some(vec![Flag { definition, written: written.to_owned(), value }])
    }

    /// Reads `-r`, `-rd node1`, `-rdnode1` or `-rd=node1`.
    fn read_shorts(&mut self, word: &'a OsStr) -> Option<Vec<Flag<'a>>> {
        let command = self.command;
        let mut flags = Vec::new();
        let mut letters = &word.as_bytes()[1..];
        while let Some((letter, rest)) = letters.split_first() {
            let letter = char::from(*letter);
            let definition = command.get_arguments().find(|it| it.get_short() == Some(letter))?;
            let written = format!("-{letter}");
            if definition.get_action().takes_values() {
                let value = if rest.is_empty() {
                    self.take_values(definition)
                } else {
                    Some(OsStr::from_bytes(rest.strip_prefix(b"=").unwrap_or(rest)))
                };
                flags.push(Flag { definition, written, value });
                break;
            }
            flags.push(Flag { definition, written, value: None });
            letters = rest;
        }
        Some(flags)
    }

    /// Takes the words after a flag that are its values, and returns the first one.
    fn take_values(&mut self, flag: &Arg) -> Option<&'a OsStr> {
        if !flag.get_action().takes_values() || flag.is_require_equals_set() {
            return None;
        }
        let takes_any_word = flag.is_allow_hyphen_values_set();
        if !takes_any_word && looks_like_flag(self.rest().first()?) {
            return None;
        }

        let value = self.take_word();
        // Nothing ends such a list: it is the command line of another program.
        if takes_any_word && flag.get_num_args().is_some_and(|it| it.max_values() == usize::MAX) {
            self.place = self.line.len();
        }
        value
    }
}

impl<'a> Iterator for Scanner<'a> {
    type Item = Argument<'a>;

    fn next(&mut self) -> Option<Argument<'a>> {
        let place = self.place;
        let word = self.take_word()?;
        let kind = self.read(word);
        Some(Argument { kind, place, words: &self.line[place..self.place] })
    }
}

impl<'a> Argument<'a> {
    /// Returns its flags; none if it is of another kind.
    pub(crate) fn flags(&self) -> &[Flag<'a>] {
        match &self.kind {
            Kind::Flags(flags) => flags,
            _ => &[],
        }
    }
}

/// Returns the flag of a command that has this long name or alias.
pub(crate) fn long_flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|flag| {
        flag.get_long() == Some(name)
            || flag.get_all_aliases().is_some_and(|all| all.contains(&name))
    })
}

/// Splits a word that begins with a dash into its name, with the dashes, and what follows `=`.
pub(crate) fn split_flag(word: &OsStr) -> Option<(&str, Option<&OsStr>)> {
    let mut parts = word.as_bytes().splitn(2, |byte| *byte == b'=');
    let name = str::from_utf8(parts.next()?).ok().filter(|name| name.starts_with('-'))?;
    Some((name, parts.next().map(OsStr::from_bytes)))
}

/// Neither `-` nor `-10m` is a flag.
fn looks_like_flag(word: &OsStr) -> bool {
    let word = word.to_string_lossy();
    word.starts_with('-') && word.trim_start_matches('-').starts_with(char::is_alphabetic)
}

#[cfg(test)]
mod tests;
