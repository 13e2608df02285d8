//! `etcd watch`: it prints changes, or runs a command for them, also after a restart of the machine.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{Server, etcd, eventually};

/// A running watch, which ends with the test.
pub(super) struct Watch(pub(super) Child);

impl Watch {
    /// Runs a shell command in a directory for each change.
    fn exec(dir: &Path, args: &[&str], script: &str) -> Self {
        let mut watch = etcd(&[&["watch"], args, &["--exec", script]].concat());
        Self(watch.current_dir(dir).stderr(Stdio::inherit()).spawn().unwrap())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _reaped = self.0.wait();
    }
}

pub(super) fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The start of a watch is not visible from outside, so the write is repeated.
#[test]
fn changes_are_printed_as_they_happen() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/d/a", &[("value", "1")]);
    let from = ["watch", "/d", "--from", "3", "-u", &server.url];
    let mut watch = Watch(etcd(&from).stderr(Stdio::inherit()).spawn().unwrap());
    let mut lines = BufReader::new(watch.0.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().ends_with("  set /d/a = \"1\", new"));
    server.post("/v1/keys/e", &[("value", "2")]);
    server.delete("/v1/keys/d/a");
    assert!(lines.next().unwrap().unwrap().ends_with("  delete /d/a, was \"1\""));
}

#[test]
fn command_runs_with_the_value_now_and_after_changes_and_restarts() {
    let mut cluster = Cluster::start(1, &[]);
    let dir = TempDir::new().unwrap();
    let printed = dir.path().join("printed");
    let set = |cluster: &Cluster, value: &str| {
        let set = cluster.server(0).post("/v1/keys/app/name", &[("value", value)]);
        set.number("x-etcd-index")
    };
    let first = set(&cluster, "one");
    let script = r#"echo "$ETCD_WATCH_ACTION $ETCD_WATCH_KEY $ETCD_WATCH_VALUE $(cat)" >> printed"#;
    let url = cluster.server(0).url.clone();
    let _watch = Watch::exec(dir.path(), &["/app", "-u", &url], script);
    let mut expected = "GET /app/name one one\n".to_owned();
    eventually("the command has run with the first value", || text(&printed) == expected);
    assert!(set(&cluster, "two") > first);
    expected += "SET /app/name two two\n";
    eventually("the command has run with the second value", || text(&printed) == expected);
    cluster.kill(0);
    cluster.launch(0, &[]);
    cluster.wait(0);
    set(&cluster, "three");
    expected += "SET /app/name three three\n";
    eventually("the command has run after the restart", || text(&printed) == expected);
    cluster.server(0).delete("/v1/keys/app/name");
    expected += "DELETE /app/name  \n";
    eventually("the command has run for the delete", || text(&printed) == expected);
}

/// The first read waits for a majority, which a single machine never has to.
#[test]
fn command_runs_through_each_machine_of_a_cluster() {
    let cluster = Cluster::start(3, &[]);
    assert_eq!(cluster.server(0).post("/v1/keys/a", &[("value", "1")]).status, 200);
    for server in cluster.running() {
        let dir = TempDir::new().unwrap();
        let _watch = Watch::exec(dir.path(), &["/a", "-u", &server.url], "cat > last");
        eventually("the command has run", || text(&dir.path().join("last")) == "1");
    }
}

/// Changes that happen while the command runs are combined. The last one is never missed.
#[test]
fn command_never_runs_twice_at_a_time_and_ends_with_the_last_value() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    server.post("/v1/keys/a", &[("value", "0")]);
    // `mkdir` fails if the directory exists.
    let script = "mkdir running || touch overlap; cat > last; sleep 0.05; rmdir running";
    let _watch = Watch::exec(dir.path(), &["/a", "-u", &server.url], script);
    eventually("the command has run", || text(&dir.path().join("last")) == "0");
    for value in 1..=50 {
        server.post("/v1/keys/a", &[("value", &value.to_string())]);
    }
    eventually("the command has the last value", || text(&dir.path().join("last")) == "50");
    assert!(!dir.path().join("overlap").exists());
}

/// Machines and quotas are keys, too, but no command expects them.
#[test]
fn command_does_not_run_for_keys_of_the_system() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    server.post("/v1/keys/a", &[("value", "0")]);
    let keys = dir.path().join("keys");
    let script = r#"echo "$ETCD_WATCH_KEY" >> keys"#;
    let _watch = Watch::exec(dir.path(), &["/", "-u", &server.url], script);
    eventually("the command has run for the key", || text(&keys).contains("/a\n"));
    assert_eq!(text(&keys), "/a\n");
}

#[test]
fn watch_covers_keys_without_a_slash() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    server.post("/v1/keys/", &[("exact", "service/a"), ("value", "1")]);
    for (at, key) in [&[][..], &["service"], &["--exact", "service/a"]].into_iter().enumerate() {
        let args = [key, &["-u", &server.url]].concat();
        let mut watch =
            Watch(etcd(&[&["watch", "--from", "3"], &args[..]].concat()).spawn().unwrap());
        let line = BufReader::new(watch.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        assert!(line.ends_with("  set service/a = \"1\", new"), "{key:?}: {line}");
        let _watch = Watch::exec(dir.path(), &args, &format!("echo $ETCD_WATCH_KEY >> {at}"));
        let keys = dir.path().join(at.to_string());
        eventually("the command has run for the key alone", || text(&keys) == "service/a\n");
    }
}

#[test]
fn signal_ends_the_watch_after_its_command() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    server.post("/v1/keys/a", &[("value", "0")]);
    let script = "trap 'touch ended; exit' TERM; touch begun; while :; do sleep 0.01; done";
    let mut watch = Watch::exec(dir.path(), &["/a", "-u", &server.url], script);
    eventually("the command runs", || dir.path().join("begun").exists());
    crate::support::signal(watch.0.id(), "-TERM");
    assert_eq!(watch.0.wait().unwrap().code(), Some(128 + 15));
    assert!(dir.path().join("ended").exists());
}

/// One watch begins before the lock is taken, and one while it is held.
#[test]
fn command_runs_for_the_key_of_a_lock_but_not_for_its_queue() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let seen = |file: &str| text(&dir.path().join(file));
    let watch = |file: &str| {
        let script = format!(r#"echo "$ETCD_WATCH_KEY" >> {file}"#);
        let watch = Watch::exec(dir.path(), &["/", "-u", &server.url], &script);
        eventually("the watch has begun", || !seen(file).is_empty());
        watch
    };
    // It has a name and a value like those in the queue.
    let set_data = |key: &str| {
        crate::program::exact_keys::put(&server, key, "");
        eventually(key, || seen("early").contains(key) && seen("late").contains(key));
    };
    server.post("/v1/keys/a", &[("value", "0")]);
    let _early = watch("early");
    let mut lock = etcd(&["lock", "/job", "-u", &server.url, "--", "sh", "-c", "touch held; cat"]);
    let mut lock = lock.current_dir(&dir).stdin(Stdio::piped()).spawn().unwrap();
    eventually("the lock is held", || dir.path().join("held").exists());
    let _late = watch("late");
    set_data("/a/0123456789abcdef");
    // Waiting closes the input, which ends the command.
    assert!(lock.wait().unwrap().success());
    set_data("/y/0123456789abcdef");
    let expected = "/a\n/job\n/a/0123456789abcdef\n/job\n/y/0123456789abcdef\n";
    assert_eq!([seen("early"), seen("late")], [expected; 2]);
}
