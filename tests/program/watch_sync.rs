//! `etcd watch --sync`: its command runs at the start, after changes, and again after a failure.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::{env, fs};

use tempfile::TempDir;

use crate::program::exact_keys::{noted, run_with};
use crate::program::watch::{Watch, text};
use crate::support::cluster::Cluster;
use crate::support::{Server, etcd, eventually, signal};

/// Copies the value of `/app/a` into the file `copy`.
const COPY: &str = "etcd get /app/a --raw > new && mv new copy";

/// Watches `/app` with a script, which runs in a directory. It finds `etcd`, and the programs there.
fn sync(dir: &TempDir, urls: &str, script: &str) -> Watch {
    let bin = Path::new(env!("CARGO_BIN_EXE_etcd")).parent().unwrap();
    let path = format!("{}:{}:{}", dir.path().display(), bin.display(), env::var("PATH").unwrap());
    let mut watch = etcd(&["watch", "/app", "--sync", script]);
    watch.env("PATH", path).env("ETCD_CLI_URL", urls);
    Watch(watch.current_dir(dir).stderr(Stdio::inherit()).spawn().unwrap())
}

fn start() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    (dir, server)
}

fn set(server: &Server, key: &str, value: &str) {
    assert_eq!(server.post(&format!("/v1/keys{key}"), &[("value", value)]).status, 200);
}

fn wait_for_file(dir: &TempDir, name: &str, expected: &str) {
    eventually(&format!("{name} has {expected:?}"), || text(&dir.path().join(name)) == expected);
}

#[test]
fn command_runs_without_a_key_and_after_the_last_one_is_deleted() {
    let (dir, server) = start();
    let _watch = sync(&dir, &server.url, r#"echo "[$(etcd list /app/ --prefix)]" >> runs"#);
    wait_for_file(&dir, "runs", "[]\n");
    set(&server, "/app/a", "1");
    wait_for_file(&dir, "runs", "[]\n[/app/a]\n");
    server.delete("/v1/keys/app/a");
    wait_for_file(&dir, "runs", "[]\n[/app/a]\n[]\n");
}

/// The first run has read the keys before the changes, and lasts until they are complete.
#[test]
fn many_keys_cause_one_run_and_changes_during_it_one_more() {
    let (dir, server) = start();
    let set_all = |value: &str| {
        for number in 0..20 {
            set(&server, &format!("/app/{number}"), value);
        }
    };
    set_all("old");
    let script = "etcd get /app/19 >> runs; until test -e go; do sleep 0.01; done";
    let _watch = sync(&dir, &server.url, script);
    wait_for_file(&dir, "runs", "old\n");

    set_all("new");
    fs::write(dir.path().join("go"), "").unwrap();
    wait_for_file(&dir, "runs", "old\nnew\n");

    // A surplus run would come before the one for this change.
    set(&server, "/app/19", "last");
    eventually("the last value is read", || text(&dir.path().join("runs")).ends_with("last\n"));
    let runs = text(&dir.path().join("runs"));
    assert_eq!(runs.lines().filter(|line| *line != "last").count(), 2, "{runs}");
}

#[test]
fn failed_command_runs_again_without_a_change() {
    let (dir, server) = start();
    let _watch = sync(&dir, &server.url, "echo run >> runs; test $(wc -l < runs) -ge 3");
    wait_for_file(&dir, "runs", "run\nrun\nrun\n");
}

#[test]
fn file_stays_current_after_the_loss_of_a_machine() {
    let mut cluster = Cluster::start(3, &[]);
    let dir = TempDir::new().unwrap();
    set(cluster.server(0), "/app/a", "1");
    let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
    let _watch = sync(&dir, &urls.join(","), COPY);
    wait_for_file(&dir, "copy", "1");

    cluster.kill(0);
    set(cluster.server(cluster.leader_without(0)), "/app/a", "2");
    wait_for_file(&dir, "copy", "2");
}

/// The second cluster has its value at the same event as the first, so no event follows the old position.
#[test]
fn file_stays_current_after_the_cluster_is_replaced() {
    let dir = TempDir::new().unwrap();
    let second_dir = dir.path().join("second");
    let second = Server::start(&second_dir);
    set(&second, "/app/a", "second");
    second.stop("-TERM");

    let first = Server::start_on_kept_ports(&dir.path().join("first"));
    set(&first, "/app/a", "first");
    let _watch = sync(&dir, &first.url, COPY);
    wait_for_file(&dir, "copy", "first");

    let (clients, peers) = first.ports();
    first.kill();
    let second = Server::start_with(&second_dir, &["-c", &clients, "-s", &peers]);
    wait_for_file(&dir, "copy", "second");
    set(&second, "/app/a", "third");
    wait_for_file(&dir, "copy", "third");
}

#[test]
fn signal_ends_the_watch_after_its_command() {
    let (dir, server) = start();
    let script = "trap 'touch ended; exit' TERM; touch begun; while :; do sleep 0.01; done";
    let mut watch = sync(&dir, &server.url, script);
    eventually("the command runs", || dir.path().join("begun").exists());
    signal(watch.0.id(), "-TERM");
    assert_eq!(watch.0.wait().unwrap().code(), Some(128 + 15));
    assert!(dir.path().join("ended").exists());
}

#[test]
fn flags_for_printing_are_refused() {
    for flag in ["--json", "--from 3", "--rev 3"] {
        noted(run_with(&format!("watch /app {flag} --sync true"), &[]), 2, "cannot be used with");
    }
}

/// The example is the same in the help and in the manual.
#[test]
fn documented_command_keeps_the_file_if_the_key_is_deleted() {
    let example = |text: &str| {
        let script = text.split_once("--sync '").unwrap().1.split_once('\'').unwrap().0;
        script.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let help = etcd(&["watch", "--help"]).output().unwrap().stdout;
    let script = example(include_str!("../../docs/develop/command-line.md"));
    assert_eq!(example(&String::from_utf8(help).unwrap()), script);

    let (dir, server) = start();
    let nginx = dir.path().join("nginx");
    let program = "#!/bin/sh\ncase $1 in -t) ! grep -q invalid \"$3\";; esac\n";
    fs::write(&nginx, program).unwrap();
    fs::set_permissions(&nginx, fs::Permissions::from_mode(0o755)).unwrap();
    // The last command succeeds, so that only changes cause runs.
    let script = format!("{}; echo $? >> runs", script.replace("/etc/nginx", "."));
    let after = |statuses: &str| {
        wait_for_file(&dir, "runs", statuses);
        text(&dir.path().join("nginx.conf"))
    };

    set(&server, "/app/nginx.conf", "first");
    let _watch = sync(&dir, &server.url, &script);
    assert_eq!(after("0\n"), "first");
    server.delete("/v1/keys/app/nginx.conf");
    assert_eq!(after("0\n4\n"), "first");
    set(&server, "/app/nginx.conf", "invalid");
    assert_eq!(after("0\n4\n1\n"), "first");
    set(&server, "/app/nginx.conf", "second");
    assert_eq!(after("0\n4\n1\n0\n"), "second");
}
