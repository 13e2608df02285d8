//! Output for other programs: JSON log lines, manual pages and shell completions.

use std::fs;

use tempfile::TempDir;

use crate::support::{etcd, eventually};

/// Log collectors parse every line, and above all the last one matters.
#[test]
fn every_json_log_line_is_an_object() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("node\u{2028}1");
    let start = |ports: [&str; 2]| {
        let mut machine = etcd(&["--log-format", "json", "-c", ports[0], "-s", ports[1], "-d"]);
        machine.arg(&data).stderr(fs::File::create(dir.path().join("log")).unwrap());
        machine.spawn().unwrap()
    };
    let log = || fs::read_to_string(dir.path().join("log")).unwrap();
    let mut machine = start(["0", "0"]);
    eventually("the machine is ready", || log().contains(" ready in "));
    machine.kill().unwrap();
    machine.wait().unwrap();
    fs::write(data.join("node.json"), "damaged").unwrap();
    assert_eq!(start(["0", "0"]).wait().unwrap().code(), Some(3));
    let messages = log().lines().map(message).collect::<Vec<_>>();
    let [.., why, advice] = &messages[..] else { panic!("{messages:?}") };
    assert!(why.contains("node.json: not a valid machine identity"), "{messages:?}");
    assert!(advice.starts_with("what to do: restore "), "{messages:?}");
    assert!(!log().contains('\u{2028}'), "some readers cut a line there: {}", log());
}

/// The message of a log event.
fn message(line: &str) -> String {
    let event: serde_json::Value = serde_json::from_str(line).unwrap();
    assert!(event["timestamp"].is_string() && event["level"].is_string(), "{line}");
    event["message"].as_str().unwrap().to_owned()
}

#[test]
fn manual_has_a_page_for_each_command() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("man1");
    assert!(etcd(&["pages", "man"]).arg(&path).status().unwrap().success());
    let page = |name: &str| fs::read_to_string(path.join(name)).unwrap();
    assert!(page("etcd.1").contains(r"\-\-backup\-to"));
    assert!(
        page("etcd-backup-verify.1").contains(r"\fIPATH|URL\fR"),
        "{}",
        page("etcd-backup-verify.1")
    );
}

#[test]
fn shells_complete_flags_and_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let output = etcd(&["pages", "complete", shell]).output().unwrap();
        let script = String::from_utf8(output.stdout).unwrap();
        assert!(script.contains("backup-to") && script.contains("restore"), "{shell}: {script}");
    }
}
