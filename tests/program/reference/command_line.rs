//! Describes the commands and the settings of a machine, from the definition of the command line.

use clap::{Arg, Command, CommandFactory as _};
use etcd::cli::Cli;

use super::markdown::{block, escaped, table};

/// The heading of the flags that most commands share.
const CONNECTION: &str = "Connection";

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

/// Returns an overview of the commands, their shared flags, and a section for each command.
pub(super) fn commands() -> String {
    let cli = cli();
    let overview = subcommands(&cli).map(|command| {
        let name = command.get_name();
        [format!("[`{name}`](#etcd-{name})"), about(command)]
    });
    let get = cli.find_subcommand("get").unwrap();
    let shared = arguments(get).filter(|flag| flag.get_help_heading() == Some(CONNECTION));
    let shared: Vec<_> = shared.map(row).collect();

    let mut parts = vec![
        table(["command", "purpose"], overview),
        "## Connection flags".to_owned(),
        table(["flag", "meaning"], shared.clone()),
    ];
    for command in subcommands(&cli) {
        describe(command, "##", &shared, &mut parts);
    }
    parts.join("\n\n")
}

/// Adds the section of a command, and those of the commands below it.
fn describe(command: &Command, level: &str, shared: &[Row], parts: &mut Vec<String>) {
    parts.push(format!("{level} {}", command.get_bin_name().unwrap()));
    parts.push(format!("{}.", about(command)));
    let aliases: Vec<_> = command.get_all_aliases().map(|name| format!("`{name}`")).collect();
    if !aliases.is_empty() {
        parts.push(format!("Other names: {}.", aliases.join(", ")));
    }

    if !command.has_subcommands() {
        let usage = command.clone().render_usage().to_string();
        let lines: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
        parts.push(block(&lines.join("\n")));
    }
    describe_arguments(command, shared, parts);
    if let Some(examples) = command.get_after_help() {
        parts.push(block(&examples.to_string()));
    }

    for below in subcommands(command) {
        describe(below, "###", shared, parts);
    }
}

/// Adds the table of a command's own arguments, and the names of its shared flags.
fn describe_arguments(command: &Command, shared: &[Row], parts: &mut Vec<String>) {
    let mut own = Vec::new();
    let mut shared_names = Vec::new();
    for argument in arguments(command) {
        let row = row(argument);
        match argument.get_long() {
            Some(name) if shared.contains(&row) => shared_names.push(format!("`--{name}`")),
            _ => own.push(row),
        }
    }

    if !own.is_empty() {
        parts.push(table(["argument", "meaning"], own));
    }
    if shared_names.len() == shared.len() {
        parts.push("It takes all [connection flags](#connection-flags).".to_owned());
    } else if !shared_names.is_empty() {
        let names = shared_names.join(", ");
        parts.push(format!("It also takes these [connection flags](#connection-flags): {names}."));
    }
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set() && below.get_name() != "help")
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_generic = |argument: &Arg| matches!(argument.get_long(), Some("help" | "version"));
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
