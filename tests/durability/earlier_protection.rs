//! A new cluster from a time before authentication is no silent way around it.

use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::json;
use tempfile::TempDir;

use crate::support::users::enable_auth;
use crate::support::{Server, etcd};

fn run(dir: &Path, line: &str) -> Output {
    etcd(&[]).args(line.split(' ')).current_dir(dir).output().unwrap()
}

fn succeed(dir: &Path, line: &str) -> Vec<u8> {
    let output = run(dir, line);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn assert_refused(dir: &Path, line: &str) {
    let output = run(dir, &format!("{line} -d refused"));
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && error.contains("--allow-open"), "{line}: {error}");
    assert!(!dir.join("refused/node.json").exists(), "{line}");
}

#[test]
fn time_before_authentication_is_copied_only_on_request() {
    let home = TempDir::new().unwrap();
    let dir = home.path();
    let server = Server::start(&dir.join("data"));
    assert!(server.post("/v1/keys/a", &[("value", "private")]).body.contains(r#""index":3"#));
    enable_auth(&server);
    server.stop("-TERM");
    succeed(dir, "backup make backups -d data");
    fs::write(dir.join("log.jsonl"), succeed(dir, "log export data")).unwrap();

    let copies = ["restore backups", "log fork data", "log import data", "log import log.jsonl"];
    for (number, copy) in copies.into_iter().enumerate() {
        assert_refused(dir, &format!("{copy} --at 3"));

        succeed(dir, &format!("{copy} --at 3 --allow-open -d open{number}"));
        let open = Server::start(&dir.join(format!("open{number}")));
        assert_eq!(open.get("/v1/keys/a?raw=true").body, "private");

        succeed(dir, &format!("{copy} --at -0s -d closed{number}"));
        let closed = Server::start(&dir.join(format!("closed{number}")));
        assert_eq!(closed.get("/v1/keys/a").status, 401);
    }
}

#[test]
fn time_before_a_mirror_had_credentials_is_refused() {
    let dir = TempDir::new().unwrap();
    let sync = json!({"sync": {"cluster": "00000000000000c1", "format": 10}});
    let source = |is_protected| json!({"mirror": {"source": {"urls": "http://127.0.0.1:1", "isProtected": is_protected}}});
    let commands = [sync, source(false), source(true)];
    let batch = json!({"index": 1, "time": "2027-01-01T00:00:00Z", "commands": commands});
    fs::write(dir.path().join("log.jsonl"), batch.to_string()).unwrap();

    assert_refused(dir.path(), "log import log.jsonl --without-end --at 2");
}
