//! The variables that configure the connection of all commands, and which of them apply.
//!
//! ```text
//! ETCD_CLI_URL=a:4001 etcd get /x              etcd get --url=a:4001 /x
//! ETCD_CLI_URL=a:4001 etcd get /x -u b:4001    unchanged: a flag wins
//! ETCD_CLI_URL=a:4001 etcd get /x -d node1     unchanged: a directory needs no connection
//! ```
//!
//! A variable becomes a flag of the command line. So it is parsed like one, and no help shows its
//! value.
//!
//! `-u` still uses the credentials in the variables, and `-d` ignores all variables. With `--user` or `--token-file`,
//! the variables for both the user and the token are ignored. Among the variables, `ETCD_CLI_URL` wins over a
//! directory, and `ETCD_CLI_DATA_DIR` over credentials.

#[cfg(test)]
mod tests;

use std::ffi::OsString;

use clap::builder::ValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Command};

use super::environment::{DATA_DIR, Variable, of_tools};
use crate::serve::settings::SettingError;

/// The long names of the flags that have a variable, besides that of the data directory.
pub(super) const FLAGS: [&str; 7] =
    ["url", "ca-file", "cert-file", "key-file", "user", "password-file", "token-file"];

/// The flags that authenticate a user.
const CREDENTIALS: [&str; 3] = ["user", "token-file", "cert-file"];

/// Pairs of a flag and another one that it requires.
const REQUIRED: [(&str, &str); 3] =
    [("cert-file", "key-file"), ("cert-file", "ca-file"), ("key-file", "cert-file")];

/// The flags of the subcommand that a command line runs.
pub(crate) struct Given {
    command: Command,
    /// The position after the names of the subcommands.
    start: usize,
    /// The arguments on the line.
    flags: Vec<Arg>,
    /// The value of `--user`.
    user: Option<OsString>,
    /// The values of `--endpoints`.
    pub(crate) endpoints: Vec<OsString>,
}

/// Adds the flags of the variables to the command line of a tool.
///
/// # Errors
///
/// If the variables contradict each other, or one is missing.
pub(crate) fn merge(
    command: &Command,
    line: Vec<OsString>,
    variables: &[Variable],
) -> Result<Vec<OsString>, SettingError> {
    let known = variables.iter().filter_map(|variable| {
        variable.flag_of_tools().filter(|flag| FLAGS.contains(flag)).map(|flag| (flag, variable))
    });
    let mut used: Vec<_> = known.collect();
    let directory = of_tools(variables, DATA_DIR);
    if used.is_empty() && directory.is_none() {
        return Ok(line);
    }
    let Some(given) = Given::of(command, &line) else { return Ok(line) };
    // With credentials, the command would use the default port instead, which may be another cluster's.
    if let Some(directory) = directory
        && given.accepts("url")
        && used.iter().all(|(flag, _)| *flag != "url")
    {
        let Some(flag) = CREDENTIALS.into_iter().find(|flag| given.has(flag)) else {
            return Ok(line);
        };
        let why = format!("an admin socket takes no --{flag}; name the machine with -u");
        return Err(SettingError(format!("{}: {why}", directory.name)));
    }
    let is_own_user = |(flag, variable): &(&str, &Variable)| {
        *flag == "user" && Some(&variable.value) != given.user.as_ref()
    };
    let has_own_user = used.iter().any(is_own_user);
    used.retain(|(flag, _)| given.accepts(flag));
    let is_set = |name: &str| given.has(name) || used.iter().any(|(flag, _)| *flag == name);
    check(&used, is_set)?;
    // The password of the environment belongs to its user, not to another one.
    let is_other_user = given.has("user") && (has_own_user || given.has_password());
    if is_other_user || !is_set("user") {
        used.retain(|(flag, _)| *flag != "password-file");
    }
    Ok(given.add(line, used.into_iter().map(|(flag, variable)| (flag, variable.value.clone()))))
}

/// Reports what clap would report as well, but with the names of the variables.
fn check(used: &[(&str, &Variable)], is_set: impl Fn(&str) -> bool) -> Result<(), SettingError> {
    for (flag, variable) in used {
        let missing = REQUIRED.iter().find(|(of, other)| of == flag && !is_set(other));
        let what = match missing {
            Some((_, other)) => format!("requires {} or --{other}", variable_of(other)),
            None if *flag == "token-file" && is_set("user") => {
                format!("cannot be combined with {}; unset one of them", variable_of("user"))
            }
            None => continue,
        };
        return Err(SettingError(format!("{}: {what}", variable.name)));
    }
    Ok(())
}

/// Returns the warnings about variables with the prefix of the tools that set no flag.
pub(crate) fn warnings(variables: &[Variable]) -> Vec<String> {
    let is_unknown = |flag: &str| flag != DATA_DIR && !FLAGS.contains(&flag);
    let unknown =
        variables.iter().filter(|it| !it.is_link() && it.flag_of_tools().is_some_and(is_unknown));
    let warning = |it: &Variable| {
        format!("ignoring unknown environment variable {}; etcd --help-all lists them", it.name)
    };
    unknown.map(warning).collect()
}

/// Returns the name of the variable for a flag.
pub(super) fn variable_of(flag: &str) -> String {
    format!("ETCD_CLI_{}", flag.to_uppercase().replace('-', "_"))
}

/// Leaves all values unparsed, since some parsers print notes, which would then appear twice.
fn with_raw_values(command: Command) -> Command {
    let raw = |flag: Arg| {
        if flag.get_action().takes_values() {
            flag.value_parser(ValueParser::os_string())
        } else {
            flag
        }
    };
    command.mut_args(raw).mut_subcommands(with_raw_values)
}

impl Given {
    /// Parses a line that may lack required flags. Returns `None` if it asks for help.
    pub(crate) fn of(command: &Command, line: &[OsString]) -> Option<Self> {
        let mut root = with_raw_values(command.clone()).ignore_errors(true);
        let matches = root.try_get_matches_from_mut(line).ok()?;
        let (mut command, mut matches, mut start) = (&root, &matches, 1);
        while let Some((name, below)) = matches.subcommand() {
            (command, matches, start) = (command.find_subcommand(name)?, below, start + 1);
        }
        let is_given = |flag: &&Arg| {
            matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine)
        };
        let flags: Vec<_> = command.get_arguments().filter(is_given).cloned().collect();
        let values = |name: &str| -> Vec<OsString> {
            let flag = flags.iter().find(|flag| flag.get_long() == Some(name));
            let values = flag.and_then(|it| matches.get_raw(it.get_id().as_str()));
            values.into_iter().flatten().map(Into::into).collect()
        };
        let (user, endpoints) = (values("user").into_iter().next(), values("endpoints"));
        Some(Self { command: command.clone(), start, flags, user, endpoints })
    }

    /// Adds flags to the line, each with its long name and its value.
    pub(crate) fn add<'a>(
        &self,
        mut line: Vec<OsString>,
        flags: impl IntoIterator<Item = (&'a str, OsString)>,
    ) -> Vec<OsString> {
        let words = flags.into_iter().map(|(flag, value)| {
            let mut word = OsString::from(format!("--{flag}="));
            word.push(value);
            word
        });
        // Not at the end, which may belong to another command.
        line.splice(self.start..self.start, words);
        line
    }

    fn has_password(&self) -> bool {
        self.user.as_ref().is_some_and(|user| user.as_encoded_bytes().contains(&b':'))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.flags.iter().any(|flag| flag.get_long() == Some(name))
    }

    /// Returns whether the command has a flag, and the line neither has it nor excludes it.
    pub(crate) fn accepts(&self, name: &str) -> bool {
        let mut all = self.command.get_arguments();
        let Some(flag) = all.find(|flag| flag.get_long() == Some(name)) else { return false };
        let excludes = |one, other| self.command.get_arg_conflicts_with(one).contains(&other);
        let is_excluded = self.flags.iter().any(|it| excludes(it, flag) || excludes(flag, it));
        // A password on the line is that of a user, and none is needed with a token.
        let is_replaced = name == "token-file" && self.has("password-file");
        !(self.has(name) || self.has(DATA_DIR) || is_excluded || is_replaced)
    }
}
