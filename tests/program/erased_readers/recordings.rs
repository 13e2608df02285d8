//! Recordings that still have an erased value.

use std::fs;

use tempfile::TempDir;

use super::{VALUE, output_of, stored_commands, text};
use crate::support::etcd;

/// A log in which the value of `/a` is replaced and erased, and that of `/b` stays.
const BEFORE_ERASURE: &str = r#"{"index":1,"time":"2027-01-01T00:00:01Z","commands":[{"sync":{"cluster":"00000000000000c1","format":10}},{"set":{"key":"/a","value":"hunter2"}},{"set":{"key":"/b","value":"stays"}}]}"#;

/// The rest of that log.
const ERASURE: &str = r#"{"index":4,"time":"2027-01-01T00:00:02Z","commands":[{"set":{"key":"/a","value":"new"}},{"erase":{"range":"/a,/c","anchor":{"salt":"000000000000000000000000000005a1"}}}]}
{"end":{"index":5,"time":"2027-01-01T00:00:02Z"}}"#;

#[test]
fn import_from_a_pipe_up_to_a_point_has_no_erased_value() {
    let home = TempDir::new().unwrap();
    let mut import = etcd(&["log", "import", "-", "--at", "3", "-d", "new"]);
    let log = home.path().join("log.jsonl");
    fs::write(&log, format!("{BEFORE_ERASURE}\n{ERASURE}\n")).unwrap();
    let output = import.current_dir(&home).stdin(fs::File::open(log).unwrap()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let imported = stored_commands(&home.path().join("new"));
    assert!(imported.contains("stays") && !imported.contains(VALUE), "{imported}");
}

#[test]
fn history_before_a_fault_is_read_without_the_values_that_are_erased_after_it() {
    let home = TempDir::new().unwrap();
    let log = home.path().join("log.jsonl");
    let check = r#"],"check":{"index":3,"event":3,"time":"2027-01-01T00:00:01Z","digest":"bad"}}"#;
    fs::write(&log, format!("{BEFORE_ERASURE}\n{}\n", ERASURE.replacen("]}", check, 1))).unwrap();

    let state = output_of(&["log", "replay", text(&log), "--at", "3"]);
    assert!(state.contains("stays") && !state.contains(VALUE), "{state}");
    let error = etcd(&["log", "replay", text(&log)]).output().unwrap().stderr;
    let error = String::from_utf8(error).unwrap();
    assert!(error.contains("gives another state before command #4"), "{error}");
}
