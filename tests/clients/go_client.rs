//! The official Go client of etcd 3.7, with the settings that its users and other clients have.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number};
use crate::clients::link::slow_link;
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_7, require};
use crate::support::{KillOnDrop, Server};

/// Returns a command of `reference/client`.
fn go_client() -> Command {
    Command::new(require(&ETCD_3_7).join("client"))
}

/// Runs the client, which must succeed.
fn run(mut client: Command, args: &[&str]) {
    let done = client.args(args).output().unwrap();
    assert!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stderr));
}

/// Returns the values that the client prints until it ends.
fn watch(mut client: Command, args: &[&str]) -> impl Iterator<Item = String> + use<> {
    let mut process = KillOnDrop(client.args(args).stdout(Stdio::piped()).spawn().unwrap());
    BufReader::new(process.0.stdout.take().unwrap()).lines().map(move |line| {
        let _running = &process;
        line.unwrap()
    })
}

fn count(server: &Server) -> u64 {
    let all = json!({"key": bytes("/"), "range_end": bytes("0"), "count_only": true});
    number(&Caller::of(&server.url).succeed("kv/range", &all)["count"])
}

/// Each call has another timeout, so that HPACK's table evicts the authority several times.
#[test]
#[ignore = "tools: builds the Go client"]
fn any_authority_is_served() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let url = &server.url;
    for authority in [&format!("#initially=[{url}]"), "a:2379,b:2379", url, "upstream", ":2379"] {
        let client = go_client();
        run(client, &["-authority", authority, url, "put", "400", "1"]);
    }
    assert_eq!(count(&server), 400);
}

#[test]
#[ignore = "tools: builds the Go client"]
fn requests_may_be_compressed() {
    let putter = go_client();
    let watcher = go_client();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    run(putter, &["-gzip", &server.url, "put", "1", "1000000"]);
    let mut values = watch(watcher, &["-gzip", &server.url, "watch", "/0"]);
    assert_eq!(values.next(), Some("x".repeat(1_000_000)));
}

#[test]
#[ignore = "tools: builds the Go client"]
fn large_puts_share_a_slow_link() {
    let client = go_client();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    run(client, &[&slow_link(&server.url), "put", "40", "300000"]);
    assert_eq!(count(&server), 40);
}

#[test]
#[ignore = "tools: builds the Go client"]
fn watch_continues_after_its_password_is_set_again() {
    let client = go_client();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let [root, _] = Caller::of(&server.url).enable_auth();
    root.put("/a", "1");
    let mut values = watch(client, &["-user", "root:secret", &server.url, "watch", "/a"]);
    assert_eq!(values.next().as_deref(), Some("1"));
    root.succeed("auth/user/changepw", &json!({"name": "root", "password": "secret"}));
    root.log_in("root", "secret").put("/a", "2");
    assert_eq!(values.next().as_deref(), Some("2"));
}

#[test]
#[ignore = "tools: builds the Go client"]
fn watches_wait_for_the_rate_limit() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--rate-limit", "2"]);
    Caller::of(&server.url).put("/a", "1");
    let clients = (0..8).map(|_| go_client());
    let watches: Vec<_> = clients.map(|it| watch(it, &[&server.url, "watch", "/a"])).collect();
    for mut values in watches {
        assert_eq!(values.next().as_deref(), Some("1"));
    }
}

#[test]
#[ignore = "tools: builds etcd 3.7"]
fn streamed_range_is_that_of_etcd() {
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start_reference(&dir.path().join("theirs"));
    let server = Server::start(&dir.path().join("ours"));
    let [theirs, ours] = [&etcd.url, &server.url].map(|url| {
        for key in 0..12 {
            Caller::of(url).put(&format!("/{}", key % 10), &"x".repeat(400_000 + key));
        }
        // Limits and revisions. Three keys fill a message.
        [(0, 0), (3, 0), (4, 0), (10, 0), (0, 6), (2, 11), (0, 1), (0, 99)].map(
            |(limit, revision)| {
                let mut client = go_client();
                let done = client.args([url, "list", &limit.to_string(), &revision.to_string()]);
                let done = done.output().unwrap();
                (done.status.success(), String::from_utf8(done.stdout).unwrap())
            },
        )
    });
    assert!(ours[0].1.starts_with("revision 13 count 10 more false\n/0 400010 12\n"), "{ours:?}");
    assert_eq!(ours, theirs);
}
