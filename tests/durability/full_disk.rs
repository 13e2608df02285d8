//! A full disk, on small file systems.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use xxhash_rust::xxh3::xxh3_128;

use crate::support::conditions::{until_condition, until_healthy};
use crate::support::require::{STRACE, require};
use crate::support::small_disk::SmallDisk;
use crate::support::{Server, WAIT_TIMEOUT, etcd, etcd_with_limit, eventually, program};

const ARGS: [&str; 16] = [
    "-c",
    "0",
    "-s",
    "0",
    "-m",
    "10",
    "--segment-bytes",
    "1048576",
    "--checkpoint-bytes",
    "2000000",
    "--disk-reserve",
    "8000000",
    "--ballast-bytes",
    "8000000",
    "--retain",
    "forever",
];

/// A value that hardly compresses, and needs no escapes.
fn value(number: u64) -> String {
    let hash = |at: u64| xxh3_128(&(number << 32 | at).to_le_bytes()).to_le_bytes();
    URL_SAFE_NO_PAD.encode((0..9000).map(hash).collect::<Vec<_>>().concat())
}

/// Writes until the machine refuses. Returns the number of acknowledged writes.
fn write_until_refused(server: &Server) -> u64 {
    for number in 0..10_000 {
        let reply = server.post("/v1/keys/k", &[("value", &value(number))]);
        if reply.status == 507 {
            return number;
        }
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
    panic!("no write was refused");
}

fn is_refused(server: &Server) -> bool {
    server.post("/v1/keys/probe", &[("value", "x")]).status == 507
}

/// Calls a method of etcd v3 about a lease, and returns the response.
fn call_lease(server: &Server, method: &str, request: &str) -> String {
    let response = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/lease/{method}", server.url));
    response.send(request).unwrap().body_mut().read_to_string().unwrap_or_default()
}

fn check(server: &Server, acknowledged: u64) {
    let body = server.get("/v1/keys/k").body;
    let read: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert!(read["value"] == value(acknowledged - 1), "the last write is missing");
    eventually("health and writes agree", || {
        (server.get("/health").status == 503) == is_refused(server)
    });
}

fn verify(data: &Path) {
    let verified = etcd(&["log", "verify", "-d"]).arg(data).output().unwrap();
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn machine_refuses_writes_while_other_files_fill_the_disk() {
    let disk = SmallDisk::mount();
    let server = Server::start_with(&disk.data(), &ARGS);
    server.post("/v1/keys/k", &[("value", &value(0))]);
    assert!(disk.ballast());
    assert!(call_lease(&server, "grant", r#"{"ID":7,"TTL":600}"#).contains(r#""TTL":"600""#));
    server.post("/v1/keys/lock", &[("value", "held"), ("ttl", "600")]);
    let filler = disk.path().join("filler");
    disk.take(SmallDisk::SIZE - (24 << 20));
    eventually("writes are refused", || is_refused(&server));
    check(&server, 1);
    assert!(server.get("/v1/watch/k?index=3").body.starts_with(r#"{"action":"SET""#));
    eventually("the ballast is released", || !disk.ballast());
    // Its client would lose its locks.
    eventually("a lease is extended", || {
        call_lease(&server, "keepalive", r#"{"ID":7}"#).contains(r#""TTL":"600""#)
    });
    assert_eq!(server.post("/v1/keys/lock", &[("refresh", "true"), ("ttl", "600")]).status, 200);
    assert!(is_refused(&server));
    fs::remove_file(&filler).unwrap();
    eventually("writes are accepted again", || !is_refused(&server));
    assert!(disk.ballast());
    check(&server, 1);
    assert!(server.stop("-TERM").0.success());
    verify(&disk.data());
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn machine_with_a_disk_full_of_history_recovers_with_less_retention() {
    let disk = SmallDisk::mount();
    let server = Server::start_with(&disk.data(), &ARGS);
    let acknowledged = write_until_refused(&server);
    assert!(acknowledged > 50, "{acknowledged}");
    check(&server, acknowledged);
    assert!(server.stop("-TERM").0.success());
    verify(&disk.data());

    let mut args = ARGS;
    args[15] = "2MiB";
    let server = Server::start_with(&disk.data(), &args);
    eventually("writes are accepted again", || !is_refused(&server));
    check(&server, acknowledged);
    eventually("the oldest history is deleted", || server.get("/v1/watch/k?index=1").status == 410);
    let line = server.get("/v1/watch/k?index=1").body;
    assert!(line.starts_with("watch from index: 1 is no longer kept; the oldest is "), "{line}");
    assert!(server.stop("-TERM").0.success());
    verify(&disk.data());
}

fn add_key(server: &Server, number: u64) -> u16 {
    server.post(&format!("/v1/keys/big/{number}"), &[("value", &value(number))]).status
}

/// Adds further keys to `count` below `/big`, until the machine refuses them for good. Returns the number of all.
fn add_keys_until_refused(server: &Server, mut count: u64) -> u64 {
    let mut refusals = 0;
    // Meanwhile it deletes all that it can.
    while refusals < 30 {
        match add_key(server, count) {
            200 => count += 1,
            507 => {
                refusals += 1;
                thread::sleep(Duration::from_millis(100));
            }
            status => panic!("status {status}"),
        }
    }
    count
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn data_that_has_filled_the_disk_can_be_deleted() {
    let disk = SmallDisk::mount();
    let mut server = Server::start_with(&disk.data(), &[&ARGS[..14], &["-n", "node1"]].concat());
    assert!(call_lease(&server, "grant", r#"{"ID":7,"TTL":600}"#).contains(r#""TTL":"600""#));
    // These keys fit, but their checkpoints do not. The warning comes before any refusal.
    let fitting = 60;
    (0..fitting).for_each(|number| assert_eq!(add_key(&server, number), 200));
    server.wait_for_log("[data-outgrows-disk]");
    let log = server.startup_log.join("\n");
    assert!(!log.contains("[disk-full]"), "{log}");

    let count = add_keys_until_refused(&server, fitting);
    until_condition(&server, "node1", "disk-full");

    assert_eq!(server.delete("/v1/keys/big/0").status, 200);
    assert!(!call_lease(&server, "revoke", r#"{"ID":7}"#).contains("error"));
    let compaction = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/compaction", server.url));
    assert_eq!(compaction.send(r#"{"revision":2}"#).unwrap().status(), 200);
    for number in 1..count {
        assert_eq!(server.delete(&format!("/v1/keys/big/{number}")).status, 200);
    }
    eventually("writes are accepted again", || !is_refused(&server));
    until_healthy(&server);

    assert!(server.stop("-TERM").0.success());
    verify(&disk.data());
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn file_system_that_reports_no_size_accepts_writes() {
    let disk = SmallDisk::without_size();
    let server = Server::start_with(&disk.data(), &ARGS);
    assert!(!is_refused(&server));
    let status = etcd(&["status", "-u", &server.url]).output().unwrap();
    let printed = String::from_utf8(status.stdout).unwrap();
    assert!(status.status.success() && !printed.contains("of disk free"), "{printed}");
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn upgrade_from_release_0_6_deletes_no_history_while_writes_are_accepted() {
    let disk = SmallDisk::mount();
    let recorded = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0.6.0-fd130252/data");
    let copied = Command::new("cp").args(["-R", recorded]).arg(disk.data()).status();
    assert!(copied.unwrap().success());
    // The directory has more than its share of what that leaves beside the reserve.
    disk.take(disk.free_bytes() - 1_150_000);

    let flags = "-c 0 -s 0 -m 4 --segment-bytes 8KiB --checkpoint-bytes 500 --ballast-bytes 0 --disk-reserve 1000000";
    let server = Server::start_with(&disk.data(), &flags.split(' ').collect::<Vec<_>>());
    let root = server.client_as("root", "secret");
    assert_eq!(root.set("/after", "the upgrade").status, 200);
    eventually("a plan is carried out", || disk.data().join("checkpoints/inherited").exists());
    let status = etcd(&["status", "-d"]).arg(disk.data()).output().unwrap();
    let printed = String::from_utf8(status.stdout).unwrap();
    assert!(printed.contains("since #1 at ") && printed.contains(", complete"), "{printed}");
    assert_eq!(root.get("/v1/keys/app/text?at=3").status, 200);
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn directory_that_has_filled_the_disk_without_a_grant_recovers_by_itself() {
    let disk = SmallDisk::mount();
    let server = Server::start_with(&disk.data(), &ARGS);
    write_until_refused(&server);
    server.kill();
    // Release 0.6.0 has kept all history by default, and has recorded no grant.
    let _may_be_missing = fs::remove_file(disk.data().join("checkpoints/granted"));

    let without_retention = &ARGS[..14];
    let server = Server::start_with(&disk.data(), without_retention);
    for number in 0..100 {
        let value = value(number);
        eventually("a write is accepted", || {
            server.post("/v1/keys/k", &[("value", &value)]).status == 200
        });
    }
    check(&server, 100);
    let log = [server.startup_log.clone(), server.new_log_lines()].concat().concat();
    assert!(log.contains("the oldest history makes room for the newest"), "{log}");
    assert!(server.stop("-TERM").0.success());
    verify(&disk.data());
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn upgrade_on_a_disk_without_a_free_block_keeps_etcd_out() {
    let disk = SmallDisk::mount();
    assert!(Server::start_with(&disk.data(), &ARGS).stop("-TERM").0.success());
    let guards = ["member", "guarded"].map(|name| disk.data().join(name));
    for path in &guards {
        fs::remove_file(path).unwrap();
    }
    disk.fill();
    let _server = Server::start_with(&disk.data(), &ARGS);
    assert!(guards.iter().all(|path| path.is_file()));
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn log_that_needs_space_to_open_gets_that_of_the_ballast() {
    let disk = SmallDisk::mount();
    assert!(Server::start_with(&disk.data(), &ARGS).stop("-TERM").0.success());
    // Opening allocates the rest of the segment again.
    File::options()
        .write(true)
        .open(disk.data().join("wal/wal-1"))
        .unwrap()
        .set_len(64 << 10)
        .unwrap();
    disk.fill();
    let server = Server::start_with(&disk.data(), &ARGS);
    assert!(server.startup_log.iter().any(|line| line.contains("no disk space to open the log")));
}

/// Overwrites one key with more than the volume holds. No write may be refused.
fn overwrite(server: &Server, count: u64) {
    for number in 0..count {
        let reply = server.post("/v1/keys/k", &[("value", &value(number))]);
        assert_eq!(reply.status, 200, "write {number}: {}", reply.body);
    }
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn btrfs_refuses_no_overwrite() {
    // With the default sizes: on a smaller volume, btrfs commits early by itself.
    let disk = SmallDisk::btrfs(800 << 20);
    let server = Server::start(&disk.data());
    for number in 0..450 {
        let large: String = (0..5).map(|part| value(5 * number + part)).collect();
        assert_eq!(server.post("/v1/keys/k", &[("value", &large)]).status, 200, "write {number}");
    }
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn hidden_quota_shortens_the_history() {
    let disk = SmallDisk::btrfs(1 << 30);
    disk.set_quota("80M");
    let server = Server::start_with(&disk.data(), &ARGS[..14]);
    overwrite(&server, 700);
    check(&server, 700);
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn hidden_quota_is_found_under_a_limit_of_file_sizes() {
    let disk = SmallDisk::btrfs(1 << 30);
    disk.set_quota("80M");
    let mut command = etcd_with_limit("-f 1000000", &ARGS);
    let server = Server::start_command(command.arg("-d").arg(disk.data()));
    let acknowledged = write_until_refused(&server);
    check(&server, acknowledged);
}

#[test]
fn checkpoint_beyond_the_limit_of_file_sizes_stops_no_writes() {
    let dir = tempfile::tempdir().unwrap();
    // In blocks of 512 bytes: 3 MiB.
    let mut command = etcd_with_limit("-f 6144", &ARGS[..12]);
    command.args(["--ballast-bytes", "1000000", "-d"]).arg(dir.path());
    let mut server = Server::start_command(&mut command);

    for number in 0..50 {
        let reply = server.post(&format!("/v1/keys/{number}"), &[("value", &value(number))]);
        assert_eq!(reply.status, 200, "write {number}: {}", reply.body);
    }
    server.wait_for_log("File too large");
    assert_eq!(server.post("/v1/keys/k", &[("value", "1")]).status, 200);
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn hidden_quota_refuses_writes_also_after_a_restart_until_it_is_raised() {
    let disk = SmallDisk::btrfs(1 << 30);
    disk.set_quota("80M");
    let server = Server::start_with(&disk.data(), &ARGS);
    let acknowledged = write_until_refused(&server);
    server.kill();

    let server = Server::start_with(&disk.data(), &ARGS);
    check(&server, acknowledged);
    eventually("writes are refused", || {
        server.post("/v1/keys/k", &[("value", &value(acknowledged))]).status == 507
    });
    disk.set_quota("400M");
    // Sealing may have made a little room under the old quota, and the machine looks again only once that is used.
    eventually("the machine knows that the quota is raised", || {
        server.post("/v1/keys/k", &[("value", &value(acknowledged))]);
        let status = etcd(&["status", "--json", "-u", &server.url]).output().unwrap();
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
        status["machines"][0]["status"]["diskFreeBytes"].as_u64().is_some_and(|it| it > 80 << 20)
    });
    eventually("writes are accepted again", || !is_refused(&server));
    overwrite(&server, 100);
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn hidden_quota_without_fallocate_is_found_by_the_next_start() {
    require(&STRACE);
    let disk = SmallDisk::btrfs(1 << 30);
    disk.set_quota("80M");
    let start = || {
        let mut strace =
            program(Path::new("strace"), &["-D", "-f", "--seccomp-bpf", "-o", "/dev/null"]);
        strace.args(["-e", "trace=fallocate", "-e", "inject=fallocate:error=EOPNOTSUPP"]);
        strace.arg(env!("CARGO_BIN_EXE_etcd")).args(&ARGS[..14]).arg("-d").arg(disk.data());
        Server::start_command(&mut strace)
    };
    let is_written = |server: &Server, number| {
        let reply = server.try_post("/v1/keys/k", &[("value", &value(number))], WAIT_TIMEOUT);
        reply.is_some_and(|reply| reply.status == 200)
    };
    let mut server = start();
    assert!(!(0..1000).all(|number| is_written(&server, number)));
    assert_eq!(server.wait().code(), Some(1));

    let server = start();
    for number in 0..300 {
        eventually("a write is accepted", || is_written(&server, number));
    }
    check(&server, 300);
}

#[test]
#[ignore = "slow_machine: needs root, to mount a small disk"]
fn search_for_a_quota_does_not_make_xfs_seem_full() {
    // With the default sizes: when hardly any space is left, XFS frees a file at once.
    let disk = SmallDisk::xfs();
    assert!(Server::start(&disk.data()).stop("-TERM").0.success());
    // Half of that is less than the reserve.
    disk.take(disk.free_bytes() - (110 << 20));
    let ballast = File::open(disk.data().join("ballast")).unwrap();

    let server = Server::start(&disk.data());
    assert!(!is_refused(&server));
    assert_eq!(ballast.metadata().unwrap().nlink(), 1, "the ballast was deleted");
}
