//! The server process: start, refusal to start, and shutdown.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use etcd_base::util::IS_DEV_BUILD;
use tempfile::TempDir;

use crate::support::{Server, error_line_in, etcd, last_error_line, permanent_refusal, refusal};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn port_in_use_gets_a_one_line_error() {
    let dir = TempDir::new().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let line = last_error_line(&["-d", text(dir.path()), "-c", &port, "-s", "0"]);
    assert_eq!(
        line,
        format!("etcd: cannot listen on 127.0.0.1:{port}: Address already in use (os error 98)")
    );
    let line = last_error_line(&["-d", text(dir.path()), "-c", "0", "-s", &port]);
    assert!(line.starts_with(&format!("etcd: cannot listen on 127.0.0.1:{port}")), "{line}");
}

#[test]
fn directory_in_use_gets_a_one_line_error() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let expected = format!(
        "etcd: {} is in use by another process; stop it, or choose another directory",
        text(dir.path())
    );
    assert_eq!(last_error_line(&["-d", text(dir.path()), "-c", "0", "-s", "0"]), expected);
    assert_eq!(server.get("/health").status, 200);
}

#[test]
fn directory_that_cannot_be_created_gets_a_one_line_error() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "x").unwrap();
    let below = file.join("below");
    let line = last_error_line(&["-d", text(&below), "-c", "0", "-s", "0"]);
    assert_eq!(
        line,
        format!("etcd: cannot create {}: Not a directory (os error 20)", text(&below))
    );
}

#[test]
fn directory_of_a_newer_format_gets_a_one_line_error() {
    let dir = TempDir::new().unwrap();
    Server::start(dir.path()).stop("-TERM");
    let path = dir.path().join("node.json");
    let newer = fs::read_to_string(&path)
        .unwrap()
        .replace("\"format\":2", "\"format\":3,\"color\":\"red\"");
    fs::write(&path, newer).unwrap();
    let line = error_line_in(&permanent_refusal(&["-d", text(dir.path()), "-c", "0", "-s", "0"]));
    let expected = format!(
        "etcd: {}: format 3 is newer than 2, the newest that this program reads",
        text(&path)
    );
    assert_eq!(line, expected);
}

/// While no machine responds, a joining machine logs that and retries. It does not yet belong to a
/// cluster.
#[test]
fn joining_machine_retries_until_a_member_responds() {
    let dir = TempDir::new().unwrap();
    let unreachable = "127.0.0.1:1";
    let mut joining = etcd(&["-d", text(dir.path()), "-c", "0", "-s", "0", "-C", unreachable]);
    let mut joining = joining.spawn().unwrap();
    let stderr = BufReader::new(joining.stderr.take().unwrap());
    let line = stderr
        .lines()
        .map(Result::unwrap)
        .find(|line| line.contains("cannot join the cluster yet"));
    joining.kill().unwrap();
    joining.wait().unwrap();
    let line = line.unwrap();
    assert!(line.contains("retrying: cannot reach 127.0.0.1:1: "), "{line}");
    assert!(!dir.path().join("node.json").exists(), "the machine has no identity yet");
}

/// Wrong usage has an exit status of its own, different from that of faults of the machine.
#[test]
fn invalid_command_line_exits_with_status_2() {
    let dir = TempDir::new().unwrap();
    for (args, expected) in [
        (
            ["-n", "a/b"],
            "invalid value 'a/b' for '--name <NAME>': expected a name that can be one part of a key",
        ),
        (
            ["--election", "100-200"],
            "etcd: --election must start at three times --heartbeat or more, which is 300 ms, not at 100 ms",
        ),
        (["--election", "soon"], "expected a range of milliseconds like 600-1200"),
        (["-a", "0.0.0.0"], "set --advertise-peer and --advertise-client"),
    ] {
        let output = etcd(&["-d", text(dir.path()), args[0], args[1]]).output().unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{args:?}: {printed}");
        assert!(printed.contains(expected), "{args:?}: {printed}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn damaged_log_is_refused_with_its_offset_and_command() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for _ in 0..5 {
        server.post("/v1/keys/a", &[("value", "x")]);
    }
    server.stop("-TERM");
    let segment = dir.path().join("wal/wal-1");
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(6).position(|window| window == b"\"/a\",\"").unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let start = permanent_refusal(&["-c", "0", "-s", "0", "-d", text(dir.path())]);
    for printed in [start, refusal(&["log", "verify", "-d", text(dir.path())])] {
        let line = error_line_in(&printed);
        let expected = format!("etcd: {} is damaged at byte ", text(&segment));
        assert!(line.starts_with(&expected) && line.contains("command #3"), "{line}");
    }
}

#[test]
fn start_logs_version_addresses_and_recovered_state() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let log = server.startup_log.join("\n");
    for part in [
        concat!("etcd ", env!("CARGO_PKG_VERSION"), ": machine"),
        "of cluster",
        "clients: http://127.0.0.1:",
        "data: ",
        "using peer protocol 2",
        "founded a new cluster",
    ] {
        assert!(log.contains(part), "{log}");
    }
    assert_eq!(log.contains("this build is unoptimised"), IS_DEV_BUILD, "{log}");
    server.post("/v1/keys/a", &[("value", "x")]);
    server.kill();
    let log = Server::start(dir.path()).startup_log.join("\n");
    assert!(log.contains("recovered up to index #4 (5 keys and directories)"), "{log}");
}

#[test]
fn start_names_every_port_and_the_page() {
    let dir = TempDir::new().unwrap();
    let more = ["--etcd-port", "0", "-w", "0", "--metrics-address", "127.0.0.1:0"];
    let advertised = ["--advertise-client", "localhost:1"];
    let server =
        Server::start_with(dir.path(), &[&["-c", "0", "-s", "0"][..], &more, &advertised].concat());
    let log = server.startup_log.join("\n");
    let ports = listening_ports(&server);
    assert_eq!(ports.len(), 5, "{ports:?}");
    for port in ports {
        assert!(log.contains(&format!("listening on 127.0.0.1:{port} for ")), "{port}: {log}");
    }
    let page = log.split_once(" for the web page").unwrap().0.rsplit(':').next().unwrap();
    assert!(log.contains(&format!("page: http://localhost:{page}\n")), "{log}");
    assert!(log.contains(&format!("admin socket: {}/admin.sock\n", text(dir.path()))), "{log}");
    for (flag, has_page) in [("--auto-tls", true), ("--no-ui", false)] {
        let dir = TempDir::new().unwrap();
        let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", flag]);
        let page = server.startup_log.iter().find_map(|line| line.split_once(" page: "));
        assert_eq!(page.map(|(_, url)| url), has_page.then_some(&*server.url));
    }
}

/// The TCP ports on which a process listens, according to the kernel.
fn listening_ports(server: &Server) -> BTreeSet<u16> {
    let (files, table) = (server.open_files(), fs::read_to_string("/proc/net/tcp").unwrap());
    let rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
    let own = rows.filter(|row| row[3] == "0A" && files.contains(&format!("socket:[{}]", row[9])));
    own.map(|row| u16::from_str_radix(row[1].split_once(':').unwrap().1, 16).unwrap()).collect()
}

#[test]
fn restart_on_the_same_ports_takes_no_index() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_on_kept_ports(dir.path());
    let (clients, peers) = server.ports();
    server.post("/v1/keys/a", &[("value", "x")]);
    server.stop("-TERM");
    let server = Server::start_with(dir.path(), &["-c", &clients, "-s", &peers]);
    let get = server.get("/v1/keys/a");
    assert_eq!(get.body, "{\"action\":\"GET\",\"key\":\"/a\",\"value\":\"x\",\"index\":3}\n");
    assert_eq!(get.number("x-raft-term"), 2);
}

#[test]
fn signals_stop_the_process_cleanly() {
    for signal in ["-TERM", "-INT"] {
        let (dir, begun) = (TempDir::new().unwrap(), Instant::now());
        let server = Server::start(dir.path());
        // On a slow computer, the start takes long too. The shutdown must not wait unnecessarily.
        let max = Duration::from_secs(5).max(begun.elapsed() * 10);
        server.post("/v1/keys/a", &[("value", "x")]);
        let stopping = Instant::now();
        let (status, lines) = server.stop(signal);
        assert!(status.success(), "{signal}: {status}");
        assert!(stopping.elapsed() < max, "{signal}: the shutdown took {:?}", stopping.elapsed());
        assert!(lines.last().unwrap().contains("the log is complete on disk"), "{lines:?}");
    }
}

#[test]
fn reinitialising_moves_the_previous_data_away() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "x")]);
    server.stop("-TERM");
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-i"]);
    assert_eq!(server.get("/v1/keys/a").status, 404);
    assert_eq!(server.post("/v1/keys/a", &[("value", "y")]).number("x-etcd-index"), 3);
    let mut entries = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let moved = entries.find(|path| path.join("node.json").exists()).unwrap();
    let expected = format!("moved the previous data to {}", moved.display());
    assert!(
        server.startup_log.iter().any(|line| line.ends_with(&expected)),
        "{:?}",
        server.startup_log
    );
    let replayed = etcd(&["log", "replay", "-d", text(&moved)]).output().unwrap();
    assert!(String::from_utf8(replayed.stdout).unwrap().contains(r#"/a = "x""#));
}

#[test]
fn peer_port_serves_the_version() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut reply = ureq::get(format!("{}/version", server.peer_url)).call().unwrap();
    assert_eq!(
        reply.body_mut().read_to_string().unwrap(),
        concat!("etcd ", env!("CARGO_PKG_VERSION"), "\n")
    );
}

#[test]
fn machine_with_a_nearly_full_disk_refuses_only_writes() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_on_kept_ports(dir.path());
    server.post("/v1/keys/a", &[("value", "x")]);
    let ports = server.ports();
    server.stop("-TERM");
    // More than any disk has.
    let reserve = (1_u64 << 60).to_string();
    let args = ["-c", &*ports.0, "-s", &*ports.1, "--disk-reserve", &*reserve];
    let server = Server::start_with(dir.path(), &args);
    let refused = server.post("/v1/keys/a", &[("value", "y")]);
    let line = "disk nearly full: writes are refused until there is room\n";
    assert_eq!((refused.status, &*refused.body), (507, line));
    assert_eq!(server.delete("/v1/keys/a").status, 507);
    assert!(server.get("/v1/keys/a").body.contains(r#""value":"x""#));
    assert!(server.get("/v1/watch/a?index=3").body.contains(r#""value":"x""#));
    let health = server.get("/health");
    assert_eq!(
        (health.status, &*health.body),
        (503, &*crate::support::unhealthy("disk nearly full: writes are refused"))
    );
    assert_eq!(server.get("/health?exclude=NOSPACE&serializable=true").status, 200);
    server.stop("-TERM");
    let server = Server::start(dir.path());
    assert_eq!(server.post("/v1/keys/a", &[("value", "y")]).status, 200);
}

#[test]
fn failed_reinitialisation_keeps_the_previous_data() {
    let dir = TempDir::new().unwrap();
    Server::start(dir.path()).stop("-TERM");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let line = last_error_line(&["-d", text(dir.path()), "-i", "-c", &port, "-s", "0"]);
    assert!(line.contains("cannot listen on"), "{line}");
    assert!(dir.path().join("node.json").exists() && dir.path().join("wal").exists());
}

/// A directory stores only its own name, so the memory for deep keys is linear in their length, not
/// quadratic.
#[test]
#[ignore = "slow_machine"]
fn memory_for_deep_keys_is_linear_in_their_length() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let below = "/0123456789012345678901234567890".repeat(127);
    let before = server.resident_kib();
    for number in 0..500 {
        server.post(&format!("/v1/keys/{number:031}{below}"), &[("value", "x")]);
    }
    // The requests have 2 MiB. The full paths of all directories would take 127 MiB.
    let taken = server.resident_kib() - before;
    assert!(taken < 64 << 10, "{taken} KiB");
}

/// The recovery completes even if its output is closed.
#[test]
fn recovery_completes_although_its_output_is_closed() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "x")]);
    let cluster = server.cluster().to_owned();
    server.stop("-TERM");
    let mut recover = etcd(&["recover", "--force-new-cluster", "-d", text(dir.path())]);
    let mut recover = recover.spawn().unwrap();
    drop(recover.stdout.take());
    let output = recover.wait_with_output().unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && !printed.contains("etcd: "), "{printed}");
    let server = Server::start(dir.path());
    assert_ne!(server.cluster(), cluster);
    assert_eq!(server.get("/v1/keys/a").status, 200);
}
