//! The flags and variables of etcdctl, with the definitions of the real commands.

use clap::CommandFactory as _;

use super::*;
use crate::command_line::{Cli, runs_machine};

fn words(line: &str) -> Vec<OsString> {
    ["etcd"].into_iter().chain(line.split(' ')).map(OsString::from).collect()
}

/// Returns the translated line, which must be valid. The variables are written without their prefix.
fn translated(variables: &str, line: &str) -> String {
    let environment = |name: &str| {
        let mut all = variables.split(' ').filter_map(|it| it.split_once('='));
        let found = all.find(|(short, _)| name.strip_prefix("ETCDCTL_") == Some(*short));
        found.map(|(_, value)| OsString::from(value))
    };
    let command = with_key_alias(Cli::command());
    let line = merge(&command, move_global_flags(&command, words(line)), environment);
    command.try_get_matches_from(&line).unwrap();
    line[1..].join(OsStr::new(" ")).into_string().unwrap()
}

#[test]
fn aliases_are_unambiguous() {
    with_key_alias(Cli::command()).debug_assert();
}

#[test]
fn flags_work_before_and_after_the_command() {
    for (line, expected) in [
        ("--endpoints=a:1,b:2 del k", "del --url=a:1 --url=b:2 --endpoints=a:1,b:2 k"),
        ("--user get member --cacert=c list", "member list --user get --ca-file=c"),
        ("ls --endpoints a:1 --cacert c", "ls --url=https://a:1 --endpoints a:1 --cacert c"),
        ("ls -u a:1 --cacert c --cert d --key e", "ls -u a:1 --cacert c --cert d --key e"),
        ("lock /l -- ls --endpoints a:1", "lock /l -- ls --endpoints a:1"),
        (
            "--cacert c --cert d --key e log show --key /k",
            "log show --ca-file c --cert-file d --key-file e --key /k",
        ),
    ] {
        assert_eq!(translated("", line), expected);
    }
}

#[test]
fn line_of_a_machine_is_unchanged() {
    for line in ["-d get", "--name get --key k", "--cert-file get --key-file ls"] {
        assert_eq!(move_global_flags(&Cli::command(), words(line)), words(line));
        assert!(runs_machine(words(line).into_iter()));
    }
    assert!(!runs_machine(words("--endpoints a:1 get k").into_iter()));
}

#[test]
fn variables_need_their_flag_and_yield_to_other_flags() {
    let all = "ENDPOINTS=a:1 CACERT=c USER=u:p:q";
    assert_eq!(translated(all, "ls --user v"), "ls --user v");
    for (variables, flags, added) in [
        (all, "", " --ca-file=c --user=u:p:q --url=https://a:1"),
        (all, " -u b:2 --user v", " --ca-file=c"),
        (all, " --endpoints http://b:2 --token-file t", " --ca-file=c --url=http://b:2"),
        (all, " -d node1", ""),
        ("USER=u:v PASSWORD=p", "", " --user=u%3Av:p --url=127.0.0.1:2379"),
    ] {
        let line = translated(variables, &format!("ls --etcdctl-env{flags}"));
        assert_eq!(line, format!("ls{added} --etcdctl-env{flags}"));
    }
}
