//! An erasure or a retention that would leave the values does not report success.

use std::fs;
use std::path::Path;

use etcd_storage::erasure_pass::RetentionNotes;
use tempfile::TempDir;

use super::erasing::{
    MARKER, SMALL, assert_clean, compact_nothing, run, set, until_status, v3, with_longer_backup,
};
use crate::support::conditions::{until_condition, until_healthy};
use crate::support::require::{STRACE, require};
use crate::support::{Server, etcd, eventually, program};

const PORTS: [&str; 4] = ["-c", "0", "-s", "0"];

/// Returns the exit status of a command, and its error.
fn fail(server: &Server, line: &str) -> (Option<i32>, String) {
    let output = etcd(&[]).args(line.split(' ')).args(["-u", &server.url]).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

fn start_compacting(dir: &Path) -> Server {
    Server::start_with(dir, &[&PORTS[..], &["--auto-compaction-retention", "1s"]].concat())
}

fn has_marker(server: &Server, key: &str) -> bool {
    server.get(&format!("/v1/history{key}")).body.contains(MARKER)
}

#[test]
fn erasure_of_a_directory_needs_a_prefix() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    set(&server, "/db/pw", MARKER);
    set(&server, "/db/pw", "rotated");
    set(&server, "/gone/pw", MARKER);
    assert_eq!(server.delete("/v1/keys/gone?recursive=true").status, 200);

    // The slash says what is meant, although the history that is kept may show nothing there.
    for name in ["/db/", "/db", "db", "/gone/", "/gone", "/db --dry-run", "/forgotten/"] {
        let (status, error) = fail(&server, &format!("erase {name}"));
        assert!(status == Some(4) && error.contains("/ --prefix"), "{name}: {status:?} {error}");
    }
    for path in ["db/", "db", "gone", "db?dry_run=true", "forgotten/"] {
        let reply = server.post(&format!("/v1/erase/{path}"), &[]);
        assert!(reply.status == 400 && reply.body.contains("prefix=/"), "{path}: {}", reply.body);
    }

    run(&["erase", "/db", "--exact", "-u", &server.url]);
    assert!(has_marker(&server, "/db/pw"));
    run(&["erase", "/db/", "--prefix", "-u", &server.url]);
    assert!(!has_marker(&server, "/db/pw"));
}

#[test]
fn retention_is_refused_unless_something_compacts() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    set(&server, "/s/a", MARKER);
    set(&server, "/s/a", "rotated");
    let (status, error) = fail(&server, "retain /s/ 0");
    assert!(status == Some(1) && error.contains("--auto-compaction-retention"), "{error}");
    assert_eq!(server.put("/v1/retention", &[("prefix", "/s/"), ("seconds", "0")]).status, 409);
    assert_eq!(server.get("/v1/retention").body.trim(), "");
    server.stop("-TERM");

    // A new identity makes the earlier revisions unreadable, but compacts only once.
    run(&["recover", "--force-new-cluster", "-d", dir.path().to_str().unwrap()]);
    let server = Server::start(dir.path());
    assert_eq!(fail(&server, "retain /s/ 0").0, Some(1));
    server.stop("-TERM");

    let server = start_compacting(dir.path());
    let printed = run(&["retain", "/s/", "0", "-u", &server.url]);
    assert_eq!(printed, "earlier values of /s/* are erased after 0\n");
    eventually("the value is erased", || !has_marker(&server, "/s/a"));
    assert!(run(&["retain", "-u", &server.url]).starts_with("PREFIX  ERASED AFTER"));
}

#[test]
fn retention_for_which_nothing_compacts_is_a_condition() {
    let dir = TempDir::new().unwrap();
    let flags = ["-n", "one", "--auto-compaction-retention", "1h"];
    let server = Server::start_with(dir.path(), &[&PORTS[..], &flags].concat());
    run(&["retain", "/s/", "0", "-u", &server.url]);
    set(&server, "/s/a", MARKER);
    set(&server, "/s/a", "rotated");
    until_healthy(&server);
    server.stop("-TERM");

    let server = Server::start(dir.path());
    until_condition(&server, "one", "retention-stalled");
    assert!(has_marker(&server, "/s/a"));
    let earlier: String = v3(&server, "kv/range", r#"{"key":"YQ==","revision":1}"#).collect();
    assert!(!earlier.contains("error"), "the setting has compacted by itself: {earlier}");
    run(&["retain", "/s/", "forever", "-u", &server.url]);
    until_healthy(&server);
}

/// No position of that age can be looked up, and no process runs for so long.
#[test]
#[ignore = "slow_cluster"]
fn retention_beyond_the_kept_history_cleans_a_backup_after_a_restart() {
    const DAY_NANOS: u64 = 24 * 3600 * 1_000_000_000;
    let dir = TempDir::new().unwrap();
    let place = TempDir::new().unwrap();
    let server = with_longer_backup(&dir, &place);
    compact_nothing(&server);
    run(&["retain", "/db/", "3650d", "-u", &server.url]);
    let file = dir.path().join("checkpoints/retention.json");
    eventually("a position is noted", || file.exists());
    server.stop("-TERM");

    let backup = ["--backup-to", place.path().to_str().unwrap(), "--backup-interval", "200ms"];
    let history = ["--retain", "0B", "--auto-compaction-retention", "1s"];
    let start =
        || Server::start_with(dir.path(), &[&PORTS[..], &SMALL, &backup, &history].concat());
    let server = start();
    let later = set(&server, "/other", "x");
    eventually("the setting holds no history back", || {
        set(&server, "/other", &"x".repeat(20_000));
        server.get(&format!("/v1/keys/other?at={later}")).status == 410
    });
    server.stop("-TERM");

    // Ten years pass.
    let mut notes: RetentionNotes = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    for note in notes.0.values_mut() {
        note.position.time.0 -= 3651 * DAY_NANOS;
    }
    fs::write(&file, serde_json::to_vec(&notes).unwrap()).unwrap();

    let server = start();
    until_status(&server, "done, backup clean", 1);
    assert_clean(place.path());
}

/// A start truncates a torn file of events. Until that is synced, a power loss can bring its end back.
#[test]
#[ignore = "slow_cluster: needs strace"]
fn erasure_is_done_only_when_the_files_of_events_are_synced() {
    require(&STRACE);
    let home = TempDir::new().unwrap();
    let (dir, trace) = (home.path().join("data"), home.path().join("trace"));
    let server = Server::start(&dir);
    set(&server, "/other", "x");
    server.stop("-TERM");

    let mut strace = program(Path::new("strace"), &["-D", "-f", "-y", "-e", "fsync,ftruncate"]);
    strace.arg("-o").arg(&trace).arg(env!("CARGO_BIN_EXE_etcd")).args(PORTS).arg("-d").arg(&dir);
    let server = Server::start_command(&mut strace);
    set(&server, "/pw", MARKER);
    set(&server, "/pw", "rotated");
    run(&["erase", "/pw", "-u", &server.url]);
    eventually("it is done", || run(&["status", "-u", &server.url]).contains(": done"));

    let trace = fs::read_to_string(trace).unwrap();
    let mut truncated = 0;
    for entry in fs::read_dir(dir.join("events")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let mut calls = trace.lines().filter(|line| line.contains(&name));
        if calls.clone().any(|line| line.contains("ftruncate(")) {
            truncated += 1;
            assert!(calls.next_back().unwrap().contains("fsync("), "{name}: {trace}");
        }
    }
    assert!(truncated > 0, "{trace}");
}
