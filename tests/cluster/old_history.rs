//! An old cluster, whose retention has begun to delete: maintenance and damage cost it no history.

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::PathBuf;
use std::time::SystemTime;

use serde_json::{Value, json};

use super::erasing::{MARKER, assert_clean, files_with_marker, run, set, until_status, v3};
use crate::support::cluster::Cluster;
use crate::support::conditions::{until_condition, until_healthy};
use crate::support::{Server, eventually, refusal};

pub(super) const SMALL: [&str; 6] =
    ["--segment-bytes", "16KiB", "--checkpoint-bytes", "24KiB", "-m", "2"];

/// The number of changes of the key, which are about 160 KiB in sealed files.
const CHANGES: usize = 80;

fn retain(size: &str) -> Vec<String> {
    SMALL.into_iter().chain(["--retain", size]).map(str::to_owned).collect()
}

/// Writes the changes, between two values of a secret.
pub(super) fn write_history(server: &Server) {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    set(server, "/secret", MARKER);
    for change in 0..CHANGES {
        let parts: Vec<_> =
            (0..250).map(|at| format!("{:x}", hasher.hash_one((change, at)))).collect();
        set(server, "/cfg", &parts.concat());
    }
    set(server, "/secret", "rotated");
}

/// Returns the number of changes that a machine reads, unless it asks to retry.
fn changes(server: &Server) -> Option<usize> {
    let reply = server.get("/v1/history/cfg");
    assert!(matches!(reply.status, 200 | 503), "{}", reply.body);
    (reply.status == 200).then(|| reply.body.lines().count())
}

fn until_reads(server: &Server, count: usize) {
    eventually(&format!("{count} changes are readable"), || changes(server) >= Some(count));
}

/// Waits until a machine has deleted the oldest quarter of the changes.
pub(super) fn until_history_is_deleted(server: &Server) {
    eventually("history is deleted", || changes(server).is_some_and(|it| it < CHANGES * 3 / 4));
}

/// Starts machines that have deleted their oldest history, and from then on delete none. Returns how many
/// changes all of them can read.
fn old_cluster(machines: usize) -> (Cluster, usize) {
    let mut cluster = Cluster::start_each(1, |_| retain("100KiB"), None);
    write_history(cluster.server(0));
    until_history_is_deleted(cluster.server(0));
    cluster.change_own_args(|_| retain("1MiB"));
    cluster.restart(0);
    until_reads(cluster.server(0), CHANGES / 4);
    let kept = changes(cluster.server(0)).unwrap();
    (1..machines).for_each(|_| cluster.add());
    cluster.running().for_each(|server| until_reads(server, kept));
    (cluster, kept)
}

/// Erases the old secret, and waits until so many machines are done.
fn erase(server: &Server, done: usize) {
    run(&["erase", "/secret", "-u", &server.url]);
    until_status(server, ": done", done);
}

fn files(cluster: &Cluster, at: usize, folder: &str, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(cluster.dir(at).join(folder)).into_iter().flatten();
    let mut paths: Vec<_> = all.map(|file| file.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == extension));
    paths.sort();
    paths
}

/// Restarts a machine with a flipped bit in the oldest file of a kind, and without stored events.
fn damage(cluster: &mut Cluster, at: usize, folder: &str, extension: &str) {
    cluster.kill(at);
    let path = &files(cluster, at, folder, extension)[0];
    let mut bytes = fs::read(path).unwrap();
    bytes[40] ^= 1;
    fs::write(path, bytes).unwrap();
    fs::remove_dir_all(cluster.dir(at).join("events")).unwrap();
    cluster.launch(at, &[]);
    cluster.wait(at);
}

fn verify(cluster: &mut Cluster, at: usize) {
    cluster.kill(at);
    run(&["log", "verify", "-d", cluster.dir(at).to_str().unwrap()]);
}

#[test]
#[ignore = "slow_cluster"]
fn history_stays_when_all_machines_are_replaced() {
    let (mut cluster, kept) = old_cluster(2);
    erase(cluster.server(0), 2);
    for _ in 0..2 {
        cluster.replace_oldest(|new| {
            until_reads(new, kept);
            until_status(new, ": done", 3);
        });
    }
    assert_eq!(changes(cluster.server(3)), Some(kept));
    assert_clean(&cluster.dir(3));
    verify(&mut cluster, 3);
}

#[test]
#[ignore = "slow_cluster"]
fn history_stays_when_each_machine_misses_an_erasure() {
    let (mut cluster, kept) = old_cluster(3);
    for away in 0..3 {
        cluster.servers[away].take().unwrap().stop("-TERM");
        let leader = cluster.leader();
        set(cluster.server(leader), "/secret", &away.to_string());
        erase(cluster.server(leader), 2);
        cluster.launch(away, &[]);
        cluster.wait(away);
        // A checkpoint is due while the log has a gap.
        set(cluster.server(leader), "/other", &"x".repeat(30_000));
        let meanwhile = changes(cluster.server(away));
        assert!(meanwhile.is_none_or(|it| it == kept), "{meanwhile:?} of {kept} while fetching");
        until_status(cluster.server(leader), ": done", 3);
    }
    cluster.running().for_each(|server| until_reads(server, kept));
}

#[test]
#[ignore = "slow_cluster"]
fn machine_with_a_longer_retention_fetches_what_it_had_deleted() {
    let mut cluster = Cluster::start_each(2, |at| retain(["1MiB", "40KiB"][at]), None);
    write_history(cluster.server(0));
    eventually("history is deleted", || {
        changes(cluster.server(1)).is_some_and(|it| it < CHANGES / 2)
    });
    erase(cluster.server(0), 2);
    cluster.change_own_args(|_| retain("1MiB"));
    cluster.restart(1);
    eventually("the log is whole", || {
        cluster.server(1).get("/metrics").body.contains("etcd_log_oldest_index 1\n")
    });
    until_reads(cluster.server(1), CHANGES);
    assert_clean(&cluster.dir(1));
    let sealed = files(&cluster, 1, "archive", "sealed");
    cluster.kill(1);
    fs::write(&sealed[1], "").unwrap();
    cluster.launch(1, &[]);
    cluster.wait(1);
    assert!(sealed.iter().all(|path| path.exists()), "a start keeps the fetched files");
    cluster.wait_for_log(1, "replaced a damaged sealed file");
    verify(&mut cluster, 1);
}

#[test]
#[ignore = "slow_cluster"]
fn history_is_not_gone_while_its_source_restarts() {
    let mut cluster = Cluster::start_behind_proxies(2, &[]);
    cluster.change_own_args(|at| retain(["1MiB", "40KiB"][at]));
    (0..2).for_each(|at| drop(cluster.restart(at)));
    write_history(cluster.server(0));
    let oldest = |it: &Cluster| it.server(1).get("/v1/keys/cfg?at=rev:3&stale=true&timeout=1");
    eventually("history is deleted", || {
        changes(cluster.server(1)).is_some_and(|it| it < CHANGES / 2)
    });
    assert_eq!(oldest(&cluster).status, 410);
    cluster.change_own_args(|_| retain("1MiB"));
    cluster.kill(1);
    cluster.slow_down(4000);
    cluster.launch(1, &["--verbose"]);
    cluster.wait(1);
    until_status(cluster.server(1), "fetching older history", 1);
    cluster.server(1).new_log_lines();
    cluster.kill(0);
    eventually("the fetch has failed", || {
        cluster.server(1).new_log_lines().iter().any(|it| it.contains("cannot fetch history"))
    });
    assert_eq!(oldest(&cluster).status, 503);
    cluster.slow_down(u32::MAX);
    cluster.launch(0, &[]);
    until_reads(cluster.server(1), CHANGES);
}

#[test]
#[ignore = "slow_cluster"]
fn damaged_files_are_fetched_from_another_machine() {
    let (mut cluster, kept) = old_cluster(2);
    damage(&mut cluster, 1, "archive", "sealed");
    cluster.wait_for_log(1, "replaced a damaged sealed file");
    until_reads(cluster.server(1), kept);
    damage(&mut cluster, 1, "checkpoints", "checkpoint");
    cluster.wait_for_log(1, "fetched the checkpoint");
    until_reads(cluster.server(1), kept);
    verify(&mut cluster, 1);
}

/// No read needs the file, and the check of all contents returns to it only after an hour.
#[test]
#[ignore = "slow_cluster"]
fn file_that_is_deleted_under_a_machine_is_fetched() {
    let (mut cluster, kept) = old_cluster(2);
    let sealed = files(&cluster, 1, "archive", "sealed");
    fs::remove_file(&sealed[1]).unwrap();
    eventually("the deleted file is back", || sealed[1].exists());
    until_reads(cluster.server(1), kept);
    verify(&mut cluster, 1);
}

#[test]
#[ignore = "slow_cluster"]
fn lone_machine_reports_a_deleted_file_until_it_is_put_back() {
    let (cluster, _) = old_cluster(1);
    let server = cluster.server(0);
    let sealed = files(&cluster, 0, "archive", "sealed");
    let aside = cluster.dir(0).with_extension("sealed");
    fs::rename(&sealed[1], &aside).unwrap();
    until_condition(server, "node1", "archive-damaged");
    fs::rename(&aside, &sealed[1]).unwrap();
    until_healthy(server);
}

#[test]
#[ignore = "slow_cluster"]
fn erasure_continues_once_a_damaged_file_that_no_machine_has_is_given_up() {
    let mut cluster = Cluster::start_each(1, |_| retain("1MiB"), None);
    write_history(cluster.server(0));
    let dir = cluster.dir(0);
    let command = ["machine", "drop-damaged", "-d", dir.to_str().unwrap()];
    assert!(refusal(&command).contains("no sealed file is known to be damaged"));
    damage(&mut cluster, 0, "archive", "sealed");
    let server = cluster.server(0);
    run(&["erase", "/secret", "-u", &server.url]);
    until_condition(server, "node1", "not-erased");
    until_condition(server, "node1", "archive-damaged");

    let shown = run(&command);
    let (_, last) = shown.trim_end().split_once("add --up-to ").unwrap();
    assert_eq!(server.post("/v1/damage", &[("to", last)]).status, 403);
    assert!(refusal(&[&command[..], &["--up-to", "1"]].concat()).contains("would have to go"));
    assert_eq!(server.get("/v1/damage").status, 403);
    assert!(run(&command).contains(&format!("all history up to command #{last},")), "none is gone");

    run(&[&command[..], &["--up-to", last]].concat());
    until_status(server, ": done", 1);
    until_healthy(server);
    assert_eq!(files_with_marker(&dir), [] as [PathBuf; 0]);
    let next = last.parse::<u64>().unwrap() + 1;
    eventually("the history after it is readable", || {
        server.get(&format!("/v1/keys/cfg?at={next}")).status == 200
    });
    verify(&mut cluster, 0);
}

#[test]
#[ignore = "slow_cluster"]
fn retention_passes_a_deleted_file() {
    let cluster = Cluster::start_each(1, |_| retain("100KiB"), None);
    let server = cluster.server(0);
    write_history(server);
    eventually("the newest sealed file is deleted", || {
        files(&cluster, 0, "archive", "sealed").last().is_some_and(|it| fs::remove_file(it).is_ok())
    });
    until_condition(server, "node1", "archive-damaged");
    write_history(server);
    write_history(server);
    until_healthy(server);
}

#[test]
#[ignore = "slow_cluster"]
fn truncated_files_are_fetched_from_another_machine() {
    let (mut cluster, kept) = old_cluster(2);
    // This trims the oldest file, and leaves a checkpoint after the newest.
    erase(cluster.server(0), 2);
    cluster.kill(1);
    let sealed = files(&cluster, 1, "archive", "sealed");
    for path in [0, 2, sealed.len() - 1].map(|at| &sealed[at]) {
        fs::write(path, &fs::read(path).unwrap()[..100]).unwrap();
    }
    fs::remove_dir_all(cluster.dir(1).join("events")).unwrap();
    cluster.launch(1, &[]);
    cluster.wait(1);
    eventually("no file is damaged", || cluster.server(1).get("/readyz").status == 200);
    until_reads(cluster.server(1), kept);
    assert_clean(&cluster.dir(1));
    verify(&mut cluster, 1);
}

#[test]
fn lone_machine_serves_until_a_truncated_file_is_restored() {
    let (mut cluster, kept) = old_cluster(1);
    cluster.kill(0);
    let path = &files(&cluster, 0, "archive", "sealed")[1];
    let copy = fs::read(path).unwrap();
    fs::write(path, "").unwrap();
    cluster.launch(0, &[]);
    cluster.wait(0);
    set(cluster.server(0), "/cfg", "later");
    let ready = cluster.server(0).get("/readyz").body;
    assert!(ready.contains(path.file_name().unwrap().to_str().unwrap()), "{ready}");
    fs::write(path, copy).unwrap();
    cluster.restart(0);
    until_reads(cluster.server(0), kept + 1);
    verify(&mut cluster, 0);
}

#[test]
fn erasure_that_meets_a_damaged_file_continues_with_a_fetched_one() {
    let (mut cluster, kept) = old_cluster(2);
    // The next round of inspections is an hour away, or has not come so far.
    let path = &files(&cluster, 1, "archive", "sealed")[3];
    let mut bytes = fs::read(path).unwrap();
    bytes[40] ^= 1;
    fs::write(path, bytes).unwrap();
    erase(cluster.server(0), 2);
    assert_clean(&cluster.dir(1));
    until_reads(cluster.server(1), kept);
    verify(&mut cluster, 1);
}

#[test]
#[ignore = "slow_cluster"]
fn erasure_that_meets_a_damaged_base_ends_and_the_history_returns() {
    let (mut cluster, kept) = old_cluster(2);
    cluster.kill(0);
    cluster.launch(0, &["--verbose"]);
    cluster.wait(0);
    let path = &files(&cluster, 0, "checkpoints", "checkpoint")[0];
    cluster.wait_for_log(0, &format!("verified {}", path.display()));
    // Decay leaves no trace in the metadata, so the next verification is a day away.
    let (mut bytes, metadata) = (fs::read(path).unwrap(), fs::metadata(path).unwrap());
    bytes[40] ^= 1;
    fs::write(path, bytes).unwrap();
    fs::File::open(path).unwrap().set_modified(metadata.modified().unwrap()).unwrap();
    erase(cluster.server(0), 2);
    assert_clean(&cluster.dir(0));
    until_reads(cluster.server(0), kept);
}

/// Otherwise a retention by age would keep them twice as long, on a volume that is not made for that.
#[test]
fn fetched_files_are_as_old_as_their_entries() {
    let (mut cluster, kept) = old_cluster(1);
    let joined = SystemTime::now();
    cluster.add();
    until_reads(cluster.server(1), kept);
    let oldest = &files(&cluster, 1, "archive", "sealed")[0];
    assert!(fs::metadata(oldest).unwrap().modified().unwrap() < joined);
}

#[test]
fn recent_revision_is_read_while_the_oldest_events_cannot_be_restored() {
    let (mut cluster, _) = old_cluster(1);
    damage(&mut cluster, 0, "archive", "sealed");
    for path in &files(&cluster, 0, "archive", "sealed")[..3] {
        fs::write(path, "").unwrap();
    }
    let server = cluster.server(0);
    for value in 1..9 {
        set(server, "/new", &value.to_string());
    }
    let reply = server.get(&format!("/v1/keys/new?raw=true&at=rev:{}", CHANGES + 3 + 4));
    assert_eq!(reply.body, "4");
}

#[test]
fn watch_of_deleted_history_names_the_first_kept_revision() {
    let (cluster, kept) = old_cluster(1);
    let watch = |revision: usize| {
        let request = json!({"create_request": {"key": "L2NmZw==", "start_revision": revision}});
        let line = v3(cluster.server(0), "watch", &request.to_string()).nth(1).unwrap();
        serde_json::from_str::<Value>(&line).unwrap()["result"].take()
    };
    // The revisions of the key begin at 3.
    let first = 3 + CHANGES - kept;
    assert_eq!(watch(3)["compact_revision"], first.to_string());
    assert_eq!(watch(first)["events"][0]["kv"]["mod_revision"], first.to_string());
}

#[test]
#[ignore = "slow_cluster"]
fn large_store_hides_outlived_values_at_once_and_cleans_its_files_later() {
    let cluster = Cluster::start(1, &[]);
    let (server, large) = (cluster.server(0), "v".repeat(1 << 19));
    for at in 0..34 {
        set(server, &format!("/large/{at}"), &large);
    }
    set(server, "/secrets/a", MARKER);
    set(server, "/secrets/a", "rotated");
    assert!(v3(server, "kv/compaction", r#"{"revision":37}"#).all(|it| it.contains("header")));
    run(&["retain", "/secrets/", "0", "-u", &server.url]);
    eventually("the pass is postponed", || {
        server.new_log_lines().iter().any(|it| it.contains("files in 17 minutes"))
    });
    let history = server.get("/v1/history/secrets/a").body;
    assert!(history.contains("erased") && !history.contains(MARKER), "{history}");
    assert!(!files_with_marker(&cluster.dir(0)).is_empty());
    assert!(files(&cluster, 0, "checkpoints", "checkpoint").is_empty());
    set(server, "/secret", "any");
    set(server, "/secret", "other");
    erase(server, 1);
    assert_clean(&cluster.dir(0));
}
