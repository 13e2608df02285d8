//! A snapshot keeps authentication enabled for etcd, whatever the flags of its machine were.

use std::path::Path;

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::clients::etcdctl::Etcdctl;
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_4, LAST_RELEASE, require};
use crate::support::users::{ROOT, enable_auth};
use crate::support::{Server, etcd, program};

/// Saves a snapshot with etcdctl, and starts an etcd that is restored from it. That must refuse strangers.
fn restored_etcd(server: &Server, dir: &Path) -> Etcd {
    let (file, data) = (dir.with_extension("db"), dir.display());
    let etcdctl = Etcdctl(server.url.clone());
    let mut save = etcdctl.command(&["snapshot", "save", "--user", &format!("root:{ROOT}")]);
    assert!(save.arg(&file).output().unwrap().status.success());
    etcdctl.run(&format!("snapshot restore {} --data-dir {data}", file.display()));

    let restored = Etcd::start(dir);
    Caller::of(&restored.url).fail("kv/range", &json!({"key": bytes("/a")}));
    restored
}

fn status(dir: &Path) -> String {
    String::from_utf8(etcd(&["status", "-d"]).arg(dir).output().unwrap().stdout).unwrap()
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn root_logs_in_to_the_restored_etcd() {
    require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let ours = dir.path().join("ours");
    let server = Server::start(&ours);
    enable_auth(&server);
    assert!(!status(&ours).contains("warning"));

    let restored = restored_etcd(&server, &dir.path().join("theirs"));
    Caller::of(&restored.url).log_in("root", ROOT).put("/a", "1");
}

#[test]
#[ignore = "last_release: needs etcd 3.4"]
fn password_of_the_last_release_closes_etcd_and_is_a_warning_until_it_is_set_again() {
    require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let ours = dir.path().join("ours");
    let mut old = program(require(&LAST_RELEASE), &["-c", "0", "-s", "0", "-d"]);
    enable_auth(&Server::start_command(old.arg(&ours)));

    let mut server = Server::start(&ours);
    let closed = restored_etcd(&server, &dir.path().join("closed"));
    for password in [ROOT, ""] {
        let login = json!({"name": "root", "password": password});
        Caller::of(&closed.url).fail("auth/authenticate", &login);
    }
    server.wait_for_log("root cannot log in after etcdutl has restored this snapshot");
    assert!(status(&ours).contains("set it again with etcd user password root"));

    server.client_as("root", ROOT).ask("PUT", "/v1/auth/users/root", &[("password", ROOT)]);
    assert!(!status(&ours).contains("bcrypt"));
    let restored = restored_etcd(&server, &dir.path().join("theirs"));
    Caller::of(&restored.url).log_in("root", ROOT);
}
