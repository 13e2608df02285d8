//! `etcd bench`: its results, and what it reports if machines fail.

use std::fs::File;
use std::process::{Child, Output};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_4, require};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, eventually, signal};

/// Each workload, and what it measures.
const WORKLOADS: [(&str, &[&str]); 5] = [
    ("put", &["write"]),
    ("get", &["read"]),
    ("mixed", &["read", "write"]),
    ("watch", &["event", "write"]),
    ("lock", &["attempt", "lock"]),
];

/// The arguments of a short run.
const SHORT: [&str; 4] = ["--duration", "100ms", "--connections", "4"];

fn bench(workload: &str, url: &str, args: &[&str]) -> Output {
    let all = [&["bench", workload, "-u", url], &SHORT[..], args].concat();
    etcd(&all).output().unwrap()
}

/// Returns the results of a run that was successful.
fn results(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    let results: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(results["failures"], Value::Array(Vec::new()), "{results}");
    results
}

/// Runs each workload until it has measured all that it can.
fn run_all(url: &str, args: &[&str]) {
    for (workload, measures) in WORKLOADS {
        // A lock has no keys.
        let keys = if workload == "lock" { &[][..] } else { &["--keys", "20"] };
        let args = [&["--json"], args, keys].concat();
        eventually(workload, || {
            has_all(workload, measures, &results(&bench(workload, url, &args)))
        });
    }
}

/// Checks the results of a workload. Returns whether each of its measures was counted: a run on a
/// busy computer can be too short.
fn has_all(workload: &str, measures: &[&str], results: &Value) -> bool {
    let found = results["results"].as_object().unwrap();
    assert_eq!(found.keys().collect::<Vec<_>>(), measures, "{results}");
    let count = |measure: &str| found[measure]["count"].as_u64().unwrap();
    for measure in measures {
        let steps = found[*measure]["histogram"].as_array().unwrap();
        let counted: u64 = steps.iter().map(|step| step["count"].as_u64().unwrap()).sum();
        assert_eq!(counted, count(measure), "{measure}: {results}");
    }
    if workload == "watch" {
        assert_eq!(count("event"), 4 * count("write"), "{results}");
    }
    measures.iter().all(|measure| count(measure) > 0)
}

#[test]
#[ignore = "slow_machine"]
fn each_workload_measures_latencies_and_removes_its_keys() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    run_all(&server.url, &["--clean"]);
    assert_eq!(server.get("/v1/keys/bench").status, 404);
    // Keys that are not from a run stay.
    server.post("/v1/keys/app/port", &[("value", "80")]);
    results(&bench("put", &server.url, &["--prefix", "/app", "--clean", "--json"]));
    let left = server.get("/v1/keys/app?recursive=true").body;
    assert!(left.lines().count() == 1 && left.contains("/app/port"), "{left}");
}

#[test]
fn report_is_plain_text_of_at_most_80_columns() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let output = bench("mixed", &server.url, &["--keys", "20"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{text}");
    assert!(text.starts_with("mixed: 4 connections, 20 keys, values of 256 bytes, "), "{text}");
    let address = server.url.trim_start_matches("http://").trim_end_matches('/');
    assert!(text.contains(&format!("\nmachines: {address}\n")), "{text}");
    assert!(text.is_ascii() && !text.contains('\u{1b}'), "{text}");
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    let rows =
        text.lines().filter(|line| line.starts_with("read  ") || line.starts_with("write  "));
    assert_eq!(rows.count(), 2, "{text}");
}

/// The output fails after the measurement.
#[test]
fn keys_are_also_deleted_after_an_error() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let full = File::options().write(true).open("/dev/full").unwrap();
    let args = ["bench", "get", "-u", &server.url, "--keys", "20", "--clean"];
    let output = etcd(&[&args[..], &SHORT].concat()).stdout(full).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && error.contains("cannot write the output"), "{error}");
    assert_eq!(server.get("/v1/keys/bench").status, 404);
}

#[test]
fn lock_of_another_client_is_left_alone() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    // An owner of another run.
    server.put("/v1/keys/bench/lock", &[("value", "bench-0-0")]);
    let output = bench("lock", &server.url, &[]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(error.contains("/bench/lock is locked by another client"), "{error}");
    assert_eq!(output.status.code(), Some(5));
    assert_eq!(server.get("/v1/keys/bench/lock").status, 200);
}

#[test]
fn values_that_no_machine_accepts_are_refused() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let output = bench("put", &server.url, &["--value-size", "1048577"]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(2) && error.contains("up to 1MiB"), "{error}");
    assert_eq!(server.get("/v1/keys/bench").status, 404);
}

#[test]
fn credentials_and_the_socket_of_a_machine_are_used() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let password = dir.path().join("password");
    std::fs::write(&password, ROOT).unwrap();
    enable_auth(&server);
    let refused = bench("put", &server.url, &[]);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(refused.status.code() == Some(1) && error.contains("user or token"), "{error}");
    let password = password.to_str().unwrap();
    let login = ["--user", "root", "--password-file", password, "--json", "--keys", "20"];
    results(&bench("get", &server.url, &login));
    let data = dir.path().to_str().unwrap();
    let args = [&["bench", "put", "-d", data, "--json"][..], &SHORT].concat();
    results(&etcd(&args).output().unwrap());
}

#[test]
#[ignore = "slow_machine"]
fn session_token_authenticates_with_the_v3_api() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.enable_auth();
    let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
    let all = urls.join(",");
    // One machine issues the token, and all accept it.
    let login = serde_json::json!({"name": "alice", "password": ALICE}).to_string();
    let issued = agent(WAIT_TIMEOUT).post(format!("{}/v3/auth/authenticate", urls[0])).send(login);
    let issued = issued.unwrap().body_mut().read_to_string().unwrap();
    let issued: Value = serde_json::from_str(&issued).unwrap();
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, issued["token"].as_str().unwrap()).unwrap();
    // After a linearizable read, a machine knows all users.
    cluster.running().for_each(|server| assert_eq!(server.get("/v1/keys/").status, 200));
    let token = ["--api", "v3", "--token-file", file.to_str().unwrap()];
    run_all(&all, &[&token[..], &["--prefix", "/app/bench"]].concat());
    let written = cluster.server(1).get("/v1/history/app/bench?recursive=true&by=alice&limit=1");
    assert!(written.body.contains("/app/bench/"), "{}", written.body);
    // The token has only the permissions of its user, and a password is no token.
    let password = format!("alice:{ALICE}");
    for (args, status, why) in [
        (&token[..], 1, "permission denied"),
        (&["--api", "v3"], 1, "user name is empty"),
        (&["--api", "v3", "--user", &password], 2, "use --token-file"),
    ] {
        let refused = bench("put", &all, args);
        let error = String::from_utf8(refused.stderr).unwrap();
        assert!(refused.status.code() == Some(status) && error.contains(why), "{args:?}: {error}");
    }
}

/// A quota refuses most of the writes.
#[test]
fn refused_requests_are_counted_by_their_status() {
    let mut results = Value::Null;
    eventually("a run reaches the quota", || {
        let dir = TempDir::new().unwrap();
        let server = Server::start(dir.path());
        server.put("/v1/quotas/bench", &[("bytes", "10000")]);
        let args = ["--json", "--value-size", "1000", "--keys", "10000", "--rate", "1000"];
        let output = bench("put", &server.url, &args);
        assert!(output.status.success(), "{output:?}");
        results = serde_json::from_slice(&output.stdout).unwrap();
        !results["failures"].as_array().unwrap().is_empty()
    });
    let failures = results["failures"].as_array().unwrap();
    assert_eq!(failures.len(), 1, "{results}");
    assert_eq!(failures[0]["kind"], "status 507");
    let (refused, done) = (&failures[0]["count"], &results["results"]["write"]["count"]);
    assert!(refused.as_u64().unwrap() > 0 && done.as_u64().unwrap() < 10, "{results}");
}

#[test]
#[ignore = "slow_machine"]
fn stopped_machine_ends_with_status_6() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let url = server.url.clone();
    let running = start(&["bench", "put", "-u", &url, "--duration", "10m"]);
    // The first key is that of a check before the run.
    let keys = || server.get("/v1/keys/bench?recursive=true");
    eventually("the run writes", || keys().status == 200 && keys().body.lines().count() > 1);
    server.kill();
    // The run gives up long before its end, and reports what it has measured.
    let output = running.wait_with_output().unwrap();
    let (text, error) = (String::from_utf8(output.stdout), String::from_utf8(output.stderr));
    let (text, error) = (text.unwrap(), error.unwrap());
    assert_eq!(output.status.code(), Some(6), "{error}");
    assert!(error.contains("etcd: lost all connections: ") && error.contains(&url), "{error}");
    assert!(text.contains("cannot connect: ") && text.contains("\nwrite "), "{text}");
    let output = bench("put", &url, &[]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(6), "{error}");
    assert!(error.contains("cannot reach a machine") && error.contains("-u HOST:PORT"), "{error}");
}

#[test]
fn remaining_machines_are_used_after_a_failure() {
    let dir = TempDir::new().unwrap();
    let (server, stopped) =
        (Server::start(&dir.path().join("1")), Server::start(&dir.path().join("2")));
    let both = format!("{},{}", stopped.url, server.url);
    stopped.kill();
    // The run is so short that a busy computer may do little in it.
    eventually("a run has four writes", || {
        let output = bench("put", &both, &["--json"]);
        let results: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(output.status.success(), "{results}");
        assert_eq!(results["failures"][0]["kind"], "cannot connect");
        results["results"]["write"]["count"].as_u64().unwrap() >= 4
    });
}

fn start(args: &[&str]) -> Child {
    etcd(args).spawn().unwrap()
}

/// While the machine is paused, requests become due. With a closed loop, only one would be late for
/// each connection.
#[test]
fn requests_that_were_due_during_a_pause_are_late() {
    const PAUSE: Duration = Duration::from_millis(500);
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let args = ["--connections", "1", "--rate", "200", "--duration", "10m", "--json"];
    let running = start(&[&["bench", "put", "-u", &server.url], &args[..]].concat());
    let index = || server.get("/v1/keys/bench").number("x-etcd-index");
    eventually("the run writes", || index() > 10);
    server.signal("-STOP");
    let paused = Instant::now();
    std::thread::sleep(PAUSE);
    let paused = paused.elapsed();
    server.signal("-CONT");
    let before = index();
    // More than were due during the pause.
    let due = u64::try_from(paused.as_millis()).unwrap() / 5;
    eventually("the run goes on", || index() > before + due + 10);
    signal(running.id(), "-INT");
    let results = results(&running.wait_with_output().unwrap());
    let latencies = &results["results"]["write"];
    assert!(latencies["longestMs"].as_f64().unwrap() >= 400.0, "{results}");
    let steps = latencies["histogram"].as_array().unwrap().iter();
    let late = steps.filter(|step| step["upToMs"].as_f64().unwrap() > 200.0);
    let late: u64 = late.map(|step| step["count"].as_u64().unwrap()).sum();
    assert!(late >= 30, "{late} requests are late: {results}");
}

#[test]
fn other_api_is_named() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let output = bench("put", &server.url, &["--api", "v2"]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(error.contains("has another API: choose it with --api"), "{error}");
    assert_eq!(output.status.code(), Some(1));
    // The gateway of etcd v3 is here, too.
    let output = bench("put", &server.url, &["--api", "v3"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "slow_machine: needs etcd 3.4"]
fn etcd_2_and_3_are_measured() {
    let folder = require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start_with(folder, dir.path(), &["--enable-v2"]);
    for api in ["v2", "v3"] {
        run_all(&etcd.url, &["--api", api, "--clean"]);
    }
}
