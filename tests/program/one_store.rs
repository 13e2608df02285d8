//! All commands mean the same store, and so do the commands that they start.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use tempfile::TempDir;

use crate::support::port::kept_port;
use crate::support::users::{ROOT, enable_auth};
use crate::support::{KillOnDrop, Server, etcd, eventually};

/// Commands that can ask a machine at its client port.
const OF_MACHINE: [&str; 12] = [
    "get /name",
    "set /other 1",
    "status",
    "machine list",
    "erase /name",
    "retain",
    "user list",
    "quota list",
    "snapshot saved.db",
    "log history /name",
    "log diff 2",
    "log feed",
];

/// Commands that need the files of a machine.
const OF_FILES: [&str; 9] = [
    "backup make place",
    "log export",
    "log show --json --without-end",
    "log show --without-end",
    "log stats",
    "log replay",
    "log verify",
    "log bisect --exists /name",
    "log fork --at 3 -d forked",
];

/// Further commands of both kinds, which are only run to be refused.
const REFUSED_ONLY: [&str; 6] = [
    "auth enable",
    "log tail",
    "join-token",
    "ca export",
    "ca rotate",
    "recover --force-new-cluster",
];

/// A working directory, and the port that the commands there take for the default one.
struct Home {
    dir: TempDir,
    port: String,
}

impl Home {
    fn new() -> Self {
        Self { dir: TempDir::new().unwrap(), port: kept_port().to_string() }
    }

    fn command(&self, line: &str) -> Command {
        let program = Path::new(env!("CARGO_BIN_EXE_etcd"));
        let folder = program.parent().unwrap().display();
        let mut command = etcd(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(&self.dir).env("ETCD_CLIENT_PORT", &self.port);
        command.env("PATH", format!("{folder}:{}", std::env::var("PATH").unwrap()));
        command
    }

    /// Starts a machine, whose key `/name` holds the name of its directory.
    fn start(&self, dir: &str, flags: &str) -> Server {
        let server = Server::start_command(&mut self.command(&format!("-s 0 -d {dir} {flags}")));
        succeeds(&mut self.command(&format!("set /name {dir} -d {dir}")));
        server
    }

    /// Leaves a stopped machine in the default directory, and returns its cluster.
    fn abandon_default(&self) -> String {
        let server = self.start("default.etcd", "");
        let cluster = server.cluster().to_owned();
        assert!(server.stop("-TERM").0.success());
        cluster
    }
}

fn succeeds(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn assert_refused(command: &mut Command, named: &[&str]) {
    let output = command.output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{command:?}: {error}");
    assert!(named.iter().all(|name| error.contains(name)), "{command:?}: {named:?} in {error}");
}

fn first_line(command: &mut Command) -> String {
    let mut running = KillOnDrop(command.spawn().unwrap());
    BufReader::new(running.0.stdout.take().unwrap()).lines().next().unwrap().unwrap()
}

#[test]
fn default_address_and_directory_of_different_clusters_are_refused() {
    let home = Home::new();
    let old = home.abandon_default();
    let server = home.start("node1", "");
    let named = ["default.etcd", &old, &home.port, server.cluster()];
    let refuse_all = || {
        for line in OF_FILES.iter().chain(&OF_MACHINE).chain(&REFUSED_ONLY) {
            assert_refused(&mut home.command(line), &named);
        }
    };
    refuse_all();
    let _elsewhere = home.start("default.etcd", "-c 0");
    refuse_all();
    assert!(!home.dir.path().join("place").exists());
}

#[test]
fn abandoned_copy_of_the_running_store_is_not_read() {
    let home = Home::new();
    home.abandon_default();
    succeeds(Command::new("cp").args(["-a", "default.etcd", "moved"]).current_dir(&home.dir));
    let _server = home.start("moved", "");
    for line in OF_FILES {
        assert_refused(&mut home.command(line), &["default.etcd", &home.port]);
        let url = format!("127.0.0.1:{}", home.port);
        assert_refused(home.command(line).env("ETCD_CLI_URL", url), &["default.etcd"]);
    }
    assert!(succeeds(&mut home.command("log history /name")).contains("moved"));
}

#[test]
fn variable_for_a_directory_names_the_store_of_all_commands() {
    for variable in ["ETCD_CLI_DATA_DIR", "ETCD_DATA_DIR"] {
        let home = Home::new();
        home.abandon_default();
        let server = home.start("node1", "-c 0");
        let run = |line: &str| succeeds(home.command(line).env(variable, "node1"));
        for line in OF_MACHINE.iter().chain(&OF_FILES) {
            assert!(!run(line).contains("default.etcd"), "{line}");
        }
        assert_eq!(run("get /name"), "node1\n");
        assert!(home.dir.path().join("place").join(server.cluster()).exists());

        // The start of a tail is not visible from outside, so the write is repeated.
        let mut tail = home.command("log tail");
        tail.env(variable, "node1");
        let reader = thread::spawn(move || first_line(&mut tail));
        eventually("the tail prints an event", || {
            server.put("/v1/keys/beat", &[("value", "1")]);
            reader.is_finished()
        });
        assert!(reader.join().unwrap().contains("/beat"));
    }
}

#[test]
fn variable_for_an_address_keeps_commands_from_the_directory_of_another_cluster() {
    let home = Home::new();
    let old = home.abandon_default();
    let server = home.start("node1", "-c 0");
    let url = server.url.clone();
    let command = |line: &str| {
        let mut command = home.command(line);
        command.env("ETCD_CLI_URL", &url);
        command
    };
    for line in OF_MACHINE {
        assert!(!succeeds(&mut command(line)).contains("default.etcd"), "{line}");
    }
    let named = ["default.etcd", &old, &url, server.cluster()];
    for line in OF_FILES {
        assert_refused(&mut command(line), &named);
        assert_refused(command(line).env("ETCD_CLI_DATA_DIR", "default.etcd"), &named);
        succeeds(command(line).env("ETCD_DATA_DIR", "node1"));
    }

    // Only a directory that is named for the commands needs no confirmation.
    server.kill();
    assert_refused(&mut command("log export"), &["default.etcd", &url]);
    assert!(succeeds(command("log export").env("ETCD_CLI_DATA_DIR", "node1")).contains("node1"));
}

#[test]
fn without_a_default_directory_commands_mean_the_default_address() {
    let home = Home::new();
    let server = home.start("node1", "");
    for line in OF_MACHINE {
        succeeds(&mut home.command(line));
    }
    for line in OF_FILES {
        assert_refused(&mut home.command(line), &[&home.port, server.cluster(), "-d"]);
    }
}

#[test]
fn default_directory_is_used_if_the_default_address_agrees_or_is_closed() {
    let home = Home::new();
    let server = home.start("default.etcd", "");
    for line in OF_MACHINE.iter().chain(&OF_FILES) {
        succeeds(&mut home.command(line));
    }
    enable_auth(&server);
    assert!(succeeds(&mut home.command("user list")).contains("root"));
    server.kill();
    assert!(succeeds(&mut home.command("log export")).contains("default.etcd"));
}

#[test]
fn stopped_default_directory_is_refused_beside_a_machine_with_tls() {
    let home = Home::new();
    let old = home.abandon_default();
    let server = home.start("node1", "--auto-tls");
    assert_refused(&mut home.command("backup make place"), &["default.etcd", &home.port]);
    let mut trusting = home.command("backup make place");
    trusting.env("ETCD_CLI_CA_FILE", "node1/tls/ca.crt");
    assert_refused(&mut trusting, &[&old, server.cluster()]);

    server.kill();
    let _server = home.start("default.etcd", "--auto-tls");
    succeeds(&mut home.command("backup make place"));
}

/// The ways to start the script `child`, each with a place for the flags of the connection.
const STARTERS: [&str; 4] = [
    "lock /lock FLAGS -- sh child",
    "register /service up FLAGS -- sh child",
    "watch /name FLAGS --sync sh child",
    "watch /name FLAGS --exec sh child",
];

#[test]
fn started_command_means_the_store_of_its_parent() {
    let home = Home::new();
    let other = home.start("other", "");
    let server = home.start("node1", "-c 0 --auto-tls");
    fs::write(home.dir.path().join("password"), ROOT).unwrap();
    for line in ["user add root --new-password-file password", "auth enable"] {
        succeeds(&mut home.command(&format!("{line} -d node1")));
    }
    fs::write(home.dir.path().join("child"), "cd / && etcd get /name 2>&1").unwrap();

    let files = "--ca-file node1/tls/ca.crt --user root --password-file password";
    for flags in ["-d node1".to_owned(), format!("-u {} {files}", server.url)] {
        for starter in STARTERS {
            let mut command = home.command(&starter.replace("FLAGS", &flags));
            command.env("ETCD_CLI_URL", &other.url).env("ETCD_CLI_TOKEN_FILE", "missing");
            assert_eq!(first_line(&mut command), "node1", "{starter}: {flags}");
        }

        let mut register = home.command(&format!("register /ready up {flags}"));
        register.args(["--ready", "sh child > checked", "--", "sh", "-c"]);
        succeeds(register.arg("until test -s checked; do sleep 0.01; done"));
        let checked = home.dir.path().join("checked");
        assert_eq!(fs::read_to_string(&checked).unwrap(), "node1\n");
        fs::remove_file(checked).unwrap();
    }
}

#[test]
fn started_command_gets_no_password() {
    let home = Home::new();
    let server = home.start("node1", "");
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    assert_eq!(root.ask("PUT", "/v1/auth/users/root", &[("password", "hidden")]).status, 200);
    let login = "root:hidden";
    fs::write(home.dir.path().join("child"), "echo $(env | grep -e ^ETCD_CLI_ -e hidden)").unwrap();

    for starter in STARTERS {
        let mut by_flag = home.command(&starter.replace("FLAGS", &format!("--user {login}")));
        let mut by_variable = home.command(&starter.replace("FLAGS", ""));
        by_variable.env("ETCD_CLI_USER", login);
        let flags = format!("--etcdctl-env -u 127.0.0.1:{}", home.port);
        let mut as_etcdctl = home.command(&starter.replace("FLAGS", &flags));
        as_etcdctl.env("ETCDCTL_USER", "root").env("ETCDCTL_PASSWORD", "hidden");
        for command in [&mut by_flag, &mut by_variable, &mut as_etcdctl] {
            assert_eq!(first_line(command), format!("ETCD_CLI_URL=127.0.0.1:{}", home.port));
        }
    }
}
