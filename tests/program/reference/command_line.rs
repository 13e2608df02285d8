//! Lists the commands and describes the settings of a machine, from the definition of the command line.

use clap::{Arg, Command, CommandFactory as _};
use etcd_commands::command_line::Cli;

use super::markdown::{escaped, table};

/// The name and the description of an argument.
type Row = [String; 2];

fn cli() -> Command {
    let mut cli = Cli::command();
    cli.build();
    cli
}

/// Returns the flags of a machine, in a table for each heading.
pub(super) fn settings() -> String {
    let cli = cli();
    let mut headings = Vec::new();
    for heading in arguments(&cli).map(Arg::get_help_heading) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }

    let mut parts = Vec::new();
    for heading in headings {
        let flags = arguments(&cli).filter(|flag| flag.get_help_heading() == heading);
        parts.push(format!("## {}", heading.unwrap_or("Basics")));
        parts.push(table(["flag", "meaning"], flags.map(row)));
    }
    parts.join("\n\n")
}

/// Returns a table with a row for each command.
pub(super) fn commands() -> String {
    let cli = cli();
    let mut rows = Vec::new();
    for command in subcommands(&cli) {
        let below: Vec<String> = subcommands(command).map(name_with_aliases).collect();
        rows.push([name_with_aliases(command), about(command), below.join(", ")]);
    }
    table(["command", "purpose", "subcommands"], rows)
}

/// Returns the name of a command, followed by its aliases in parentheses.
fn name_with_aliases(command: &Command) -> String {
    let name = command.get_name();
    let aliases: Vec<_> = command.get_all_aliases().map(|alias| format!("`{alias}`")).collect();
    if aliases.is_empty() {
        return format!("`{name}`");
    }
    format!("`{name}` ({})", aliases.join(", "))
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set() && below.get_name() != "help")
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_generic =
        |argument: &Arg| matches!(argument.get_long(), Some("help" | "help-all" | "version"));
    command.get_arguments().filter(move |it| !it.is_hide_set() && !is_generic(it))
}

fn about(command: &Command) -> String {
    escaped(&command.get_about().unwrap().to_string())
}

fn row(argument: &Arg) -> Row {
    [name(argument), meaning(argument)]
}

/// Returns how an argument is written.
fn name(argument: &Arg) -> String {
    let names = argument.get_value_names().unwrap_or_default();
    let value = names.iter().map(clap::builder::Str::as_str).collect::<Vec<_>>().join(" ");
    let Some(long) = argument.get_long() else { return format!("`{value}`") };

    let mut forms = Vec::new();
    if let Some(short) = argument.get_short() {
        forms.push(format!("`-{short}`"));
    }
    if !argument.get_action().takes_values() {
        forms.push(format!("`--{long}`"));
    } else if argument.is_require_equals_set() {
        forms.push(format!("`--{long}`, `--{long}={value}`"));
    } else {
        forms.push(format!("`--{long} {value}`"));
    }
    forms.join(", ")
}

/// Returns the long help of an argument, with its values and its default.
fn meaning(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).unwrap().to_string();
    let mut text = help.replace(".\n\n", "\n\n").replace("\n\n", ". ");
    if !argument.get_action().takes_values() {
        return escaped(&text);
    }

    let values = argument.get_possible_values();
    let values: Vec<_> = values.iter().filter(|it| !it.is_hide_set()).collect();
    if !values.is_empty() && !argument.is_hide_possible_values_set() {
        let names: Vec<_> = values.iter().map(|value| value.get_name()).collect();
        text = format!("{text} [one of: {}]", names.join(", "));
    }
    if let Some(default) = argument.get_default_values().first()
        && !argument.is_hide_default_value_set()
    {
        text = format!("{text} [default: {}]", default.to_string_lossy());
    }
    escaped(&text)
}
