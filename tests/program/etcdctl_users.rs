//! The commands as a user of etcdctl types them: its flags, its variables, prefixes and grants.

use std::io::{BufRead as _, BufReader};

use serde_json::Value;
use tempfile::TempDir;

use super::exact_keys::{noted, put, quiet, run, run_with};
use crate::support::certs::{Ca, CertSpec};
use crate::support::port::kept_port;
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{KillOnDrop, Server, etcd};

/// A machine with `session:1` = `a` at revision 2, `session:2` = `b` at 3, and two other keys up to 5.
fn start() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for (key, value) in [("session:1", "a"), ("session:2", "b"), ("session", "c"), ("/s:1", "d")] {
        put(&server, key, value);
    }
    (dir, server)
}

/// Starts a command that does not end. The function returns its next line.
fn follow(server: &Server, line: &str) -> (KillOnDrop, impl FnMut() -> String + use<>) {
    let mut command = etcd(&["--endpoints", &server.url]);
    let mut process = KillOnDrop(command.args(line.split(' ')).spawn().unwrap());
    let mut lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
    (process, move || lines.next().unwrap().unwrap())
}

#[test]
fn prefix_and_revision_select_keys() {
    let (_dir, server) = start();
    for (line, expected) in [
        ("get session: --prefix", "session:1\na\nsession:2\nb\n"),
        ("get session: --prefix --rev 2", "session:1\na\n"),
        ("get session:2 --exact --rev=0", "b\n"),
        ("get none --prefix", ""),
        ("list session --prefix", "session\nsession:1\nsession:2\n"),
        ("list --prefix --rev 3", "session:1\nsession:2\n"),
        ("diff session: --prefix --rev 2", "+ session:2 = \"b\"\n"),
    ] {
        assert_eq!(quiet(run(&server, line)), expected, "{line}");
    }
    let history = quiet(run(&server, "history session: --prefix --rev 3 --json"));
    assert!(history.lines().count() == 1 && history.contains("session:2"), "{history}");
    assert_eq!(noted(run(&server, "get s: --prefix"), 0, "some begin with /s:"), "");
    noted(run(&server, "get session --rev 2 --at 3"), 2, "cannot be used with");
}

#[test]
fn unknown_command_is_named_instead_of_the_flag_before_it() {
    for (command, unknown) in [("frob health", "frob"), ("member frob", "frob")] {
        let ran = run_with(&format!("--endpoints 127.0.0.1:1 {command}"), &[]);
        noted(ran, 2, &format!("unrecognized subcommand '{unknown}'"));
    }
}

#[test]
fn watch_follows_a_prefix_from_a_past_or_a_future_revision() {
    let (_dir, server) = start();
    let (_past, mut from_past) = follow(&server, "watch session: --prefix --rev 3");
    let (_future, mut from_future) = follow(&server, "watch session: --prefix --rev 8");
    let (_exec, mut executed) =
        follow(&server, "watch session:2 --prefix --exec printenv ETCD_WATCH_KEY");
    assert!(from_past().contains("session:2"));
    assert_eq!(executed(), "session:2");
    for key in ["other", "session:20", "session:21"] {
        put(&server, key, "e");
    }
    assert!(from_past().contains("session:20"));
    assert!(from_future().contains("session:21"));
    assert_eq!(executed(), "session:20");
}

#[test]
fn deleting_a_prefix_names_the_disabled_gateway() {
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "--enable-grpc-gateway=false"];
    let server = Server::start_with(dir.path(), &args);
    noted(run(&server, "del session: --prefix"), 1, "needs the JSON gateway");
}

#[test]
fn prefix_is_deleted_by_one_command_unless_it_is_empty() {
    let (_dir, server) = start();
    noted(run_with("del --prefix", &["", "-u", &server.url]), 2, "the prefix is empty");
    assert_eq!(quiet(run(&server, "del session: --prefix")), "");
    assert_eq!(quiet(run(&server, "list -r")), "/s:1\nsession\n");
    let history = quiet(run(&server, "history --rev 6 --json"));
    let index = |line: &str| serde_json::from_str::<Value>(line).unwrap()["index"].as_u64();
    assert_eq!(history.lines().map(index).collect::<Vec<_>>(), [Some(7); 2]);
    assert_eq!(quiet(run(&server, "del session: --prefix")), "");
}

#[test]
fn user_with_a_grant_on_a_prefix_reads_its_directory() {
    let (_dir, server) = start();
    put(&server, "/shop", "hidden");
    put(&server, "/shop/a", "shown");
    enable_auth(&server);
    let grant = [("right", "readwrite"), ("range", "/shop/,/shop0")];
    let root = server.client_as("root", ROOT);
    assert_eq!(root.ask("PUT", "/v1/auth/roles/dev/grants", &grant).status, 200);
    let login = format!("alice:{ALICE}");
    let alice = |line: &str| run_with(line, &["-u", &server.url, "--user", &login]);
    for line in ["list /shop/ -v", "get /shop/ --prefix", "history /shop/", "diff /shop/ --from 1"]
    {
        let out = quiet(alice(line));
        assert!(out.contains("shown") && !out.contains("hidden"), "{line}: {out}");
    }
    let mut watch = etcd(&["watch", "/shop/", "--from", "1", "-u", &server.url, "--user", &login]);
    let mut watch = KillOnDrop(watch.spawn().unwrap());
    let first = BufReader::new(watch.0.stdout.take().unwrap()).lines().next();
    assert!(first.unwrap().unwrap().contains("shown"));
    noted(alice("del /shop --prefix"), 1, "permission denied");
    quiet(alice("del /shop/ --prefix"));
    assert_eq!(quiet(alice("list /shop/")), "");
}

#[test]
fn flags_and_variables_of_etcdctl_connect_with_tls() {
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let machine = ca.sign("machine", &CertSpec::default());
    let client = ca.sign("client", &CertSpec { name: "client", ..CertSpec::default() });
    let mut start = etcd(&["-c", "0", "-s", "0", "-d"]);
    start.arg(dir.path()).arg("--client-ca-file").arg(ca.file());
    start.arg("--client-cert").arg(&machine.cert).arg("--client-key").arg(&machine.key);
    let server = Server::start_command(&mut start);
    let address = server.url.trim_start_matches("https://");
    let mut set = etcd(&["--endpoints", address]);
    set.arg("--cacert").arg(ca.file()).args(["put", "/k", "v"]);
    let output = set.arg("--cert").arg(&client.cert).arg("--key").arg(&client.key).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    // No machine listens at the default address, or runs in the default directory.
    let (closed, empty) = (kept_port().to_string(), TempDir::new().unwrap());
    let with_variables = |args: &[&str]| {
        let mut command = etcd(args);
        command.current_dir(&empty).env("ETCD_CLIENT_PORT", &closed);
        command.env("ETCDCTL_ENDPOINTS", address).env("ETCDCTL_CACERT", ca.file());
        command.env("ETCDCTL_CERT", &client.cert).env("ETCDCTL_KEY", &client.key);
        let output = command.output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), printed)
    };
    assert_eq!(with_variables(&["get", "/k", "--etcdctl-env"]), (0, "v\n".to_owned()));
    let chosen = format!("127.0.0.1:{closed}");
    for (args, expected) in [
        (&["get", "/k"][..], (6, true)),
        (&["user", "list"], (1, true)),
        (&["machine", "list"], (1, true)),
        (&["history", "/k"], (6, true)),
        (&["watch", "/k"], (6, true)),
        (&["status"], (6, true)),
        (&["get", "/k", "-u", &chosen], (6, false)),
    ] {
        let (status, printed) = with_variables(args);
        assert_eq!((status, printed.contains("add --etcdctl-env")), expected, "{printed}");
    }
}
