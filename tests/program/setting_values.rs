//! Values of settings that are easily meant in another way: `6m`, and paths with `~`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::support::{Server, etcd, eventually};

/// A user with a home directory, who works in another one.
struct User(TempDir);

impl User {
    fn new() -> Self {
        let user = Self(TempDir::new().unwrap());
        fs::create_dir(user.path("home")).unwrap();
        fs::create_dir(user.path("work")).unwrap();
        user
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = etcd(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.path("work")).env("HOME", self.path("home"));
        command
    }

    fn machine(&self, line: &str) -> Command {
        self.command(&format!("-c 0 -s 0 {line}"))
    }

    /// Runs a command that must succeed, and returns all that it prints.
    fn run(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }
}

#[test]
fn retention_in_m_is_refused_as_ambiguous() {
    let user = User::new();
    fs::write(user.path("work/etcd.toml"), "retain = \"6m\"").unwrap();
    let mut commands = ["--retain 6m", "--config etcd.toml", ""].map(|line| user.machine(line));
    commands[2].env("ETCD_RETAIN", "6m");
    for mut command in commands {
        let mut server = Server::launch(&mut command);
        let error = server.wait_for_log("");
        assert!(error.contains("6MB") && error.contains("180d"), "{error}");
        assert_eq!(server.wait().code(), Some(2));
    }
}

#[test]
fn start_logs_the_retention() {
    let user = User::new();
    for (line, retention, has_warning) in [
        ("", "history beyond a size of 10.0 GiB is deleted", false),
        ("--retain 6M", "history beyond a size of 6.0 MB is deleted", true),
        ("--retain 500m", "history beyond a size of 500.0 MB is deleted", true),
        ("--retain 180d", "history older than 180d is deleted", false),
        ("--retain forever", "all history is kept", false),
    ] {
        let log = Server::start_command(&mut user.machine(line)).startup_log.join("\n");
        assert!(log.contains(&format!("INFO retention: {retention}")), "{log}");
        assert_eq!(log.contains(&format!("WARN {line} is a size")), has_warning, "{log}");
    }
}

#[test]
#[ignore = "slow_machine"]
fn tilde_is_the_home_directory_in_settings_and_commands() {
    let user = User::new();
    user.run("cert init --dir=~/certs");
    user.run("cert machine data --host 127.0.0.1 --dir=~/certs");
    let file =
        "data-dir = \"~/data\"\nbackup-to = \"~/backups\"\nserver-cert = \"~/certs/data.crt\"";
    fs::write(user.path("home/etcd.toml"), file).unwrap();
    let mut command = user.machine("--config=~/etcd.toml --server-key=~/certs/data.key");
    let server = Server::start_command(command.env("ETCD_SERVER_CA_FILE", "~/certs/ca.crt"));
    assert!(user.path("home/data/node.json").exists());
    eventually("the backup is in the home directory", || user.path("home/backups").exists());

    user.run("set /a one -d ~/data");
    let output = user.command("get /a").env("ETCD_DATA_DIR", "~/data").output().unwrap();
    assert!(output.stdout.starts_with(b"one"), "{output:?}");
    assert!(server.stop("-TERM").0.success());
    user.run("backup make ~/once --data-dir=~/data");
    user.run("restore ~/once -d ~/restored");
    assert!(user.run("log show -d ~/restored").contains("/a"));

    let output = user.command("restore ~/once -d ~alice/restored").output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert_eq!(fs::read_dir(user.path("work")).unwrap().count(), 0);
}

#[test]
fn data_in_a_directory_named_tilde_stops_the_start_until_it_is_moved() {
    let user = User::new();
    let server = Server::start_command(&mut user.machine("-d ./~/data"));
    assert_eq!(server.post("/v1/keys/a", &[("value", "one")]).status, 200);
    server.kill();

    let meant = user.path("home/data");
    let remedy = format!("move it to {} while no machine uses it", meant.display());
    for mut command in [user.machine("--data-dir=~/data"), user.command("get /a -d ~/data")] {
        let output = command.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains("./~/data has data") && error.contains(&remedy), "{error}");
    }
    assert!(!meant.exists());

    fs::rename(user.path("work/~/data"), meant).unwrap();
    let _server = Server::start_command(&mut user.machine("--data-dir=~/data"));
    assert_eq!(user.run("get /a -d ~/data"), "one\n");
}
