//! A restored snapshot is as closed as its cluster was, here and in etcd.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::clients::etcdctl::Etcdctl;
use crate::clients::take_over::restore;
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_4, require};
use crate::support::{Credentials, Server, etcd};

const OF_ETCD: [&str; 4] = ["-c", "0", "--listen-peer-urls", "http://127.0.0.1:0"];

/// Runs a command as the owner of a directory, and returns its output.
fn run(dir: &Path, line: &str) -> String {
    let output = etcd(&line.split(' ').collect::<Vec<_>>()).arg("-d").arg(dir).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn key(name: &str) -> Value {
    json!({"key": bytes(name)})
}

#[test]
#[ignore = "slow_clients"]
fn own_restore_keeps_accounts_tokens_quotas_and_retention() {
    let dir = TempDir::new().unwrap();
    let [lost, file, restored] = ["lost", "keys.db", "restored"].map(|name| dir.path().join(name));
    let flags = ["-c", "0", "-s", "0", "--auto-compaction-retention", "1h"];
    let first = Server::start_with(&lost, &flags);
    first.post("/v1/auth/users/guest", &[]);
    first.put("/v1/retention", &[("prefix", "/app/"), ("seconds", "3600")]);
    let [root, _] = Caller::of(&first.url).enable_auth();
    // The quota is exceeded from the start.
    root.put("/app/large", &"x".repeat(2000));
    first.client_as("root", "secret").ask("PUT", "/v1/quotas/app", &[("bytes", "1000")]);
    for (user, grant) in [("alice", "readwrite /app"), ("guest", "read /public")] {
        run(&lost, &format!("role add {user}"));
        run(&lost, &format!("role grant {user} {grant}"));
        run(&lost, &format!("user grant {user} {user}"));
    }
    let token = run(&lost, "token add alice --ttl 1h");
    root.save_snapshot(&file);

    restore(&file, &restored, "").unwrap();
    let second = Server::start(&restored);
    assert_eq!(second.get("/v1/keys/app/large").status, 403);
    assert_eq!(second.get("/v1/keys/public").status, 404);
    let anonymous = Caller::of(&second.url);
    let bearer = Credentials::token(token.trim());
    for alice in [anonymous.log_in("alice", "secret"), anonymous.with(&bearer)] {
        alice.succeed("kv/range", &key("/app/large"));
        assert!(alice.fail("kv/put", &key("/other")).contains("permission denied"));
        assert!(alice.fail("kv/put", &key("/app/more")).contains("space exceeded"));
    }
    let root = second.client_as("root", "secret");
    assert!(root.get("/v1/retention").body.contains("3600"));
    assert!(root.get("/v1/keys/_etcd/auth/tokens?recursive=true").body.contains(r#""ttl":"#));
    let status = run(&restored, "status");
    assert_eq!(status.matches("warning").count(), 1, "{status}");
    assert!(status.contains("warning: quota of a prefix reached: "), "{status}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn passwords_work_in_etcd_and_its_changes_count_on_the_way_back() {
    require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name);
    let first = Server::start_with(&path("first"), &OF_ETCD);
    Caller::of(&first.url).enable_auth()[0].save_snapshot(&path("ours.db"));
    let [file, data] = ["ours.db", "theirs"].map(|name| path(name).display().to_string());
    Etcdctl(first.url.clone()).run(&format!("snapshot restore {file} --data-dir {data}"));

    let second = Etcd::start(&path("theirs"));
    let theirs = Caller::of(&second.url);
    theirs.fail("kv/put", &key("/a"));
    let change = json!({"name": "alice", "password": "changed"});
    theirs.log_in("root", "secret").succeed("auth/user/changepw", &change);
    // etcd's snapshot has only what it has committed to its database, as a compaction does.
    let root = theirs.log_in("root", "secret");
    root.put("/a", "1");
    root.succeed("kv/compaction", &json!({"revision": 2, "physical": true}));
    root.save_snapshot(&path("theirs.db"));

    restore(&path("theirs.db"), &path("third"), "").unwrap();
    let third = Server::start(&path("third"));
    let ours = Caller::of(&third.url);
    ours.fail("auth/authenticate", &json!({"name": "alice", "password": "secret"}));
    ours.log_in("alice", "changed");
}

#[test]
#[ignore = "slow_clients"]
fn status_warns_of_older_passwords_until_they_are_set_again() {
    let dir = TempDir::new().unwrap();
    // Release 0.6.0 has set the password of `root`. That of `alice` is set without the flags of etcd.
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/0.6.0-fd130252/data/.");
    assert!(Command::new("cp").arg("-R").arg(data).arg(dir.path()).status().unwrap().success());
    let plain = Server::start(dir.path());
    let password = [("password", "secret")];
    let added = plain.client_as("root", "secret").ask("POST", "/v1/auth/users/alice", &password);
    assert_eq!(added.status, 200, "{added:?}");
    drop(plain);
    let server = Server::start_with(dir.path(), &OF_ETCD);
    let root = server.client_as("root", "secret");
    for (warning, user) in [("root could not log in", "root"), ("no bcrypt hash (1)", "alice")] {
        let status = run(dir.path(), "status");
        assert!(status.contains(warning), "{status}");
        assert_eq!(
            root.ask("PUT", &format!("/v1/auth/users/{user}"), &[("password", "secret")]).status,
            200
        );
    }
    assert!(!run(dir.path(), "status").contains("bcrypt"));
}
