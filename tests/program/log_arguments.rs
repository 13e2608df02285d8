//! The ways to name a log and a point in it: all of them give the same result in every tool.

use std::fs;
use std::io::{Read as _, Write as _};
use std::process::{Command, Output, Stdio};

use etcd_log::History;
use flate2::Compression;
use flate2::bufread::GzEncoder;
use tempfile::TempDir;

use crate::support::etcd;
use crate::support::port::kept_port;

const LOG: &str = include_str!("../../examples/logs/first-etcd.jsonl");

/// A directory with one log as `log.jsonl`, `log.jsonl.gz` and `node`.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        let home = Self(TempDir::new().unwrap());
        home.write("log.jsonl", LOG.as_bytes());
        home.write("log.jsonl.gz", &gzip(LOG));
        home.run("log import log.jsonl -d node");
        home
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.0.path().join(name), bytes).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = etcd(&line.split(' ').collect::<Vec<_>>());
        // A machine at the default port would be of another cluster than the default directory.
        command.current_dir(self.0.path()).env("ETCD_CLIENT_PORT", kept_port().to_string());
        command
    }

    fn pipe(&self, line: &str, input: &[u8]) -> Output {
        let mut child = self.command(line).stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        child.wait_with_output().unwrap()
    }

    fn run(&self, line: &str) -> String {
        printed(self.pipe(line, b""))
    }

    fn error(&self, line: &str) -> String {
        let output = self.pipe(line, b"");
        assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    GzEncoder::new(text.as_bytes(), Compression::fast()).read_to_end(&mut bytes).unwrap();
    bytes
}

/// Each way to name the log, with the standard input for it.
fn names() -> [(&'static str, Vec<u8>); 6] {
    [
        ("log.jsonl", Vec::new()),
        ("log.jsonl.gz", Vec::new()),
        ("node", Vec::new()),
        ("-", LOG.into()),
        ("-", gzip(LOG)),
        ("/dev/stdin", LOG.into()),
    ]
}

#[test]
fn every_tool_that_reads_takes_its_log_as_an_argument() {
    let home = Home::new();
    for tool in [
        "log replay LOG --at -2s",
        "log show LOG --key foo",
        "log history LOG",
        "log history LOG /message",
        "log history --limit 1 -r /foo LOG",
        "log diff LOG 3 5",
        "log diff -10s LOG --key /foo",
        "log diff LOG --from 3 --to 5",
        "log bisect LOG --exists /testAndSet",
        "log stats LOG",
        "log verify LOG",
        "log export LOG --at 7",
    ] {
        let of_file = home.run(&tool.replace("LOG", "-d log.jsonl"));
        let of_directory = home.run(&tool.replace("LOG", "-d node"));
        assert_ne!(of_file, "", "{tool}");
        for (name, input) in names() {
            let line = tool.replace("LOG", name);
            let expected = if name == "node" { &of_directory } else { &of_file };
            assert_eq!(&printed(home.pipe(&line, &input)), expected, "{line}");
        }
    }
}

#[test]
fn every_tool_that_copies_takes_its_log_as_an_argument() {
    let home = Home::new();
    let expected = home.run("log diff log.jsonl 2 -1s");
    for (number, (name, input)) in names().into_iter().enumerate() {
        for tool in ["import", "fork"] {
            printed(home.pipe(&format!("log {tool} {name} --at -1s -d {tool}{number}"), &input));
            let copied = home.run(&format!("log diff {tool}{number} 2"));
            assert!(copied.lines().filter(|line| !line.contains("/_etcd")).eq(expected.lines()));
        }
        printed(home.pipe(&format!("snapshot {name} --at 4 {number}.db"), &input));
        assert!(home.run(&format!("restore {number}.db -d {number}")).contains("keys: 1,"));
    }
    home.run("log import node -d whole");
    assert_eq!(home.run("log history whole /foo -r"), home.run("log history node /foo -r"));
}

#[test]
fn point_has_the_same_name_in_every_tool() {
    let home = Home::new();
    for (tool, expected) in [
        ("replay", "\nindex: 4\n"),
        ("export", r#"{"end":{"index":4,"#),
        ("fork -d forked", "forked after index #4,"),
        ("import -d imported", "imported 4 commands;"),
    ] {
        let printed = home.run(&format!("log {tool} log.jsonl --at 4"));
        assert!(printed.contains(expected), "{tool}: {printed}");
    }
}

#[test]
fn key_and_point_keep_their_meaning_beside_a_log_of_the_same_name() {
    let home = Home::new();
    for dir in ["default.etcd", "message", "3"] {
        home.run(&format!("log import log.jsonl -d {dir}"));
    }
    home.write("foo", b"not a log");
    assert_eq!(home.run("log history message"), home.run("log history /message"));
    assert_eq!(home.run("log history foo"), home.run("log history /foo"));
    assert_eq!(home.run("log history ./message"), home.run("log history -d message"));
    assert_eq!(home.run("log history /dev/null"), "");
    let warning = String::from_utf8(home.pipe("log history node", b"").stderr).unwrap();
    assert!(warning.contains("to read it as a log, put -d before it"), "{warning}");
    assert_eq!(home.run("log diff 3 5"), home.run("log diff 3 5 -d log.jsonl"));
}

#[test]
fn help_and_unknown_flags_do_not_blame_the_log() {
    let home = Home::new();
    assert!(home.run("log diff log.jsonl 3 5 --help").contains("[LOG] <A> [B]"));
    let error = home.pipe("log history log.jsonl /foo --revers", b"").stderr;
    assert!(String::from_utf8(error).unwrap().contains("unexpected argument '--revers'"));
}

#[test]
fn argument_wins_over_the_variables() {
    let home = Home::new();
    for line in ["log show log.jsonl", "log history log.jsonl", "log diff log.jsonl 3"] {
        for (name, value) in [("ETCD_CLI_URL", "127.0.0.1:1"), ("ETCD_DATA_DIR", "node")] {
            let output = home.command(line).env(name, value).output().unwrap();
            assert_eq!(printed(output), home.run(line), "{name}: {line}");
        }
    }
}

#[test]
fn log_that_cannot_be_read_is_refused_with_the_cause() {
    let home = Home::new();
    let (without_end, _) = LOG.split_once("{\"end\"").unwrap();
    let whole = gzip(LOG);
    for (bytes, cause) in [
        (without_end.as_bytes(), "no end marker after command #11"),
        (&gzip(without_end), "no end marker after command #11"),
        (&whole[..whole.len() / 2], "damaged gzip"),
        (&whole[..whole.len() - 4], "damaged gzip"),
        (&zstd::encode_all(LOG.as_bytes(), 1).unwrap(), "compressed with zstd"),
    ] {
        home.write("bad.gz", bytes);
        for line in ["log replay bad.gz", "log diff bad.gz 3", "log import bad.gz -d new"] {
            let error = home.error(line);
            assert!(error.contains(cause), "{line}: {error}");
        }
    }
    for line in [
        "log replay no.jsonl",
        "log history no.jsonl /a",
        "log diff no.jsonl 3",
        "log history no.jsonl",
        "snapshot no.jsonl new.db",
    ] {
        assert_eq!(home.error(line), "etcd: no.jsonl does not exist\n");
    }
}

#[test]
fn library_reads_gzip_of_several_members() {
    let home = Home::new();
    let (first, second) = LOG.split_at(LOG.len() / 2);
    home.write("joined", &[gzip(first), gzip(second)].concat());
    let batches = |name: &str| -> Vec<_> {
        let history = History::open(home.0.path().join(name)).unwrap();
        history.into_iter().map(|read| read.unwrap().batch).collect()
    };
    assert_eq!(batches("joined"), batches("log.jsonl"));
}

#[test]
fn example_logs_are_complete() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/logs");
    let paths = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let logs: Vec<_> = paths.filter(|path| !path.ends_with("README.md")).collect();
    assert!(logs.len() >= 3, "{logs:?}");
    for log in logs {
        printed(etcd(&["log", "verify"]).arg(log).output().unwrap());
    }
}
