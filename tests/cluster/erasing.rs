//! Erasures and retention by prefix: a marker leaves all responses, all files and all backups.

use std::fs;
use std::path::{Path, PathBuf};

use etcd_log::RaftIndex;
use etcd_storage::erasure_pass::Progress;
use memchr::memmem;
use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::conditions::machines_with;
use crate::support::require::{LAST_RELEASE, require};
use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, eventually};

pub(crate) const MARKER: &str = "hunter2-hunter2";

/// Small files, so that a few writes fill, seal and reuse segments, between several checkpoints.
pub(super) const SMALL: [&str; 4] = ["--segment-bytes", "16KiB", "--checkpoint-bytes", "24KiB"];

/// Runs a command. Returns whether it has succeeded, and all its output.
fn try_run(args: &[&str]) -> (bool, String) {
    let output = etcd(args).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

pub(super) fn run(args: &[&str]) -> String {
    let (succeeded, printed) = try_run(args);
    assert!(succeeded, "{args:?}: {printed}");
    printed
}

fn start(dir: &Path, args: &[&str]) -> Server {
    Server::start_with(dir, &[&["-c", "0", "-s", "0"], args].concat())
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

pub(crate) fn files_with_marker(path: &Path) -> Vec<PathBuf> {
    files_with(path, MARKER)
}

/// Returns the files below a path that have a text, as it is or in a frame of zstd.
pub(crate) fn files_with(path: &Path, text: &str) -> Vec<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| files_with(&entry.path(), text)).collect();
    }
    let bytes = fs::read(path).unwrap_or_default();
    let mut plain = bytes.clone();
    for start in memmem::find_iter(&bytes, b"\x28\xb5\x2f\xfd") {
        let mut frame = zstd::Decoder::new(&bytes[start..]).unwrap().single_frame();
        let _torn = std::io::copy(&mut frame, &mut plain);
    }
    memmem::find(&plain, text.as_bytes()).map(|_| path.to_owned()).into_iter().collect()
}

/// Compacts to the first revision, so that the store has a client that compacts.
pub(crate) fn compact_nothing(server: &Server) {
    let compaction = agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/compaction", server.url));
    assert_eq!(compaction.send(r#"{"revision":1}"#).unwrap().status(), 200);
}

pub(super) fn assert_clean(path: &Path) {
    assert_eq!(files_with_marker(path), Vec::<PathBuf>::new());
}

pub(super) fn set(server: &Server, key: &str, value: &str) -> u64 {
    let reply = server.put(&format!("/v1/keys{key}"), &[("value", value)]);
    serde_json::from_str::<serde_json::Value>(&reply.body).unwrap()["index"].as_u64().unwrap()
}

/// Writes the marker in each way that stores a value, between other writes. Returns the first index.
fn leak(server: &Server) -> u64 {
    let fill = || (0..20).map(|at| set(server, "/other", &format!("{at:02}").repeat(1000))).max();
    fill();
    let first = set(server, "/db/password", MARKER);
    fill();
    let long = MARKER.repeat(50);
    for (prev, status) in [("wrong", 400), (MARKER, 200)] {
        let reply =
            server.post("/v1/testAndSet/db/password", &[("prevValue", prev), ("value", &long)]);
        assert_eq!(reply.status, status, "{}", reply.body);
    }
    fill();
    // Release 0.9.0 needs a plan.
    let undo = format!("/v1/undo/db?at={first}");
    let plan = server.post(&undo, &[("dry_run", "true")]).body;
    assert_eq!(server.post(&undo, &[("plan", plan.split('"').nth(3).unwrap())]).status, 200);
    // The command sends an idempotency key, so the response is stored, with the previous value.
    run(&["set", "/db/password", "rotated", "-u", &server.url]);
    first
}

pub(super) fn until_status(server: &Server, what: &str, count: usize) {
    eventually(what, || machines_with(&try_run(&["status", "-u", &server.url]).1, what) == count);
}

pub(super) fn v3(
    server: &Server,
    method: &str,
    request: &str,
) -> impl Iterator<Item = String> + use<> {
    lines(agent(WAIT_TIMEOUT).post(format!("{}/v3/{method}", server.url)).send(request).unwrap())
}

fn lines(response: ureq::http::Response<ureq::Body>) -> impl Iterator<Item = String> {
    let reader = std::io::BufReader::new(response.into_body().into_reader());
    std::io::BufRead::lines(reader).map(Result::unwrap)
}

/// Checks the responses of a machine after the erasure of [`leak`].
fn assert_hidden(server: &Server, first: u64) {
    let history = server.get("/v1/history/db/password").body;
    assert_eq!(
        [r#""erased""#, "rotated", MARKER].map(|it| history.matches(it).count()),
        [3, 1, 0],
        "{history}"
    );
    for path in ["/v1/watch/db?index=", "/v1/diff/db?from=", "/v1/keys/db?recursive=true&at="] {
        let body = server.get(&format!("{path}{first}")).body;
        assert!(body.contains("rased") && !body.contains(MARKER), "{path}: {body}");
    }
    assert_eq!(server.get(&format!("/v1/keys/db/password?at={first}")).status, 410);
    assert!(server.get(&format!("/v1/keys/other?at={first}")).body.contains("191919"));
    let key = r#""key":"L2RiL3Bhc3N3b3Jk""#;
    let read: String = v3(server, "kv/range", &format!(r#"{{{key},"revision":25}}"#)).collect();
    assert!(read.contains("compacted"), "{read}");
    let watch = format!(r#"{{"create_request":{{{key},"start_revision":2}}}}"#);
    let ended = v3(server, "watch", &watch).nth(1).unwrap();
    assert!(ended.contains("compact_revision"), "{ended}");
}

/// Restores a backup, checks that it is clean, and starts it.
fn restored(home: &TempDir, name: &str, args: &[&str]) -> Server {
    let dir = home.path().join(name);
    run(&[&["restore", "-d", text(&dir)], args].concat());
    assert_clean(&dir);
    Server::start(&dir)
}

#[test]
#[ignore = "slow_cluster"]
fn erased_value_leaves_every_machine_and_its_backup() {
    let (place, home) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let backup = ["--backup-to", text(place.path()), "--backup-interval", "200ms"];
    let mut cluster = Cluster::start(3, &[SMALL, backup].concat());
    let leader = cluster.leader();
    let (away, first) = ((leader + 1) % 3, leak(cluster.server(leader)));
    let dirs = ["wal", "archive", "checkpoints", "events"].map(|it| cluster.dir(away).join(it));
    for dir in dirs.iter().map(PathBuf::as_path).chain([place.path()]) {
        eventually(&format!("the marker is in {}", dir.display()), || {
            !files_with_marker(dir).is_empty()
        });
    }
    cluster.kill(away);
    let server = cluster.server(leader);
    let counted = run(&["erase", "/db/", "--prefix", "--dry-run", "-u", &server.url]);
    assert!(counted.contains("3 earlier values of 1 key"), "{counted}");
    assert!(server.get(&format!("/v1/keys/db/password?at={first}")).body.contains(MARKER));
    run(&["erase", "/db/", "--prefix", "-u", &server.url]);
    assert_hidden(server, first);
    until_status(server, "done, backup clean", 2);
    cluster.launch(away, &[]);
    cluster.wait(away);
    until_status(cluster.server(leader), "done, backup clean", 3);
    for at in 0..3 {
        assert_clean(&cluster.dir(at));
        assert_hidden(cluster.server(at), first);
        run(&["log", "verify", "-d", text(&cluster.dir(at))]);
    }
    let (_, reverted) = try_run(&[
        "undo",
        "/db",
        "--yes",
        "--settle",
        "0ms",
        "--at",
        &first.to_string(),
        "-u",
        &cluster.server(leader).url,
    ]);
    assert!(reverted.contains("erased"), "{reverted}");
    assert!(cluster.server(leader).get("/v1/keys/db/password").body.contains("rotated"));
    drop(cluster);
    assert_clean(place.path());
    run(&["backup", "verify", text(place.path())]);
    assert!(
        restored(&home, "all", &[text(place.path())])
            .get("/v1/keys/db/password")
            .body
            .contains("rotated")
    );
    let earlier = restored(&home, "earlier", &[text(place.path()), "--at", &first.to_string()]);
    assert_eq!(
        ["db/password", "other"].map(|key| earlier.get(&format!("/v1/keys/{key}")).status),
        [404, 200]
    );
}

#[test]
fn erasure_continues_after_a_kill_and_damage_is_still_found() {
    let dir = TempDir::new().unwrap();
    let server = start(dir.path(), &SMALL);
    let first = leak(&server);
    run(&["erase", "/db/password", "-d", text(dir.path())]);
    let progress_file = dir.path().join("checkpoints/erased.json");
    eventually("the rewriting has begun", || progress_file.exists());
    // A start needs this to know which entries it must not send.
    let progress: Progress = serde_json::from_slice(&fs::read(progress_file).unwrap()).unwrap();
    assert!(progress.last > RaftIndex(0), "{progress:?}");
    server.kill();
    let server = start(dir.path(), &SMALL);
    until_status(&server, ": done", 1);
    assert_clean(dir.path());
    assert_hidden(&server, first);
    assert!(run(&["history", "/db/password", "-u", &server.url]).contains("(erased by root in #"));
    server.stop("-TERM");
    assert!(try_run(&["backup", "erase", text(dir.path())]).1.contains("is a data directory"));
    run(&["log", "verify", "-d", text(dir.path())]);
    let newest = fs::read_dir(dir.path().join("archive"))
        .unwrap()
        .map(|it| it.unwrap().path())
        .max()
        .unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    bytes[40] ^= 1;
    fs::write(newest, bytes).unwrap();
    assert!(try_run(&["log", "verify", "-d", text(dir.path())]).1.contains("is damaged"));
}

/// Without its checkpoints, a machine replays the whole log, and Raft can read the redacted entries again.
#[test]
fn leader_that_has_lost_its_checkpoints_sends_no_redacted_entry() {
    let mut cluster = Cluster::start(1, &[]);
    let first = leak(cluster.server(0));
    run(&["erase", "/db/password", "-d", text(&cluster.dir(0))]);
    until_status(cluster.server(0), ": done", 1);
    cluster.terminate(0);
    for file in fs::read_dir(cluster.dir(0).join("checkpoints")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|end| end == "checkpoint") {
            fs::remove_file(path).unwrap();
        }
    }

    cluster.launch(0, &[]);
    cluster.wait(0);
    cluster.add();
    cluster.wait_for_log(1, "received a checkpoint");
    until_status(cluster.server(0), ": done", 2);
    assert_hidden(cluster.server(0), first);
    assert_clean(&cluster.dir(1));
}

/// The machine starts from a checkpoint that the erasure has redacted, and Raft takes that for the current one.
#[test]
#[ignore = "slow_cluster"]
fn leader_that_has_lost_its_newest_checkpoint_sends_no_redacted_one() {
    let mut cluster = Cluster::start(1, &[]);
    let checkpoints = cluster.dir(0).join("checkpoints");
    let files = || fs::read_dir(&checkpoints).unwrap().map(|file| file.unwrap().path());
    leak(cluster.server(0));
    // A new checkpoint of this much data is not ready when the follower first needs one.
    for at in 0..100 {
        set(cluster.server(0), &format!("/large/{at}"), &"x".repeat(900_000));
    }
    // This erasure writes a checkpoint, which still has the password.
    run(&["erase", "/other", "-d", text(&cluster.dir(0))]);
    until_status(cluster.server(0), ": done", 1);
    let older: Vec<_> = files().collect();
    let after_older = set(cluster.server(0), "/later", "x");
    run(&["erase", "/db/password", "-d", text(&cluster.dir(0))]);
    until_status(cluster.server(0), ": done", 1);
    cluster.terminate(0);
    files().filter(|path| !older.contains(path)).for_each(|path| fs::remove_file(path).unwrap());

    cluster.launch(0, &[]);
    cluster.wait(0);
    cluster.add();
    let line = cluster.wait_for_log(1, "received a checkpoint at index #");
    let index = line.split_once('#').unwrap().1.split_once(' ').unwrap().0;
    assert!(index.parse::<u64>().unwrap() > after_older, "{line}");
    until_status(cluster.server(0), ": done", 2);
    assert_clean(&cluster.dir(1));
}

/// Starts a machine that has deleted the history of [`leak`], which its backup has.
pub(super) fn with_longer_backup(dir: &TempDir, place: &TempDir) -> Server {
    let server = start(dir.path(), &SMALL);
    leak(&server);
    let later: Vec<_> = (0..100).map(|_| set(&server, "/other", &"x".repeat(2000))).collect();
    server.stop("-TERM");
    run(&["backup", "make", text(place.path()), "-d", text(dir.path())]);
    let args = ["--retain", "0B", "--backup-to", text(place.path()), "--backup-interval", "200ms"];
    let server = start(dir.path(), &args);
    eventually("that history is deleted", || {
        server.get(&format!("/v1/keys/other?at={}", later[0])).status == 410
    });
    assert!(!files_with_marker(place.path()).is_empty());
    server
}

#[test]
#[ignore = "slow_cluster"]
fn retention_reaches_values_whose_history_is_deleted() {
    let (dir, place) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let server = with_longer_backup(&dir, &place);
    compact_nothing(&server);
    run(&["retain", "/db/", "0", "-u", &server.url]);
    let read: String = v3(&server, "kv/put", r#"{"key":"YQ=="}"#).collect();
    let revision = &serde_json::from_str::<serde_json::Value>(&read).unwrap()["header"]["revision"];
    v3(&server, "kv/compaction", &format!(r#"{{"revision":{revision}}}"#)).for_each(drop);
    until_status(&server, "done, backup clean", 1);
    assert_clean(dir.path());
    assert_clean(place.path());
}

#[test]
fn retention_erases_when_the_history_is_shorter_than_the_lag_of_compaction() {
    retain_with_a_short_history("0");
}

#[test]
#[ignore = "slow_cluster"]
fn retention_erases_when_the_history_is_shorter_than_its_age() {
    retain_with_a_short_history("4s");
}

/// Writes so much that the history is short, until the leader has erased by a setting with this age.
fn retain_with_a_short_history(age: &str) {
    let dir = TempDir::new().unwrap();
    let server = start(dir.path(), &[&SMALL[..], &["--retain", "0B"]].concat());
    set(&server, "/db/password", MARKER);
    set(&server, "/db/password", "rotated");
    compact_nothing(&server);
    run(&["retain", "/db/", age, "-u", &server.url]);
    eventually("the leader erases", || {
        let read: String = v3(&server, "kv/put", r#"{"key":"YQ=="}"#).collect();
        let put: serde_json::Value = serde_json::from_str(&read).unwrap();
        let later = set(&server, "/other", "x");
        eventually("that revision is deleted", || {
            set(&server, "/other", &"x".repeat(20_000));
            server.get(&format!("/v1/keys/other?at={later}")).status == 410
        });
        let revision = &put["header"]["revision"];
        v3(&server, "kv/compaction", &format!(r#"{{"revision":{revision}}}"#)).for_each(drop);
        try_run(&["status", "-u", &server.url]).1.contains(": done")
    });
    assert_clean(dir.path());
}

#[test]
#[ignore = "slow_cluster"]
fn backup_with_more_history_than_the_machine_is_cleaned_too() {
    let (dir, place) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let server = with_longer_backup(&dir, &place);
    let mistyped = run(&["erase", "/db/pasword", "--dry-run", "-u", &server.url]);
    assert!(mistyped.contains("has no value in the history"), "{mistyped}");
    // The kept history has the marker, too.
    set(&server, "/db/password", MARKER);
    set(&server, "/db/password", "rotated");
    let erased = run(&["erase", "/db/password", "-u", &server.url]);
    assert!(erased.contains("and any older ones"), "{erased}");
    until_status(&server, "done, backup clean", 1);
    server.stop("-TERM");
    assert_clean(dir.path());
    assert_clean(place.path());
    run(&["backup", "verify", text(place.path())]);
    run(&["log", "verify", "-d", text(dir.path())]);
    assert!(Server::start(dir.path()).get("/v1/keys/db/password").body.contains("rotated"));
}

#[test]
#[ignore = "slow_cluster"]
fn encrypted_backup_is_cleaned_with_the_private_key() {
    let home = TempDir::new().unwrap();
    let [dir, place, key] = ["data", "backups", "key"].map(|name| home.path().join(name));
    let (recipient, with_key) =
        (run(&["backup", "keygen", text(&key)]), [text(&place), "-i", text(&key)]);
    let args = [
        "--backup-to",
        text(&place),
        "--backup-interval",
        "200ms",
        "--backup-recipient",
        &recipient,
    ];
    let server = start(&dir, &args);
    leak(&server);
    server.stop("-TERM");
    run(&["backup", "make", text(&place), "-d", text(&dir), "--recipient", &recipient]);
    // This one takes the key of the last start.
    run(&["backup", "make", text(&place), "-d", text(&dir)]);
    let private = fs::read_to_string(&key).unwrap();
    let (_, refused) = try_run(&["backup", "make", text(&place), "--recipient", &private]);
    assert!(refused.contains("a public key") && !refused.contains("SECRET"), "{refused}");
    assert_clean(&place);
    let server = start(&dir, &args);
    run(&["erase", "/db/password", "-u", &server.url]);
    until_status(&server, "done, backup not clean: it is encrypted", 1);
    let before = home.path().join("before");
    assert!(try_run(&["restore", text(&place), "-d", text(&before)]).1.contains("--identity"));
    run(&[&["restore", "-d", text(&before)], &with_key[..]].concat());
    assert!(!files_with_marker(&before).is_empty());
    run(&[&["backup", "erase"], &with_key[..]].concat());
    until_status(&server, "done, backup clean", 1);
    assert_clean(&dir);
    let last = set(&server, "/later", "kept");
    eventually("it is backed up", || {
        run(&["backup", "list", text(&place)]).contains(&format!("1 to {last}"))
    });
    assert_eq!(restored(&home, "after", &with_key).get("/v1/keys/later").status, 200);
}

#[test]
fn retention_erases_only_what_is_old_and_compacted() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    compact_nothing(&server);
    run(&["retain", "/db/", "0", "-u", &server.url]);
    run(&["retain", "/app/", "1h", "-u", &server.url]);
    assert!(try_run(&["retain", "/db/a", "1h", "-u", &server.url]).1.contains("would erase"));
    let writes = [
        ("/app/a", "young"),
        ("/app/a", "x"),
        ("/db/a", MARKER),
        ("/db/a", "uncompacted"),
        ("/db/a", "x"),
    ];
    for (key, value) in writes {
        set(&server, key, value);
    }
    v3(&server, "kv/compaction", r#"{"revision":5}"#).for_each(drop);
    until_status(&server, ": done", 1);
    assert_clean(dir.path());
    let history = run(&["history", "/db/a", "-u", &server.url])
        + &run(&["history", "/app/a", "-u", &server.url]);
    assert!(
        ["erased by retention", "uncompacted", "young"].iter().all(|it| history.contains(it)),
        "{history}"
    );
}

/// Recent commits stay in memory for as long as any stream has not read them.
#[test]
#[ignore = "slow_cluster"]
fn stalled_stream_keeps_no_value_for_a_new_one() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let commits =
        || lines(agent(WAIT_TIMEOUT).get(format!("{}/v1/commits", server.url)).call().unwrap());
    let _stalled = commits();
    for _ in 0..10 {
        set(&server, "/other", &"x".repeat(1_000_000));
    }
    set(&server, "/db/password", MARKER);
    set(&server, "/db/password", "rotated");
    run(&["erase", "/db/password", "-u", &server.url]);
    until_status(&server, ": done", 1);
    let of_key = commits().filter(|line| line.contains("/db/password")).take(2);
    assert_eq!(of_key.map(|line| line.contains(MARKER)).collect::<Vec<_>>(), [false; 2]);
}

#[test]
fn erasure_needs_root_and_a_clear_request() {
    let mut cluster = Cluster::start(1, &[]);
    for request in [
        "",
        "?prefix=",
        "?exact=",
        "/a?prefix=/b",
        "/a?before=",
        "/a?before=999",
        "/a?dryrun=true",
        "/_etcd/cluster",
    ] {
        let reply = cluster.server(0).post(&format!("/v1/erase{request}"), &[]);
        assert!((400..500).contains(&reply.status), "{request}: {}", reply.body);
    }
    cluster.enable_auth();
    for path in ["erase/a", "erase/a?dry_run=true", "retention?prefix=/&seconds=0"] {
        let response =
            agent(WAIT_TIMEOUT).post(format!("{}/v1/{path}", cluster.server(0).url)).send_empty();
        assert_eq!(response.unwrap().status(), 401, "{path}");
    }
}

#[test]
#[ignore = "last_release: builds that release"]
fn history_of_the_last_release_is_erased() {
    let released = require(&LAST_RELEASE).as_path();
    let mut cluster = Cluster::start_programs(&[Some(released)], &SMALL);
    let first = leak(cluster.server(0));
    cluster.set_program(0, None);
    cluster.restart(0);
    run(&["erase", "/db/password", "-u", &cluster.server(0).url]);
    until_status(cluster.server(0), ": done", 1);
    assert_clean(&cluster.dir(0));
    assert_hidden(cluster.server(0), first);
    run(&["log", "verify", "-d", text(&cluster.dir(0))]);
}
