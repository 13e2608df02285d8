//! The commands of the units and of the manifest, on a host that has etcd or a store already.

use std::fs;
use std::process::Command;

use tempfile::TempDir;
use yaml_rust2::YamlLoader;

use super::etcd_settings::command;
use super::unusual_certificates::{OF_ETCD, Party, VALID, start};
use crate::support::port::kept_address;
use crate::support::{Server, eventually};

/// Returns the command of a unit, with a directory as the root, and on free ports.
fn of_unit(root: &TempDir, unit: &str) -> Command {
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    let flags = line.split_once(' ').unwrap().1.replace(" /", " ");
    command(root, &format!("{flags} -c 0 -s 0"))
}

fn service(root: &TempDir) -> Command {
    fs::create_dir_all(root.path().join("etc")).unwrap();
    fs::write(root.path().join("etc/etcd.toml"), include_str!("../../ops/etcd.toml")).unwrap();
    of_unit(root, include_str!("../../ops/etcd.service"))
}

/// Starts a store with the key `/kept`.
fn store(root: &TempDir, dir: &str) -> Server {
    let server = Server::start(&root.path().join(dir));
    assert_eq!(server.post("/v1/keys/kept", &[("value", "yes")]).status, 200);
    server
}

fn refusal(command: &mut Command, status: i32) -> String {
    let mut server = Server::launch(command);
    let error = server.wait_for_log("etcd: ");
    assert_eq!(server.wait().code(), Some(status), "{error}");
    error
}

#[test]
fn service_creates_no_cluster_while_the_host_has_data() {
    for (dir, variable) in
        [("var/lib/etcd/default", ""), ("var/lib/etcd/a/b", "var/lib/etcd/a/b"), ("srv", "srv")]
    {
        let [of_etcd, of_store] = [(); 2].map(|()| TempDir::new().unwrap());
        fs::create_dir_all(of_etcd.path().join(dir).join("member/snap")).unwrap();
        store(&of_store, dir).stop("-TERM");
        for root in [&of_etcd, &of_store] {
            let error = refusal(service(root).env("ETCD_DATA_DIR", variable), 3);
            assert!(error.contains(&format!("{dir} has data")), "{error}");
        }
    }
}

#[test]
fn store_in_the_directory_of_the_service_wins() {
    let root = TempDir::new().unwrap();
    store(&root, "var/lib/etcd").stop("-TERM");
    fs::create_dir_all(root.path().join("var/lib/etcd/default/member")).unwrap();
    let server = Server::start_command(service(&root).env("ETCD_DATA_DIR", "var/lib/etcd/default"));
    assert_eq!(server.get("/v1/keys/kept").status, 200);

    let mut trial = command(&root, "-c 0 -s 0 -d trial");
    let trial = Server::start_command(trial.env("ETCD_DATA_DIR", "var/lib/etcd"));
    assert_eq!(trial.get("/v1/keys/kept").status, 404);
}

#[test]
fn store_ignores_the_variable_of_a_mirror_but_not_its_flag() {
    let root = TempDir::new().unwrap();
    let source = kept_address();
    store(&root, "var/lib/etcd").stop("-TERM");
    for mut command in [service(&root), command(&root, "-c 0 -s 0")] {
        command.env("ETCD_DATA_DIR", "var/lib/etcd").env("ETCD_MIRROR", &source);
        let server = Server::start_command(&mut command);
        assert!(server.startup_log.iter().any(|line| line.contains("ignoring ETCD_MIRROR")));
        assert_eq!(server.get("/v1/keys/kept").status, 200);
    }
    refusal(service(&root).env("ETCD_MIRROR", &source).args(["--mirror", &source]), 3);
}

#[test]
fn unit_of_the_mirror_records_its_source_and_needs_one() {
    let root = TempDir::new().unwrap();
    let source = store(&root, "var/lib/etcd");
    let unit = |url| {
        of_unit(
            &root,
            &include_str!("../../ops/etcd-mirror.service").replace("${ETCD_MIRROR}", url),
        )
    };
    assert!(refusal(&mut unit(""), 2).contains("--mirror needs a URL"));
    let mirror = Server::start_command(&mut unit(&source.url));
    eventually("it has the key", || mirror.get("/v1/keys/kept").status == 200);
}

#[test]
fn manifest_for_kubeadm_runs_a_closed_mirror() {
    let ca = Party::authority(VALID);
    let dir = ca.issue(VALID).files(&[&ca]);
    let source = start(&dir, OF_ETCD);
    let succeeds = |line| command(&dir, line).output().unwrap().status.success();
    assert!(succeeds("set /kept yes -d default.etcd"));

    let pod = YamlLoader::load_from_str(include_str!("../../ops/kubeadm-mirror.yaml")).unwrap();
    let words = pod[0]["spec"]["containers"][0]["command"].as_vec().unwrap();
    let flags = itertools::join(words[1..].iter().map(|it| it.as_str().unwrap()), " ")
        .replace("https://127.0.0.1:2379", &source.url)
        .replace("/pki/ca.crt", "trusted")
        .replace("/pki/client", "port")
        .replace("/var/lib/", "");
    let mirror = start(&dir, &flags);
    eventually("its owner reads the key", || succeeds("get /kept -d etcd-mirror"));
    assert_ne!(mirror.get("/v1/keys/kept").status, 200);
}
