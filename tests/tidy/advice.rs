//! Checks that the command line accepts the commands and flags that messages and alerts name.
//! `tests/program/advice.rs` runs them.

use std::fs;

use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _};
use etcd_commands::command_line::Cli;

use crate::advised::arguments;
use crate::files;
use crate::pages::{has, has_anywhere, read};
use crate::tokens::strings;

/// The words that follow "etcd" where it is not a command.
const PROSE: &[&str] = &[
    "and",
    "at",
    "authority",
    "exported",
    "for",
    "has",
    "is",
    "itself",
    "may",
    "runs",
    "seems",
    "v",
    "was",
];

/// Flags of other programs: curl, cargo, etcdctl and nginx.
const FOREIGN_FLAGS: &[&str] = &[
    "--cacert",
    "--cert",
    "--consistency",
    "--count-only",
    "--data-urlencode",
    "--features",
    "--keys-only",
    "--peer-urls",
    "--release",
    "-F",
    "-H",
    "-L",
    "-T",
    "-t",
];

/// The folders whose messages name flags of a machine, unless they name a command.
const OF_A_MACHINE: &[&str] = &["consensus", "members", "node", "peers", "replica", "server"];

fn cli() -> Command {
    let mut cli = Cli::command();
    cli.build();
    cli
}

#[test]
fn commands_and_flags_in_messages_are_accepted() {
    let (cli, mut named, mut errors) = (cli(), 0, Vec::new());
    for path in ["src", "log/src", "follow/src"].into_iter().flat_map(files) {
        let is_in = |name: &&str| path.parent().unwrap().ends_with(format!("src/{name}"));
        let source = fs::read_to_string(&path).unwrap();
        let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        if path.ends_with("tests.rs") || path.to_string_lossy().contains("scripts") {
            continue;
        }
        // A single word is no message, nor is the synopsis of a command.
        let is_message = |text: &&String| text.contains(' ') && !text.contains("[OPTIONS] [LOG]");
        for text in strings(source).iter().filter(is_message) {
            named += commands(text).count();
            let found = errors_in(&cli, text, OF_A_MACHINE.iter().any(is_in));
            errors.extend(found.iter().map(|error| format!("{}: {error}", path.display())));
        }
    }
    assert!(named > 100, "the messages name {named} commands");
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn commands_and_flags_in_alerts_are_accepted() {
    let (cli, alerts) = (cli(), read("ops/alerts.yml"));
    let remedies: Vec<_> = alerts.lines().filter(|line| line.contains("todo: ")).collect();
    assert_eq!(remedies.len(), alerts.matches("- alert: ").count());
    for remedy in remedies {
        assert_eq!(errors_in(&cli, remedy.trim_end_matches('"'), true), [""; 0]);
    }
}

#[test]
fn wrong_advice_is_detected() {
    let cli = cli();
    for text in ["run etcd log stats -d DIR, or set --retain", "see etcd machine list.", "etcd v3"]
    {
        assert_eq!(errors_in(&cli, text, true), [""; 0]);
    }
    for text in [
        "run etcd log stats --url URL",
        "run etcd log sing",
        "run etcd machines",
        "run etcd log fork PATH",
        "run etcd machine remove NAME NAME",
        "set --colour",
        "set --without-end",
    ] {
        assert_eq!(errors_in(&cli, text, true).len(), 1, "{text}");
    }
}

/// Returns the rest of a text after each word "etcd".
fn commands(text: &str) -> impl Iterator<Item = &str> {
    let is_word = |at: usize| text[..at].chars().last().is_none_or(|it| " \n(`".contains(it));
    let starts = text.match_indices("etcd ").filter(move |(at, _)| is_word(*at));
    starts.map(|(at, _)| &text[at..])
}

fn errors_in(cli: &Command, text: &str, is_of_machine: bool) -> Vec<String> {
    let (mut errors, mut of_commands) = (Vec::new(), Vec::new());
    for command in commands(text) {
        match parse(cli, command) {
            Ok(arguments) => of_commands.extend(arguments),
            Err(error) => return vec![format!("{error}: {}", command.lines().next().unwrap())],
        }
    }
    for word in text.split(|it: char| !it.is_ascii_alphanumeric() && it != '-') {
        let name = word.trim_start_matches('-');
        let dashes = word.len() - name.len();
        let is_flag = name.starts_with(char::is_alphabetic)
            && (dashes == 2 || dashes == 1 && name.len() == 1);
        let exists = if is_of_machine { has(cli, word) } else { has_anywhere(cli, word) };
        if is_flag && !exists && !of_commands.contains(&word) && !FOREIGN_FLAGS.contains(&word) {
            errors.push(format!("no flag {word}: {text}"));
        }
    }
    errors
}

/// Parses the command at the start of a text. Returns its arguments.
fn parse<'a>(cli: &Command, text: &'a str) -> Result<Vec<&'a str>, String> {
    let (mut command, mut line) = (cli, vec!["etcd"]);
    while command.has_subcommands() {
        let rest = text[line.join(" ").len()..].strip_prefix(' ').unwrap_or_default();
        let word = rest.split(|it: char| !it.is_ascii_lowercase() && it != '-').next().unwrap();
        if word.is_empty() || word.starts_with('-') || PROSE.contains(&word) {
            break;
        }
        command = command.find_subcommand(word).ok_or_else(|| format!("no command {word}"))?;
        line.push(word);
    }
    let arguments = arguments(text, &line.join(" "));
    line.extend(&arguments);
    // Otherwise the command is only named, or a value in lower case has ended its arguments.
    let is_whole = !arguments.is_empty()
        && !text[line.join(" ").len()..].starts_with(' ')
        && !text[line.join(" ").len()..].starts_with('\n');
    let Err(error) = cli.clone().try_get_matches_from(&line) else { return Ok(arguments) };
    match error.kind() {
        ErrorKind::UnknownArgument | ErrorKind::TooManyValues | ErrorKind::ArgumentConflict => {}
        ErrorKind::MissingRequiredArgument if is_whole => {}
        // A placeholder is no valid value.
        _ => return Ok(arguments),
    }
    Err(error.kind().to_string())
}
