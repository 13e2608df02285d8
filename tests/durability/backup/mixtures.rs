//! A backup is read while an erasure replaces its files. A named pipe in the place of one stops the reader there.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use etcd_log::LogFormat;
use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT, agent, etcd};

/// If `/lock` is `token`, this sets `/balance` to 200.
const TXN: &str = r#"{"compare":[{"key":"L2xvY2s=","target":"VALUE","value":"dG9rZW4="}],
    "success":[{"request_put":{"key":"L2JhbGFuY2U=","value":"MjAw"}}]}"#;

/// A backup in `place` with three files. The second sets `/lock`, the third compares and erases that value.
struct Backup {
    home: TempDir,
    archive: PathBuf,
    /// The files before the erasure.
    original: Vec<(PathBuf, Vec<u8>)>,
    redacted: Vec<(PathBuf, Vec<u8>)>,
}

fn paths(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort();
    paths
}

fn command(home: &TempDir, line: &str) -> Command {
    let mut command = etcd(&line.split(' ').collect::<Vec<_>>());
    command.current_dir(home.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn printed(output: &Output) -> String {
    String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap()
}

impl Backup {
    fn new() -> Self {
        let home = TempDir::new().unwrap();
        let server = Server::start(&home.path().join("first"));
        let run = |line: &str| {
            let output = command(&home, line).output().unwrap();
            assert!(output.status.success(), "{line}: {output:?}");
        };
        let call = |line: &str| run(&format!("{line} -u {}", server.url));
        // A file with an erasure does not grow.
        for write in ["set /balance 100", "set /lock token"] {
            ["set /other 1", "set /other 2", write, "erase /other"].into_iter().for_each(call);
            run("backup make place -d first");
        }
        agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/txn", server.url)).send(TXN).unwrap();
        call("set /lock next");
        run("backup make place -d first");
        run("backup erase place");
        let archive = paths(&paths(&home.path().join("place"))[0])[0].join("archive");
        let files =
            || paths(&archive).iter().map(|it| (it.clone(), fs::read(it).unwrap())).collect();
        let original: Vec<_> = files();
        assert_eq!(original.len(), 3);
        call("erase /lock");
        run("backup make place -d first");
        run("backup erase place");
        let redacted = files();
        Self { home, archive, original, redacted }
    }

    fn put(&self, files: &[(PathBuf, Vec<u8>)]) {
        for path in paths(&self.archive) {
            fs::remove_file(path).unwrap();
        }
        for (path, bytes) in files {
            fs::write(path, bytes).unwrap();
        }
    }

    fn put_mixture(&self) {
        self.put(&[&self.redacted[..2], &self.original[2..]].concat());
    }

    /// Runs a tool, and completes the erasure while it reads one of the original files. Returns its output.
    fn overtake(&self, line: &str, at: usize) -> String {
        let (path, bytes) = &self.original[at];
        fs::remove_file(path).unwrap();
        assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
        let tool = command(&self.home, line).spawn().unwrap();
        let mut pipe = File::create(path).unwrap();
        self.put(&self.redacted);
        pipe.write_all(bytes).unwrap();
        drop(pipe);
        let output = tool.wait_with_output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        printed(&output)
    }

    fn assert_restored(&self) {
        let server = Server::start(&self.home.path().join("new"));
        assert_eq!(server.get("/v1/keys/balance?raw=true").body, "200");
    }
}

#[test]
fn restore_that_an_erasure_overtakes_gets_a_valid_log_at_once() {
    let backup = Backup::new();
    backup.put(&backup.original);
    let printed = backup.overtake("restore place -d new", 0);
    backup.assert_restored();
    assert!(!printed.contains("fetching it again"), "{printed}");
}

#[test]
fn mixture_is_fetched_again() {
    let backup = Backup::new();
    for line in ["restore place -d new", "backup verify place"] {
        backup.put_mixture();
        let printed = backup.overtake(line, 2);
        backup.assert_restored();
        assert!(printed.contains("fetching it again"), "{line}: {printed}");
    }
}

#[test]
fn every_tool_stops_in_a_mixture() {
    let backup = Backup::new();
    backup.put_mixture();
    let series = backup.archive.parent().unwrap().strip_prefix(backup.home.path()).unwrap();
    for line in [
        &format!("log verify -d {}", series.display()),
        "restore place -d new",
        "restore place -d new --at 12",
        "backup verify place",
        "backup erase place",
    ] {
        let output = command(&backup.home, line).output().unwrap();
        assert!(printed(&output).contains("compares an erased value"), "{line}: {output:?}");
        assert!(!output.status.success() && !backup.home.path().join("new").exists(), "{line}");
    }
}

#[test]
fn restore_to_a_redacted_command_keeps_the_log_format() {
    let backup = Backup::new();
    let run = |line| printed(&command(&backup.home, line).output().unwrap());
    run("restore place -d new --at 11");
    let log = run("log export -d new");
    let founding = log.lines().rfind(|line| line.contains(r#""sync""#)).expect(&log);
    assert!(founding.contains(&format!(r#""format":{}"#, LogFormat::NEWEST.0)), "{founding}");
}
