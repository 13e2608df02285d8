//! The served replay of a log with authentication asks for the token in the address that it prints.

use std::fs;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, text};
use crate::clients::etcdctl::Etcdctl;
use crate::support::replay::Replay;
use crate::support::require::{CURL, ETCD_3_4, require};
use crate::support::users::{ROOT, enable_auth};
use crate::support::{Credentials, Reply, Server, WAIT_TIMEOUT, agent_of, etcd};

/// Returns the directory of a stopped machine that has set `/a` with command 3, and then enabled authentication.
fn protected_store() -> TempDir {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "private")]);
    enable_auth(&server);
    assert!(server.stop("-TERM").0.success());
    dir
}

fn status(replay: &Replay, path: &str, credentials: Option<&Credentials>) -> u16 {
    let request = agent_of(WAIT_TIMEOUT, None, credentials).get(format!("{}{path}", replay.url));
    Reply::read(request.call()).unwrap().status
}

fn assert_protected(replay: &Replay) {
    assert_eq!(status(replay, "/v1/keys/a", None), 401);
    assert_eq!(replay.get("/v1/keys/a?raw=true").body, "private");
}

#[test]
fn only_its_own_token_opens_it() {
    let dir = protected_store();
    let replay = Replay::serve(dir.path(), &[]);
    assert_protected(&replay);

    let other = Credentials::token(&Replay::serve(dir.path(), &[]).token.unwrap());
    let wrong = [other, Credentials::password("root", ROOT), Credentials::password("root", "")];
    let as_password = Credentials::password("root", replay.token.as_ref().unwrap());
    for path in ["/v1/keys/a", "/v1/history/a", "/v1/watch/a?index=1", "/v1/log", "/metrics"] {
        assert_eq!(status(&replay, path, None), 401, "{path}");
        for credentials in &wrong {
            assert_eq!(status(&replay, path, Some(credentials)), 401, "{path}");
        }
        assert_eq!(status(&replay, path, Some(&as_password)), 200, "{path}");
    }
    for path in ["/health", "/readyz", "/livez", "/version"] {
        assert_eq!(status(&replay, path, None), 200, "{path}");
    }
}

#[test]
fn point_before_authentication_and_export_are_protected_too() {
    let dir = protected_store();
    assert_protected(&Replay::serve(dir.path(), &["--at", "3"]));

    let export = etcd(&["log", "export"]).arg(dir.path()).output().unwrap();
    let log = dir.path().join("log.jsonl");
    fs::write(&log, export.stdout).unwrap();
    assert_protected(&Replay::serve(&log, &[]));
    assert_protected(&Replay::serve(&log, &["--at", "3"]));
}

#[test]
fn mirror_of_a_protected_source_is_protected() {
    let dir = TempDir::new().unwrap();
    let log = dir.path().join("log.jsonl");
    let sync = json!({"sync": {"cluster": "00000000000000c1", "format": 10}});
    let source = json!({"mirror": {"source": {"urls": "http://127.0.0.1:1", "isProtected": true}}});
    let batch = json!({"index": 1, "time": "2027-01-01T00:00:00Z", "commands": [sync, source]});
    fs::write(&log, batch.to_string()).unwrap();

    let replay = Replay::serve(&log, &["--without-end"]);
    assert_eq!(status(&replay, "/v1/log", None), 401);
    assert_eq!(replay.get("/v1/log").status, 200);
}

#[test]
fn command_line_and_gateway_take_the_token_as_a_password() {
    let dir = protected_store();
    let replay = Replay::serve(dir.path(), &[]);
    let token = replay.token.as_ref().unwrap();

    let get = ["get", "/a", "-u", &replay.url];
    let refused = etcd(&get).output().unwrap();
    assert!(String::from_utf8(refused.stderr).unwrap().contains("this replay needs the token"));
    let output = etcd(&get).args(["--user", &format!("root:{token}")]).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "private\n");

    let anonymous = Caller::of(&replay.url);
    let range = json!({"key": bytes("/a")});
    assert!(anonymous.fail("kv/range", &range).contains("this replay needs the token"));
    anonymous.fail("watch", &json!({"create_request": range}));
    anonymous.fail("auth/authenticate", &json!({"name": "root", "password": ROOT}));
    let found = anonymous.log_in("root", token).succeed("kv/range", &range);
    assert_eq!(text(&found["kvs"][0]["value"]), "private");
}

#[test]
#[ignore = "tools: needs etcd 3.4 and curl"]
fn curl_takes_the_printed_address_and_etcdctl_the_token() {
    require(&CURL);
    require(&ETCD_3_4);
    let dir = protected_store();
    let replay = Replay::serve(dir.path(), &[]);
    let listed = Command::new("curl").args(["-s", &replay.for_curl]).output().unwrap();
    assert!(String::from_utf8(listed.stdout).unwrap().contains(r#""value":"private""#));

    let etcdctl = Etcdctl(replay.url.clone());
    assert!(etcdctl.run("get /a").contains("this replay needs the token"));
    let token = replay.token.as_ref().unwrap();
    assert_eq!(etcdctl.run(&format!("get /a --user root:{token}")), "/a\nprivate\n");
}
