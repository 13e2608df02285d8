//! `etcd lock`: it runs a command while it holds a key, and ends the command if the lock is lost.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::process::process_number;
use crate::support::require::{Tool, probe, require};
use crate::support::{Server, etcd, eventually, program, signal};

/// Starts a lock of `/lock` with a shell command.
fn start(server: &Server, args: &[&str], script: &str) -> Child {
    let all = [&["lock", "/lock", "-u", &server.url], args, &["--", "sh", "-c", script]].concat();
    etcd(&all).spawn().unwrap()
}

fn run(server: &Server, args: &[&str], script: &str) -> Output {
    start(server, args, script).wait_with_output().unwrap()
}

/// A script that writes its process id to a file, and does not end.
fn endless(file: &Path) -> String {
    format!("echo $$ > {0}.new; mv {0}.new {0}; exec sleep 1000", file.display())
}

/// Waits until the endless script runs, and returns its directory below `/proc`.
fn process_of(file: &Path) -> PathBuf {
    eventually("the command runs", || file.exists());
    Path::new("/proc").join(fs::read_to_string(file).unwrap().trim())
}

#[test]
fn lock_lasts_as_long_as_the_command_and_passes_its_status_on() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let ended = run(&server, &[], "echo $ETCD_LOCK_KEY $ETCD_LOCK_TOKEN; exit 3");
    assert_eq!(ended.status.code(), Some(3), "{ended:?}");
    let created = server.get("/v1/history/lock?limit=1").body;
    let created: serde_json::Value = serde_json::from_str(&created).unwrap();
    let printed = String::from_utf8(ended.stdout).unwrap();
    assert_eq!(printed, format!("/lock {}\n", created["index"]));
    assert_eq!(server.get("/v1/keys/lock").status, 404);
    let mut missing = etcd(&["lock", "/lock", "-u", &server.url, "--", "./no-such-command"]);
    assert_eq!(missing.output().unwrap().status.code(), Some(127));
    assert_eq!(server.get("/v1/keys/lock").status, 404);
}

#[test]
fn second_holder_waits_for_the_first_one() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let file = dir.path().join("first");
    // The file is removed to end the command.
    let mut first = start(
        &server,
        &[],
        &format!("touch {0}; while [ -e {0} ]; do sleep 0.01; done", file.display()),
    );
    eventually("the first command runs", || file.exists());
    for wait in [&["--no-wait"][..], &["--timeout", "50ms"]] {
        let refused = run(&server, wait, "echo never");
        let error = String::from_utf8(refused.stderr).unwrap();
        assert_eq!((refused.status.code(), refused.stdout.len()), (Some(5), 0), "{error}");
        assert!(error.contains("/lock is locked by "), "{error}");
    }
    // Each attempt to create the key takes an index.
    let attempts = || server.get("/v1/keys/").number("x-etcd-index");
    let before = attempts();
    let second = start(&server, &[], "echo $ETCD_LOCK_TOKEN");
    eventually("the second command waits", || attempts() > before);
    fs::remove_file(&file).unwrap();
    assert!(first.wait().unwrap().success());
    let second = second.wait_with_output().unwrap();
    assert!(second.status.success(), "{second:?}");
    assert!(String::from_utf8(second.stdout).unwrap().trim().parse::<u64>().unwrap() > before);
}

/// The key is renewed well within its TTL, so its loss is noticed.
#[test]
fn command_ends_if_another_client_removes_the_lock() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let file = dir.path().join("id");
    let lock = start(&server, &["--ttl", "6"], &endless(&file));
    let process = process_of(&file);
    server.delete("/v1/keys/lock");
    let ended = lock.wait_with_output().unwrap();
    let error = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(7), "{error}");
    assert!(error.contains("lost the lock /lock: another client has changed it"), "{error}");
    assert!(!process.exists());
}

/// The client knows only one address at first, and learns the others from the cluster.
#[test]
fn lock_is_renewed_by_another_machine_if_one_fails() {
    let mut cluster = Cluster::start(3, &[]);
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("begun");
    let script = format!("touch {0}; while [ -e {0} ]; do sleep 0.01; done", file.display());
    let lock = start(cluster.server(0), &["--ttl", "12"], &script);
    eventually("the command runs", || file.exists());
    cluster.kill(0);
    let expiration = || {
        let key = cluster.server(1).try_get("/v1/keys/lock").filter(|key| key.status == 200)?;
        let key: serde_json::Value = serde_json::from_str(&key.body).unwrap();
        Some(key["expiration"].as_str().unwrap().to_owned())
    };
    let mut first = None;
    eventually("another machine answers", || {
        first = expiration();
        first.is_some()
    });
    eventually("the lock is renewed", || expiration().is_some_and(|it| Some(it) > first));
    fs::remove_file(&file).unwrap();
    let ended = lock.wait_with_output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
}

/// A command that ignores the request to end is killed.
#[test]
fn command_ends_before_a_lock_can_expire_that_is_not_renewed() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let file = dir.path().join("id");
    let script = format!("trap '' TERM; {}", endless(&file));
    let lock = start(&server, &["--ttl", "2"], &script);
    let process = process_of(&file);
    server.kill();
    let ended = lock.wait_with_output().unwrap();
    let error = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(7), "{error}");
    assert!(error.contains("it could not be renewed in time"), "{error}");
    assert!(error.matches("cannot renew").count() <= 1, "{error}");
    assert!(!process.exists());
}

/// A shell ends at once, but the program that it runs may not.
#[test]
fn child_processes_end_with_the_lock() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let file = dir.path().join("id");
    let script = format!("sh -c 'trap \"\" TERM; {}' & wait", endless(&file));
    let lock = start(&server, &["--ttl", "2"], &script);
    let process = process_of(&file);
    server.kill();
    assert_eq!(lock.wait_with_output().unwrap().status.code(), Some(7));
    until_ended(&process);
}

/// Waits until a process has ended, even if its parent has not noticed that.
fn until_ended(process: &Path) {
    let line = process.join("cmdline");
    eventually("the process has ended", || fs::read(&line).unwrap_or_default().is_empty());
}

/// As `timeout -s KILL` does, this kills the whole process group of the holder.
#[test]
fn command_ends_before_the_next_one_begins_if_its_holder_is_killed() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let file = dir.path().join("id");
    // A signal that is passed on shows that the holder has finished its start.
    let script = format!(
        "trap '{}' USR1; trap '' TERM; touch {}.begun; while :; do sleep 0.01; done",
        endless(&file),
        file.display()
    );
    let args = ["lock", "/lock", "--ttl", "4", "-u", &server.url, "--", "sh", "-c", &script];
    let mut holder = etcd(&args).process_group(0).spawn().unwrap();
    eventually("the command runs", || file.with_extension("begun").exists());
    signal(holder.id(), "-USR1");
    let process = process_of(&file);

    let group = format!("-{}", holder.id());
    assert!(Command::new("kill").args(["-KILL", "--", &group]).status().unwrap().success());
    holder.wait().unwrap();
    let next = run(&server, &[], &format!("cat {}/cmdline; true", process.display()));
    assert!(next.status.success() && next.stdout.is_empty(), "{next:?}");
}

#[test]
fn command_ends_if_its_holder_is_stopped_beyond_the_ttl() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let file = dir.path().join("id");
    let lock = start(&server, &["--ttl", "4"], &endless(&file));
    let process = process_of(&file);
    let first = server.get("/v1/keys/lock").number("x-etcd-index");
    eventually("the lock is renewed", || {
        server.get("/v1/keys/lock").number("x-etcd-index") > first
    });

    signal(lock.id(), "-STOP");
    until_ended(&process);
    signal(lock.id(), "-CONT");
    assert_eq!(lock.wait_with_output().unwrap().status.code(), Some(7));
}

#[test]
fn lock_outlasts_its_ttl_and_signals_reach_the_command() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let file = dir.path().join("begun");
    let script =
        format!("trap 'exit 9' TERM; touch {}; while :; do sleep 0.01; done", file.display());
    let mut lock = start(&server, &["--ttl", "4"], &script);
    eventually("the command runs", || file.exists());
    // The key of another client expires in the same time, and after the lock was created.
    let other = server.post("/v1/keys/other", &[("value", "x"), ("ttl", "5")]);
    server.get(&format!("/v1/watch/other?after={}", other.number("x-etcd-event")));
    assert_eq!(server.get("/v1/keys/lock").status, 200);
    signal(lock.id(), "-TERM");
    assert_eq!(lock.wait().unwrap().code(), Some(9));
    assert_eq!(server.get("/v1/keys/lock").status, 404);
}

/// A lock whose command has started processes that a signal for its process group does not reach.
struct Scattered {
    server: Server,
    holder: Child,
    /// A process in a group of its own, and an orphan in another one, which ignores TERM.
    descendants: [PathBuf; 2],
    _dir: TempDir,
}

impl Scattered {
    fn start(input: Stdio, ttl: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let server = Server::start(&dir.path().join("data"));
        let files = ["grouped", "orphan"].map(|name| dir.path().join(name));
        let script = format!(
            "(timeout 1000 sh -c 'trap \"\" TERM; {}' &); timeout 1000 sh -c '{}'; true",
            endless(&files[1]),
            endless(&files[0])
        );
        let args = ["lock", "/lock", "--ttl", ttl, "-u", &server.url, "--", "sh", "-c", &script];
        let holder = etcd(&args).stdin(input).process_group(0).spawn().unwrap();
        let descendants = files.map(|file| process_of(&file));
        Self { server, holder, descendants, _dir: dir }
    }

    /// Checks that nothing is left when the holder reports the loss of its lock.
    fn assert_ends_with_the_lock(mut self) {
        self.server.delete("/v1/keys/lock");
        assert_eq!(self.holder.wait().unwrap().code(), Some(7));
        for process in &self.descendants {
            assert!(!process.exists(), "{}", process.display());
        }
    }

    /// Checks that all end after the process group of the holder was killed.
    fn assert_ends_with_the_group_of_its_holder(mut self) {
        let index = || self.server.get("/v1/keys/lock").number("x-etcd-index");
        let first = index();
        eventually("the holder has finished its start, and renews the lock", || index() > first);

        let group = format!("-{}", self.holder.id());
        assert!(Command::new("kill").args(["-KILL", "--", &group]).status().unwrap().success());
        self.holder.wait().unwrap();
        self.wait_for_descendants();
    }

    /// Checks that nothing is left when the holder has exited after a signal.
    fn assert_ends_after(mut self, name: &str, target: &str, status: i32) {
        assert!(Command::new("kill").args([name, "--", target]).status().unwrap().success());
        assert_eq!(self.holder.wait().unwrap().code(), Some(status));
        for process in &self.descendants {
            assert!(!process.exists(), "{}", process.display());
        }
        assert_eq!(self.server.get("/v1/keys/lock").status, 404);
    }

    fn wait_for_descendants(&self) {
        for process in &self.descendants {
            until_ended(process);
        }
    }
}

/// Returns an input that is a terminal: the master of a new pseudoterminal.
fn terminal() -> Stdio {
    File::open("/dev/ptmx").unwrap().into()
}

/// Returns the id of a process from its directory.
fn id_of(process: &Path) -> u32 {
    process.file_name().unwrap().to_str().unwrap().parse().unwrap()
}

#[test]
fn all_descendants_end_with_the_lock_without_a_terminal() {
    Scattered::start(Stdio::null(), "6").assert_ends_with_the_lock();
}

#[test]
fn all_descendants_end_with_the_lock_on_a_terminal() {
    Scattered::start(terminal(), "6").assert_ends_with_the_lock();
}

#[test]
fn all_descendants_end_with_a_killed_holder_without_a_terminal() {
    Scattered::start(Stdio::null(), "4").assert_ends_with_the_group_of_its_holder();
}

/// The signal kills the command too, and so orphans all other processes.
#[test]
fn all_descendants_end_with_a_killed_holder_on_a_terminal() {
    Scattered::start(terminal(), "4").assert_ends_with_the_group_of_its_holder();
}

#[test]
fn all_descendants_end_with_a_holder_that_is_asked_to_end() {
    for input in [Stdio::null(), terminal()] {
        let job = Scattered::start(input, "4");
        let holder = job.holder.id().to_string();
        job.assert_ends_after("-TERM", &holder, 143);
    }
}

/// As with Ctrl-C, the signal reaches the holder and the command at once.
#[test]
fn all_descendants_end_after_a_signal_for_the_group_on_a_terminal() {
    let job = Scattered::start(terminal(), "4");
    let index = || job.server.get("/v1/keys/lock").number("x-etcd-index");
    let first = index();
    eventually("the holder has finished its start, and renews the lock", || index() > first);
    let group = format!("-{}", job.holder.id());
    job.assert_ends_after("-TERM", &group, 143);
}

#[test]
fn all_descendants_end_if_the_holder_is_stopped() {
    let mut job = Scattered::start(Stdio::null(), "4");
    signal(job.holder.id(), "-STOP");
    job.wait_for_descendants();
    signal(job.holder.id(), "-CONT");
    assert_eq!(job.holder.wait().unwrap().code(), Some(7));
}

/// A shell starts it, and then becomes the holder. So it is a child of the holder, and in its process group.
#[test]
fn process_beside_the_command_survives_the_lock() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let files = ["beside", "command"].map(|name| dir.path().join(name));
    let script = format!("sh -c '{}' & exec \"$0\" \"$@\"", endless(&files[0]));
    let mut shell = program(Path::new("sh"), &["-c", &script, env!("CARGO_BIN_EXE_etcd")]);
    shell.args(["lock", "/lock", "--ttl", "6", "-u", &server.url, "--", "sh", "-c"]);
    let mut holder = shell.arg(endless(&files[1])).stdin(terminal()).spawn().unwrap();
    let [beside, command] = files.map(|file| process_of(&file));

    server.delete("/v1/keys/lock");
    assert_eq!(holder.wait().unwrap().code(), Some(7));
    assert!(!command.exists());
    assert!(!fs::read(beside.join("cmdline")).unwrap().is_empty());
    signal(id_of(&beside), "-KILL");
}

#[test]
fn orphans_are_reaped_and_may_outlast_a_command_that_exits() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let files = ["short", "long"].map(|name| dir.path().join(name));
    let script =
        format!("(sh -c '{}' & sh -c '{}' &); cat; exit 3", endless(&files[0]), endless(&files[1]));
    let mut command = etcd(&["lock", "/lock", "-u", &server.url, "--", "sh", "-c", &script]);
    let mut holder = command.stdin(Stdio::piped()).spawn().unwrap();
    let [short, long] = files.map(|file| process_of(&file));

    signal(id_of(&short), "-KILL");
    eventually("no zombie is left", || !short.exists());
    // Waiting closes the input, which ends the command.
    assert_eq!(holder.wait().unwrap().code(), Some(3));
    assert!(!fs::read(long.join("cmdline")).unwrap().is_empty());
    signal(id_of(&long), "-KILL");
}

#[test]
fn command_ends_if_its_guard_is_killed() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let file = dir.path().join("id");
    // A signal that is passed on shows that the holder has finished its start.
    let script = format!(
        "trap '{}' USR1; echo > {}.begun; while :; do sleep 0.01; done",
        endless(&file),
        file.display()
    );
    let holder = start(&server, &[], &script);
    eventually("the command runs", || file.with_extension("begun").exists());
    signal(holder.id(), "-USR1");
    let process = process_of(&file);

    let guard = process_number(id_of(&process), "status", "PPid:");
    signal(u32::try_from(guard).unwrap(), "-KILL");
    until_ended(&process);
    let ended = holder.wait_with_output().unwrap();
    let error = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(1), "{error}");
    assert!(error.contains("the process that guards the command was killed"), "{error}");
    assert_eq!(server.get("/v1/keys/lock").status, 404);
}

#[test]
#[ignore = "slow_machine: needs script of util-linux"]
fn command_reads_its_terminal_and_ends_with_ctrl_c() {
    static SCRIPT: Tool<()> = Tool::new("script of util-linux", || probe("script --version"));
    require(&SCRIPT);
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let line = format!(
        "exec '{}' lock /lock -u {} -- sh -c 'read it; exec sh -c \"echo got $it; exec cat\"'",
        env!("CARGO_BIN_EXE_etcd"),
        server.url
    );
    let mut command = program(Path::new("script"), &["-qec", &line, "/dev/null"]);
    let mut session = command.env("SHELL", "/bin/sh").stdin(Stdio::piped()).spawn().unwrap();
    let mut keyboard = session.stdin.take().unwrap();
    let mut screen = BufReader::new(session.stdout.take().unwrap()).lines();

    keyboard.write_all(b"hello\n").unwrap();
    assert!(screen.any(|shown| shown.unwrap().contains("got hello")));
    keyboard.write_all(b"\x03").unwrap();
    assert_eq!(session.wait().unwrap().code(), Some(130));
    assert_eq!(server.get("/v1/keys/lock").status, 404);
}
