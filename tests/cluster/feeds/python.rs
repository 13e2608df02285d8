//! The projection in `examples/python`.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tempfile::TempDir;

use super::{Keys, listed, text};
use crate::support::cluster::Cluster;
use crate::support::require::{PYTHON, require};
use crate::support::{KillOnDrop, StopOnDrop, WAIT_TIMEOUT, eventually, http, program};

/// Python in the folder of the example, with the program on its path.
fn python(args: &[&str]) -> Command {
    require(&PYTHON);
    let programs = Path::new(env!("CARGO_BIN_EXE_etcd")).parent().unwrap();
    let mut command = program(Path::new("python3"), &[&["-B"], args].concat());
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/python"));
    command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    command
}

fn table(database: &Path) -> Keys {
    let script = "import json, sqlite3, sys
print(json.dumps(dict(sqlite3.connect(sys.argv[1]).execute('SELECT key, value FROM keys'))))";
    let output = python(&["-c", script, text(database)]).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Starts the example, and waits until it has caught up.
fn start(database: &Path, urls: &[String]) -> KillOnDrop {
    let mut command = python(&["projection.py", text(database)]);
    let mut example = KillOnDrop(command.args(urls).stderr(Stdio::inherit()).spawn().unwrap());
    let mut printed = BufReader::new(example.0.stdout.as_mut().unwrap()).lines();
    assert_eq!(printed.next().unwrap().unwrap(), "caught up");
    example
}

#[test]
#[ignore = "tools: needs Python"]
fn example_is_tested_with_recordings() {
    let output = python(&["test_projection.py"]).output().unwrap();
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && report.contains("Ran 4 tests"), "{report}");
}

/// The writer sets two keys to the same value in each transaction, so half a commit would show.
#[test]
#[ignore = "tools: needs Python"]
fn example_survives_its_own_kill_and_that_of_the_leader() {
    let home = TempDir::new().unwrap();
    let database = home.path().join("keys.db");
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let survivor = (leader + 1) % 3;
    let urls = [leader, survivor].map(|at| cluster.server(at).url.clone());
    let stop = AtomicBool::new(false);

    let _example = std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| write_pairs(&urls[1], &stop));
        let mut seen = 0;
        let mut wait_for_progress = || {
            let before = seen;
            eventually("the table advances", || {
                let keys = table(&database);
                assert_eq!(keys.get("/pair/a"), keys.get("/pair/b"));
                seen = keys.len();
                seen > before
            });
        };
        for _ in 0..5 {
            let _killed = start(&database, &urls);
            wait_for_progress();
        }

        let example = start(&database, &urls);
        cluster.kill(leader);
        cluster.leader_without(leader);
        wait_for_progress();
        wait_for_progress();
        example
    });

    let server = cluster.server(survivor);
    server.post("/v1/keys/last", &[("value", "x")]);
    eventually("the table has all keys", || table(&database) == listed(server, "", None));
}

/// Sets two keys to one new value, and creates a third, until it is stopped.
fn write_pairs(url: &str, stop: &AtomicBool) {
    let encode = |text: &str| STANDARD.encode(text);
    let agent = http::agent(WAIT_TIMEOUT);
    for number in (0..100_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let value = encode(&number.to_string());
        let put =
            |key: &str| serde_json::json!({"request_put": {"key": encode(key), "value": value}});
        let steps = [put("/pair/a"), put(&format!("/n/{number}")), put("/pair/b")];
        let txn = serde_json::json!({"success": steps});
        // It fails while there is no leader.
        drop(agent.post(format!("{url}/v3/kv/txn")).send(txn.to_string()));
        std::thread::sleep(Duration::from_millis(2));
    }
}
