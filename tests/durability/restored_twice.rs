//! Clusters that replace the same lost one know nothing of each other. Each refuses the positions of those before it.

use std::fs;
use std::path::PathBuf;

use etcd_projections::Bookmark;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number, revision};
use crate::support::require::{LAST_RELEASE, require};
use crate::support::{Server, etcd, program};

/// The flags of a machine whose log stays readable for the last release.
const COMPATIBLE: [&str; 6] = ["-c", "0", "-s", "0", "--compatible-with", "0.9.0"];

/// A lost machine, of which earlier states are left: the directory `survivor`, the backup `backups`, and the
/// snapshot `keys.db`.
struct Home {
    dir: TempDir,
    /// What a client has seen last.
    seen: Seen,
}

impl Home {
    fn new(flags: &[&str]) -> Self {
        let dir = TempDir::new().unwrap();
        let lost = Server::start_with(&dir.path().join("lost"), flags);
        let mut home = Self { dir, seen: Seen::after_writes(&lost, 2) };
        home.run("backup make backups -d lost");
        lost.stop("-TERM");
        home.copy("lost", "survivor");

        let lost = Server::start_with(&home.path("lost"), flags);
        home.seen = Seen::after_writes(&lost, 5);
        home.run("snapshot --at 3 -d lost keys.db");
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn run(&self, line: &str) -> String {
        let args: Vec<_> = line.split(' ').collect();
        let output = etcd(&args).current_dir(self.dir.path()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn copy(&self, from: &str, into: &str) {
        let mut copy = program("cp".as_ref(), &["-a", from, into]);
        assert!(copy.current_dir(self.dir.path()).status().unwrap().success());
    }

    /// Replaces the lost cluster by each command in turn. Each new one gets a backup, and then writes more than
    /// the ones before it.
    fn check_replacements(&self, lines: &[&str]) {
        let mut earlier = vec![self.seen];
        for (at, line) in lines.iter().enumerate() {
            self.run(&format!("{line} -d new{at}"));
            let server = Server::start(&self.path(&format!("new{at}")));
            let first = Seen::after_writes(&server, 1);
            self.run(&format!("backup make backups{at} -d new{at}"));
            let last = Seen::after_writes(&server, 10 * (at + 1));
            for seen in &earlier {
                seen.assert_is_below(first, line);
                seen.assert_is_refused(&server, line);
            }
            first.assert_resumes(&server);
            assert!(last.numbers().iter().all(|number| *number < 1 << 53), "{last:?}");
            earlier.push(last);
        }
    }
}

/// The positions of a client after a write.
#[derive(Clone, Copy, Debug)]
struct Seen {
    bookmark: Bookmark,
    revision: u64,
}

impl Seen {
    fn after_writes(server: &Server, count: usize) -> Self {
        let caller = Caller::of(&server.url);
        let revisions: Vec<_> = (0..count).map(|_| revision(&caller.put("/a", "value"))).collect();
        let mut lines = server.lines("/v1/commits?start=now&prefix=/a", &[]);
        let bookmark = lines.find_map(|line| {
            let line: Value = serde_json::from_str(&line).unwrap();
            Some(line["bookmark"].as_str()?.parse().unwrap())
        });
        Self { bookmark: bookmark.unwrap(), revision: revisions[count - 1] }
    }

    /// Returns the index, the event number and the revision.
    fn numbers(self) -> [u64; 3] {
        [self.bookmark.position.index.0, self.bookmark.position.event.0, self.revision]
    }

    fn assert_is_below(self, later: Self, line: &str) {
        let mut pairs = self.numbers().into_iter().zip(later.numbers());
        assert!(pairs.all(|(old, new)| old < new), "{line}: {later:?} after {self:?}");
    }

    fn assert_is_refused(self, server: &Server, line: &str) {
        let [index, event, revision] = self.numbers();
        for start in [format!("index={}", index + 1), format!("after={event}")] {
            let response = server.get(&format!("/v1/watch/a?{start}"));
            assert_eq!(response.status, 410, "{line}: {start}: {}", response.body);
        }

        assert!(number(&self.watch_of_v3(server)["compact_revision"]) > revision, "{line}");
        let read = json!({"key": bytes("/a"), "revision": revision});
        assert!(Caller::of(&server.url).fail("kv/range", &read).contains("compacted"), "{line}");

        let mut commits = server.lines(&format!("/v1/commits?after={}", self.bookmark), &[]);
        let first = commits.next().unwrap();
        assert!(first.starts_with(r#"{"gone":"#), "{line}: {first}");
    }

    fn assert_resumes(self, server: &Server) {
        let [_, event, revision] = self.numbers();
        assert_eq!(server.get(&format!("/v1/watch/a?after={event}")).status, 200);
        let changed = &self.watch_of_v3(server)["events"][0]["kv"];
        assert_eq!(number(&changed["mod_revision"]), revision + 1);
        let mut commits = server.lines(&format!("/v1/commits?after={}", self.bookmark), &[]);
        assert!(commits.next().unwrap().starts_with(r#"{"commit":"#));
    }

    fn watch_of_v3(self, server: &Server) -> Value {
        let create = json!({"key": bytes("/a"), "start_revision": self.revision + 1});
        Caller::of(&server.url).stream("watch", &json!({"create_request": create})).nth(1).unwrap()
    }
}

#[test]
fn each_restore_of_a_backup_refuses_the_positions_of_the_earlier_ones() {
    Home::new(&COMPATIBLE[..4]).check_replacements(&[
        "restore backups",
        "restore backups",
        "restore backups1",
        "restore backups1 --history 0",
        "restore backups --at 3",
    ]);
}

#[test]
fn backup_of_an_earlier_format_is_restored_twice_with_different_numbers() {
    Home::new(&COMPATIBLE).check_replacements(&["restore backups", "restore backups"]);
}

#[test]
fn each_restore_of_our_snapshot_refuses_the_positions_of_the_earlier_ones() {
    Home::new(&COMPATIBLE[..4]).check_replacements(&[
        "restore keys.db",
        "restore keys.db",
        "restore backups",
        "restore keys.db --bump-revision 1000000000 --mark-compacted",
    ]);
}

#[test]
fn recovery_refuses_the_positions_of_earlier_recoveries_and_restores() {
    let home = Home::new(&COMPATIBLE[..4]);
    home.copy("survivor", "new0");
    home.copy("survivor", "new2");
    let recover = "recover --force-new-cluster";
    home.check_replacements(&[recover, "restore backups", recover]);
}

/// Replaces a cluster that has kept its way back in each way that there is. Returns the directories.
fn replace_compatibly(home: &Home) -> [PathBuf; 3] {
    home.run("restore backups -d restored --compatible-with 0.9.0");
    home.copy("survivor", "recovered");
    home.run("recover --force-new-cluster -d recovered --compatible-with 0.9.0");
    let forced = [&COMPATIBLE[..], &["--force-new-cluster"]].concat();
    Server::start_with(&home.path("survivor"), &forced).stop("-TERM");
    ["restored", "recovered", "survivor"].map(|name| home.path(name))
}

#[test]
fn replacement_keeps_the_log_format_of_a_compatible_release() {
    let home = Home::new(&COMPATIBLE);
    for dir in replace_compatibly(&home) {
        let server = Server::start_with(&dir, &COMPATIBLE);
        assert!(server.get("/v1/keys/_etcd/cluster?raw=true").body.ends_with("format=10"));
        home.seen.assert_is_refused(&server, "with --compatible-with");
        let node = fs::read_to_string(dir.join("node.json")).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&node).unwrap()["logFormat"], 10);
    }
}

#[test]
#[ignore = "last_release: builds that release"]
fn last_release_serves_a_replacement_that_is_compatible_with_it() {
    let released = require(&LAST_RELEASE);
    let home = Home::new(&COMPATIBLE);
    for dir in replace_compatibly(&home) {
        let server = Server::start_command(program(released, &COMPATIBLE[..4]).arg("-d").arg(dir));
        home.seen.assert_is_below(Seen::after_writes(&server, 1), "with the last release");
    }
}
