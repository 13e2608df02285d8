//! Mistaken starts: their errors and warnings, and that they leave nothing behind.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use tempfile::TempDir;

use crate::support::{Server, etcd, eventually, permanent_refusal, refusal};

const ANY_PORTS: [&str; 4] = ["-c", "0", "-s", "0"];

fn permanently_refused(dir: &Path, args: &[&str]) -> String {
    permanent_refusal(&[&ANY_PORTS, args, &["-d", dir.to_str().unwrap()]].concat())
}

fn host(url: &str) -> &str {
    url.trim_start_matches("http://")
}

/// The names in a directory.
fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn machine_name_of_a_directory_cannot_change() {
    let dir = TempDir::new().unwrap();
    let named = |name| [&ANY_PORTS[..], &["-n", name]].concat();
    Server::start_with(dir.path(), &named("one")).stop("-TERM");
    let text = permanently_refused(dir.path(), &["-n", "two"]);
    assert!(text.contains("belongs to machine one, not to two"), "{text}");
    assert!(text.contains("omit -n, choose another directory, or start anew with -i"), "{text}");
    // The same name, or none, is accepted.
    Server::start_with(dir.path(), &named("one")).stop("-TERM");
    let server = Server::start(dir.path());
    assert!(server.startup_log[0].contains("machine one ("), "{:?}", server.startup_log);
}

#[test]
fn refused_start_leaves_nothing_behind() {
    let dir = TempDir::new().unwrap();
    let other = TempDir::new().unwrap();
    let server = Server::start(other.path());
    let (client_port, peer_port) = server.ports();
    let empty = dir.path().join("empty");
    fs::create_dir(&empty).unwrap();
    let refused: [&[&str]; 3] = [
        &["-s", &peer_port],
        &["-C", host(&server.url)],
        &["-C", host(&server.peer_url), "-s", &client_port],
    ];
    for args in refused {
        let args: Vec<_> = args.iter().copied().chain(["-d"]).collect();
        let names_port = args.contains(&"-s");
        let ports: &[&str] = if names_port { &["-c", "0"] } else { &ANY_PORTS };
        for into in [empty.clone(), dir.path().join("not/yet/there")] {
            let args = [ports, &args, &[into.to_str().unwrap()]].concat();
            // A port may become free, so that a later start can succeed.
            let text = if names_port { refusal(&args) } else { permanent_refusal(&args) };
            assert!(text.contains("cannot "), "{text}");
        }
        assert_eq!(names(dir.path()), ["empty"], "{args:?}");
        assert_eq!(names(&empty), [""; 0], "{args:?}");
    }
}

#[test]
fn refused_reinitialisation_restores_the_previous_data() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "x")]);
    server.stop("-TERM");
    let before = names(dir.path());
    let other = TempDir::new().unwrap();
    let client_port = Server::start(other.path());
    let text = permanently_refused(dir.path(), &["-i", "-C", host(&client_port.url)]);
    assert!(text.contains("cannot join"), "{text}");
    assert_eq!(names(dir.path()), before);
    assert_eq!(Server::start(dir.path()).get("/v1/keys/a").status, 200);
}

#[test]
fn mixed_up_client_and_peer_ports_are_named() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let new = TempDir::new().unwrap();
    let (clients, peers) = (host(&server.url), host(&server.peer_url));
    let text = permanently_refused(new.path(), &["-C", clients]);
    let expected = format!(
        "etcd: cannot join: {clients} is a client port; -C requires the peer port, 7001 by default\n"
    );
    assert!(text.ends_with(&expected), "{text}");
    let text = refusal(&["machine", "list", "-u", peers]);
    let expected =
        format!("etcd: {peers} is a peer port; -u requires the client port, 4001 by default\n");
    assert_eq!(text, expected);
    let text = refusal(&["machine", "remove", "x", "-u", &server.peer_url]);
    assert!(text.contains("is a peer port"), "{text}");
}

/// A directory stays in its cluster, whatever `-C` says, but the machine logs a warning.
#[test]
fn ignored_addresses_of_another_cluster_are_logged() {
    let (dir, other) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let others = Server::start(other.path());
    Server::start(dir.path()).stop("-TERM");
    let through = format!("{},{}", host(&others.url), host(&others.peer_url));
    let server = Server::start_with(dir.path(), &[&ANY_PORTS[..], &["-C", &through]].concat());
    let (mine, theirs) = (server.cluster(), others.cluster());
    assert_ne!(mine, theirs);
    let mut logged = server.startup_log.clone();
    let expected = [
        format!("ignoring -C {}: it is a client port", host(&others.url)),
        format!(
            "ignoring -C {}: it belongs to cluster {theirs}, and this directory to cluster {mine}",
            host(&others.peer_url)
        ),
    ];
    eventually("both addresses are logged", || {
        logged.extend(server.new_log_lines());
        expected.iter().all(|sought| logged.iter().any(|line| line.contains(sought)))
    });
    assert_eq!(server.post("/v1/keys/a", &[("value", "x")]).status, 200);
}

/// A restart with the same arguments logs no warning about `-C`.
#[test]
fn restart_with_the_same_arguments_logs_no_warning() {
    let dir = TempDir::new().unwrap();
    let first = Server::start(&dir.path().join("one"));
    let through = [&ANY_PORTS[..], &["-C", host(&first.peer_url), "-n", "two"]].concat();
    let joined = Server::start_with(&dir.path().join("two"), &through);
    joined.post("/v1/keys/a", &[("value", "x")]);
    joined.stop("-TERM");
    let again = Server::start_with(&dir.path().join("two"), &through);
    for _ in 0..100 {
        assert_eq!(again.post("/v1/keys/a", &[("value", "x")]).status, 200);
    }
    let logged: Vec<_> = again.startup_log.iter().cloned().chain(again.new_log_lines()).collect();
    assert!(!logged.iter().any(|line| line.contains("-C ")), "{logged:#?}");
}

/// An error about damage is followed by a line of advice.
#[test]
fn damage_error_is_followed_by_advice() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "x")]);
    server.stop("-TERM");
    let damage = |name: &str, offset: usize| {
        let path = dir.path().join(name);
        let good = fs::read(&path).unwrap();
        let mut bad = good.clone();
        bad[offset] ^= 1;
        fs::write(&path, bad).unwrap();
        let text = permanently_refused(dir.path(), &[]);
        fs::write(&path, good).unwrap();
        text
    };
    for (file, offset, advice) in [
        ("wal/wal-1", 50, "in a cluster, remove this machine (etcd machine remove NAME -d DIR"),
        ("node.json", 0, "restore "),
    ] {
        let text = damage(file, offset);
        let (error, what_to_do) = text.trim_end().rsplit_once('\n').unwrap();
        assert!(error.lines().last().unwrap().contains(file), "{text}");
        assert!(what_to_do.starts_with(&format!("etcd: what to do: {advice}")), "{text}");
    }
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let text = refusal(&["-c", &port, "-s", "0", "-d", dir.path().to_str().unwrap()]);
    assert!(!text.contains("what to do"), "{text}");
}

/// A machine name may contain any character except `/`. Control characters are escaped in the
/// output.
#[test]
fn control_characters_in_a_machine_name_are_escaped() {
    let dir = TempDir::new().unwrap();
    let name = "a\n2026-01-01T00:00:00Z  INFO all is well\u{1b}[31m\u{9b}1A\u{202e}";
    let server = Server::start_with(dir.path(), &[&ANY_PORTS[..], &["-n", name]].concat());
    let shown = r"a\n2026-01-01T00:00:00Z  INFO all is well\u{1b}[31m\u{9b}1A\u{202e}";
    assert!(
        server.startup_log[0].contains(&format!("machine {shown} (")),
        "{:?}",
        server.startup_log
    );
    let listed = etcd(&["machine", "list", "-u", &server.url]).output().unwrap();
    let table = String::from_utf8(listed.stdout).unwrap();
    assert!(table.contains(shown) && table.lines().count() == 2, "{table:?}");
    assert_eq!(server.post("/v1/keys/a", &[("value", "x")]).status, 200);
    server.stop("-TERM");
    let text = permanently_refused(dir.path(), &["-n", "b\u{1b}c"]);
    assert!(text.contains(shown) && text.contains(r"not to b\u{1b}c"), "{text:?}");
}

/// An address that the log would refuse is an error of the command line.
#[test]
fn invalid_advertised_address_is_refused() {
    let dir = TempDir::new().unwrap();
    let machine = dir.path().join("one");
    let mut command =
        etcd(&[&ANY_PORTS[..], &["-n", "one", "--advertise-peer", "a&b:7001"]].concat());
    let output = command.arg("-d").arg(&machine).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains(r#""a&b" is not a host name or address"#), "{text}");
    assert!(!machine.exists());
}
