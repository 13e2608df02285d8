//! `etcd register`: a key exists while a command runs.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{Server, etcd, eventually, signal};

const KEY: &str = "/v1/keys/service";

/// Registers `/service`, and waits until its command runs. That ends with its standard input.
fn start(server: &Server, value: &str, ttl: &str) -> Child {
    // A shell runs its trap only after its child process has ended. So that process reports the
    // start: a signal from before it exists would not end it.
    let script = "trap 'exit 9' TERM; sh -c 'echo started; exec cat'; exit 3";
    let args = ["register", "/service", value, "--ttl", ttl, "-u", &server.url];
    let mut command = etcd(&args);
    let mut child = command.args(["--", "sh", "-c", script]).stdin(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(child.stdout.as_mut().unwrap()).lines().next();
    assert_eq!(line.unwrap().unwrap(), "started");
    child
}

/// Returns a field of the key; `None` if it does not exist, or cannot be read.
fn field(server: &Server, name: &str) -> Option<String> {
    let key = server.try_get(KEY).filter(|key| key.status == 200)?;
    Some(serde_json::from_str::<Value>(&key.body).unwrap()[name].as_str()?.to_owned())
}

/// Waits until the expiry of the key has moved.
fn wait_for_renewal(server: &Server) {
    let mut first = None;
    eventually("the key is renewed", || {
        let expiration = field(server, "expiration");
        first = first.take().or_else(|| expiration.clone());
        expiration > first
    });
}

#[test]
fn key_lasts_as_long_as_the_command_and_its_status_is_passed_on() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for value in ["10.0.0.1:80", "", "data:;base64,YQ=="] {
        let mut running = start(&server, value, "1h");
        let stored = etcd(&["get", "/service", "--raw", "-u", &server.url]).output().unwrap();
        assert!(stored.status.success() && stored.stdout == value.as_bytes(), "{stored:?}");
        assert_eq!(running.wait().unwrap().code(), Some(3));
        assert_eq!(server.get(KEY).status, 404);
    }
    let mut missing = etcd(&["register", "/service", "x", "-u", &server.url, "--", "./missing"]);
    assert_eq!(missing.output().unwrap().status.code(), Some(127));
    assert_eq!(server.get(KEY).status, 404);
    // Without the key, the command does not start.
    let args = ["register", "/_etcd/x", "x", "-u", &server.url, "--", "echo", "started"];
    let refused = etcd(&args).output().unwrap();
    assert!(refused.status.code() == Some(1) && refused.stdout.is_empty(), "{refused:?}");
}

#[test]
fn key_appears_only_once_the_service_is_ready() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let check = "test -e ready || { touch failed; false; }";
    let args = ["register", "/service", "x", "--ttl", "1h", "--ready", check, "-u", &server.url];
    let mut command = etcd(&args);
    command.args(["--", "sh", "-c", "read _ && touch ready; cat; exit 3"]).current_dir(dir.path());
    let mut running = command.stdin(Stdio::piped()).spawn().unwrap();
    eventually("a check has failed", || dir.path().join("failed").exists());
    assert_eq!(server.get(KEY).status, 404);
    writeln!(running.stdin.as_ref().unwrap()).unwrap();
    eventually("the key is set", || server.get(KEY).status == 200);
    assert_eq!(running.wait().unwrap().code(), Some(3));
    assert_eq!(server.get(KEY).status, 404);

    // A service that never gets ready leaves the key of another instance alone.
    std::fs::remove_file(dir.path().join("ready")).unwrap();
    server.put(KEY, &[("value", "x")]);
    assert_eq!(command.stdin(Stdio::null()).output().unwrap().status.code(), Some(3));
    assert_eq!(server.get(KEY).status, 200);
}

#[test]
fn command_ends_if_its_holder_is_killed() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut holder = start(&server, "a", "3");
    wait_for_renewal(&server);
    // The command would also end with its input.
    let _input = holder.stdin.take();
    let mut output = holder.stdout.take().unwrap();
    holder.kill().unwrap();
    holder.wait().unwrap();

    let reading = std::thread::spawn(move || std::io::copy(&mut output, &mut std::io::sink()));
    eventually("no process has the output open", || reading.is_finished());
}

#[test]
fn signals_reach_the_command() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut running = start(&server, "x", "1h");
    // Waiting would close it, which ends the command, too.
    let _input = running.stdin.take();
    signal(running.id(), "-TERM");
    assert_eq!(running.wait().unwrap().code(), Some(9));
    assert_eq!(server.get(KEY).status, 404);
}

/// `timeout` has a process group of its own, which the signal does not reach.
#[test]
fn all_descendants_end_after_a_signal_that_asks_to_end() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let script = "timeout 60 sh -c 'echo $$; exec sleep 60'; true";
    let mut command = etcd(&["register", "/service", "x", "-u", &server.url]);
    command.args(["--", "sh", "-c", script]).stdin(Stdio::null());
    let mut running = command.spawn().unwrap();
    let id = BufReader::new(running.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();

    signal(running.id(), "-TERM");
    assert_eq!(running.wait().unwrap().code(), Some(143));
    assert!(!Path::new("/proc").join(id).exists());
    assert_eq!(server.get(KEY).status, 404);
}

/// The client knows only the address of the leader at first.
#[test]
#[ignore = "slow_machine"]
fn key_is_renewed_without_events_after_a_failover() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let mut running = start(cluster.server(leader), "x", "21s");
    cluster.kill(leader);
    let other = cluster.server(cluster.leader());
    wait_for_renewal(other);
    let history = other.get("/v1/history/service").body;
    assert_eq!(history.lines().count(), 1, "{history}");
    assert_eq!(running.wait().unwrap().code(), Some(3));
    assert_eq!(other.get(KEY).status, 404);
}

#[test]
fn key_that_expired_during_an_outage_is_set_again() {
    let mut cluster = Cluster::start(1, &[]);
    let mut running = start(cluster.server(0), "x", "2s");
    cluster.kill(0);
    // The machine runs where the client cannot reach it, until the key has expired.
    let elsewhere = Server::start(&cluster.dir(0));
    eventually("the key expires", || elsewhere.get(KEY).status == 404);
    elsewhere.kill();
    cluster.launch(0, &[]);
    cluster.wait(0);
    eventually("the key is set", || field(cluster.server(0), "value").as_deref() == Some("x"));
    assert_eq!(running.wait().unwrap().code(), Some(3));
}

#[test]
fn value_of_another_client_is_left_alone() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut running = start(&server, "mine", "1s");
    server.put(KEY, &[("value", "other")]);
    let mut log = BufReader::new(running.stderr.take().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("cannot renew /service: condition failed")));
    assert_eq!(running.wait().unwrap().code(), Some(3));
    assert_eq!(field(&server, "value").as_deref(), Some("other"));
    assert_eq!(field(&server, "expiration"), None);
}
