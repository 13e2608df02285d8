//! After a restore or a recovery, no number that a client of the lost cluster has seen is used again.

use std::fs;
use std::path::Path;

use etcd_follow::{FollowError, Follower, Start};
use etcd_log::{EventNumber, KeyPath};
use serde_json::Value;
use tempfile::TempDir;
use tokio_stream::StreamExt as _;

use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, timeout};

/// Runs a command line in a directory, and returns its output.
fn run(dir: &Path, line: &str) -> String {
    let output = etcd(&line.split(' ').collect::<Vec<_>>()).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Sets `/app/a`, and returns the index.
fn set(server: &Server, value: &str) -> u64 {
    let response = server.post("/v1/keys/app/a", &[("value", value)]);
    serde_json::from_str::<Value>(&response.body).unwrap()["index"].as_u64().unwrap()
}

/// Returns a field of each line of a response.
fn fields(server: &Server, path: &str, name: &str) -> Vec<Value> {
    let response = server.get(path);
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    response
        .body
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()[name].take())
        .collect()
}

/// Returns the last skipped index and event number.
fn skipped(server: &Server) -> [u64; 2] {
    let value = server.get("/v1/keys/_etcd/skipped?raw=true").body;
    ["index=", "event="].map(|name| {
        value.split(' ').find_map(|field| field.strip_prefix(name)).unwrap().parse().unwrap()
    })
}

fn revision(server: &Server) -> u64 {
    let url = format!("{}/v3/maintenance/status", server.url);
    let status =
        agent(WAIT_TIMEOUT).post(url).send("{}").unwrap().body_mut().read_to_string().unwrap();
    let status: Value = serde_json::from_str(&status).unwrap();
    status["header"]["revision"].as_str().unwrap().parse().unwrap()
}

/// Restores a machine in `restored` from a backup that has the commands 3 and 4, and lacks 5.
fn restored() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let lost = Server::start(&dir.path().join("lost"));
    assert_eq!([set(&lost, "first"), set(&lost, "saved")], [3, 4]);
    run(dir.path(), "backup make backups -d lost");
    assert_eq!(set(&lost, "lost"), 5);
    lost.stop("-TERM");
    run(dir.path(), "restore backups -d restored");
    let server = Server::start(&dir.path().join("restored"));
    (dir, server)
}

/// Checks what clients see of a restored history whose last write is `new`.
fn check_past(server: &Server) {
    let [index, event] = skipped(server);
    assert_eq!(index, event);
    let first = index + 1;
    let last_skipped = format!("index={}", first - 1);
    for start in ["index=3", "index=6", "after=5", "after=0&stream=true", &last_skipped] {
        let response = server.get(&format!("/v1/watch/app?{start}"));
        assert_eq!(response.status, 410, "{start}: {}", response.body);
        assert!(
            response.body.trim_end().ends_with(&format!("was restored; the oldest is {first}"))
        );
    }
    for start in [format!("index={first}"), format!("after={}", first - 1)] {
        assert_eq!(fields(server, &format!("/v1/watch/app?{start}"), "value"), ["new"]);
    }
    for (at, value) in [(3, "first"), (4, "saved"), (first, "saved")] {
        assert_eq!(fields(server, &format!("/v1/keys/app/a?at={at}"), "value"), [value], "{at}");
    }
    // The lost cluster has had another value there.
    for path in ["/v1/keys/app/a?at=5", "/v1/diff/app?from=5", "/v1/history/app/a?from=77"] {
        assert_eq!(server.get(path).status, 410, "{path}");
    }
    for point in [("at", "5"), ("from", "77")] {
        assert_eq!(server.post("/v1/undo/app", &[point, ("dry_run", "true")]).status, 410);
    }
    assert_eq!(fields(server, "/v1/history/app/a", "value"), ["first", "saved", "new"]);
    assert_eq!(fields(server, "/v1/history/app/a?from=5", "value"), ["new"]);
    assert_eq!(fields(server, "/v1/history/app/a?to=77", "value"), ["first", "saved"]);
    assert_eq!(fields(server, "/v1/diff/app?from=3", "from"), ["first"]);
    assert_eq!(fields(server, "/v1/timeline", "index")[0], first);
}

#[test]
fn watches_are_refused_before_the_restore_and_the_past_is_read_across_it() {
    let (dir, server) = restored();
    let [last_skipped, _] = skipped(&server);
    assert!(set(&server, "new") > last_skipped + 1);
    assert_eq!(revision(&server), last_skipped + 1);
    check_past(&server);
    server.stop("-TERM");
    // From the files of the event store, then from the log, then on a new machine.
    let restored = dir.path().join("restored");
    check_past(&Server::start(&restored));
    fs::remove_dir_all(restored.join("events")).unwrap();
    let server = Server::start(&restored);
    check_past(&server);
    let through = ["-C", server.peer_url.trim_start_matches("http://"), "-c", "0", "-s", "0"];
    check_past(&Server::start_with(&dir.path().join("joined"), &through));
}

#[test]
fn tools_read_across_skipped_numbers() {
    let (dir, server) = restored();
    let (last, run) = (set(&server, "new"), |line: &str| run(dir.path(), line));
    run("backup make again -d restored");
    let length = skipped(&server)[0] - 4;
    server.stop("-TERM");
    let commands = format!("{} commands", last - length + 1);
    assert!(run("log verify -d restored").contains(&commands));
    assert!(
        run("log show -d restored --from 77 --to 78").contains(&format!("skip {length} numbers"))
    );
    assert!(run("log export -d restored --from 77 --to 78").contains(r#"[{"skipBy":{"#));
    fs::write(dir.path().join("log.jsonl"), run("log export -d restored")).unwrap();
    assert!(run("log import log.jsonl -d imported").contains(&commands));
    run("restore again -d twice");
    let replayed = |name| run(&format!("log replay -d {name} --at {last}"));
    assert_eq!([replayed("imported"), replayed("twice")], [(); 2].map(|()| replayed("restored")));
    assert!(run("log bisect restored twice").contains(&format!("up to command #{last}")));
}

#[test]
fn numbers_rise_with_each_restore_and_recovery() {
    let (dir, server) = restored();
    run(dir.path(), "backup make again -d restored");
    // This index is from before the first restore.
    run(dir.path(), "restore again -d twice --at 3");
    let twice = Server::start(&dir.path().join("twice"));
    assert_eq!(fields(&twice, "/v1/keys/app/a", "value"), ["first"]);
    let mut before = [set(&server, "x"), revision(&server)];
    let mut assert_has_risen = |server: &Server| {
        let after = [set(server, "x"), revision(server)];
        assert!(before[0] + 100 < after[0] && before[1] + 100 < after[1], "{before:?}, {after:?}");
        before = after;
    };
    assert_has_risen(&twice);
    run(dir.path(), "restore again -d within --at 77");
    assert_has_risen(&Server::start(&dir.path().join("within")));
    twice.kill();
    run(dir.path(), "recover -d twice --force-new-cluster");
    assert_has_risen(&Server::start(&dir.path().join("twice")));
}

#[tokio::test]
async fn follower_starts_again_from_the_current_keys() {
    timeout::begin();
    let (_dir, server) = restored();
    let follower = Follower::new([&server.url]).prefix(KeyPath::clean("/app").unwrap());
    let missed = follower.clone().start(Start::After(EventNumber(5))).events().next().await;
    assert!(matches!(missed, Some(Err(FollowError::Gone { .. }))), "{missed:?}");
    let (listing, mut events) = follower.listing_and_events().await.unwrap();
    let keys: Vec<_> = listing.keys.iter().map(|it| (it.key.as_str(), it.value.as_str())).collect();
    assert_eq!(keys, [("/app/a", Some("saved"))]);
    assert_eq!(listing.cluster.to_string(), server.cluster());
    let index = set(&server, "new");
    assert_eq!(events.next().await.unwrap().unwrap().index.0, index);
}
