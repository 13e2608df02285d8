//! The connection of the commands, from variables and from flags.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Command;

use tempfile::TempDir;

use crate::support::certs::{Ca, CertSpec};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{KillOnDrop, Server, etcd};

/// Returns the status of a command, and all that it prints.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

fn command(line: &str) -> Command {
    etcd(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn variables_configure_all_commands() {
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let machine = ca.sign("machine", &CertSpec::default());
    let client = ca.sign("client", &CertSpec { name: "client", ..CertSpec::default() });
    let mut start = command("-c 0 -s 0 -d data");
    start.current_dir(&dir).arg("--client-ca-file").arg(ca.file());
    start.arg("--client-cert").arg(&machine.cert).arg("--client-key").arg(&machine.key);
    let server = Server::start_command(&mut start);
    fs::write(dir.path().join("password"), ROOT).unwrap();
    fs::write(dir.path().join("keys.tsv"), "/imported\t1\n").unwrap();
    for line in ["user add root --new-password-file password -d data", "auth enable -d data"] {
        assert_eq!(run(command(line).current_dir(&dir)).0, 0, "{line}");
    }
    let configured = |line: &str| {
        let mut command = command(line);
        command.current_dir(&dir).env("ETCD_CLI_URL", &server.url);
        command.env("ETCD_CLI_CA_FILE", ca.file()).env("ETCD_CLI_CERT_FILE", &client.cert);
        command.env("ETCD_CLI_KEY_FILE", &client.key).env("ETCD_CLI_USER", "root");
        command.env("ETCD_CLI_PASSWORD_FILE", "password");
        command
    };
    for (line, expected) in [
        ("set /a first", ""),
        ("get /a", "first"),
        ("history /a --by root", "first"),
        ("log history /a", "first"),
        ("log show --key /a", "first"),
        ("import keys.tsv", "imported 1 key"),
        ("lock /lock -- echo held", "held"),
        ("register /service x -- echo runs", "runs"),
        ("bench put --duration 100ms --connections 1", "put: 1 connection"),
        ("status", "healthy"),
        ("machine list", "leader"),
        ("user list", "root"),
        ("quota list", ""),
    ] {
        let (status, printed) = run(&mut configured(line));
        assert!(status == 0 && printed.contains(expected), "{line}: {printed}");
    }
    let mut watch = KillOnDrop(configured("watch /a --from 1").spawn().unwrap());
    let event = BufReader::new(watch.0.stdout.take().unwrap()).lines().next();
    assert!(event.unwrap().unwrap().contains("first"));
    // Only the owner of the directory may make a backup.
    let (status, printed) = run(configured("backup make copy").env("ETCD_CLI_DATA_DIR", "data"));
    assert!(status == 0 && dir.path().join("copy").exists(), "{printed}");
}

/// It looks like a variable that Kubernetes sets for a service, which other names must not be taken for.
#[test]
fn url_of_another_scheme_is_not_replaced_by_the_default() {
    let dir = TempDir::new().unwrap();
    let _server = Server::start(dir.path());
    let mut list = command("list");
    list.env("ETCD_DATA_DIR", dir.path()).env("ETCD_CLI_URL", "tcp://127.0.0.1:1");
    let (status, printed) = run(&mut list);
    assert_ne!(status, 0, "{printed}");
}

#[test]
fn flags_win_over_variables() {
    let dir = TempDir::new().unwrap();
    let [one, two] = ["one", "two"].map(|name| {
        let server = Server::start(&dir.path().join(name));
        server.put("/v1/keys/name", &[("value", name)]);
        server
    });
    enable_auth(&two);
    let get = |args: &[&str]| {
        let mut command = command("get /name");
        command.current_dir(&dir).args(args).env("ETCD_CLI_URL", &two.url);
        run(command.env("ETCD_DATA_DIR", "one").env("ETCD_CLI_USER", format!("root:{ROOT}")))
    };
    assert_eq!(get(&[]), (0, "two\n".to_owned()));
    assert_eq!(get(&["-d", "one"]), (0, "one\n".to_owned()));
    assert_eq!(get(&["--user", &format!("alice:{ALICE}")]).0, 1);
    let mut other = etcd(&["get", "/name", "-u", &one.url]);
    assert_eq!(run(other.env("ETCD_CLI_URL", &two.url)), (0, "one\n".to_owned()));
}

#[test]
fn password_may_follow_the_user_and_is_never_printed() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    assert_eq!(root.ask("PUT", "/v1/auth/users/alice", &[("password", "hidden:2")]).status, 200);
    let url = &server.url;
    assert_eq!(run(&mut command(&format!("set /app/a 1 -u {url} --user alice:hidden:2"))).0, 0);
    let in_url = url.replace("://", "://alice:hidden@");
    for (line, expected) in [
        (format!("get /app/a -u {url}"), 1),
        (format!("get /app/a -u {url} --user alice:hidden"), 1),
        (format!("get /app/a -u {url} --user alice:hidden --token-file t"), 2),
        (format!("get /app/a -u {url} --colour"), 2),
        (format!("get /app/a -u {in_url}"), 2),
        ("get /app/a -u 127.0.0.1:hidden".to_owned(), 2),
        ("get --help".to_owned(), 0),
        ("get -h".to_owned(), 0),
    ] {
        let mut command = command(&line);
        command.env("ETCD_CLI_USER", "alice:hidden").env("ETCD_CLI_PASSWORD", "hidden");
        let (status, printed) = run(&mut command);
        assert!(status == expected && !printed.contains("hidden"), "{line}: {printed}");
    }
}

#[test]
fn machine_ignores_the_variables_and_commands_name_unknown_ones() {
    let dir = TempDir::new().unwrap();
    let mut start = command("-c 0 -s 0 -d data");
    start.current_dir(&dir).env("ETCD_CLI_CA_FILE", "missing").env("ETCD_CLI_DATA_DIR", "other");
    let server = Server::start_command(&mut start);
    assert!(!server.startup_log.join("\n").contains("ETCD_CLI"), "{:?}", server.startup_log);
    let mut list = etcd(&["list", "-u", &server.url]);
    // Kubernetes sets the second one for a service named etcd-cli.
    let (status, printed) = run(list.env("ETCD_CLI_ULR", "x").env("ETCD_CLI_SERVICE_HOST", "x"));
    assert!(status == 0 && printed.lines().count() == 1, "{printed}");
    assert!(printed.contains("unknown environment variable ETCD_CLI_ULR"), "{printed}");
}
