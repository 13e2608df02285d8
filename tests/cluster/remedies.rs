//! The printed remedies, followed in the production set-up: with TLS, users and backups, and always started as the
//! service does. The commands are taken from the printed text.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::copies::{copy, put_back};
use super::production::{Computers, run, tool};
use crate::support::advised::arguments;
use crate::support::{Server, etcd, eventually, users};

/// What every remedy says of a machine that has to join again.
const START_EMPTY: &str = "start it as before, with -C and an empty directory";

/// Returns the command that a remedy advises, with values for its placeholders.
fn advised<'t>(remedy: &'t str, command: &'t str, values: &[(&str, &'t str)]) -> Command {
    let words = command.split(' ').skip(1).chain(arguments(remedy, command));
    let fill = |word: &'t str| {
        if !word.chars().all(char::is_uppercase) {
            return word;
        }
        let value = values.iter().find(|(placeholder, _)| *placeholder == word);
        value.unwrap_or_else(|| panic!("no value for {word} in: {remedy}")).1
    };
    etcd(&words.map(fill).collect::<Vec<_>>())
}

/// Waits until a machine has ended because it needs an operator, and returns its log.
fn last_words(mut server: Server) -> String {
    let status = server.wait();
    let words = server.remaining_log().join("\n");
    assert_eq!(status.code(), Some(3), "{words}");
    words
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Removes node3 from node1, starts it with an empty directory, and checks that the cluster is whole again.
fn replace_node3(computers: &Computers, remedy: &str, authority: &[u8]) -> Server {
    let running = computers.data(0);
    let values = [("NAME", "node3"), ("DIR", text(&running))];
    run(&mut advised(remedy, "etcd machine remove", &values));
    rejoin(computers, 2, remedy, authority)
}

fn rejoin(computers: &Computers, at: usize, remedy: &str, authority: &[u8]) -> Server {
    assert!(remedy.contains(START_EMPTY), "{remedy}");
    fs::remove_dir_all(computers.data(at)).unwrap();
    let server = computers.start_protected(at, authority);
    eventually("the cluster is healthy", || {
        etcd(&["status", "-d", text(&computers.data(at))]).output().unwrap().status.success()
    });
    server
}

#[test]
#[ignore = "slow_cluster"]
fn removed_machine_joins_again() {
    let computers = Computers::new();
    let (mut machines, authority) = computers.start();
    tool(&["machine", "remove", "node3"], &computers.data(0));
    let mut removed = machines.pop().unwrap();
    removed.wait();
    assert!(removed.remaining_log().join("\n").contains(START_EMPTY));
    rejoin(&computers, 2, &last_words(computers.launch(2)), &authority);
}

#[test]
#[ignore = "slow_cluster"]
fn machine_with_a_damaged_log_is_replaced() {
    let computers = Computers::new();
    let (mut machines, authority) = computers.start();
    machines.pop().unwrap().kill();
    fs::write(computers.data(2).join("wal/wal-1"), "not a segment").unwrap();
    replace_node3(&computers, &last_words(computers.launch(2)), &authority);
}

#[test]
#[ignore = "slow_cluster"]
fn machine_that_has_lost_its_disk_is_replaced() {
    let computers = Computers::new();
    let (mut machines, authority) = computers.start();
    machines.pop().unwrap().kill();
    fs::remove_dir_all(computers.data(2)).unwrap();
    let remedy = last_words(computers.launch(2));
    run(&mut advised(&remedy, "etcd machine remove node3", &[("DIR", text(&computers.data(0)))]));
    computers.start_protected(2, &authority);
}

#[test]
#[ignore = "slow_cluster"]
fn machine_on_an_older_copy_is_replaced() {
    let computers = Computers::new();
    let (mut machines, authority) = computers.start();
    let older = computers.dir.path().join("older");
    machines.pop().unwrap().kill();
    copy(&computers.data(2), &older);

    let current = computers.start_protected(2, &authority);
    // Without node2, the write needs the acknowledgement of node3.
    tool(&["machine", "lead", "node1"], &computers.data(0));
    machines.pop().unwrap().kill();
    tool(&["set", "/later", "v"], &computers.data(0));
    let _node2 = computers.start_protected(1, &authority);
    current.kill();
    put_back(&older, &computers.data(2));
    replace_node3(&computers, &last_words(computers.launch(2)), &authority);
}

#[test]
#[ignore = "slow_cluster"]
fn survivor_becomes_a_new_cluster_if_the_others_have_lost_their_files() {
    let computers = Computers::new();
    let (mut machines, authority) = computers.start();
    for at in 0..2 {
        fs::remove_dir_all(computers.data(at).join("wal")).unwrap();
    }
    let remedy = machines[0].wait_for_log("[files-vanished]");
    drop(machines);

    run(&mut advised(&remedy, "etcd recover", &[("DIR", text(&computers.data(2)))]));
    let _survivor = computers.start_protected(2, &authority);
    let _others = [0, 1].map(|at| rejoin(&computers, at, &remedy, &authority));
}

#[test]
#[ignore = "slow_cluster"]
fn state_is_saved_and_restored_after_all_directories_were_deleted() {
    let computers = Computers::new();
    let (mut machines, authority) = computers.start();
    let [saved, ca_file] = ["saved.db", "ca.crt"].map(|name| computers.dir.path().join(name));
    fs::write(&ca_file, &authority).unwrap();
    for at in 0..3 {
        fs::remove_dir_all(computers.data(at)).unwrap();
    }

    // The admin socket is gone with the directory, so the operator connects as a client does.
    let remedy = machines[2].wait_for_log("[files-vanished]");
    let values = [("FILE", text(&saved)), ("URL", &machines[2].url)];
    let mut save = advised(&remedy, "etcd snapshot", &values);
    run(save.args(["--ca-file", text(&ca_file), "--user", &format!("root:{}", users::ROOT)]));
    drop(machines);

    tool(&["restore", text(&saved), "-n", "node3"], &computers.data(2));
    assert!(last_words(computers.launch(2)).ends_with("with --force-new-cluster"));
    let restored =
        Server::start_command(computers.command(2).env("ETCD_FORCE_NEW_CLUSTER", "true"));
    assert_eq!(computers.start_protected(0, &authority).cluster(), restored.cluster());
}
