//! The scanner, with the definitions of the real commands.

use clap::CommandFactory as _;

use super::*;
use crate::command_line::Cli;

fn scanned(line: &str) -> String {
    let program = Cli::command();
    let line: Vec<_> = line.split(' ').map(OsString::from).collect();
    let arguments: Vec<_> =
        Scanner::new(&program, &line).map(|argument| described(&argument)).collect();
    arguments.join(" ")
}

fn described(argument: &Argument<'_>) -> String {
    let word = argument.words[0].display();
    match &argument.kind {
        Kind::Subcommand(command) => format!("<{}>", command.get_name()),
        Kind::Flags(flags) => itertools::join(flags.iter().map(with_value), "+"),
        Kind::UnknownFlag => format!("{word}?"),
        Kind::Separator => "|".to_owned(),
        Kind::Positional => format!("'{word}'"),
    }
}

fn with_value(flag: &Flag<'_>) -> String {
    format!("{}({})", flag.written, flag.value.unwrap_or_default().display())
}

#[test]
fn definitions_tell_what_each_word_is() {
    for (line, expected) in [
        ("etcd member ls --cacert=c", "<machine> <list> --cacert(c)"),
        ("etcd -d get -n", "-d(get) -n()"),
        ("etcd ls -r get -ru a:1", "<list> -r() 'get' -r()+-u(a:1)"),
        ("etcd ls -rua:1 -d=x -rx", "<list> -r()+-u(a:1) -d(x) -rx?"),
        ("etcd log diff - -1d --until -1h", "<log> <diff> '-' '-1d' --until(-1h)"),
        ("etcd set --if-value --url --user --url", "<set> --if-value(--url) --user() --url()"),
        ("etcd undo --lost /a --lost=7", "<undo> --lost() '/a' --lost(7)"),
    ] {
        assert_eq!(scanned(line), expected);
    }
}

#[test]
fn words_of_another_program_are_no_flags() {
    for (line, expected) in [
        ("etcd lock /l -- ls -u --", "<lock> '/l' | 'ls' '-u' '--'"),
        ("etcd watch --exec ls -u a:1", "<watch> --exec(ls)"),
        ("etcd watch --exec=ls -u a:1", "<watch> --exec(ls) -u(a:1)"),
    ] {
        assert_eq!(scanned(line), expected);
    }
}
