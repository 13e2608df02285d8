//! Which versions open which data: log formats, unknown commands, the data of other etcd versions,
//! and the output of `--version`.

#[path = "../../log/tests/support/segments.rs"]
mod segments;

use std::fs;
use std::path::Path;

use etcd_base::util::IS_DEV_BUILD;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Server, error_line_in, etcd, eventually, permanent_refusal, refusal};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A log format that no release knows. Builds for tests can put it in force.
const FUTURE: [&str; 2] = ["--plays-format", "12"];

/// The last log format that `node.json` does not record.
const UNMARKED: [&str; 2] = ["--plays-format", "5"];

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn start(dir: &Path, args: &[&str]) -> Server {
    Server::start_with(dir, &[&["-c", "0", "-s", "0"], args].concat())
}

/// The error of a start that cannot succeed until an operator acts.
fn refused(dir: &Path, args: &[&str]) -> String {
    permanent_refusal(&[&["-c", "0", "-s", "0", "-d", text(dir)], args].concat())
}

fn is_in_force(server: &Server, format: &str) -> bool {
    let cluster = server.get("/v1/keys/_etcd/cluster?stale=true").body;
    cluster.contains(&format!(" format={format}\""))
}

/// The format of a `node.json`, and the log format that it requires.
fn node_file(dir: &Path) -> (Value, Value) {
    let node: Value = serde_json::from_slice(&fs::read(dir.join("node.json")).unwrap()).unwrap();
    (node["format"].clone(), node["logFormat"].clone())
}

#[test]
fn version_lists_the_formats() {
    for flag in ["--version", "-V"] {
        let output = etcd(&[flag]).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let lines: Vec<_> = printed.lines().collect();
        assert!(output.status.success() && lines[0] == format!("etcd {VERSION}"), "{printed}");
        assert!(lines.contains(&"log commands    1-11   11"), "{printed}");
        assert_eq!(lines.len(), 10, "{printed}");
    }
}

/// The format in force is read from the log, or from a checkpoint once one covers that entry.
#[test]
fn unreadable_log_format_is_refused() {
    let dir = TempDir::new().unwrap();
    let server = start(dir.path(), &UNMARKED);
    server.kill();
    let expected = "the cluster uses log format 5, and this program reads up to 4; upgrade to etcd 0.2.0 or later";
    let older = ["--plays-format", "4"];
    let printed = error_line_in(&refused(dir.path(), &older));
    assert!(printed.ends_with(expected), "{printed}");

    let server = start(dir.path(), &[&UNMARKED[..], &["--checkpoint-bytes", "1"]].concat());
    let checkpoints = dir.path().join("checkpoints");
    eventually("a checkpoint is written", || {
        let mut files = fs::read_dir(&checkpoints).into_iter().flatten().flatten();
        files.any(|file| file.path().extension().is_none_or(|end| end != "tmp"))
    });
    server.kill();
    let printed = error_line_in(&refused(dir.path(), &older));
    assert_eq!(printed, format!("etcd: {}: {expected}", text(dir.path())));
    assert_eq!(start(dir.path(), &[]).put("/v1/keys/a", &[("value", "x")]).status, 200);
}

/// Released programs only check the format of `node.json`. It is raised when a log format comes
/// into force that they cannot read, by an upgrade or in a received checkpoint.
#[test]
fn later_log_format_raises_the_format_of_the_node_file() {
    let dirs = upgraded(&[], 11);
    for dir in dirs.iter().map(TempDir::path) {
        assert_eq!(error_line_in(&refused(dir, &UNMARKED)), unreadable(dir, 11, 5, "0.10.0"));
    }
}

/// This program refuses the data of its successors.
#[test]
fn future_log_format_is_refused() {
    for dir in upgraded(&[], 11) {
        require_log_format(dir.path(), 12);
        assert_refused_as_future(dir.path());
    }

    // Only a build for tests can put the future format in force itself.
    if IS_DEV_BUILD {
        for dir in upgraded(&FUTURE, 12) {
            assert_refused_as_future(dir.path());
        }
    }
}

/// Raises the log format that `node.json` requires, as a successor would.
fn require_log_format(dir: &Path, format: u32) {
    let path = dir.join("node.json");
    let mut node: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    node["logFormat"] = format.into();
    fs::write(&path, node.to_string()).unwrap();
}

/// Checks that a start and `etcd log show` refuse a directory that requires log format 12.
fn assert_refused_as_future(dir: &Path) {
    let expected = unreadable(dir, 12, 11, VERSION);
    assert_eq!(error_line_in(&refused(dir, &[])), expected);
    assert_eq!(error_line_in(&refusal(&["log", "show", "-d", text(dir)])), expected);
}

/// The error for a directory that requires a later log format, which a version reads.
fn unreadable(dir: &Path, found: u32, reads: u32, version: &str) -> String {
    let node = dir.join("node.json");
    format!(
        "etcd: {}: the cluster uses log format {found}, and this program reads up to {reads}; upgrade to etcd {version} or later",
        text(&node)
    )
}

/// Upgrades a machine to a log format, and adds another one. Returns the directories of both, whose
/// `node.json` must name the format.
fn upgraded(args: &[&str], format: u32) -> [TempDir; 2] {
    let dirs = [(); 2].map(|()| TempDir::new().unwrap());
    let [first, second] = dirs.each_ref().map(TempDir::path);
    let server = start(first, &UNMARKED);
    assert!(is_in_force(&server, "5"));
    assert_eq!(node_file(first), (1.into(), Value::Null));
    server.kill();

    let (server, in_force) = (start(first, args), format.to_string());
    eventually("the later log format is in force", || is_in_force(&server, &in_force));
    assert_eq!(node_file(first), (2.into(), format.into()));
    let through = format!("127.0.0.1:{}", server.ports().1);
    let joined = start(second, &[&["-C", &through], args].concat());
    assert!(is_in_force(&joined, &in_force));
    assert_eq!(node_file(second), (2.into(), format.into()));
    joined.kill();
    server.kill();
    dirs
}

#[test]
fn unknown_command_is_not_reported_as_damage() {
    let dir = TempDir::new().unwrap();
    let server = start(dir.path(), &[]);
    server.post("/v1/keys/a", &[("value", "x")]);
    server.stop("-TERM");
    segments::replace_word(&dir.path().join("wal"), "set", "put");
    let expected =
        "unknown word `put`, written by a later version; this program reads log formats up to 11";
    for printed in [refused(dir.path(), &[]), refusal(&["log", "show", "-d", text(dir.path())])] {
        assert!(
            error_line_in(&printed).ends_with(expected) && !printed.contains("damage"),
            "{printed}"
        );
    }
}

#[test]
fn data_of_another_etcd_is_refused_and_can_be_moved_away() {
    for (names, version) in [(&["conf", "log", "snapshot/"][..], "0.x"), (&["member/"], "2 or 3")] {
        let dir = TempDir::new().unwrap();
        for name in names {
            match name.strip_suffix('/') {
                Some(name) => fs::create_dir(dir.path().join(name)).unwrap(),
                None => fs::write(dir.path().join(name), "{}").unwrap(),
            }
        }
        let listed = names.join(", ").replace('/', "");
        let expected = format!(
            "etcd: {}: found data of etcd {version} ({listed}), which this program cannot read",
            text(dir.path())
        );
        let printed = refused(dir.path(), &[]);
        assert_eq!(error_line_in(&printed), expected);
        assert!(printed.contains("what to do: choose another directory with -d"), "{printed}");
        assert_eq!(printed.contains("etcd restore SNAPSHOT"), version != "0.x", "{printed}");
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            names.len(),
            "the refused start adds no file"
        );

        let server = start(dir.path(), &["-i"]);
        server.stop("-TERM");
        let mut entries = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let moved = entries.find(|path| text(path).contains("replaced-")).unwrap();
        assert!(names.iter().all(|name| moved.join(name).exists()), "{names:?}");
        drop(start(dir.path(), &[]));
    }
}
