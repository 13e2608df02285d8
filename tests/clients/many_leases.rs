//! More than 100,000 leases: an outage changes one key instead of all, and clients see the true deadlines.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use etcd_log::{
    Batch, ClusterId, Command, Index, LeaseChange, LeaseId, LogFormat, LogTime, RecordedBatch, Ttl,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number};
use crate::support::{Server, etcd};

const LIFETIME: u64 = 3600;

/// Creates a machine whose leases were granted in 2013, and that has been down since.
fn import(dir: &Path) {
    let change = LeaseChange::Grant(Ttl::new(LIFETIME).unwrap());
    let grants = (1..=100_001).map(|id| Command::Lease { id: LeaseId(id), change, from: None });
    let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST };
    let commands: Vec<_> = [sync].into_iter().chain(grants).collect();
    let path = dir.with_extension("jsonl");
    let mut file = File::create(&path).unwrap();
    for (first, commands) in (1..).step_by(1000).zip(commands.chunks(1000)) {
        let batch = Batch::new(LogTime(0).plus_seconds(1_373_500_000), commands.to_vec());
        let line = serde_json::to_string(&RecordedBatch::new(Index(first), &batch)).unwrap();
        writeln!(file, "{line}").unwrap();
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

#[test]
#[ignore = "slow_clients"]
fn outage_moves_many_leases_with_one_key() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    import(&data);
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
        let reverted = server.post(&format!("/v1/restore{key}?at={then}&leases=true"), &[]);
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
