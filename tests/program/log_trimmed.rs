//! The log tools on a log whose beginning was deleted. They report what they cannot know.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::support::{Server, etcd, eventually, refusal};

/// Arguments for frequent sealing and checkpoints, and a small event ring.
const OFTEN: [&str; 10] =
    ["-c", "0", "-s", "0", "-m", "10", "--segment-bytes", "4KiB", "--checkpoint-bytes", "2KiB"];

/// The number of keys that are set before anything is deleted.
const KEYS: usize = 150;

/// A log without its beginning, and a copy from before the deletion.
struct Logs {
    dir: TempDir,
}

impl Logs {
    fn make() -> Self {
        let logs = Self { dir: TempDir::new().unwrap() };
        let server = start(&logs.trimmed(), "forever");
        (0..KEYS).for_each(|key| set(&server, key));
        assert!(server.stop("-TERM").0.success());
        copy(&logs.trimmed(), &logs.whole());
        let server = start(&logs.trimmed(), "2000B");
        let mut key = KEYS;
        eventually("the oldest history is deleted", || {
            set(&server, key);
            key += 1;
            server.get("/v1/watch/k?index=3").status == 410
        });
        assert!(server.stop("-TERM").0.success());
        logs
    }

    fn trimmed(&self) -> PathBuf {
        self.dir.path().join("trimmed")
    }

    fn whole(&self) -> PathBuf {
        self.dir.path().join("whole")
    }

    /// Creates a separate cluster with the history of the whole log up to an index.
    fn fork(&self, at: &str) -> PathBuf {
        let into = self.dir.path().join(format!("fork-{at}"));
        log(&["fork", text(&self.whole()), "--at", at, "-d", text(&into)]);
        into
    }

    /// The index after which the trimmed log begins.
    fn start(&self) -> u64 {
        let refused = refusal(&["log", "show", "--from", "1", "-d", text(&self.trimmed())]);
        let (_, oldest) = refused.trim_end().rsplit_once('#').unwrap();
        oldest.parse::<u64>().unwrap() - 1
    }
}

fn start(dir: &Path, retain: &str) -> Server {
    Server::start_with(dir, &[&OFTEN[..], &["--retain", retain]].concat())
}

fn set(server: &Server, key: usize) {
    server.post(&format!("/v1/keys/k/{key}"), &[("value", &"v".repeat(100))]);
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The output of a `log` subcommand.
fn log(args: &[&str]) -> String {
    let output = etcd(&[&["log"], args].concat()).output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let into = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &into);
        } else {
            fs::copy(&path, into).unwrap();
        }
    }
}

/// The checkpoint at the beginning of the log and earlier ones cannot be compared with the log.
/// They are still checked for damage, even if there are good ones.
#[test]
fn checkpoints_before_the_oldest_command_are_verified() {
    let logs = Logs::make();
    let (trimmed, checkpoints) = (logs.trimmed(), logs.trimmed().join("checkpoints"));
    let mut paths: Vec<_> =
        fs::read_dir(&checkpoints).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == "checkpoint"));
    paths.sort();
    let good = log(&["verify", "-d", text(&trimmed)]);
    let json = log(&["verify", "--json", "-d", text(&trimmed)]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    let [compared, before] =
        ["checkpoints", "checkpointsBefore"].map(|name| json[name].as_u64().unwrap());
    assert!(compared > 0 && before > 0 && compared + before == paths.len() as u64, "{json}");
    let expected = format!(
        "\nintact, but not compared: {before} checkpoints at the beginning of the log, or before\n"
    );
    assert!(good.contains(&format!("; {compared} checkpoints\n")), "{good}");
    assert!(good.contains(&expected), "{good}");
    for path in &paths {
        let bytes = fs::read(path).unwrap();
        let mut damaged_bytes = bytes.clone();
        damaged_bytes[bytes.len() / 2] ^= 4;
        fs::write(path, damaged_bytes).unwrap();
        let damaged = refusal(&["log", "verify", "-d", text(&trimmed)]);
        assert!(damaged.lines().last().unwrap().contains(text(path)), "{damaged}");
        fs::write(path, bytes).unwrap();
    }
}

/// Two logs are compared only where both have commands.
#[test]
#[ignore = "slow_machine"]
fn deleted_history_is_not_compared() {
    let logs = Logs::make();
    let (whole, trimmed) = (logs.whole(), logs.trimmed());
    let bisect = |left: &Path, right: &Path| log(&["bisect", text(left), text(right)]);
    let again = logs.dir.path().join("again");
    copy(&trimmed, &again);
    let same = bisect(&trimmed, &again);
    assert!(same.starts_with("identical up to command #"), "{same}");
    let last = format!("identical up to command #{}\n", KEYS + 2);
    for same in [bisect(&whole, &trimmed), bisect(&trimmed, &whole)] {
        assert!(same.starts_with(&last), "{same}");
        assert!(
            same.contains(&format!("\n{} continues to command #", trimmed.display())),
            "{same}"
        );
    }
    let start = logs.start();
    assert!(start > 20, "{start}");
    // The short log ends before the other one begins.
    let short = logs.fork("10");
    for args in [[&short, &trimmed], [&trimmed, &short]] {
        let apart = refusal(&["log", "bisect", text(args[0]), text(args[1])]);
        let expected = format!(
            "etcd: {}: ends with command #12, which {} no longer keeps; the oldest there is #{}\n",
            short.display(),
            trimmed.display(),
            start + 1
        );
        assert!(apart.ends_with(&expected), "{apart}");
    }
    // The fork diverged long before the other log begins.
    let server = start_fork(&short, start);
    assert!(server.stop("-TERM").0.success());
    let first_difference = bisect(&short, &trimmed);
    let expected =
        format!("the logs differ at command #{}, the first that both keep, or before\n", start + 1);
    assert!(first_difference.starts_with(&expected), "{first_difference}");
    let first_difference = log(&["bisect", "--json", text(&short), text(&trimmed)]);
    let first_difference: serde_json::Value = serde_json::from_str(&first_difference).unwrap();
    assert_eq!(
        (&first_difference["index"], &first_difference["orBefore"]),
        (&(start + 1).into(), &true.into())
    );
}

/// Continues a fork beyond an index.
fn start_fork(dir: &Path, command: u64) -> Server {
    let server = start(dir, "forever");
    (0..=usize::try_from(command).unwrap()).for_each(|key| set(&server, key));
    server
}

/// A range that begins before the oldest command is refused, as in `show`.
#[test]
#[ignore = "slow_machine"]
fn deleted_history_is_not_exported() {
    let logs = Logs::make();
    let trimmed = logs.trimmed();
    for verb in ["show", "export"] {
        let refused =
            |args: &[&str]| refusal(&[&["log", verb], args, &["-d", text(&trimmed)]].concat());
        for (args, point) in [
            (&["--from", "1"][..], "1"),
            (&["--from", "3"], "3"),
            (&["--from", "3", "--to", "9"], "3"),
            (&["--to", "9"], "9"),
            (&["--from", "2013-01-01T00:00:00Z"], "2013-01-01T00:00:00.000000000Z"),
        ] {
            let printed = refused(args);
            let expected = format!("etcd: {point} is no longer kept; the oldest command is #");
            assert!(
                printed.lines().last().unwrap().starts_with(&expected),
                "{verb} {args:?}: {printed}"
            );
        }
        let printed = refused(&["--to", "2099-01-01T00:00:00Z"]);
        assert!(printed.contains(" is not reached; the newest command is #"), "{verb}: {printed}");
    }
    let kept = log(&["export", "-d", text(&trimmed)]);
    assert!(kept.starts_with(r#"{"part":{"from":"#), "{kept}");
    let from = (logs.start() + 1).to_string();
    let part = log(&["export", "--from", &from, "-d", text(&trimmed)]);
    assert!(part.starts_with(&format!(r#"{{"part":{{"from":{from}}}}}"#)), "{part}");
}
