//! The habits of etcdctl: its commands get an answer, no guess is destructive, and a real etcd is named as such.

use std::path::Path;

use clap::CommandFactory as _;
use etcd_commands::command_line::{Cli, FOREIGN_COMMANDS};
use tempfile::TempDir;

use super::exact_keys::{noted, run_with};
use crate::support::etcd3::Etcd;
use crate::support::program;
use crate::support::require::{ETCD_3_7, require};

/// Returns the error of a command line that is refused as invalid.
fn refusal(line: &str) -> String {
    let (status, _, error) = run_with(line, &[]);
    assert_eq!(status, 2, "{line}: {error}");
    error
}

#[test]
fn command_of_etcdctl_names_its_equivalent() {
    for (line, expected) in [
        ("defrag --cluster", "defrag is a command of etcdctl; this store needs no defragmentation"),
        ("lease grant 60", "run etcd set KEY VALUE --ttl 60"),
        ("--endpoints a:1 --user=root endpoint health", "run etcd status"),
        ("member --endpoints a:1 update b", "restart the machine with its new addresses"),
        ("user passwd root", "run etcd user password USER"),
        ("check perf", "see etcd bench --help"),
        ("snapshot --at 3 save", "run etcd snapshot FILE"),
        ("-w table endpoint status", "run etcd status"),
        ("--dial-timeout 3s --command-timeout=5s lease list", "lease is a command of etcdctl"),
        ("revert /app --at -1h", "run etcd undo; in a script, add --yes"),
        ("help defrag", "defrag is a command of etcdctl"),
    ] {
        let error = refusal(line);
        assert!(error.contains(expected) && error.lines().count() == 1, "{line}: {error}");
    }
}

#[test]
fn flag_of_etcdctl_names_what_to_do_instead() {
    for (line, expected) in [
        ("member list -w table", "-w is a flag of etcdctl; leave it out, or try --json"),
        ("member add b --peer-urls http://b:1", "run etcd machine add HOST:PORT"),
        ("get -wjson /a", "-w is a flag of etcdctl"),
        ("-w json get /a", "-w is a flag of etcdctl"),
        ("--endpoints a:1 --dial-timeout=3s get /a", "--dial-timeout is a flag of etcdctl"),
        ("get /a --user root --password p", "use --user USER:PASSWORD"),
    ] {
        let error = refusal(line);
        assert!(error.contains(expected) && error.lines().count() == 1, "{line}: {error}");
    }
}

#[test]
fn flag_of_a_machine_or_of_another_program_is_not_taken_for_one_of_etcdctl() {
    for line in [
        "-w none",
        "--max-request-bytes none",
        "lock --unknown /l -- wc -w",
        "watch /a --from nonsense --exec wc -w",
    ] {
        let error = refusal(line);
        assert!(!error.contains("etcdctl"), "{line}: {error}");
    }
}

#[test]
fn answer_hides_no_command_of_this_program() {
    for foreign in FOREIGN_COMMANDS {
        let words: Vec<_> = foreign.words.split(' ').collect();
        assert!(!exists(&words), "{}", foreign.words);
    }
}

#[test]
fn misspelled_name_gets_no_destructive_suggestion() {
    for (line, destructive) in [
        ("leases", "erase"),
        ("elected", "delete"),
        ("rest", "restore"),
        ("machine remote a", "remove"),
        ("auth table", "disable"),
        ("--force-new", "--force-new-cluster"),
    ] {
        let error = refusal(line);
        assert!(!error.contains(destructive), "{line}: {error}");
    }
    assert!(refusal("statsu").contains("'status'"));
}

#[test]
fn subcommand_without_its_group_names_what_was_meant() {
    for (line, expected) in [
        ("replay log.jsonl --at 5", "replay is a subcommand; run etcd log replay"),
        ("help replay", "replay is a subcommand; run etcd log replay"),
        ("export --help", "export is a subcommand; run etcd log export, or etcd ca export"),
        ("--endpoints a:1 lead b", "lead is a subcommand; run etcd machine lead"),
        ("disable", "disable is a subcommand; see etcd auth disable --help"),
    ] {
        assert_eq!(refusal(line), format!("error: {expected}\n"), "{line}");
    }
}

#[test]
fn each_subcommand_is_found_without_its_group() {
    let cli = Cli::command();
    for group in cli.get_subcommands() {
        for name in group.get_subcommands().map(clap::Command::get_name) {
            if cli.find_subcommand(name).is_none() {
                let error = refusal(name);
                assert!(error.contains(&format!("etcd {} {name}", group.get_name())), "{error}");
            }
        }
    }
}

#[test]
#[ignore = "slow_machine: builds etcd 3.7"]
fn each_command_of_etcdctl_and_etcdutl_exists_or_is_answered() {
    let mut count = 0;
    for name in ["etcdctl", "etcdutl"] {
        let tool = require(&ETCD_3_7).join(name);
        for first in commands_below(&tool, &[]) {
            let below = commands_below(&tool, &[&first]);
            let mut lines: Vec<_> = below.iter().map(|it| format!("{first} {it}")).collect();
            if lines.is_empty() {
                lines.push(first);
            }
            for line in lines.iter().filter(|line| !line.starts_with("help")) {
                count += 1;
                let words: Vec<_> = line.split(' ').collect();
                assert!(exists(&words) || refusal(line).contains("is a command of etcd"), "{line}");
            }
        }
    }
    assert!(count > 50, "{count} commands");
}

/// Returns the subcommands of etcdctl or etcdutl, as it tells them to a shell.
fn commands_below(tool: &Path, words: &[&str]) -> Vec<String> {
    let output = program(tool, &[&["__complete"], words, &[""]].concat()).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let described = text.lines().filter_map(|line| line.split_once('\t'));
    described.map(|(name, _)| name.to_owned()).collect()
}

/// Returns whether this program has a command.
fn exists(words: &[&str]) -> bool {
    let cli = Cli::command();
    let found = words.iter().try_fold(&cli, |command, word| command.find_subcommand(word));
    found.is_some()
}

#[test]
#[ignore = "slow_machine: builds etcd 3.7"]
fn command_that_reaches_etcd_says_so() {
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start_reference(dir.path());

    for (line, status) in [
        ("get /a", 6),
        ("set /a 1", 6),
        ("watch /a", 6),
        ("history", 6),
        ("status", 6),
        ("member list", 1),
        ("user list", 1),
        ("log tail", 1),
    ] {
        let ran = run_with(line, &["--endpoints", &etcd.url]);
        noted(ran, status, &format!("{} is etcd 3.7.", etcd.url));
    }
    let ran = run_with("user list -d", &[dir.path().to_str().unwrap()]);
    noted(ran, 1, "it has the data of etcd, not of this store");
}
