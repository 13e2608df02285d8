//! Copying the log: continuously and on demand, beside readers, and with crashes.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use etcd_log::NodeId;
use tempfile::TempDir;

use crate::support::require::{STRACE, Tool, probe, require};
use crate::support::{Server, etcd, eventually};

pub(super) static ROOT: Tool<()> = Tool::new("root", || probe("test $(id -u) = 0"));

const ANY_PORTS: [&str; 4] = ["-c", "0", "-s", "0"];

/// Runs a subcommand. Returns whether it succeeded, and its output.
fn run(args: &[&str]) -> (bool, String) {
    let output = etcd(args).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(printed).unwrap())
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A value of 8 KiB that compresses to no less than half its size.
fn incompressible_value() -> String {
    (0..256).map(|_| NodeId::random().to_string()).collect()
}

/// Whether a machine has deleted its oldest history.
fn has_deleted_history(server: &Server) -> bool {
    server.get("/v1/keys/first?at=3").status == 410
}

/// Starts a machine with a continuous backup.
fn start(dir: &Path, target: &Path) -> Server {
    let backup_args = ["--backup-to", text(target), "--backup-interval", "50ms"];
    Server::start_with(dir, &[&ANY_PORTS[..], &backup_args].concat())
}

fn set(server: &Server, key: &str, value: &str) -> u64 {
    let reply = server.put(&format!("/v1/keys/{key}"), &[("value", value)]);
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply.number("x-etcd-index")
}

/// The last command in a backup, as `backup list` reports it.
fn last_in_backup(target: &Path) -> u64 {
    let (_, list) = run(&["backup", "list", text(target)]);
    let commands = list.lines().last().and_then(|line| line.split(" to ").nth(1));
    commands.and_then(|last| last.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// The folder of the only machine in a backup directory.
fn folder(target: &Path) -> PathBuf {
    entries(&entries(target)[0]).remove(0)
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Waits until a backup ends with a command, and returns its newest file.
fn newest_file(target: &Path, last: u64) -> PathBuf {
    eventually("the command is in the backup", || last_in_backup(target) >= last);
    let files = entries(&folder(target).join("archive")).into_iter();
    files.filter(|file| file.extension().unwrap() == "sealed").max().unwrap()
}

#[test]
fn lost_machine_is_restored_with_its_history() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (original, restored) = (dir.path().join("gone"), dir.path().join("found"));
    let server = start(&original, target.path());
    let last = (0..50).map(|number| set(&server, &format!("k/{number}"), "v")).last().unwrap();
    eventually("all commands are in the backup", || last_in_backup(target.path()) >= last);
    let (cluster, metrics) = (server.cluster().to_owned(), server.get("/metrics").body);
    assert!(metrics.contains("\netcd_backup_lag_seconds "), "{metrics}");
    server.kill();
    fs::remove_dir_all(&original).unwrap();
    let (is_restored, printed) = run(&["restore", text(target.path()), "-d", text(&restored)]);
    assert!(
        is_restored && printed.contains(&format!("restored up to index #{last}, at ")),
        "{printed}"
    );
    assert!(printed.contains("machine gone is the first machine of new cluster "), "{printed}");
    let server = start(&restored, target.path());
    assert_ne!(server.cluster(), cluster, "a restored machine has a new cluster id");
    assert_eq!(server.get("/v1/keys/k/49").status, 200);
    let history = server.get("/v1/history/k/0").body;
    assert!(history.starts_with(r#"{"action":"SET","key":"/k/0""#), "{history}");
    assert!(set(&server, "k/0", "new") > last);
    // The restored machine gets a backup of its own, beside the old one.
    eventually("there are backups of both clusters", || {
        let (is_listed, backups) = run(&["backup", "list", text(target.path())]);
        is_listed && backups.contains(&cluster) && backups.contains(server.cluster())
    });
    let (is_restored, printed) = run(&["restore", text(target.path()), "-d", text(&original)]);
    assert!(!is_restored && printed.contains(" holds 2 clusters: "), "{printed}");
    assert!(!original.exists(), "the failed restore leaves no directory");
    // The root of a disk may contain folders that are no backup.
    fs::create_dir(target.path().join("lost+found")).unwrap();
    let one = target.path().join(&cluster);
    let machine = fs::read_dir(&one).unwrap().next().unwrap().unwrap().path();
    for (of, named) in [(&one, "again"), (&machine, "once more")] {
        let into = dir.path().join(named);
        let (is_restored, printed) = run(&["restore", text(of), "-d", text(&into)]);
        assert!(is_restored && printed.contains(&format!("#{last}, at ")), "{printed}");
        let (is_restored, printed) = run(&["restore", text(of), "-d", text(&into)]);
        assert!(!is_restored && printed.contains(named), "{printed}");
    }
    let (is_good, printed) = run(&["backup", "verify", &format!("{}/", text(&machine))]);
    assert!(is_good && printed.starts_with(&format!("{}:\ngood: ", text(&machine))), "{printed}");
    let (_, table) = run(&["backup", "list", text(&machine)]);
    let (cluster, machine) = (&*cluster, machine.file_name().unwrap().to_str().unwrap());
    assert!(table.contains(cluster) && table.contains(machine), "{table}");
}

#[test]
#[ignore = "slow_machine: needs root"]
fn restored_files_belong_to_the_owner_of_the_directory() {
    require(&ROOT);
    let home = TempDir::new().unwrap();
    let target = TempDir::new().unwrap();
    let server = start(&home.path().join("data"), target.path());
    let last = set(&server, "k", "v");
    eventually("the backup has the write", || last_in_backup(target.path()) >= last);
    server.kill();

    let owned = home.path().join("owned");
    fs::create_dir(&owned).unwrap();
    chown(&owned, Some(12345), Some(12345)).unwrap();
    assert!(run(&["restore", text(target.path()), "-d", text(&owned)]).0);
    let files = entries(&owned.join("archive"));
    assert!(!files.is_empty(), "no file was restored");
    assert!(files.iter().all(|file| file.metadata().unwrap().uid() == 12345));
}

/// Files are replaced by longer ones while they are read.
#[test]
#[ignore = "slow_machine"]
fn backup_can_be_read_while_it_is_written() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (data, restored) = (dir.path().join("node"), dir.path().join("found"));
    let backup_args = ["--backup-to", text(target.path()), "--backup-interval", "1ms"];
    let server = Server::start_with(&data, &[&ANY_PORTS[..], &backup_args].concat());
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for number in 0_u64.. {
                set(&server, "a", &number.to_string());
                if is_done.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        eventually("there is a backup", || last_in_backup(target.path()) > 0);
        // A backup on demand contains the commands up to its start; otherwise it might never end.
        let other = dir.path().join("other");
        assert!(run(&["backup", "make", text(&other), "-d", text(&data)]).0);
        let mut before = 0;
        let all_good = (0..20).try_for_each(|_| {
            let (is_good, printed) = run(&["backup", "verify", text(target.path())]);
            let (is_restored, restored_output) =
                run(&["restore", text(target.path()), "-d", text(&restored)]);
            let last =
                restored_output.split(&['#', ','][..]).nth(1).and_then(|last| last.parse().ok());
            if !is_good || !is_restored || last < Some(before) {
                return Err(format!("after #{before}: {printed}{restored_output}"));
            }
            before = last.unwrap_or_default();
            fs::remove_dir_all(&restored).map_err(|error| error.to_string())
        });
        is_done.store(true, Ordering::Relaxed);
        all_good.unwrap();
    });
}

/// The backup keeps history that the machine has deleted, and continues after it.
#[test]
#[ignore = "slow_machine"]
fn backup_keeps_history_that_the_log_has_deleted() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let small = ["--retain", "100kB", "--checkpoint-bytes", "200kB", "--segment-bytes", "128KiB"];
    let backup_args = ["--backup-to", text(target.path()), "--backup-interval", "50ms"];
    let args = [&ANY_PORTS[..], &small, &backup_args].concat();
    let server = Server::start_with(dir.path(), &args);
    // History that is deleted before it is backed up would be missing.
    let fill = |server: &Server| {
        for number in 0..400 {
            let last = set(server, &format!("k/{number}"), &incompressible_value());
            if number % 10 == 0 {
                eventually("the command is in the backup", || {
                    last_in_backup(target.path()) >= last
                });
            }
        }
    };
    set(&server, "first", "x");
    eventually("the oldest history is deleted", || {
        fill(&server);
        has_deleted_history(&server)
    });
    let last = set(&server, "last", "x");
    eventually("all commands are in the backup", || last_in_backup(target.path()) >= last);
    // After a restart, the backup continues.
    server.kill();
    let server = Server::start_with(dir.path(), &args);
    fill(&server);
    let last = set(&server, "last", "y");
    eventually("all commands are in the backup", || last_in_backup(target.path()) >= last);
    server.kill();
    let restored = dir.path().join("found");
    let (is_restored, printed) = run(&["restore", text(target.path()), "-d", text(&restored)]);
    assert!(is_restored && printed.contains(&format!("#{last}, at ")), "{printed}");
    let server = Server::start_with(&restored, &ANY_PORTS);
    assert_eq!(server.get("/v1/keys/first").status, 200);
    assert!(server.get("/v1/keys/last").body.contains(r#""value":"y""#));
    assert_eq!(
        server.get("/v1/keys/first?at=3").status,
        200,
        "the backup still has the deleted history"
    );
    // A backup that begins now lacks the start of the history and contains a checkpoint instead.
    let (late, whole) = (dir.path().join("late"), dir.path().join("whole"));
    let (is_made, printed) = run(&["backup", "make", text(&late), "-d", text(dir.path())]);
    assert!(is_made, "{printed}");
    let restore = ["restore", text(&late), "-d", text(&whole)];
    let (is_restored, printed) = run(&[&restore[..], &["--at", "3"]].concat());
    assert!(!is_restored && printed.contains("3 is no longer kept"), "{printed}");
    let (is_restored, printed) = run(&restore);
    assert!(is_restored, "{printed}");
    let server = Server::start_with(&whole, &ANY_PORTS);
    assert_eq!(server.get("/v1/keys/first").status, 200);
}

/// Only the history that a machine deletes while it has no backup is missing.
#[test]
#[ignore = "slow_machine"]
fn backup_has_a_gap_only_where_history_was_deleted_without_backup() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (data, target, restored) =
        (dir.path().join("node"), target.path(), dir.path().join("found"));
    let small = ["--retain", "100kB", "--checkpoint-bytes", "200kB", "--segment-bytes", "128KiB"];
    let args = [&ANY_PORTS[..], &small].concat();
    let make = || run(&["backup", "make", text(target), "-d", text(&data)]);
    let server = Server::start_with(&data, &args);
    let early = set(&server, "first", "x");
    assert!(make().0);
    eventually("the history after the backup is deleted", || {
        for number in 0..100 {
            set(&server, &format!("k/{number}"), &incompressible_value());
        }
        has_deleted_history(&server)
    });
    let last = set(&server, "first", "y");
    for _ in 0..2 {
        let (is_made, printed) = make();
        assert!(
            is_made && printed.starts_with(&format!("backed up all commands up to #{last} to ")),
            "{printed}"
        );
    }
    let (_, table) = run(&["backup", "list", text(target)]);
    assert_eq!(table.lines().count(), 3, "{table}");
    assert!(table.contains(&format!(" 1 to {early} ")), "{table}");
    let (is_good, printed) = run(&["backup", "verify", text(target)]);
    assert!(is_good, "{printed}");
    let in_gap = (early + 1).to_string();
    let (is_restored, printed) =
        run(&["restore", text(target), "-d", text(&restored), "--at", &in_gap]);
    assert!(!is_restored && printed.contains("is no longer kept"), "{printed}");
    let [early, last] = [early, last].map(|index| index.to_string());
    // The end of the earlier backup must not pass for the newest state.
    let now = chrono::Utc::now().to_rfc3339();
    for (at, value) in [
        (&["--at", &early][..], "x"),
        (&["--at", &last], "y"),
        (&["--at", "-0s"], "y"),
        (&["--at", &now], "y"),
        (&[], "y"),
    ] {
        let restore = ["restore", text(target), "-d", text(&restored)];
        let (is_restored, printed) = run(&[&restore, at].concat());
        assert!(is_restored && (at.is_empty() || printed.contains("machine node ")), "{printed}");
        let server = Server::start_with(&restored, &ANY_PORTS);
        assert!(server.get("/v1/keys/first").body.contains(&format!(r#""value":"{value}""#)));
        server.kill();
        fs::remove_dir_all(&restored).unwrap();
    }
}

#[test]
fn backup_on_demand_of_a_running_or_stopped_machine() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (data, target) = (dir.path().join("node"), target.path());
    let server = Server::start_with(&data, &ANY_PORTS);
    let make = || run(&["backup", "make", text(target), "-d", text(&data)]);
    for running in [true, true, false] {
        let last = if running {
            set(&server, "a", "x")
        } else {
            server.get("/version").number("x-etcd-index")
        };
        let (is_made, printed) = make();
        assert!(
            is_made && printed.starts_with(&format!("backed up all commands up to #{last} to ")),
            "{printed}"
        );
    }
    let last = set(&server, "a", "y");
    assert!(server.stop("-TERM").0.success());
    let (is_made, printed) = make();
    assert!(is_made && printed.contains(&format!("#{last} ")), "{printed}");
    let (is_good, printed) = run(&["backup", "verify", text(target)]);
    assert!(is_good && printed.contains("good: "), "{printed}");
    // Restore up to an index.
    let then = dir.path().join("then");
    let at = (last - 1).to_string();
    let (is_restored, printed) = run(&["restore", text(target), "-d", text(&then), "--at", &at]);
    assert!(is_restored && printed.contains(&format!("up to index #{at}, at ")), "{printed}");
    let server = Server::start_with(&then, &ANY_PORTS);
    assert!(server.get("/v1/keys/a").body.contains(r#""value":"x""#));
    // Restore up to a time after the last command: that is everything.
    let (all, now) = (dir.path().join("all"), chrono::Utc::now().to_rfc3339());
    let (is_restored, printed) = run(&["restore", text(target), "-d", text(&all), "--at", &now]);
    assert!(is_restored && printed.contains(&format!("up to index #{last}, at ")), "{printed}");
    // A restore to a point before the first command is refused.
    let early = dir.path().join("early");
    for (at, why) in
        [("-1d", "-86400s is before the first command"), ("0", "0 is before the first")]
    {
        let (is_restored, printed) =
            run(&["restore", text(target), "-d", text(&early), "--at", at]);
        assert!(!is_restored && printed.contains(why) && !early.exists(), "{printed}");
    }
}

/// Wherever the process is killed, the backup can be restored, and the next process continues it.
#[test]
#[ignore = "slow_machine"]
fn killed_process_leaves_a_valid_backup() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let mut last = 0;
    for life in 0..10_u64 {
        let server = start(dir.path(), target.path());
        for number in 0..20 + 7 * life {
            last = set(&server, &format!("k/{number}"), &life.to_string());
        }
        thread::sleep(Duration::from_millis(13 * life));
        server.kill();
        let mut machines = entries(target.path()).into_iter().flat_map(|cluster| entries(&cluster));
        if machines.any(|machine| machine.join("archive").exists()) {
            let (is_good, printed) = run(&["log", "verify", "-d", text(&folder(target.path()))]);
            assert!(is_good || printed.contains("no command"), "life {life}: {printed}");
        }
    }
    let _server = start(dir.path(), target.path());
    eventually("the backup has caught up", || last_in_backup(target.path()) >= last);
    let (is_good, printed) = run(&["backup", "verify", text(target.path())]);
    assert!(is_good && printed.matches("good: ").count() == 1, "{printed}");
}

/// Whichever system call is the last one, the backup is valid, with or without the new commands,
/// and the next run completes it.
#[test]
#[ignore = "slow_machine: needs strace"]
fn backup_killed_at_any_system_call_is_valid() {
    require(&STRACE);
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name);
    let (data, before, target) = (path("node"), path("before"), path("place"));
    let server = Server::start_with(&data, &ANY_PORTS);
    set(&server, "a", "x");
    assert!(run(&["backup", "make", text(&before), "-d", text(&data)]).0);
    let last = set(&server, "a", "y");
    assert!(server.stop("-TERM").0.success());
    let make = ["backup", "make", text(&target), "-d", text(&data)];
    for (call, min) in [("openat", 10), ("pwrite64", 3), ("fsync", 2), ("linkat", 1), ("unlink", 2)]
    {
        let is_killed = |time: &usize| {
            let copied = Command::new("cp").arg("-rT").args([&before, &target]).status();
            assert!(copied.unwrap().success());
            let kill = format!("inject={call}:signal=KILL:when={time}");
            let mut strace = Command::new("strace");
            // With cargo's search path, most calls would be those of the loader.
            strace.env_remove("LD_LIBRARY_PATH");
            strace.args(["-f", "-o", "/dev/null", "-e", &kill, env!("CARGO_BIN_EXE_etcd")]);
            let is_killed = !strace.args(make).output().unwrap().status.success();
            for args in [&["backup", "verify", text(&target)][..], &make] {
                let (is_good, printed) = run(args);
                assert!(is_good, "{call} {time}: {printed}");
            }
            assert_eq!(last_in_backup(&target), last, "{call} {time}");
            let archive = folder(&target).join("archive");
            assert_eq!(fs::read_dir(archive).unwrap().count(), 1, "{call} {time}");
            fs::remove_dir_all(&target).unwrap();
            is_killed
        };
        let times = (1..1000).take_while(is_killed).count();
        assert!(times >= min, "{call} was the last one {times} times");
    }
}

/// A disk may lose synced writes and restore deleted files. The backup is repaired as long as the
/// log has the commands.
#[test]
fn damaged_end_of_a_backup_is_repaired() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let mut before = None;
    for life in 0..4 {
        let server = start(dir.path(), target.path());
        let last = set(&server, "a", &life.to_string());
        let path = newest_file(target.path(), last);
        server.kill();
        let (is_good, printed) = run(&["backup", "verify", text(target.path())]);
        assert!(is_good, "life {life}: {printed}");
        let whole = fs::read(&path).unwrap();
        fs::write(&path, &whole[..whole.len() - 10 * life]).unwrap();
        if let Some((path, whole)) = before.replace((path, whole)) {
            fs::write(path, whole).unwrap();
        }
    }
}

/// If the disk of the backup hangs, neither clients nor the shutdown wait for it.
#[test]
fn hanging_backup_disk_delays_no_request() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let server = start(dir.path(), target.path());
    let last = set(&server, "a", "x");
    let path = newest_file(target.path(), last);
    server.kill();
    // Opening a FIFO blocks until another process writes to it, which none does.
    fs::remove_file(&path).unwrap();
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let server = start(dir.path(), target.path());
    for number in 0..100 {
        set(&server, "a", &number.to_string());
    }
    eventually("the metrics show the lag of the backup", || {
        let metrics = server.get("/metrics").body;
        let lag = metrics.lines().find_map(|line| line.strip_prefix("etcd_backup_lag_seconds "));
        lag.unwrap().parse::<f64>().unwrap() > 1.0
    });
    assert!(server.stop("-TERM").0.success());
}

#[test]
fn damaged_backup_is_not_restored() {
    let (dir, target) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (data, restored) = (dir.path().join("node"), dir.path().join("found"));
    let server = start(&data, target.path());
    let last = set(&server, "a", &"x".repeat(1000));
    let path = newest_file(target.path(), last);
    server.kill();
    let other = dir.path().join("other");
    set(&Server::start_with(&other, &ANY_PORTS), "a", "x");
    let mut bytes = fs::read(&path).unwrap();
    bytes[40] ^= 1;
    fs::write(&path, bytes).unwrap();
    for args in [
        &["backup", "verify", text(target.path())][..],
        &["restore", text(target.path()), "-d", text(&restored)],
    ] {
        let (is_good, printed) = run(args);
        assert!(!is_good && printed.contains(".sealed is damaged at byte "), "{printed}");
    }
    assert!(!restored.exists(), "the failed restore leaves no directory");
    // A damaged backup does not stop the verification of the others.
    assert!(run(&["backup", "make", text(target.path()), "-d", text(&other)]).0);
    let (is_good, printed) = run(&["backup", "verify", text(target.path())]);
    assert!(!is_good && printed.contains("\netcd: 1 of 2 backups are damaged"), "{printed}");
    assert!(printed.contains(&format!("\ndamaged: {}", text(&path))), "{printed}");
    assert!(printed.contains("\ngood: "), "{printed}");
    let (is_there, printed) = run(&["backup", "list", text(dir.path())]);
    assert!(!is_there && printed.contains("no backup in "), "{printed}");
}
