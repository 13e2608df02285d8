//! The files that releases have written, in `tests/released`, open whole in this version.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd_log::LogFormat;
use tempfile::TempDir;

use crate::cluster::erasing::files_with;
use crate::support::{Server, etcd, eventually};

/// The folders, oldest first.
const RELEASES: [&str; 5] =
    ["0.5.4-7094f630", "0.6.0-fd130252", "0.7.0-40adec48", "0.8.0-d6ae61dc", "0.9.0-fbb0e959"];

/// A copy of the files of a release.
struct Release(TempDir);

impl Release {
    fn copy(name: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name);
        let copied = Command::new("cp").arg("-R").arg(recorded.join(".")).arg(dir.path()).status();
        assert!(copied.unwrap().success());
        Self(dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a command among the files, and returns all that it prints.
    fn run(&self, line: &str) -> String {
        let args: Vec<_> = line.split(' ').collect();
        let output = etcd(&args).current_dir(self.0.path()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Checks that a machine responds as the release did, accepts a write, and finds nothing to repair.
    fn assert_serves(&self, data: &str) {
        let server = Server::start(&self.path(data));
        assert_eq!(server.get("/v1/keys/app/text").status, 401);
        let root = server.client_as("root", "secret");
        let responses = fs::read_to_string(self.path("responses.txt")).unwrap();
        for recorded in responses.strip_prefix("> ").unwrap().split("\n> ") {
            let (path, expected) = recorded.split_once('\n').unwrap();
            let expected: Vec<_> = expected.trim_end().lines().map(without_erased_values).collect();
            assert_eq!(root.get(path).body.trim_end(), expected.join("\n"), "{path}");
        }
        assert_eq!(root.set("/after", "the upgrade").status, 200);
        let mut log = server.startup_log.clone();
        log.extend(server.stop("-TERM").1);
        assert!(!log.iter().any(|line| line.contains("damaged")), "{log:#?}");
        self.run(&format!("log verify -d {data}"));
    }
}

/// Converts a line of a history, in which releases up to 0.9.0 have shown an erased value as an empty one.
fn without_erased_values(line: &str) -> String {
    let mut line = line.to_owned();
    if line.contains(r#""prevErased":"#) {
        line = line.replace(r#""prevValue":"","#, "");
    }
    if line.contains(r#""erased":"#) {
        line = line.replace(r#""value":"","#, "").replace(r#""SET""#, r#""ERASED""#);
    }
    line
}

#[test]
fn data_directories_open_with_their_caches_and_without() {
    for name in RELEASES {
        let release = Release::copy(name);
        release.run("log verify -d data");
        release.assert_serves("data");

        let release = Release::copy(name);
        for cache in ["data/checkpoints", "data/events"] {
            fs::remove_dir_all(release.path(cache)).unwrap();
        }
        release.assert_serves("data");
    }
}

#[test]
#[ignore = "last_release: slow"]
fn backups_are_restored() {
    let plain = RELEASES.map(|name| (name, "backup"));
    let encrypted = RELEASES[1..].iter().map(|name| (*name, "encrypted --identity identity.txt"));
    for (name, backup) in plain.into_iter().chain(encrypted) {
        let release = Release::copy(name);
        release.run(&format!("backup verify {backup}"));
        release.run(&format!("restore {backup} -d restored"));
        release.assert_serves("restored");
    }
}

#[test]
#[ignore = "last_release: slow"]
fn backups_are_continued_and_checked() {
    let plain = RELEASES.map(|name| (name, "backup"));
    let encrypted = RELEASES[1..].iter().map(|name| (*name, "encrypted"));
    let shortened = RELEASES[2..].iter().map(|name| (*name, "shortened"));
    for (name, backup) in plain.into_iter().chain(encrypted).chain(shortened) {
        let release = Release::copy(name);
        let mut command =
            etcd(&["-c0", "-s0", "-ddata", "--backup-interval=50ms", "--backup-to", backup]);
        let mut place = backup.to_owned();
        if backup == "encrypted" {
            let identity = fs::read_to_string(release.path("identity.txt")).unwrap();
            let recipient = identity.split_whitespace().find(|word| word.starts_with("age1"));
            command.args(["--backup-recipient", recipient.unwrap()]);
            place.push_str(" --identity identity.txt");
        }
        let server = Server::start_command(command.current_dir(&release.0));
        release.run("set /later kept -d data");
        eventually("it is checked", || release.run("status -d data").contains("s ago"));
        server.stop("-TERM");

        let verified = release.run(&format!("backup verify {place}"));
        assert_eq!(verified.matches("good: ").count(), 1, "{name}: {verified}");
        release.run(&format!("restore {place} --history 0 -d restored"));
        let _restored = Server::start(&release.path("restored"));
        assert_eq!(release.run("get /later -d restored"), "kept\n");
    }
}

#[test]
fn shortened_backups_and_snapshots_are_restored_with_authentication() {
    for name in &RELEASES[2..] {
        for source in ["shortened", "snapshot.db"] {
            let release = Release::copy(name);
            release.run(&format!("restore {source} -d restored"));
            let server = Server::start(&release.path("restored"));
            assert_eq!(server.get("/v1/keys/app/text").status, 401, "{source}");
            let read = server.client_as("root", "secret").get("/v1/keys/app/text");
            assert!(read.body.contains("grüße"), "{source}: {}", read.body);
        }
    }
}

#[test]
fn snapshots_that_lack_authentication_are_restored_with_a_warning() {
    let [without_users, without_passwords, ..] = RELEASES.map(Release::copy);
    let printed = without_users.run("restore snapshot.db -d restored");
    assert!(printed.contains("may lack users and authentication"), "{printed}");

    let printed = without_passwords.run("restore snapshot.db -d restored");
    assert!(printed.contains("passwords of root, and has authentication disabled"), "{printed}");
    let server = Server::start(&without_passwords.path("restored"));
    assert!(server.get("/v1/keys/app/text").body.contains("grüße"));
    let status = without_passwords.run("status -d restored");
    assert!(status.contains("warning: authentication is disabled and root has no"), "{status}");
}

#[test]
fn values_are_erased_from_the_files_of_earlier_releases() {
    for name in &RELEASES[..RELEASES.len() - 1] {
        let release = Release::copy(name);
        let data = release.path("data");
        assert!(!files_with(&data, "grüße").is_empty(), "{name}");

        let server = Server::start(&data);
        release.run("set /app/text rotated -d data");
        release.run("erase /app/text -d data");
        eventually("the erasure is done", || release.run("status -d data").contains(": done"));
        assert_eq!(files_with(&data, "grüße"), Vec::<PathBuf>::new(), "{name}");

        let root = server.client_as("root", "secret");
        let history = root.get("/v1/history/app/text").body;
        assert!(history.contains("ERASED") && !history.contains("grüße"), "{name}: {history}");
        assert_eq!(root.get("/v1/keys/app/text?at=3").status, 410, "{name}");
        assert_eq!(root.get("/v1/keys/app/bytes?at=6").status, 200, "{name}");
        release.run("log verify -d data");
    }
}

/// Its clients have seen what the mixture resulted in, so that is its history.
#[test]
fn cluster_that_release_0_6_restored_from_a_mixture_keeps_working() {
    let release = Release::copy("0.6.0-fd130252-mixture");
    release.run("log verify -d data");
    let _server = Server::start(&release.path("data"));
    assert_eq!(release.run("get /balance -d data"), "100\n");

    release.run("set /balance 200 -d data");
    release.run("backup make later -d data");
    release.run("restore later -d new");
    let restored = Server::start(&release.path("new"));
    assert_eq!(restored.get("/v1/keys/balance?raw=true").body, "200");

    let export = etcd(&["log", "export", "-d"]).arg(release.path("new")).output().unwrap();
    assert!(export.status.success(), "{export:?}");
    fs::write(release.path("log.jsonl"), export.stdout).unwrap();
    release.run("log verify -d log.jsonl");
    release.run("log import log.jsonl -d imported");

    release.run("erase /balance -d data");
    eventually("the erasure is done", || release.run("status -d data").contains(": done"));
    release.run("backup make later -d data");
    release.run("backup erase later");
}

/// With the flags of etcd, a new cluster has open metrics. An upgrade must not open them.
#[test]
fn metrics_stay_closed_in_a_cluster_of_release_0_6() {
    let release = Release::copy(RELEASES[1]);
    let of_etcd = "--listen-client-urls http://127.0.0.1:0";
    for (flag, expected) in [("", 401), ("--open-metrics", 200), ("", 401)] {
        let line = format!("-s 0 --name recorded -d data {of_etcd} {flag}");
        let args: Vec<_> = line.split_whitespace().collect();
        let server = Server::start_command(etcd(&args).current_dir(&release.0));
        assert_eq!(server.get("/metrics").status, expected, "{line}");
        server.kill();
    }
}

#[test]
fn format_rises_as_far_as_the_compatible_release_reads() {
    let release = Release::copy(RELEASES[0]);
    let mut command = etcd(&["-c0", "-s0", "-ddata"]);
    command.env("ETCD_COMPATIBLE_WITH", "v0.9").current_dir(&release.0);
    let server = Server::start_command(&mut command);
    let root = server.client_as("root", "secret");
    let cluster = || root.get("/v1/keys/_etcd/cluster").body;
    eventually("the format rises", || !cluster().contains("format=8"));
    assert!(cluster().contains("format=10"), "{}", cluster());
}

/// Otherwise the last release would refuse our data with the advice to upgrade to itself.
#[test]
fn version_rises_with_the_formats() {
    let numbers =
        |version: &str| -> Vec<u32> { version.split('.').map(|it| it.parse().unwrap()).collect() };
    let name = RELEASES.last().unwrap();
    let (released, commit) = name.split_once('-').unwrap();
    let is_last =
        include_str!("../support/last-release/common.sh").contains(&format!("last={commit}"));
    assert!(is_last, "the last release is not recorded: see tests/released/README.md");

    let release = Release::copy(name);
    let recorded = fs::read_to_string(release.path("version.txt")).unwrap();
    let current = numbers(env!("CARGO_PKG_VERSION"));
    let has_same_formats = release.run("--version").lines().skip(1).eq(recorded.lines().skip(1));
    assert!(
        has_same_formats || current > numbers(released),
        "a format has risen: raise the version"
    );
    assert!(current >= numbers(LogFormat::NEWEST.read_since().unwrap()));
}
