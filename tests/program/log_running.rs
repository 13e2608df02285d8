//! The log tools on the data directory of a running machine, which writes, seals and trims meanwhile.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{KillOnDrop, Server, StopOnDrop, etcd, eventually};

/// The output of a `log` subcommand on a directory.
fn log(dir: &Path, args: &[&str]) -> String {
    let output = etcd(&[&["log"], args].concat()).arg("-d").arg(dir).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Starts a machine that seals files and writes checkpoints often.
fn sealing(dir: &Path, retain: &str) -> Server {
    let often = ["--segment-bytes", "16KiB", "--checkpoint-bytes", "8KiB", "--retain", retain];
    Server::start_with(dir, &[&["-c", "0", "-s", "0"], &often[..]].concat())
}

/// Sets one of ten keys to 4 KiB that do not compress well. Returns the index.
fn write(server: &Server, number: u64) -> u64 {
    let word =
        |at: u64| format!("{:016x}", (number * 256 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let value: String = (0..256).map(word).collect();
    let reply = server.post(&format!("/v1/keys/n/{}", number % 10), &[("value", &value)]);
    json(&reply.body)["index"].as_u64().unwrap()
}

fn sealed_files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("archive")).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|end| end == "sealed")).collect()
}

/// Checks that an export has no gap and an end marker. Returns its last command.
fn last_command_of(export: &str) -> u64 {
    let lines: Vec<_> = export.lines().map(json).collect();
    let mut next = None;
    for batch in lines.iter().filter(|line| line["index"].is_u64()) {
        let index = batch["index"].as_u64().unwrap();
        assert_eq!(next.unwrap_or(index), index);
        next = Some(index + batch["commands"].as_array().map_or(0, Vec::len) as u64);
    }
    let last = lines.last().unwrap()["end"]["index"].as_u64().unwrap();
    assert_eq!(next, Some(last + 1));
    last
}

/// Nothing is sealed yet, as in most directories.
#[test]
fn tools_give_the_same_results_as_after_a_stop() {
    let (dir, fork) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let server = Server::start(dir.path());
    let last = (0..5).map(|number| write(&server, number)).max().unwrap();
    let results = || {
        let tools: [&[&str]; 5] = [
            &["stats"],
            &["export"],
            &["bisect", "--exists", "/n/4"],
            &["replay", "--json"],
            &["show", "--action", "join"],
        ];
        let verified = json(&log(dir.path(), &["verify", "--json"]));
        (tools.map(|args| log(dir.path(), args)), verified["digest"].clone())
    };
    let running = results();
    assert_eq!(last_command_of(&running.0[1]), last);
    for args in [&["verify"][..], &["verify", "--live"]] {
        let good = log(dir.path(), args);
        assert!(good.ends_with(&format!("running machine has written after #{last}\n")), "{good}");
    }
    let source = dir.path().to_str().unwrap();
    log(fork.path(), &["fork", source, "--at", &last.to_string()]);
    server.kill();
    assert_eq!(running, results());
}

#[test]
#[ignore = "slow_machine"]
fn tools_read_a_prefix_while_the_machine_writes_seals_and_trims() {
    let dir = TempDir::new().unwrap();
    let (dir, server) = (dir.path(), sealing(dir.path(), "64KiB"));
    let (stop, acknowledged) = (AtomicBool::new(false), AtomicU64::new(write(&server, 0)));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            for number in (1..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                acknowledged.store(write(&server, number), Ordering::SeqCst);
            }
        });
        let (mut rounds, mut trims) = (0, 0);
        while rounds < 10 || trims < 10 {
            let before = acknowledged.load(Ordering::SeqCst);
            assert!(last_command_of(&log(dir, &["export"])) >= before);
            assert!(json(&log(dir, &["verify", "--json"]))["index"].as_u64().unwrap() >= before);
            assert!(log(dir, &["stats"]).contains("/n/"));
            let lines = server.new_log_lines();
            trims += lines.iter().filter(|line| line.contains("dropped history")).count();
            rounds += 1;
            assert!(rounds < 2000, "the machine has trimmed its history {trims} times");
        }
    });
}

/// The tool waits for its reader, as in `etcd log export | less`.
#[test]
fn export_survives_the_removal_of_all_its_files() {
    let dir = TempDir::new().unwrap();
    let (dir, server) = (dir.path(), sealing(dir.path(), "384KiB"));
    // Several times the capacity of a pipe.
    let last = (0..100).map(|number| write(&server, number)).max().unwrap();
    eventually("most of it is sealed", || sealed_files(dir).len() > 12);
    let mut export = KillOnDrop(etcd(&["log", "export", "-d"]).arg(dir).spawn().unwrap());
    let mut lines = BufReader::new(export.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let first = lines.next().unwrap();
    let (files, mut number) = (sealed_files(dir), 100);
    while files.iter().any(|file| file.exists()) {
        write(&server, number);
        number += 1;
        assert!(number < 20_000, "the files are not removed");
    }
    let lines: Vec<_> = [first].into_iter().chain(lines).collect();
    assert!(export.0.wait().unwrap().success());
    assert_eq!(last_command_of(&lines.join("\n")), last);
}

/// Otherwise its checks would be those for a running machine.
#[test]
fn another_reader_is_not_taken_for_a_machine() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for number in 0..100 {
        write(&server, number);
    }
    server.kill();
    let alone = log(dir.path(), &["verify"]);
    let mut export = KillOnDrop(etcd(&["log", "export", "-d"]).arg(dir.path()).spawn().unwrap());
    BufReader::new(export.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    assert_eq!(log(dir.path(), &["verify"]), alone);
}

#[test]
fn damaged_segment_of_a_running_machine_is_found() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "intact")]);
    let segment = dir.path().join("wal/wal-1");
    let at = fs::read(&segment).unwrap().windows(6).position(|bytes| bytes == b"intact").unwrap();
    let file = fs::File::options().write(true).open(&segment).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"broken", at as u64).unwrap();
    let error = crate::support::refusal(&["log", "verify", "-d", dir.path().to_str().unwrap()]);
    assert!(error.contains("wal-1 is damaged at byte "), "{error}");
}

#[test]
#[ignore = "slow_machine"]
fn members_of_a_cluster_export_only_committed_commands() {
    let mut cluster = Cluster::start(2, &[]);
    let leader = cluster.leader();
    let last = write(cluster.server(leader), 0);
    for at in 0..2 {
        eventually("the export has the write", || {
            last_command_of(&log(&cluster.dir(at), &["export"])) == last
        });
    }
    cluster.kill(1 - leader);
    let timeout = std::time::Duration::from_secs(1);
    cluster.server(leader).try_post("/v1/keys/lonely", &[("value", "x")], timeout);
    eventually("the write is in the log", || {
        let export = etcd(&["log", "export", "-d"]).arg(cluster.dir(leader)).output().unwrap();
        assert_eq!(last_command_of(&String::from_utf8_lossy(&export.stdout)), last);
        String::from_utf8_lossy(&export.stderr).contains("not known to be committed")
    });
}
