//! A log below format 10 takes no writes until it is upgraded, and an absent member that prevents that can be removed.
//!
//! The data is that of release 0.5.4, which has format 8, authentication and a lease.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Credentials, Server, etcd, eventually};

/// The flags of a machine that keeps the log at its format, and admits other machines.
const OLD: [&str; 3] = ["--plays-format", "8", "--restrict-joins=false"];

const STEP: &str =
    "start each machine with this version, or remove an absent one with etcd machine remove";

/// Returns a directory with a copy of the files of the release. Its machine is in `data`.
fn released() -> TempDir {
    let home = TempDir::new().unwrap();
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/0.5.4-7094f630/.");
    assert!(
        Command::new("cp").arg("-R").arg(recorded).arg(home.path()).status().unwrap().success()
    );
    home
}

/// Starts a machine, whose clients are `root`.
fn start(home: &TempDir, name: &str, args: &[&str]) -> Server {
    let args = [&["-c", "0", "-s", "0"], args].concat();
    let mut server = Server::start_with(&home.path().join(name), &args);
    server.credentials = Some(Credentials::password("root", "secret"));
    server
}

/// Runs a command among the files, and returns its output.
fn run(home: &TempDir, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let output = etcd(&args).current_dir(home).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn has_format(server: &Server, format: u32) -> bool {
    server.get("/v1/keys/_etcd/cluster?raw=true").body.ends_with(&format!(" format={format}"))
}

#[test]
fn first_write_to_old_data_waits_for_the_upgrade() {
    let home = released();
    let server = start(&home, "data", &[]);
    let written = server.put("/v1/keys/after", &[("value", "x"), ("timeout", "60")]);
    assert_eq!(written.status, 200, "{written:?}");
    assert!(has_format(&server, 11));
}

#[test]
fn absent_member_is_named_by_refused_writes_and_can_be_removed() {
    let home = released();
    let first = start(&home, "data", &OLD);
    let through = format!("127.0.0.1:{}", first.ports().1);
    // The others join the old log. The second machine has this version from the beginning.
    let absent = start(&home, "absent", &[&OLD[..], &["-C", &through]].concat());
    let second = start(&home, "second", &["-C", &through]);
    absent.kill();
    first.stop("-TERM");
    let first = start(&home, "data", &[]);

    for server in [&first, &second] {
        // A busy machine may not tell its format in time, and is then named instead.
        eventually("the refusal names the absent member", || {
            let refused = server.put("/v1/keys/after", &[("value", "x")]);
            assert_ne!(refused.status, 200);
            let text = refused.body.to_lowercase();
            refused.status == 409
                && text.starts_with("cannot write until the log is upgraded from format 8: ")
                && text.contains("absent does not respond")
                && text.contains(STEP)
        });
        assert!(server.get("/v1/keys/app/text").body.contains("grüße"));
    }
    let refused = first.ask("POST", "/v3/lease/grant", &[]);
    assert!(refused.body.contains(STEP), "{refused:?}");
    assert!(has_format(&second, 8));

    run(&home, "machine remove absent -d second");
    eventually("the log is upgraded", || has_format(&first, 11));
    for server in [&first, &second] {
        assert_eq!(server.put("/v1/keys/after", &[("value", "x")]).status, 200);
    }
    run(&home, "log verify -d data");
}

#[test]
fn new_cluster_from_an_old_log_has_a_format_that_takes_writes() {
    let home = released();
    fs::write(home.path().join("log.jsonl"), run(&home, "log export -d data --with-secrets"))
        .unwrap();
    run(&home, "log import log.jsonl -d imported");
    run(&home, "log fork data --at 6 --allow-open -d forked");
    run(&home, "restore backup -d restored --compatible-with 0.9.0");
    run(&home, "recover --force-new-cluster -d data --compatible-with 0.9.0");

    for name in ["imported", "forked", "restored", "data"] {
        let log = run(&home, &format!("log export -d {name}"));
        let mut formats = Vec::new();
        for line in log.lines() {
            let batch: Value = serde_json::from_str(line).unwrap();
            let commands = batch["commands"].as_array().into_iter().flatten();
            formats.extend(commands.filter_map(|command| command["sync"]["format"].as_u64()));
        }
        assert_eq!(formats, [8, 10], "{name}");
        run(&home, &format!("log verify -d {name}"));
    }
}
