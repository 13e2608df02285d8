//! The connection flags and variables of etcdctl, which become the flags of this program.
//!
//! ```text
//! etcd --endpoints a:2379 --cacert ca get k           etcd get --url=https://a:2379 --ca-file ca k
//! ETCDCTL_ENDPOINTS=a:2379 etcd get k --etcdctl-env   etcd get --url=a:2379 k
//! ETCDCTL_ENDPOINTS=a:2379 etcd get k                 unchanged
//! ```
//!
//! The variables need a flag, because they often name the etcd that runs beside this store.

pub(crate) mod foreign_commands;
pub(crate) mod foreign_flags;

#[cfg(test)]
mod tests;

use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::{Arg, ArgAction, Command};

use crate::flags::connection::Given;
use crate::flags::scanner::{Scanner, split_flag};
use crate::shared::advised::Advised;
use crate::shared::reached_no_machine;

/// The flag that uses the variables. It takes no value.
const USE_VARIABLES: &str = "--etcdctl-env";

/// The flags that may come before a subcommand, each with its name here. A machine has none of them.
const GLOBAL_FLAGS: [(&str, &str); 6] = [
    ("--endpoints", "--endpoints"),
    ("--cacert", "--ca-file"),
    ("--cert", "--cert-file"),
    ("--key", "--key-file"),
    ("--user", "--user"),
    (USE_VARIABLES, USE_VARIABLES),
];

/// The long names of the flags for files, each with its variable.
const FILES: [(&str, &str); 3] =
    [("ca-file", "ETCDCTL_CACERT"), ("cert-file", "ETCDCTL_CERT"), ("key-file", "ETCDCTL_KEY")];

/// The endpoint of etcdctl if no variable names one.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";

/// Returns a global flag with its name here; `None` for another word.
pub(super) fn global_flag(word: &OsStr) -> Option<OsString> {
    let (name, value) = split_flag(word)?;
    let (_, own) = GLOBAL_FLAGS.into_iter().find(|(flag, _)| *flag == name)?;
    let mut flag = OsString::from(own);
    if let Some(value) = value {
        flag.extend([OsStr::new("="), value]);
    }
    Some(flag)
}

/// Returns a command that has only the global flags, to scan a line for them.
pub(super) fn global_flags() -> Command {
    let flags = GLOBAL_FLAGS.map(|(flag, _)| definition(flag, flag != USE_VARIABLES));
    Command::new("etcdctl").args(flags)
}

/// Defines a flag of etcdctl, which is written with its dashes. Any word can be its value.
pub(crate) fn definition(written: &'static str, has_value: bool) -> Arg {
    let flag = match written.strip_prefix("--") {
        Some(long) => Arg::new(written).long(long),
        None => Arg::new(written).short(written.chars().nth(1)),
    };
    if has_value { flag.allow_hyphen_values(true) } else { flag.action(ArgAction::SetTrue) }
}

/// Moves global flags behind the names of the subcommands. Any other line stays as it is.
pub(super) fn move_global_flags(mut command: &Command, line: Vec<OsString>) -> Vec<OsString> {
    let globals = global_flags();
    let mut scanner = Scanner::new(&globals, &line);
    let mut names: Vec<_> = line.first().cloned().into_iter().collect();
    let mut flags = Vec::new();
    while command.has_subcommands() {
        let Some(argument) = scanner.next() else { return line };
        let word = &argument.words[0];
        if let Some(flag) = global_flag(word) {
            flags.push(flag);
            flags.extend_from_slice(&argument.words[1..]);
        } else if let Some(below) = command.find_subcommand(word) {
            names.push(word.clone());
            command = below;
        } else if word.as_bytes().starts_with(b"-") {
            return line;
        } else {
            // The error then names this unknown command, and not a flag before it.
            names.push(word.clone());
            break;
        }
    }
    [names.as_slice(), flags.as_slice(), scanner.rest()].concat()
}

/// Lets `--key` mean `--key-file` in the commands that connect, unless they have a `--key` of their own.
pub(crate) fn with_key_alias(command: Command) -> Command {
    let has = |name: &str| command.get_arguments().any(|flag| flag.get_long() == Some(name));
    let is_free = has("endpoints") && !has("key");
    let with_alias = |flag: Arg| {
        if is_free && flag.get_long() == Some("key-file") { flag.alias("key") } else { flag }
    };
    command.mut_args(with_alias).mut_subcommands(with_key_alias)
}

/// Adds the flags that `--endpoints` and `--etcdctl-env` stand for. Flags on the line win over variables.
pub(crate) fn merge(
    command: &Command,
    line: Vec<OsString>,
    environment: impl Fn(&str) -> Option<OsString>,
) -> Vec<OsString> {
    // This spares most lines a second parsing.
    let may_apply = line.iter().any(|word| global_flag(word).is_some());
    let Some(given) = may_apply.then(|| Given::of(command, &line)).flatten() else { return line };
    let uses_variables = given.has("etcdctl-env");
    let variable = |name: &str| environment(name).filter(|it| uses_variables && !it.is_empty());
    let files = FILES.into_iter().filter_map(|(flag, name)| Some((flag, variable(name)?)));
    let user =
        variable("ETCDCTL_USER").map(|it| ("user", login(&it, variable("ETCDCTL_PASSWORD"))));
    let mut flags: Vec<_> = files.chain(user).filter(|(flag, _)| given.accepts(flag)).collect();
    let has_tls = given.has("ca-file") || flags.iter().any(|(flag, _)| *flag == "ca-file");
    let mut lists = given.endpoints.clone();
    if lists.is_empty() && uses_variables && given.accepts("url") {
        lists.push(variable("ETCDCTL_ENDPOINTS").unwrap_or_else(|| DEFAULT_ENDPOINT.into()));
    }
    for list in lists {
        flags.extend(list.to_string_lossy().split(',').map(|it| ("url", url(it.trim(), has_tls))));
    }
    given.add(line, flags)
}

/// Returns the value of `--url` for an endpoint. Without a scheme, etcdctl uses TLS if it has a CA.
fn url(endpoint: &str, has_tls: bool) -> OsString {
    let has_scheme = endpoint.contains("://") || endpoint.starts_with("unix:");
    let scheme = if has_tls && !has_scheme { "https://" } else { "" };
    format!("{scheme}{endpoint}").into()
}

/// Returns the value of `--user`. If the password is separate, etcdctl takes a colon for a part of the name.
fn login(user: &OsStr, password: Option<OsString>) -> OsString {
    let user = user.to_string_lossy();
    let password = password.map(|password| password.to_string_lossy().into_owned());
    let (name, password) = match (password.as_deref(), user.split_once(':')) {
        (None, Some((name, password))) => (name, Some(password)),
        (password, _) => (&*user, password),
    };
    let name = name.replace('%', "%25").replace(':', "%3A");
    itertools::join([name.as_str()].into_iter().chain(password), ":").into()
}

/// Returns whether variables of etcdctl are set, and the command of a merged line uses its default address.
pub(super) fn ignores_variables(command: &Command, line: &[OsString]) -> bool {
    let mut names = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    names.any(|(name, _)| name.as_bytes().starts_with(b"ETCDCTL_"))
        && Given::of(command, line)
            .is_some_and(|given| given.accepts("url") && !given.has("write-to"))
}

/// Names the flag for the variables in the error of such a command, if it has reached no machine.
pub(super) fn with_advice(error: Box<dyn Error>) -> Box<dyn Error> {
    if !reached_no_machine(&*error) {
        return error;
    }
    Advised { error, advice: "to use the variables ETCDCTL_*, add --etcdctl-env" }.into()
}
