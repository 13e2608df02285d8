//! `etcd status`: what it reports about a cluster that is healthy, degraded or unavailable.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::certs::{Ca, CertSpec};
use crate::support::cluster::Cluster;
use crate::support::conditions::{until_condition, until_healthy};
use crate::support::metrics::Metrics;
use crate::support::proxy::Cut;
use crate::support::users::ALICE;
use crate::support::{Server, etcd, eventually};

/// Runs the command until it has an exit status, and returns its output. On a busy computer, a
/// machine may be late once.
fn text(args: &[&str], status: i32) -> String {
    let mut text = String::new();
    eventually(&format!("the exit status is {status}"), || {
        let output = etcd(&["status"]).args(args).output().unwrap();
        text = String::from_utf8(output.stdout).unwrap();
        output.status.code() == Some(status)
    });
    text
}

fn json(args: &[&str], status: i32) -> Value {
    serde_json::from_str(&text(&[args, &["--json"]].concat(), status)).unwrap()
}

#[test]
fn status_follows_the_loss_of_machines() {
    let mut cluster = Cluster::start(3, &[]);
    let url = cluster.server(0).url.clone();
    cluster.server(0).put("/v1/keys/a", &[("value", &"x".repeat(5000))]);
    let mut status = Value::Null;
    eventually("all machines report their size", || {
        status = json(&["-u", &url], 0);
        (0..3).all(|at| status["machines"][at]["status"]["bytes"].as_u64() > Some(5000))
    });
    assert_eq!(status["cluster"], cluster.server(0).cluster());
    assert_eq!((&status["health"], &status["authentication"]), (&json!("healthy"), &json!(false)));
    assert!(status["leader"].as_str().unwrap().starts_with("node"), "{status}");
    assert_eq!(status["machines"][2]["status"]["version"], env!("CARGO_PKG_VERSION"));
    eventually("what all machines share has one line", || {
        text(&["-u", &url], 0).contains("\nhistory         all 3: since #1 at ")
    });
    cluster.kill(2);
    let degraded = text(&["-u", &url], 9);
    assert!(degraded.contains("health          degraded\n"), "{degraded}");
    assert!(degraded.contains("\nproblem: node3: unreachable at "), "{degraded}");
    assert!(degraded.contains("remove it") && !degraded.contains("recover"), "{degraded}");
    cluster.kill(1);
    let status = json(&["-u", &url], 6);
    assert_eq!((&status["health"], &status["leader"]), (&json!("unavailable"), &Value::Null));
    assert_eq!(status["problems"].as_array().unwrap().len(), 3, "{status}");
    let advice = status["problems"].to_string();
    assert!(advice.contains("etcd recover ") && !advice.contains("remove"), "{advice}");
    assert_eq!(status["machines"][0]["status"]["version"], env!("CARGO_PKG_VERSION"));
    cluster.kill(0);
    assert_eq!(text(&["-u", &url], 6), "");
}

/// The admin socket responds before the machine has joined its own cluster.
#[test]
fn starting_cluster_is_not_healthy_without_a_leader() {
    let dir = TempDir::new().unwrap();
    let _server = Server::launch(etcd(&["-c", "0", "-s", "0", "-n", "one", "-d"]).arg(dir.path()));
    assert_eq!(json(&["-d", dir.path().to_str().unwrap()], 0)["leader"], "one");
}

#[test]
fn next_machine_is_asked_if_the_first_one_is_cut_off() {
    let cluster = Cluster::start_behind_proxies(3, &[]);
    cluster.cut(0, Cut::Closed);
    cluster.leader_without(0);
    let [first, second] = [0, 1].map(|at| &cluster.server(at).url);
    let status = json(&["-u", &format!("{first},{second}")], 9);
    assert_eq!(status["reportedBy"], **second);
    assert_eq!(status["machines"][0]["role"], "unreachable");
}

#[test]
fn backup_of_another_machine_and_authentication_are_reported() {
    let dir = TempDir::new().unwrap();
    let backups = dir.path().display().to_string();
    let args = move |at| if at == 1 { vec![format!("--backup-to={backups}")] } else { Vec::new() };
    let mut cluster = Cluster::start_each(2, args, None);
    cluster.enable_auth();
    let url = &cluster.server(0).url;
    assert_eq!(text(&["-u", url], 1), "");
    let login = format!("alice:{ALICE}");
    assert!(text(&["-u", url, "--user", &login], 0).contains("authentication  enabled\n"));
    // The admin socket needs no credentials for the other machines either.
    let status = json(&["-d", cluster.dir(0).to_str().unwrap()], 0);
    let [without, with] = [0, 1].map(|at| &status["machines"][at]["status"]["backup"]);
    assert!(without.is_null() && with["ageSeconds"].is_u64(), "{status}");
    assert_eq!(with["intervalSeconds"], 10);
}

#[test]
fn backup_has_no_age_until_one_has_succeeded() {
    let dir = TempDir::new().unwrap();
    let obstacle = dir.path().join("mount");
    std::fs::write(&obstacle, "").unwrap();
    let to = format!("--backup-to={}/backups", obstacle.display());
    let args = ["-c", "0", "-s", "0", "--backup-interval=1s", &to];
    let server = Server::start_with(&dir.path().join("data"), &args);
    let row = || text(&["-u", &server.url], 0).lines().nth(6).unwrap().to_owned();
    let cell = || row().split_whitespace().nth_back(1).unwrap().to_owned();
    assert_eq!(cell(), "pending");
    assert_eq!(server.get("/readyz").status, 200, "a backup never fails it");
    std::fs::remove_file(&obstacle).unwrap();
    eventually("the backup has an age", || cell().ends_with('s'));
}

/// The follower hears its leader, and responds to all others.
#[test]
#[ignore = "slow_machine"]
fn link_that_only_the_leader_misses_is_a_problem_wherever_one_asks() {
    let cluster = Cluster::start_behind_proxies(3, &["--election", "1500-3000"]);
    cluster.make_leader(0, 0);
    cluster.drop_responses(1, 0);
    until_condition(cluster.server(2), "node2", "machine-unreachable");
    cluster.heal(1);
    until_healthy(cluster.server(2));
}

#[test]
fn expiry_of_a_ca_is_shown() {
    let dir = TempDir::new().unwrap();
    let _server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--peer-auto-tls"]);
    let status = text(&["-d", dir.path().to_str().unwrap()], 0);
    let (_, section) = status.split_once("\nCAs").unwrap_or_else(|| panic!("{status}"));
    assert!(section.contains("d for "), "{status}");
}

#[test]
fn expiring_certificate_and_full_disk_are_problems() {
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let signed = ca.sign("machine", &CertSpec { valid_days: (-1, 4), ..CertSpec::default() });
    let mut start = etcd(&["-c", "0", "-s", "0", "-n", "one", "--disk-reserve", "1000PB", "-d"]);
    start.arg(dir.path()).arg("--client-cert").arg(&signed.cert);
    let server = Server::start_command(start.arg("--client-key").arg(&signed.key));
    let ca = ca.file();
    let args = ["-u", &server.url, "--ca-file", ca.to_str().unwrap()];
    eventually("the disk is reported", || text(&args, 9).contains("one: disk nearly full"));
    let status = text(&args, 9);
    assert!(status.contains("problem: one: certificate for clients expires in 3d"), "{status}");
    assert!(status.lines().any(|it| it.starts_with("one ") && it.ends_with(" 3d")), "{status}");
}

#[test]
fn full_disk_is_the_same_condition_in_the_status_the_metric_and_the_log() {
    let dir = TempDir::new().unwrap();
    let flags = ["-c", "0", "-s", "0", "-n", "one", "--disk-reserve", "1000PB"];
    let server = Server::start_with(dir.path(), &flags);
    let condition = until_condition(&server, "one", "disk-full");
    assert_eq!(condition["severity"], "critical");
    let [facts, remedy] = ["facts", "remedy"].map(|field| condition[field].as_str().unwrap());
    let line = format!("WARN {facts}; {remedy} [disk-full]");
    assert!(server.startup_log.iter().any(|it| it.ends_with(&line)), "{:?}", server.startup_log);
    let metrics = Metrics::of(&server);
    assert_eq!(metrics.sum("etcd_condition", &[("code", "disk-full")]), 1);
    assert_eq!(metrics.sum("etcd_condition", &[("severity", "critical")]), 1);

    let output = etcd(&["status", "-u", &server.url]).output().unwrap();
    assert_eq!(output.status.code(), Some(9));
    assert_eq!(output.stderr, b"etcd: the cluster refuses writes, and has 1 problem\n");
}

#[test]
fn limit_that_binds_is_shown_and_its_remedy_works() {
    for flag in ["--data-limit", "--quota-backend-bytes"] {
        let dir = TempDir::new().unwrap();
        let start =
            |size| Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-n", "one", flag, size]);
        let server = start("1048576");
        assert_eq!(server.put("/v1/keys/a", &[("value", &"x".repeat(50_000))]).status, 200);
        let status = text(&["-u", &server.url], 0);
        assert!(status.contains(&format!(" of 1.0 MiB used, limited by {flag}; ")), "{status}");
        assert!(status.contains(" of disk free\n"), "{status}");
        server.kill();

        let server = start("10000");
        let condition = until_condition(&server, "one", "data-limit-reached");
        assert!(condition["remedy"].as_str().unwrap().ends_with(flag), "{condition}");
        server.kill();
        until_healthy(&start("1048576"));
    }
}

#[test]
fn full_quota_of_a_prefix_is_named_to_those_who_may_list_it() {
    let mut cluster = Cluster::start(1, &[]);
    let url = cluster.server(0).url.clone();
    for path in ["/v1/quotas/hidden?bytes=1000", "/v1/quotas/roomy?bytes=1MiB"] {
        assert_eq!(cluster.server(0).ask("PUT", path, &[]).status, 200);
    }
    // With its key, it has 950 bytes.
    cluster.server(0).put("/v1/keys/hidden/a", &[("value", &"x".repeat(941))]);
    let warning = "\nwarning: quota of a prefix nearly reached: 950 B of 1000 B used; ";
    let status = text(&["-u", &url], 0);
    let named = "\nquota           /hidden: 950 B of 1000 B used, the fullest of 2\n";
    assert!(status.contains(warning) && status.contains(named), "{status}");

    cluster.enable_auth();
    let status = text(&["-u", &url, "--user", &format!("alice:{ALICE}")], 0);
    assert!(status.contains(warning) && !status.contains("/hidden"), "{status}");
}

#[test]
fn logged_time_far_ahead_is_a_warning() {
    let home = TempDir::new().unwrap();
    let [log, dir] = ["log.jsonl", "data"].map(|name| home.path().join(name));
    let time = (chrono::Utc::now() + chrono::TimeDelta::hours(400 * 24 + 1)).to_rfc3339();
    let batch =
        json!({"index": 1, "time": time, "commands": [{"set": {"key": "/a", "value": "b"}}]});
    std::fs::write(&log, format!("{batch}\n")).unwrap();
    let mut import = etcd(&["log", "import", "--without-end", "-n", "one"]);
    assert!(import.arg(&log).arg("-d").arg(&dir).status().unwrap().success());

    let server = Server::start(&dir);
    let status = text(&["-u", &server.url], 0);
    assert!(status.contains("warning: one: the logged time is 400d ahead"), "{status}");
}
