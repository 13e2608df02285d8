//! Quotas, set through the API and with the tool.

use tempfile::TempDir;

use crate::support::metrics::Metrics;
use crate::support::{Server, etcd};

fn ask(server: &Server, method: &str, path: &str) -> (u16, String) {
    let reply = server.ask(method, path, &[]);
    (reply.status, reply.body)
}

#[test]
fn full_quota_refuses_only_writes_that_need_more_space() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let set = |value: &str| server.put("/v1/keys/app/a", &[("value", value)]);
    let response = ask(&server, "PUT", "/v1/quotas/app?bytes=1KiB");
    assert!(response.1.contains(r#""key":"/_etcd/quotas/%2Fapp","value":"1024""#), "{response:?}");
    assert_eq!(set(&"x".repeat(1000)).status, 200);
    let refused = set(&"x".repeat(1020));
    assert_eq!(
        (refused.status, &*refused.body),
        (507, "quota exceeded: at most 1.0 KiB under /app\n")
    );
    assert_eq!(set("x").status, 200, "a smaller value is accepted");
    assert_eq!(set(&"x".repeat(1018)).status, 200);
    let quota = r#"{"prefix":"/app","bytes":1024,"used":1024}"#;
    assert_eq!(ask(&server, "GET", "/v1/quotas/"), (200, format!("{quota}\n")));
    assert_eq!(ask(&server, "GET", "/v1/quotas/other"), (200, "\n".to_owned()));
    for (path, wrong) in [
        ("/v1/quotas/app", "quota: bytes required\n"),
        ("/v1/quotas/app?bytes=much", "quota: bytes must be a size like 8GiB\n"),
        ("/v1/quotas/app?bytes=0", "quota: bytes must be a size like 8GiB\n"),
    ] {
        assert_eq!(ask(&server, "PUT", path), (400, wrong.to_owned()));
    }
    let long = format!("/v1/quotas/{}?bytes=1", "x".repeat(4090));
    let refused = (400, "quota: key too long\n".to_owned());
    assert_eq!(ask(&server, "PUT", &long), refused);
    let reserved = ask(&server, "PUT", "/v1/quotas/_etcd?bytes=1");
    assert_eq!(reserved, (403, "reserved for the system: /_etcd\n".to_owned()));
    assert_eq!(ask(&server, "DELETE", "/v1/quotas/app").0, 200);
    assert_eq!(set(&"x".repeat(2000)).status, 200);
    assert_eq!(ask(&server, "DELETE", "/v1/quotas/app").0, 404);
}

#[test]
fn quota_is_set_and_shown_by_the_tool() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let quota = |args: &[&str]| {
        let output = etcd(&["quota"]).args(args).arg("-d").arg(dir.path()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(quota(&["set", "8GiB"]), "quota of /: 8.0 GiB\n");
    assert_eq!(quota(&["set", "/a b", "1MiB"]), "quota of /a b: 1.0 MiB\n");
    assert_eq!(server.put("/v1/keys/a%20b/c", &[("value", "x")]).status, 200);
    let table = "KEY   QUOTA    USED\n/     8.0 GiB  7 B\n/a b  1.0 MiB  7 B\n";
    assert_eq!(quota(&["list"]), table);
    assert_eq!(quota(&["remove"]), "quota of /: no limit\n");
}

/// Alerts divide the size by this metric, so it has to show whichever limit is reached first.
#[test]
fn exported_quota_is_at_most_the_size_at_the_data_limit() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--data-limit", "64MiB"]);
    let metric = |name| Metrics::of(&server).sum(name, &[]);
    let exported = || metric("etcd_server_quota_backend_bytes");
    assert_eq!(exported(), 64 << 20);
    assert_eq!(server.put("/v1/keys/a", &[("value", &"x".repeat(100_000))]).status, 200);
    for (quota, is_lower) in [("1MiB", true), ("8GiB", false)] {
        assert_eq!(server.put("/v1/quotas/", &[("bytes", quota)]).status, 200);
        let size = metric("etcd_mvcc_db_total_size_in_bytes");
        let at_limit = (64 << 20) * size / metric("etcd_data_footprint_bytes");
        assert_eq!(exported(), if is_lower { 1 << 20 } else { at_limit });
    }
}
