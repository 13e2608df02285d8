//! The flags that this program lacks, and what to do instead of each: those of all commands of etcdctl, and removed ones.
//!
//! ```text
//! $ etcd member list -w table
//! error: -w is a flag of etcdctl; leave it out, or try --json
//! ```
//!
//! A machine or a command may have a flag of the same name. So one is named only after the parser has refused it.

use std::ffi::{OsStr, OsString};

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::{definition, global_flags};
use crate::flags::scanner::{Scanner, split_flag};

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
    with_value("--password", "to log in, use --user USER:PASSWORD, or --password-file"),
    with_value("--peer-urls", "to add a machine, run etcd machine add HOST:PORT"),
    with_value("--write-out", "leave it out, or try --json"),
    with_value("-w", "leave it out, or try --json"),
];

/// The removed flags: the command, the flag, and what to do instead.
const REMOVED_FLAGS: &[(&str, &str, &str)] = &[
    ("history", "--recursive", "leave it out: a history includes the keys below"),
    ("history", "-r", "leave it out: a history includes the keys below"),
    ("log show", "--commands", "leave it out: the commands of every directory are shown"),
    ("log show", "--leader", "use --machine"),
    ("log fork", "--to", "use --at"),
    ("log import", "--to", "use --at"),
    ("log replay", "--to", "use --at"),
];

/// Returns the arguments of a line, without the flags that etcdctl takes with any command.
pub(crate) fn without_global_flags(line: &[OsString]) -> Vec<&OsStr> {
    let foreign = FOREIGN_FLAGS.iter().map(|flag| definition(flag.name, flag.has_value));
    let etcdctl = global_flags().args(foreign);
    let others = Scanner::new(&etcdctl, line).filter(|argument| argument.flags().is_empty());
    others.map(|argument| line[argument.place].as_os_str()).collect()
}

/// Returns the flag that a word names, with or without `=VALUE`.
fn foreign_flag(word: &OsStr) -> Option<ForeignFlag> {
    let (name, _) = split_flag(word)?;
    FOREIGN_FLAGS.iter().find(|flag| flag.name == name).copied()
}

/// Returns the flag that an error calls unknown.
fn unknown_flag(error: &clap::Error) -> Option<ForeignFlag> {
    match (error.kind(), error.get(ContextKind::InvalidArg)?) {
        (ErrorKind::UnknownArgument, ContextValue::String(name)) => foreign_flag(name.as_ref()),
        _ => None,
    }
}

/// Returns a better error for the line of a subcommand, if such a flag has caused this one.
pub(crate) fn explain(
    error: &clap::Error,
    program: &Command,
    line: &[OsString],
) -> Option<clap::Error> {
    if !matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::ArgumentConflict) {
        return None;
    }
    let subcommand = *without_global_flags(line).first()?;
    program.find_subcommand(subcommand)?;
    if let Some(explained) = explain_removed(error, line) {
        return Some(explained);
    }

    // With such a flag before the subcommand, the line was taken for that of a machine.
    let mut leading = line.iter().take_while(|word| *word != subcommand);
    let flag = leading.find_map(|word| foreign_flag(word)).or_else(|| unknown_flag(error))?;
    let text = format!("{} is a flag of etcdctl; {}\n", flag.name, flag.instead);
    Some(clap::Error::raw(ErrorKind::UnknownArgument, text))
}

/// Returns an error that names the successor, if a removed flag has caused this one.
fn explain_removed(error: &clap::Error, line: &[OsString]) -> Option<clap::Error> {
    let ContextValue::String(unknown) = error.get(ContextKind::InvalidArg)? else { return None };
    let words = without_global_flags(line);
    let runs =
        |command: &str| words.starts_with(&command.split(' ').map(OsStr::new).collect::<Vec<_>>());
    let (_, name, instead) =
        REMOVED_FLAGS.iter().find(|(command, name, _)| unknown == name && runs(command))?;
    let text = format!("{name} was removed; {instead}\n");
    Some(clap::Error::raw(ErrorKind::UnknownArgument, text))
}
