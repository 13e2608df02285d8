//! The flags of all commands of etcdctl that this program lacks, and what to do instead of each.
//!
//! ```text
//! $ etcd member list -w table
//! error: -w is a flag of etcdctl; leave it out, or try --json
//! ```
//!
//! A machine or a command may have a flag of the same name. So they are only looked for in a line that is invalid.

use std::ffi::{OsStr, OsString};

use clap::Command;
use clap::error::ErrorKind;

use super::etcdctl::global_flag;

/// A flag of etcdctl that this program lacks.
#[derive(Clone, Copy, Debug)]
struct ForeignFlag {
    name: &'static str,
    has_value: bool,
    /// What to do instead.
    instead: &'static str,
}

const fn switch(name: &'static str, instead: &'static str) -> ForeignFlag {
    ForeignFlag { name, has_value: false, instead }
}

const fn with_value(name: &'static str, instead: &'static str) -> ForeignFlag {
    ForeignFlag { name, has_value: true, instead }
}

const LEAVE_OUT: &str = "leave it out";

const FOREIGN_FLAGS: &[ForeignFlag] = &[
    with_value("--auth-jwt-token", "for a token of this store, use --token-file"),
    with_value("--command-timeout", LEAVE_OUT),
    switch("--debug", LEAVE_OUT),
    with_value("--dial-timeout", LEAVE_OUT),
    with_value("--discovery-srv", "name the machines with --endpoints"),
    with_value("--discovery-srv-name", "name the machines with --endpoints"),
    switch("--hex", "to print the bytes of a value, run etcd get KEY --raw"),
    switch("--insecure-discovery", LEAVE_OUT),
    switch("--insecure-skip-tls-verify", "name the CA of the machine with --cacert"),
    switch("--insecure-transport", "for TLS, begin the address with https://"),
    with_value("--keepalive-time", LEAVE_OUT),
    with_value("--keepalive-timeout", LEAVE_OUT),
    with_value("--max-recv-bytes", LEAVE_OUT),
    with_value("--max-request-bytes", LEAVE_OUT),
    with_value("--password", "use --user USER:PASSWORD, or --password-file"),
    with_value("--write-out", "leave it out, or try --json"),
    with_value("-w", "leave it out, or try --json"),
];

/// A command line, in which the flags that etcdctl takes with any command are set apart.
#[derive(Debug, Default)]
pub(super) struct SplitLine<'a> {
    /// All other words after the name of the program.
    pub(super) words: Vec<&'a OsStr>,
    foreign_flags: Vec<ForeignFlag>,
}

impl<'a> SplitLine<'a> {
    pub(super) fn of(line: &'a [OsString]) -> Self {
        let mut split = Self::default();
        let mut rest = line.iter().skip(1).take_while(|word| *word != "--");
        while let Some(word) = rest.next() {
            let value_follows = if let Some((_, value_follows)) = global_flag(word) {
                value_follows
            } else if let Some(flag) = foreign_flag(word) {
                split.foreign_flags.push(flag);
                flag.has_value && word == flag.name
            } else {
                split.words.push(word);
                false
            };
            if value_follows {
                rest.next();
            }
        }
        split
    }

    /// Returns the subcommand that the words begin with, if any.
    fn subcommand<'c>(&self, program: &'c Command) -> Option<&'c Command> {
        let mut found = None;
        for word in &self.words {
            let Some(below) = found.unwrap_or(program).find_subcommand(word) else { break };
            found = Some(below);
        }
        found
    }
}

/// Returns the flag that a word names, with or without `=VALUE`.
fn foreign_flag(word: &OsStr) -> Option<ForeignFlag> {
    let name = word.to_str()?.split('=').next()?;
    FOREIGN_FLAGS.iter().find(|flag| flag.name == name).copied()
}

/// Returns the error for an invalid line that gives such a flag to a subcommand.
pub(super) fn error_of(program: &Command, line: &[OsString]) -> Option<clap::Error> {
    let split = SplitLine::of(line);
    let subcommand = split.subcommand(program)?;
    let flag = split.foreign_flags.iter().find(|flag| !has_flag(subcommand, flag.name))?;
    let text = format!("{} is a flag of etcdctl; {}\n", flag.name, flag.instead);
    Some(clap::Error::raw(ErrorKind::UnknownArgument, text))
}

fn has_flag(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|flag| {
        flag.get_long().is_some_and(|long| name == format!("--{long}"))
            || flag.get_short().is_some_and(|short| name == format!("-{short}"))
    })
}
