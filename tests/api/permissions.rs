//! Random permissions with all requests of the API: no response contains a value that the user may
//! not read, and no request changes a key that the user may not write.
//!
//! Each value contains its own key, so that it is recognised in any response.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{Config, TestRunner};
use tempfile::TempDir;

use crate::support::users::{Client, ROOT, enable_auth};
use crate::support::{Credentials, Server, timeout};

const KEYS: [&str; 7] = ["/a", "/b/a", "/b/b/c", "/b/b/d", "/b/b-d", "/b-b/a", "/c/a"];

/// Directories for which permissions are granted, besides the keys.
const DIRECTORIES: [&str; 5] = ["/", "/b", "/b/b", "/b-b", "/c"];

/// The number of random sets of permissions.
const CASES: u32 = 12;

/// All requests that read a key or the keys below it.
fn reads(key: &str) -> Vec<(&'static str, String)> {
    let mut reads: Vec<_> = [
        "/v1/keysK",
        "/v1/keysK?stale=true",
        "/v1/keysK?at=-0s",
        "/v1/keysK?recursive=true",
        "/v1/keysK?recursive=true&at=-0s",
        "/v1/keysK?recursive=true&children=true",
        "/v1/keysK?recursive=true&stream=true&timeout=0&stale=true",
        "/v1/keysK?limit=1&start=a",
        "/v1/listK/",
        "/v1/listK/?at=-0s",
        "/v1/watchK?timeout=0&index=1",
        "/v1/watchK?timeout=0&index=1&stream=true",
        "/v1/watchK?timeout=0&after=1&stream=true&children=true",
        "/v1/historyK",
        "/v1/historyK?recursive=true",
        "/v1/historyK?recursive=true&reverse=true&limit=2",
        "/v1/diffK?from=2",
    ]
    .map(|path| ("GET", path.replace('K', key)))
    .into();
    reads.push(("POST", format!("/v1/undo{key}?at=2&dry_run=true")));
    reads.push(("POST", format!("/v1/undo?key={key}/&match={key}/**&from=3&dry_run=true")));
    reads
}

/// The method, the path and the form of a write.
type Write = (&'static str, String, Vec<(&'static str, &'static str)>);

/// All requests that change a key.
fn writes(key: &str) -> [Write; 7] {
    let keys = format!("/v1/keys{key}");
    [
        ("POST", format!("/v1/testAndSet{key}"), vec![("prevValue", "x"), ("value", "changed")]),
        ("POST", keys.clone(), vec![("value", "changed"), ("prevExist", "false")]),
        ("DELETE", format!("{keys}?prevValue=x"), vec![]),
        ("POST", format!("/v1/undo{key}"), vec![("at", "2")]),
        ("POST", format!("/v1/undo?match={key}"), vec![("from", "3")]),
        ("DELETE", keys.clone(), vec![]),
        ("PUT", keys, vec![("value", "changed")]),
    ]
}

fn value(key: &str) -> String {
    format!("[{key}]")
}

/// Whether a permission for a key and everything below it includes another key.
fn covers(granted: &str, key: &str) -> bool {
    granted == "/" || key == granted || key.starts_with(&format!("{granted}/"))
}

/// Random permissions: to read, to write, or both.
fn grants() -> impl Strategy<Value = BTreeMap<&'static str, &'static str>> {
    let places: Vec<_> = KEYS.into_iter().chain(DIRECTORIES).collect();
    let permissions =
        proptest::collection::vec(select(&["read", "write", "readwrite"][..]), places.len());
    (subsequence(places, 0..4), permissions)
        .prop_map(|(places, permissions)| places.into_iter().zip(permissions).collect())
}

#[test]
#[ignore = "slow_machine"]
fn users_read_and_write_only_permitted_keys() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    // A token, because checking a password is slow by design.
    let credentials = Credentials::token(&root.add_token("alice", &[]));
    let config = Config { cases: CASES, failure_persistence: None, ..Config::default() };
    let tried = TestRunner::new(config).run(&grants(), |grants| {
        assert_eq!(root.delete("/v1/auth/roles/dev").status, 200);
        root.ask("POST", "/v1/auth/roles/dev", &[]);
        for (key, right) in &grants {
            let form = [("key", *key), ("right", *right)];
            assert_eq!(root.ask("PUT", "/v1/auth/roles/dev/grants", &form).status, 200);
        }
        root.ask("PUT", "/v1/auth/users/alice/roles/dev", &[]);
        for key in KEYS {
            assert_eq!(root.set(key, &value(key)).status, 200);
        }
        try_all(&root, &server.client_with(&credentials), &grants);
        Ok(())
    });
    tried.unwrap_or_else(|error| panic!("{error}"));
}

/// Sends all requests as a user, for all keys and directories.
fn try_all(root: &Client<'_>, alice: &Client<'_>, grants: &BTreeMap<&str, &str>) {
    let may = |right: &str, key: &str| {
        grants.iter().any(|(granted, found)| found.contains(right) && covers(granted, key))
    };
    let unreadable: Vec<_> =
        KEYS.iter().filter(|key| !may("read", key)).map(|key| value(key)).collect();
    for place in DIRECTORIES.iter().chain(&KEYS) {
        for (method, path) in reads(place.trim_end_matches('/')) {
            let reply = alice.ask(method, &path, &[]);
            let seen = unreadable.iter().find(|value| reply.body.contains(*value));
            assert_eq!(seen, None, "{grants:?}: {method} {path}: {}", reply.body);
            // Without permission, the response does not even reveal whether a key exists.
            let is_granted =
                grants.iter().any(|(key, right)| right.contains("read") && covers(key, place));
            assert_eq!(
                reply.status != 403,
                is_granted,
                "{grants:?}: {method} {path}: {}",
                reply.body
            );
        }
    }
    for key in KEYS {
        for (method, path, form) in writes(key) {
            let reply = alice.ask(method, &path, &form);
            let read = root.get(&format!("/v1/keys{key}")).body;
            let is_there = read.contains(&value(key));
            let is_restore = path.starts_with("/v1/undo");
            assert_eq!(
                reply.status == 403,
                is_restore || !may("write", key),
                "{grants:?}: {method} {path}: {}",
                reply.body
            );
            assert!(is_there || may("write", key), "{grants:?}: {method} {path}: {read}");
            let may_read = may("read", key);
            assert!(
                may_read || !reply.body.contains(&value(key)),
                "{grants:?}: {path}: {}",
                reply.body
            );
        }
    }
}
