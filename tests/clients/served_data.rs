//! After a restore or a change of programs, a directory serves the data that its operator expects, or none.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number, revision};
use crate::clients::take_over::restore;
use crate::support::port::kept_port;
use crate::support::require::{ETCD_3_4, require};
use crate::support::{Server, etcd};

/// A stopped machine in `first` with the key `/kept`, its snapshot `keys.db`, and its backup in `backups`.
struct Home {
    dir: TempDir,
    revision: u64,
}

impl Home {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let server = Server::start(&dir.path().join("first"));
        let revision = revision(&Caller::of(&server.url).put("/kept", "yes"));
        let home = Self { dir, revision };
        Caller::of(&server.url).save_snapshot(&home.path("keys.db"));
        server.stop("-TERM");
        home.run("backup make backups -d first");
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = etcd(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.dir.path());
        command
    }

    /// Runs a tool, and returns its warnings.
    fn run(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Runs a tool that must fail, and returns its error.
    fn error(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Returns the commands that create a machine, and writes the export that one of them needs.
    fn creating_tools(&self) -> [&'static str; 5] {
        let export = self.command("log export -d first").output().unwrap();
        fs::write(self.path("log.jsonl"), export.stdout).unwrap();
        [
            "restore backups",
            "restore backups --at -0s",
            "restore keys.db",
            "log fork first --at -0s",
            "log import log.jsonl",
        ]
    }

    /// Creates a file, and its directories.
    fn put(&self, name: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), "{}").unwrap();
    }

    /// Lists a directory.
    fn names_in(&self, dir: &str) -> Vec<OsString> {
        let entries = fs::read_dir(self.path(dir)).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    }

    /// Starts a machine, which must have the key.
    fn serve(&self, flags: &str) -> Server {
        let server = Server::start_command(&mut self.command(&format!("-c 0 -s 0 {flags}")));
        assert_eq!(server.get("/v1/keys/kept").status, 200);
        server
    }

    /// Returns the error and the advice of a start that only an operator can make succeed.
    fn refusal(&self, flags: &str) -> String {
        let mut server = Server::launch(&mut self.command(&format!("-c 0 {flags}")));
        let error = server.wait_for_log("etcd: ");
        assert_eq!(server.wait().code(), Some(3), "{error}");
        error + &server.remaining_log().concat()
    }
}

/// Returns the line of a start that has this text.
fn logged(server: &Server, text: &str) -> String {
    let lines = &server.startup_log;
    lines.iter().find(|line| line.contains(text)).unwrap_or_else(|| panic!("{lines:#?}")).clone()
}

fn two_members() -> String {
    format!(
        "--initial-cluster a=http://127.0.0.1:{},b=http://127.0.0.1:{}",
        kept_port(),
        kept_port()
    )
}

/// Puts data of etcd into a directory, after removing these files.
fn put_member(dir: &Path, removed: &[&str]) {
    for name in removed {
        let _missing = fs::remove_file(dir.join(name));
    }
    fs::create_dir_all(dir.join("member/snap")).unwrap();
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn etcd_exits_on_every_directory_of_this_store() {
    let home = Home::new();
    home.run("restore backups -d copy");
    home.run("log fork first -d forked --at 2");
    for name in ["a", "b"] {
        home.run(&format!("restore keys.db -d {name} --name {name} {}", two_members()));
    }
    for dir in ["first", "copy", "forked", "a", "b"].map(|name| home.path(name)) {
        assert!(dir.join("member").is_file(), "{}", dir.display());
        let folder = require(&ETCD_3_4);
        let [url, peers] = [(); 2].map(|()| format!("http://127.0.0.1:{}", kept_port()));
        let mut command = Command::new(folder.join("etcd"));
        command.env_clear().args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        command.stderr(Stdio::piped());
        let mut theirs =
            Server::launch(command.args(["--listen-peer-urls", &peers, "--data-dir"]).arg(dir));
        theirs.wait_for_log("not a directory");
        assert!(!theirs.wait().success());
    }
}

#[test]
fn member_of_etcd_that_replaces_the_file_stops_the_start() {
    let home = Home::new();
    put_member(&home.path("first"), &["member"]);
    for _ in 0..2 {
        let error = home.refusal("-s 0 -d first");
        assert!(
            error.contains("etcd restore SNAPSHOT") && error.contains("move first/member"),
            "{error}"
        );
    }
    fs::rename(home.path("first/member"), home.path("away")).unwrap();
    logged(&home.serve("-d first"), "still has its data");
    assert!(home.path("first/member").is_file());
}

#[test]
fn member_that_an_earlier_release_has_ignored_is_moved_aside_once() {
    let home = Home::new();
    put_member(&home.path("first"), &["member", "guarded"]);
    let warning = logged(&home.serve("-d first"), "moved member/ to ");
    let aside = warning.split_once(" to ").unwrap().1.split_once(':').unwrap().0;
    assert!(home.path(aside).join("member/snap").is_dir() && home.path("first/member").is_file());
    put_member(&home.path("first"), &["member"]);
    home.refusal("-s 0 -d first");
}

#[test]
fn restored_machine_takes_the_name_of_its_first_start() {
    let home = Home::new();
    for (from, dir) in [("keys.db", "one"), ("backups", "two"), ("backups --at 3", "three")] {
        home.run(&format!("restore {from} -d {dir}"));
        let server = home.serve(&format!("-d {dir} --name a"));
        let listed = Caller::of(&server.url).succeed("cluster/member/list", &json!({}));
        assert!(listed["members"][0]["name"] == "a" && listed["members"][1].is_null(), "{listed}");
        server.stop("-TERM");
        assert!(home.refusal(&format!("-s 0 -d {dir} --name b")).contains("belongs to machine a"));
    }
    home.run(&format!("restore keys.db -d a --name a {}", two_members()));
    let error = home.refusal("-s 0 -d a --name b");
    assert!(error.contains("--name a") && !error.contains(" -i"), "{error}");
    // Each member that is restored from a backup would be a cluster of its own.
    home.run("restore backups -d b");
    let error = home.refusal(&format!("-s 0 -d b --name b {}", two_members()));
    assert!(error.contains("on one member only"), "{error}");
}

#[test]
fn no_cluster_is_created_inside_or_above_an_unstarted_restore() {
    let home = Home::new();
    let members = two_members();
    let port = members.rsplit_once(':').unwrap().1;
    for (above, from, flags) in [
        ("one", "keys.db".to_owned(), "-s 0".to_owned()),
        ("two", "backups".to_owned(), format!("-s {port} -C localhost:{port}")),
        ("three", format!("keys.db --name b {members}"), format!("-s {port} --name b {members}")),
    ] {
        home.run(&format!("restore {from} -d {above}/etcd"));
        for dir in [format!("{above}/etcd/default"), above.to_owned()] {
            let error = home.refusal(&format!("{flags} -d {dir}"));
            assert!(
                error.contains(&format!("{above}/etcd was restored and never started")),
                "{error}"
            );
        }
    }
    assert!(!home.path("one/etcd/default").exists());
    let started = home.serve("-d one/etcd");
    drop(Server::start(&home.path("one")));
    // Joining a cluster hides no data.
    home.serve(&format!("-d three -C {}", started.peer_url.trim_start_matches("http://")));
}

#[test]
fn bumped_revision_ends_the_watches_of_the_lost_cluster() {
    let home = Home::new();
    let peer = format!("http://127.0.0.1:{}", kept_port());
    let warnings = home.run(&format!(
        "restore keys.db --bump-revision 1000000000 --mark-compacted --skip-hash-check=false --wal-dir= \
         --initial-cluster default={peer} --initial-advertise-peer-urls {peer} \
         --initial-cluster-token new --initial-memory-map-size 0"
    ));
    assert_eq!(warnings, "");
    let server = home.serve("-d default.etcd");
    let caller = Caller::of(&server.url);
    let read = caller.succeed("kv/range", &json!({"key": bytes("/kept")}));
    let bumped = revision(&read);
    assert!(bumped > home.revision + 1_000_000_000);
    assert_eq!(number(&read["kvs"][0]["mod_revision"]), home.revision);
    assert_eq!(revision(&caller.put("/kept", "next")), bumped + 1);
    let watch = |from: u64| {
        let request = json!({"create_request": {"key": bytes("/kept"), "start_revision": from}});
        caller.stream("watch", &request).nth(1).unwrap()
    };
    assert_eq!(number(&watch(home.revision + 50)["compact_revision"]), bumped);
    assert_eq!(number(&watch(bumped)["events"][0]["kv"]["mod_revision"]), bumped + 1);

    for flags in ["--mark-compacted", "--bump-revision 5", "--bump-revision 0 --mark-compacted"] {
        let error = restore(&home.path("keys.db"), &home.path("half"), flags).unwrap_err();
        assert!(error.contains("require each other"), "{error}");
    }
}

#[test]
fn restore_warns_of_what_clients_may_miss() {
    let home = Home::new();
    let whole = fs::read(home.path("keys.db")).unwrap();
    fs::write(home.path("db"), &whole[..whole.len() - 32]).unwrap();
    let lost = "lacks the last acknowledged writes";
    assert!(home.run("restore db -d one --skip-hash-check").contains(lost));
    assert_eq!(home.run("restore keys.db -d two"), "");
    let server = Server::start(&home.path("empty"));
    let warnings = home.run(&format!("import db -u {}", server.url));
    assert_eq!(warnings.matches(lost).count(), 1, "{warnings}");
}

#[test]
fn only_import_and_fork_create_a_machine_beside_other_files() {
    let home = Home::new();
    for tool in home.creating_tools() {
        for file in ["settings.yml", "joining.json", "checkpoints/lost+found/a"] {
            home.put(&format!("new/{file}"));
        }
        if tool.starts_with("restore") {
            let permissions = || home.path("new").metadata().unwrap().permissions();
            let before = permissions();
            home.error(&format!("{tool} -d new"));
            assert_eq!(permissions(), before);
            home.error(&format!("{tool} -d backups"));
        } else {
            home.run(&format!("{tool} -d new"));
            home.serve("-d new").stop("-TERM");
        }
        assert!(home.path("new/settings.yml").exists());
        fs::remove_dir_all(home.path("new")).unwrap();
    }
}

#[test]
fn new_machine_is_not_created_beside_remains_of_another() {
    let home = Home::new();
    for tool in home.creating_tools() {
        let remains = ["archive/a", "wal/a", "member/a"];
        let below = ["default/node.json", "default/member/a"];
        for file in remains.iter().chain(below.iter().filter(|_| tool.starts_with("restore"))) {
            home.put(&format!("new/{file}"));
            let error = home.error(&format!("{tool} -d new"));
            assert!(error.contains("data of "), "{tool}, {file}: {error}");
            assert!(home.path("new").join(file).exists() && home.names_in("new").len() == 1);
            fs::remove_dir_all(home.path("new")).unwrap();
        }
    }
}

#[test]
fn new_machine_that_fails_at_its_last_step_leaves_no_data() {
    let home = Home::new();
    // The identity is written last, under this name first.
    home.put("new/node.json.tmp/obstacle");
    fs::create_dir(home.path("new/checkpoints")).unwrap();
    for tool in home.creating_tools().iter().filter(|tool| tool.starts_with("log")) {
        let error = home.error(&format!("{tool} -d new"));
        assert!(error.contains("new/node.json"), "{tool}: {error}");
        assert_eq!(home.names_in("new"), ["checkpoints", "node.json.tmp"], "{tool}");
        assert!(home.names_in("new/checkpoints").is_empty(), "{tool}");
    }
}
