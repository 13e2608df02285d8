//! The layout of the help: `-h` fits on a screen, and the `--help` of a command has everything.
//!
//! | | `-h` | `--help` |
//! |---|---|---|
//! | commands | their names, a line for each group | described, in groups |
//! | flags with a heading | their names; for a machine, none | described, in groups |
//! | other flags | described, as many as fit; the names of the rest | described |
//! | examples | if they fit | all |
//!
//! The program itself has too many flags for that. Its `--help` only describes the commands, on two
//! screens, and its `--help-all` has everything.
//!
//! Only the help is printed from this layout. Errors, completions and man pages are not.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::{Arg, ArgAction, Command};

/// The size of a screen.
const LINES: usize = 24;
const COLUMNS: usize = 80;

/// The commands, by their purpose.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Keys", &["get", "set", "delete", "list", "watch", "import"]),
    ("Coordination", &["lock", "register"]),
    ("History", &["history", "diff", "undo", "erase", "retain", "log"]),
    ("Cluster", &["status", "top", "machine", "mirror", "quota", "bench"]),
    ("Security", &["user", "role", "token", "auth", "cert", "ca", "join-token"]),
    ("Operations", &["backup", "check", "snapshot", "restore", "recover", "pages"]),
];

/// The default template of clap, with the text "before" the help in the place of the commands.
const TEMPLATE: &str =
    "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

/// The template of the program's `--help`, which describes no flags.
const OVERVIEW_TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}{after-help}";

/// The end of the program's `--help`.
const MORE_HELP: &str = "\
Without a command, etcd runs a machine. With no options it serves clients at
127.0.0.1:4001 and keeps its data in ./default.etcd.

More help:
  etcd COMMAND --help   Flags and examples of a command
  etcd -h               Basic flags of a machine
  etcd --help-all       All flags of a machine, variables and exit statuses";

/// The name of the flag that prints everything.
const HELP_ALL: &str = "help-all";

/// Returns the flag `--help-all`.
pub(super) fn flag_for_all() -> Arg {
    Arg::new(HELP_ALL)
        .long(HELP_ALL)
        .action(ArgAction::HelpLong)
        .help("Print help with all flags of a machine")
}

/// Lays out the help of the program and of the commands that a line names.
pub(super) fn laid_out(root: Command, line: &[OsString]) -> Command {
    let (short, long) = list_commands(&root);
    let root = root
        .override_usage("etcd [OPTIONS]    run a machine\n       etcd <COMMAND>")
        .mut_subcommands(|command| fitted(command, line).hide(true));
    if asks_for_overview(line) {
        return root.help_template(OVERVIEW_TEMPLATE).after_help(format!("{long}\n\n{MORE_HELP}"));
    }

    let examples = root.get_after_help().cloned().unwrap_or_default();
    root.help_template(TEMPLATE)
        .before_help(short)
        .before_long_help(long)
        .after_help("All flags of a machine: etcd --help-all")
        .after_long_help(examples)
        .mut_args(fold_if_grouped)
        .mut_arg(HELP_ALL, |flag| flag.hide_short_help(true))
}

/// Returns whether a line asks for the long help, but not for all of it.
fn asks_for_overview(line: &[OsString]) -> bool {
    let has = |word: &str| line.iter().any(|given| given == word);
    (has("--help") || has("help")) && !has("--help-all")
}

/// Returns the commands in their groups, for the short and for the long help.
fn list_commands(root: &Command) -> (String, String) {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let (mut short, mut long) = (format!("{header}Commands:{header:#}"), Vec::new());
    for (group, names) in GROUPS {
        let commands = names.iter().filter_map(|name| root.find_subcommand(name));
        let (mut all, mut lines) = (Vec::new(), format!("{header}{group}:{header:#}"));
        for command in commands {
            let mut name = command.get_name().to_owned();
            name.extend(command.get_visible_aliases().flat_map(|alias| [" (", alias, ")"]));
            let about = command.get_about().cloned().unwrap_or_default();
            let _infallible = write!(lines, "\n  {literal}{name:<16}{literal:#}  {about}");
            all.push(format!("{literal}{name}{literal:#}"));
        }
        let _infallible = write!(short, "\n  {group:<12}  {}", all.join(", "));
        long.push(lines);
    }
    (short, long.join("\n\n"))
}

/// Shortens the `-h` of a command, and of those below it, until it fits on a screen. This takes
/// several renderings, so commands that the line does not name are skipped.
fn fitted(command: Command, line: &[OsString]) -> Command {
    let names: Vec<_> = command.get_all_aliases().chain([command.get_name()]).collect();
    if !line.iter().any(|word| names.iter().any(|name| word == name)) {
        return command;
    }
    let examples = command.get_after_help().cloned().unwrap_or_default();
    let command = command.mut_subcommands(|below| fitted(below, line)).mut_args(fold_if_grouped);
    let mut command = command.after_long_help(examples.clone());
    let with_examples = [list_folded(&command), examples.to_string()].join("\n\n");
    command = command.after_help(with_examples.trim().to_owned());
    while command.clone().render_help().to_string().lines().count() > LINES {
        let folded = list_folded(&command);
        if command.get_after_help().is_some_and(|text| text.to_string() != folded) {
            command = command.after_help(folded);
            continue;
        }
        let is_described = |flag: &&Arg| !flag.is_hide_short_help_set() && !flag.is_hide_set();
        let flags = command.get_arguments().filter(is_described);
        let last = flags.filter(|flag| !flag.is_positional() && !flag.is_required_set()).last();
        let Some(last) = last.map(|flag| flag.get_id().clone()) else { break };
        command = command.mut_args(|flag| {
            if *flag.get_id() == last { flag.hide_short_help(true) } else { flag }
        });
        let folded = list_folded(&command);
        command = command.after_help(folded);
    }
    command
}

fn fold_if_grouped(flag: Arg) -> Arg {
    let is_grouped = flag.get_help_heading().is_some();
    flag.hide_short_help(is_grouped)
}

/// Returns the headings of the flags, each once.
fn headings(command: &Command) -> Vec<&str> {
    let mut headings = Vec::new();
    for heading in command.get_arguments().filter_map(Arg::get_help_heading) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    headings
}

/// Returns the names of the flags that `-h` does not describe, after their headings.
fn list_folded(command: &Command) -> String {
    let mut lines: Vec<String> = Vec::new();
    for heading in [None].into_iter().chain(headings(command).into_iter().map(Some)) {
        let flags = command.get_arguments().filter(|flag| {
            flag.is_hide_short_help_set()
                && !flag.is_hide_set()
                && flag.get_help_heading() == heading
        });
        for (at, flag) in flags.enumerate() {
            let short = flag.get_short().map_or_default(|short| format!("-{short}/"));
            let name = format!(" {short}--{}", flag.get_long().unwrap_or_default());
            match lines.last_mut().filter(|_| at > 0) {
                None => lines.push(format!("{}:{name}", heading.unwrap_or("More options"))),
                Some(line) if line.len() + name.len() <= COLUMNS => line.push_str(&name),
                Some(_) => lines.push(format!(" {name}")),
            }
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::command_line::Cli;

    #[test]
    fn every_command_is_in_one_group() {
        let cli = Cli::command();
        let mut all: Vec<_> = cli.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }
}
