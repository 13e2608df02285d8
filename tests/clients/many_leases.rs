//! With 1,000 leases, scheduled renewals wait for each other. With more than 100,000, an outage changes one key instead of
//! all, and clients see the true deadlines.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use etcd_log::{
    Batch, ClusterId, Command, Index, LeaseChange, LeaseId, LogFormat, LogTime, RecordedBatch, Ttl,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number};
use crate::clients::http2::{KEEP_ALIVE, connect, framed, request, status};
use crate::support::{Server, etcd, timeout};

const LIFETIME: u64 = 3600;

/// Creates a machine whose leases were granted in 2013, and that has been down since a quarter of their lifetime later.
fn import(dir: &Path, leases: u64) {
    let granted = LogTime(0).plus_seconds(1_373_500_000);
    let change = LeaseChange::Grant(Ttl::new(LIFETIME).unwrap());
    let grants = (1..=leases).map(|id| Command::Lease { id: LeaseId(id), change, from: None });
    let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST };
    let commands: Vec<_> = [sync].into_iter().chain(grants).collect();
    let path = dir.with_extension("jsonl");
    let mut file = File::create(&path).unwrap();
    let mut batches: Vec<_> =
        commands.chunks(1000).map(|commands| Batch::new(granted, commands.to_vec())).collect();
    batches.push(Batch::new(granted.plus_seconds(LIFETIME / 4), Vec::new()));
    let mut first = 1;
    for batch in batches {
        let line = serde_json::to_string(&RecordedBatch::new(Index(first), &batch)).unwrap();
        writeln!(file, "{line}").unwrap();
        first += batch.commands.len() as u64;
    }
    let done = etcd(&["log", "import", "--without-end"]).arg(path).arg("-d").arg(dir).output();
    assert!(done.as_ref().unwrap().status.success(), "{done:?}");
}

/// Checks that the first key of a response has most of the lifetime left.
#[track_caller]
fn assert_lifetime(server: &Server, path: &str) {
    let body = server.get(&format!("{path}&timeout=60")).body;
    let first: Value = serde_json::from_str(body.lines().next().unwrap()).unwrap();
    assert!((LIFETIME / 2..=LIFETIME).contains(&first["ttl"].as_u64().unwrap()), "{body}");
}

/// Each renewal has a stream of its own, as with `KeepAliveOnce`.
#[tokio::test]
async fn scheduled_renewals_wait_for_a_shared_write_and_survive_a_kill() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    import(&data, 1000);
    let server = Server::start(&data);
    let mut client = connect(&server).await;
    let begun = Instant::now();
    for id in 1..=6 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let renewal = request(&server, KEEP_ALIVE, &[], framed(&[8, id]));
        assert_eq!(status(client.send_request(renewal).await.unwrap()).await, "0");
    }
    // Shared writes are 100 ms apart. So each of the last four renewals has just missed one, after its pause.
    let without_waiting = Duration::from_millis(6 * 200);
    assert!(begun.elapsed() >= without_waiting + Duration::from_millis(300));

    server.kill();
    let server = Server::start(&data);
    for id in 1..=7 {
        let lease = Caller::of(&server.url).succeed("lease/timetolive", &json!({"ID": id}));
        let is_renewed = number(&lease["TTL"]) > LIFETIME * 4 / 5;
        assert_eq!(is_renewed, id <= 6, "{lease}");
    }
}

#[test]
#[ignore = "slow_clients"]
fn outage_moves_many_leases_with_one_key() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    import(&data, 100_001);
    let server = Server::start(&data);
    let caller = Caller::of(&server.url);
    for (key, lease) in [("/A", 7), ("/B", 8)] {
        caller.succeed("kv/put", &json!({"key": bytes(key), "lease": lease}));
    }
    let left = number(&caller.succeed("lease/timetolive", &json!({"ID": 7}))["TTL"]);
    assert!((LIFETIME / 2..=LIFETIME).contains(&left), "{left}");
    let changes = server.get("/v1/history/_etcd/leases/0000000000000009?timeout=60");
    assert_eq!((changes.status, changes.body.lines().count()), (200, 1));
    let listing = "/v1/keys/?recursive=true&leases=true&limit=1";
    assert_lifetime(&server, listing);
    let then = server.get("/v1/keys/A").number("x-etcd-index");
    for lease in [7, 8] {
        caller.succeed("lease/revoke", &json!({"ID": lease}));
    }
    let check_past = |server: &Server, key: &str| {
        assert_lifetime(server, &format!("{listing}&at={then}"));
        let reverted = server.post(&format!("/v1/undo{key}?at={then}&leases=true"), &[]);
        assert_eq!(reverted.status, 200, "{reverted:?}");
        assert_lifetime(server, &format!("/v1/keys{key}?"));
    };
    check_past(&server, "/A");

    // Now they are few enough for the next shift to change them all.
    server.stop("-TERM");
    let server = Server::start(&data);
    assert_eq!(server.put("/v1/keys/C?timeout=60", &[("value", "1")]).status, 200);
    assert_lifetime(&server, "/v1/keys/_etcd/leases/0000000000000009?");
    check_past(&server, "/B");
}
