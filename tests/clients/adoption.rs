//! A start adopts the `member/` that etcd's own tool has restored, and no other.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use crate::clients::caller::{Caller, list, revision};
use crate::clients::runbooks::{Site, peer_tls, refusal, value};
use crate::clients::take_over::{fill, keys_at};
use crate::program::etcd_settings::start_all;
use crate::support::certs::Ca;
use crate::support::require::{ETCD_3_4, ETCD_3_7, STRACE, require};
use crate::support::{Server, program};

/// Runs `snapshot restore` of etcd's tool for `keys.db`.
fn restore(site: &Site, tool: &Path, flags: &str) {
    let mut command = site.program(tool, &format!("snapshot restore keys.db {flags}"));
    let output = command.env("ETCDCTL_API", "3").output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Restores a member of the site's cluster, and puts its `member/` into its data directory.
fn restore_member(site: &Site, tool: &Path, name: &str) {
    let (members, own) = (site.members(), site.peer(name));
    let flags = format!("--initial-cluster {members} --initial-advertise-peer-urls {own}");
    restore(site, tool, &format!("--name {name} --data-dir new {flags}"));
    let member = site.path(name).join("member");
    fs::create_dir_all(site.path(name)).unwrap();
    let _missing = fs::remove_file(&member);
    fs::rename(site.path("new/member"), member).unwrap();
    fs::remove_dir(site.path("new")).unwrap();
}

/// Saves a snapshot in which `/a` is `saved`, and then changes that key.
fn save_and_change(site: &Site, server: &Server) {
    let caller = Caller::of(&server.url);
    caller.put("/a", "saved");
    caller.save_snapshot(&site.path("keys.db"));
    caller.put("/a", "later");
}

/// Returns the directories with data that was set aside, oldest first.
fn set_aside(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = paths.filter(|it| it.to_str().unwrap().contains("replaced-")).collect();
    found.sort();
    found
}

fn single_member_is_adopted(folder: &Path, tool: &str, flags: &str, bump: u64) {
    let site = Site::new(&["old"]);
    let theirs = site.start_etcd(folder, "old", "--bcrypt-cost 4");
    fill(&Caller::of(&theirs.url));
    let [root, _] = Caller::of(&theirs.url).enable_auth();
    root.save_snapshot(&site.path("keys.db"));
    let (keys, last) = keys_at(&root, 0);
    theirs.kill();
    restore(&site, &folder.join(tool), &format!("--data-dir output {flags}"));

    let server = Server::start(&site.path("output"));
    Caller::of(&server.url).fail("kv/range", &json!({"key": "AA=="}));
    let root = Caller::of(&server.url).log_in("root", "secret");
    assert_eq!(keys_at(&root, 0), (keys, last + bump));
    assert_eq!(revision(&root.put("/a", "next")), last + bump + 1);
    server.kill();
    let server = Server::start(&site.path("output"));
    assert_eq!(keys_at(&Caller::of(&server.url).log_in("root", "secret"), 0).1, last + bump + 1);
    assert!(set_aside(&site.path("output"))[0].join("member/snap/db").exists());
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn single_member_of_etcd_3_4_is_adopted_once() {
    let folder = require(&ETCD_3_4);
    single_member_is_adopted(folder, "etcdctl", "", 0);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn own_snapshot_does_not_go_back_in_revisions_by_way_of_that_tool() {
    let site = Site::new(&["a"]);
    let lost = Server::start(&site.path("lost"));
    save_and_change(&site, &lost);
    let newest = revision(&Caller::of(&lost.url).put("/a", "last"));
    lost.kill();
    restore(&site, &require(&ETCD_3_4).join("etcdctl"), "--data-dir output");

    let server = Server::start(&site.path("output"));
    assert!(revision(&Caller::of(&server.url).put("/a", "next")) > newest);
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn single_member_of_etcd_3_7_is_adopted_once() {
    let folder = require(&ETCD_3_7);
    single_member_is_adopted(folder, "etcdutl", "--bump-revision 1000 --mark-compacted", 1000);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn three_members_are_adopted_once_the_earlier_cluster_has_stopped() {
    let tool = require(&ETCD_3_4).join("etcdctl");
    let (names, site) = (["a", "b", "c"], Site::new(&["a", "b", "c"]));
    let [a, b, c] = start_all(names.map(|name| site.member(name, "")));
    save_and_change(&site, &a);
    // As in etcd's guide, the settings have no list.
    let unlisted = |name: &str| {
        site.ours(&format!("--name {name} -d {name} -c 0 --listen-peer-urls {}", site.peer(name)))
    };
    for (name, server) in [("a", a), ("b", b)] {
        server.kill();
        restore_member(&site, &tool, name);
        let error = refusal(&mut unlisted(name));
        assert!(error.contains("the earlier cluster still runs at 127.0.0.1"), "{error}");
        assert!(
            site.path(name).join("node.json").exists() && set_aside(&site.path(name)).is_empty()
        );
    }
    c.kill();
    fs::remove_dir_all(site.path("c")).unwrap();
    restore_member(&site, &tool, "c");
    assert!(refusal(&mut site.ours("--name d -d c -c 0 -s 0")).contains("restored for member c"));

    let servers = start_all(names.map(unlisted));
    for server in &servers {
        assert_eq!(value(server, "/a"), "saved");
    }
    let listed = Caller::of(&servers[2].url).succeed("cluster/member/list", &json!({}));
    assert_eq!(list(&listed["members"]).len(), 3, "{listed}");
    assert!(set_aside(&site.path("a"))[0].join("wal").exists());
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn member_is_not_adopted_while_etcd_runs_as_another() {
    let folder = require(&ETCD_3_4);
    let ca = Ca::new();
    let tls = peer_tls(&ca);
    for (scheme, flags) in [("http", ""), ("https", &*tls)] {
        let site = Site::with_scheme(&["a", "b"], scheme);
        let alone = format!("{flags} --initial-cluster b={}", site.peer("b"));
        let theirs = site.start_etcd(folder, "b", &alone);
        save_and_change(&site, &theirs);
        restore_member(&site, &folder.join("etcdctl"), "a");
        let error = refusal(&mut site.member("a", flags));
        assert!(error.contains("the earlier cluster still runs"), "{error}");
        assert_eq!(fs::read_dir(site.path("a")).unwrap().count(), 1, "only member/ is there");
    }
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn member_on_which_etcd_has_run_is_not_adopted() {
    let folder = require(&ETCD_3_4);
    let site = Site::new(&["a"]);
    save_and_change(&site, &Server::start(&site.path("first")));
    restore_member(&site, &folder.join("etcdctl"), "a");
    let theirs = site.start_etcd(folder, "a", "");
    assert!(refusal(&mut site.ours("-d a -c 0 -s 0")).contains("still running"));
    theirs.stop("-TERM");
    for flags in ["", "--force-new-cluster"] {
        let error = refusal(&mut site.member("a", flags));
        assert!(error.contains("has run on it") && error.contains("etcd restore OLD"), "{error}");
    }

    // Until its first election, the WAL of a new cluster has the same entries as a restored one.
    let site = Site::new(&["a", "b"]);
    let mut waiting = Server::launch(&mut site.etcd(folder, "a", "--pre-vote"));
    waiting.wait_for_log("added member");
    waiting.kill();
    assert!(refusal(&mut site.member("a", "")).contains("has run on it"));
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn restored_member_stays_alone_only_if_that_is_forced() {
    let tool = require(&ETCD_3_4).join("etcdctl");
    let site = Site::new(&["a", "b"]);
    save_and_change(&site, &Server::start(&site.path("first")));
    restore(&site, &tool, "--data-dir a");
    assert!(refusal(&mut site.member("a", "")).contains("restored as the only member"));
    let [alone] = start_all([site.member("a", "--force-new-cluster")]);
    assert_eq!(value(&alone, "/a"), "saved");
    Caller::of(&alone.url).put("/a", "alone");

    restore_member(&site, &tool, "b");
    assert!(refusal(&mut site.member("b", "--force-new-cluster")).contains("one of several"));
}

/// Returns a start that strace interrupts when it renames a file of the data directory.
fn interrupted(dir: &Path, file: &str, fault: &str) -> Command {
    let inject = format!("inject=/^rename:{fault}");
    let mut command = program(Path::new("strace"), &["-f", "-o", "/dev/null", "-e", &inject]);
    command.arg("-P").arg(dir.join(file)).arg(env!("CARGO_BIN_EXE_etcd"));
    command.args(["-c", "0", "-s", "0", "-d"]).arg(dir);
    command
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4 and strace"]
fn interrupted_adoption_loses_nothing() {
    let folder = require(&ETCD_3_4);
    require(&STRACE);
    let site = Site::new(&["a"]);
    let dir = site.path("a");
    save_and_change(&site, &Server::start(&dir));
    restore_member(&site, &folder.join("etcdctl"), "a");
    let identity = fs::read(dir.join("node.json")).unwrap();

    let mut failing = Server::launch(&mut interrupted(&dir, "member", "error=EBUSY"));
    let error = failing.wait_for_log("etcd: ");
    assert!(!failing.wait().success());
    assert!(error.contains("cannot move") && set_aside(&dir).is_empty(), "{error}");
    assert_eq!(fs::read(dir.join("node.json")).unwrap(), identity);

    for file in ["drafts/adopted/restored.json.tmp", "wal", "drafts/adopted/wal", "member"] {
        let status = Server::launch(&mut interrupted(&dir, file, "signal=KILL")).wait();
        assert!(!status.success() && dir.join("member").is_dir(), "{file}");
    }
    assert_eq!(value(&Server::start(&dir), "/a"), "saved");
    // The second crash came between the identity and the log of the earlier data.
    let aside = set_aside(&dir);
    fs::rename(aside[0].join("node.json"), aside[1].join("node.json")).unwrap();
    assert_eq!(value(&Server::start(&aside[1]), "/a"), "later");
}
