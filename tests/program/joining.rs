//! A machine that is starting: its responses while it waits for its cluster, and tools that wait
//! for it.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use tempfile::TempDir;

use crate::support::certs::{Ca, CertSpec};
use crate::support::port::kept_port;
use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, refusal};

/// Starts a machine that joins through an address, and returns once it waits for that address.
fn join(command: &mut Command, through: &str) -> Server {
    let mut server = Server::launch(command.args(["-c", "0", "-s", "0", "-C", through]));
    let printed = server.wait_for_log("liveness check: ");
    let (_, url) = printed.split_once("liveness check: ").unwrap();
    url.strip_suffix("/livez").unwrap().clone_into(&mut server.url);
    server
}

/// Returns an address at which nothing listens.
fn free_address() -> String {
    format!("127.0.0.1:{}", kept_port())
}

#[test]
#[ignore = "slow_machine"]
fn joining_machine_responds_to_health_checks() {
    let dir = TempDir::new().unwrap();
    let (notify, founder) = (dir.path().join("notify"), free_address());
    let socket = UnixDatagram::bind(&notify).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut command = etcd(&["--metrics-address", "127.0.0.1:0", "-d"]);
    let mut server =
        join(command.arg(dir.path().join("two")).env("NOTIFY_SOCKET", &notify), &founder);
    assert_eq!((server.get("/livez").status, &*server.get("/livez").body), (200, "ok\n"));
    assert_eq!(server.get("/version").status, 200);
    let why = "this machine is joining: its cluster has not accepted it yet";
    for path in ["/readyz", "/health", "/v1/keys/a", "/v1/watch/a", "/v1/machines"] {
        let reply = server.get(path);
        assert_eq!(reply.status, 503, "{path}");
        assert!(reply.body.contains(why), "{path}: {}", reply.body);
        assert!(path == "/readyz" || reply.number("retry-after") > 0, "{path}");
    }
    let refused = server.post("/v1/keys/a", &[("value", "x")]);
    assert_eq!((refused.status, refused.body), (503, format!("{why}\n")));
    assert!(server.get("/metrics").body.contains("\netcd_server_has_leader 0\n"));
    let logged = server.startup_log.iter().find_map(|line| line.split_once("monitoring: "));
    let monitoring = logged.unwrap().1.to_owned();
    for (path, status) in
        [("/livez", 200), ("/metrics", 200), ("/readyz", 503), ("/v1/keys/a", 404)]
    {
        let reply = agent(WAIT_TIMEOUT).get(format!("{monitoring}{path}")).call().unwrap();
        assert_eq!(reply.status().as_u16(), status, "{path}");
    }
    for tool in [["machine", "list", "-u"], ["log", "show", "--url"]] {
        let printed = refusal(&[&tool[..], &[&server.url]].concat());
        assert!(printed.contains(why), "{printed}");
    }
    let mut message = [0; 100];
    let length = socket.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"STATUS=waiting for a cluster to join\n");
    // The cluster to join starts.
    let port = founder.rsplit(':').next().unwrap();
    let _founder = Server::start_with(&dir.path().join("one"), &["-c", "0", "-s", port]);
    server.wait_until_ready();
    assert_eq!(server.post("/v1/keys/a", &[("value", "x")]).status, 200);
    assert_eq!(server.get("/readyz").status, 200);
    let reply = agent(WAIT_TIMEOUT).get(format!("{monitoring}/readyz")).call().unwrap();
    assert_eq!(reply.status().as_u16(), 200);
}

#[test]
fn joining_machine_uses_tls_and_stops_at_once() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let mut command = etcd(&["-d"]);
    command.arg(dir.path()).arg("--client-cert").arg(&own.cert).arg("--client-key").arg(&own.key);
    let mut server = join(&mut command, &free_address());
    server.trust = Some(ca.trust(None));
    assert!(server.url.starts_with("https://"), "{}", server.url);
    assert_eq!(server.get("/livez").status, 200);
    server.signal("-HUP");
    server.wait_for_log("received SIGHUP");
    let begun = Instant::now();
    let (status, printed) = server.stop("-TERM");
    assert!(status.success() && begun.elapsed().as_secs() < 5, "{status}: {printed:?}");
}

/// Runs a tool with the data directory of a machine.
fn ask(dir: &Path, line: &[&str]) -> (bool, String) {
    let output = etcd(line).arg("-d").arg(dir).output().unwrap();
    let text = if output.status.success() { output.stdout } else { output.stderr };
    (output.status.success(), String::from_utf8(text).unwrap())
}

/// As in a script: `etcd … -d node1 & token=$(etcd join-token -d node1)`.
#[test]
fn tools_wait_for_a_starting_machine() {
    let dir = TempDir::new().unwrap();
    let start = |dir: &Path| {
        Server::launch(etcd(&["--peer-auto-tls", "-c", "0", "-s", "0", "-d"]).arg(dir))
    };
    for (number, line) in [
        &["join-token"][..],
        &["user", "list"],
        &["machine", "list"],
        &["quota", "set", "1GiB"],
        &["backup", "make", dir.path().join("kept").to_str().unwrap()],
    ]
    .into_iter()
    .enumerate()
    {
        let data = dir.path().join(format!("not/yet/there{number}"));
        let _server = start(&data);
        let (is_done, text) = ask(&data, line);
        assert!(is_done && !text.is_empty(), "{line:?}: {text}");
    }
    // The same for an existing directory.
    let data = dir.path().join("not/yet/there0");
    let _server = start(&data);
    let (is_done, token) = ask(&data, &["join-token"]);
    assert!(is_done && token.len() > 40, "{token}");
}

#[test]
#[ignore = "slow_machine"]
fn tools_report_that_no_machine_runs() {
    let dir = TempDir::new().unwrap();
    Server::start(dir.path()).stop("-TERM");
    for (dir, remedy) in [
        (dir.path().to_owned(), "start it as before, by its service or with all its flags"),
        (
            dir.path().join("mistyped"),
            "it has no data: check the path; if it was deleted under a running machine, do not stop that one, and ask it with -u",
        ),
    ] {
        let (is_done, text) = ask(&dir, &["join-token"]);
        let shown = dir.display();
        let expected = format!("etcd: no machine runs in {shown}; {remedy}\n");
        assert_eq!((is_done, text), (false, expected));
    }
}
