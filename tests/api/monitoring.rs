//! Monitoring: metrics, and liveness and readiness checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;

use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{Server, WAIT_TIMEOUT, agent, eventually};

/// Parses the text format. Returns the type of each metric and the value of each line.
fn read(text: &str) -> (BTreeMap<&str, &str>, BTreeMap<&str, f64>) {
    let (mut types, mut values) = (BTreeMap::new(), BTreeMap::new());
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap();
            assert_eq!(types.insert(name, kind), None, "{name} occurs twice");
        } else if !line.starts_with('#') {
            let (name, value) = line.rsplit_once(' ').unwrap();
            assert_eq!(values.insert(name, value.parse().unwrap()), None, "{name} occurs twice");
        }
    }
    (types, values)
}

#[test]
fn metrics_show_requests_and_the_state_of_the_machine() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for _ in 0..3 {
        assert_eq!(server.put("/v1/keys/canary-key", &[("value", "canary-value")]).status, 200);
    }
    assert_eq!(server.get("/v1/keys/none").status, 404);
    assert_eq!(server.get("/v1/canary-path").status, 404);
    let reply = server.get("/metrics");
    assert_eq!(reply.header("content-type"), "text/plain; version=0.0.4");
    let (types, values) = read(&reply.body);
    let asked = |route: &str, method: &str, code: &str| {
        let labels = format!(r#"code="{code}",method="{method}",route="{route}""#);
        values.get(&*format!("etcd_http_request_duration_seconds_count{{{labels}}}")).copied()
    };
    assert_eq!(asked("/v1/keys", "PUT", "200"), Some(3.0));
    assert_eq!(asked("/v1/keys", "GET", "404"), Some(1.0));
    assert_eq!(asked("other", "GET", "404"), Some(1.0));
    let index = u32::try_from(server.get("/version").number("x-etcd-index")).unwrap();
    for (name, value) in [
        ("etcd_server_has_leader", 1.0),
        ("etcd_server_is_leader", 1.0),
        ("etcd_server_is_learner", 0.0),
        ("etcd_server_proposals_pending", 0.0),
        ("etcd_log_oldest_index", 1.0),
        ("etcd_disk_is_short", 0.0),
        ("etcd_log_index", index.into()),
    ] {
        assert_eq!(values.get(name), Some(&value), "{name}");
    }
    assert!(values["etcd_disk_wal_fsync_duration_seconds_count"] >= 3.0);
    assert!(values["process_resident_memory_bytes"] > 1e6);
    assert!(!reply.body.contains("canary"), "{}", reply.body);
    // As `promtool check metrics` requires, except for names that are taken from etcd.
    let is_called_counter =
        |(name, kind): &(&&str, &&str)| name.ends_with("_total") != (**kind == "counter");
    let wrong: Vec<_> = types.iter().filter(is_called_counter).map(|(name, _)| *name).collect();
    let of_etcd = [
        "etcd_debugging_lease_ttl_total",
        "etcd_debugging_mvcc_keys_total",
        "etcd_debugging_mvcc_slow_watcher_total",
        "etcd_debugging_mvcc_watch_stream_total",
        "etcd_debugging_mvcc_watcher_total",
        "etcd_disk_wal_write_bytes_total",
        "etcd_server_health_failures",
        "etcd_server_health_success",
        "etcd_server_learner_promote_successes",
        "etcd_server_snapshot_apply_in_progress_total",
    ];
    assert_eq!(wrong, of_etcd);
}

/// The provided alerts and dashboard only use metrics that exist.
#[test]
fn metrics_used_by_alerts_and_dashboard_exist() {
    let backups = TempDir::new().unwrap();
    let cluster = Cluster::start(2, &["--backup-to", backups.path().to_str().unwrap()]);
    let leader = cluster.leader();
    cluster.server(leader).put("/v1/keys/a", &[("value", "x")]);
    let dir = TempDir::new().unwrap();
    let secured = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--peer-auto-tls"]);
    eventually("the history has a start", || {
        cluster.server(leader).get("/metrics").body.contains("etcd_log_oldest_time_seconds")
    });
    let metrics = [cluster.server(leader), &secured].map(|server| server.get("/metrics").body);
    let types: BTreeMap<_, _> = metrics.iter().flat_map(|text| read(text).0).collect();
    for file in ["alerts.yml", "dashboard.json"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("ops").join(file);
        let text = fs::read_to_string(path).unwrap();
        let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let names: BTreeSet<_> = words
            .filter(|word| word.starts_with("etcd_") || word.starts_with("process_"))
            .collect();
        assert!(names.len() > 5, "{file}: {names:?}");
        // Those of a mirror need a source: `tests/clients/mirror/reports.rs` checks them.
        for name in names.into_iter().filter(|name| !name.starts_with("etcd_mirror_")) {
            let family = name.trim_end_matches("_bucket").trim_end_matches("_count");
            assert!(types.contains_key(family), "{file} uses {name}, which does not exist");
        }
    }
}

/// Internal details are only shown on the admin socket.
#[test]
fn debug_information_is_only_on_the_admin_socket() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    assert_eq!(server.get("/debug").status, 403);
    let mut socket = UnixStream::connect(dir.path().join("admin.sock")).unwrap();
    socket
        .write_all(b"GET /debug HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(response.contains("\nconsensus: ") && response.contains(", Leader, "), "{response}");
}

#[test]
fn readiness_response_lists_each_check() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let get = |path: &str| {
        let reply = server.get(path);
        (reply.status, reply.body)
    };
    assert_eq!(get("/livez"), (200, "ok\n".to_owned()));
    assert_eq!(get("/readyz"), (200, "ok\n".to_owned()));
    let all = "[+]linearizable_read ok\n[+]non_learner ok\n[+]disk_room excluded\n\
               [+]disk_writes ok\n[+]archive_intact ok\n[+]events_stored ok\nok\n";
    assert_eq!(get("/readyz?verbose&exclude=disk_room"), (200, all.to_owned()));
    // Probes written for etcd repeat the field, and may name checks that do not exist here.
    let repeated = "/readyz?verbose&exclude=other&exclude=disk_room";
    assert_eq!(get(repeated), (200, all.to_owned()));
    assert_eq!(get("/readyz/disk_room?verbose"), (200, "[+]disk_room ok\nok\n".to_owned()));
}

/// Monitoring needs no certificate and no password on this port, which gives no access to keys.
#[test]
fn metrics_port_serves_only_metrics_and_health() {
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "--metrics-address", "127.0.0.1:0", "--auto-tls"];
    let server = Server::start_with(dir.path(), &args);
    let logged = server.startup_log.iter().find_map(|line| line.split_once("monitoring: "));
    let (_, url) = logged.expect("the address is logged");
    let ask = |path: &str| agent(WAIT_TIMEOUT).get(format!("{url}{path}")).call().unwrap().status();
    for path in ["/metrics", "/health", "/readyz", "/livez", "/version"] {
        assert_eq!(ask(path), 200, "{path}");
    }
    for path in ["/v1/keys/", "/v1/machines", "/v1/auth/users", "/"] {
        assert_eq!(ask(path), 404, "{path}");
    }
    // Silent connections up to the limit do not block others.
    let connect = |_| TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    let _silent: Vec<_> = (0..40).map(connect).collect();
    assert_eq!(ask("/metrics"), 200);
}
