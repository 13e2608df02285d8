//! The command lines, variables and files of etcd 3 start this program, or name what it cannot do.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Command;

use tempfile::TempDir;

use crate::support::port::kept_port;
use crate::support::{Server, WAIT_TIMEOUT, etcd, eventually};

/// The line for which scripts wait.
pub(crate) const READY: &str = "ready to serve client requests";

/// The flags of etcd 3.7 for members, security and files that this program does not have.
const REFUSED: &str = "\
    discovery-endpoints discovery-token discovery-srv client-cert-allowed-hostname peer-client-cert-file \
    peer-client-key-file wal-dir";

/// Returns a command that runs in a directory, with arguments that are separated by spaces.
pub(crate) fn command(dir: &TempDir, line: &str) -> Command {
    let mut command = etcd(&line.split_whitespace().collect::<Vec<_>>());
    command.current_dir(dir.path());
    command
}

/// Returns a command that starts a machine in a directory.
fn machine(dir: &TempDir) -> Command {
    command(dir, "-c 0 -s 0")
}

/// Starts machines together, and waits until they serve clients.
pub(crate) fn start_all<const N: usize>(commands: [Command; N]) -> [Server; N] {
    let mut servers = commands.map(|mut command| Server::launch(&mut command));
    for server in &mut servers {
        server.wait_for_log(READY);
    }
    servers
}

/// Returns the error of a start that must fail with a status, and write no data.
fn failure(dir: &TempDir, command: &mut Command, status: i32) -> String {
    let mut server = Server::launch(command);
    let line = server.wait_for_log("etcd: ");
    assert_eq!(server.wait().code(), Some(status), "{line}");
    assert!(!dir.path().join("default.etcd/node.json").exists());
    line
}

fn assert_replicates(from: &Server, to: &Server) {
    assert_eq!(from.put("/v1/keys/a", &[("value", "one")]).status, 200);
    assert!(to.get("/v1/keys/a").body.contains("one"));
}

/// Returns the address of each port for clients, in the order of the flag.
pub(crate) fn client_addresses(server: &Server) -> Vec<String> {
    let listening = server.startup_log.iter().filter_map(|it| it.split_once("listening on "));
    let clients = listening.filter_map(|(_, rest)| rest.split_once(" for clients"));
    clients.map(|(address, _)| address.to_owned()).collect()
}

/// As in etcd's Procfile, except that each member has the list in another order.
#[test]
fn members_with_flags_form_one_cluster() {
    let dir = TempDir::new().unwrap();
    let peers = [(); 3].map(|()| format!("http://127.0.0.1:{}", kept_port()));
    let servers = start_all([0, 1, 2].map(|me| {
        let list = [0, 1, 2].map(|at| (at + me) % 3).map(|at| format!("infra{at}={}", peers[at]));
        let (list, peer) = (list.join(","), &peers[me]);
        let client = format!("http://127.0.0.1:{}", kept_port());
        let line = format!(
            "--name infra{me} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
             --initial-cluster-token etcd-cluster-1 --initial-cluster {list} \
             --initial-cluster-state new --enable-pprof --logger=zap --log-outputs=stderr"
        );
        command(&dir, &line)
    }));
    assert_replicates(&servers[0], &servers[2]);
    assert!(servers[1].get("/version").body.contains("etcdserver"));
    assert!(dir.path().join("infra1.etcd/node.json").exists());
    let ignored =
        "no meaning here: --initial-cluster-token, --enable-pprof, --logger, --log-outputs";
    assert!(servers[0].startup_log[0].ends_with(ignored), "{:?}", servers[0].startup_log);
}

/// As in the Compose file of Patroni, with the tuning of Kubespray.
#[test]
fn members_with_variables_and_host_names_form_one_cluster() {
    let dir = TempDir::new().unwrap();
    let peers = [(); 2].map(|()| format!("http://localhost:{}", kept_port()));
    let servers = start_all([0, 1].map(|me| {
        let (peer, client) = (&peers[me], format!("http://localhost:{}", kept_port()));
        let line = format!(
            "--name etcd{me} --initial-advertise-peer-urls {peer} --auto-compaction-retention=1 \
             -advertise-client-urls {client}"
        );
        let mut command = command(&dir, &line);
        command.env("ETCD_INITIAL_CLUSTER", format!("etcd0={},etcd1={}", peers[0], peers[1]));
        command.envs([
            ("ETCD_LISTEN_PEER_URLS", &*peers[me]),
            ("ETCD_LISTEN_CLIENT_URLS", &*client),
            ("ETCD_INITIAL_CLUSTER_TOKEN", "token"),
            ("ETCD_INITIAL_CLUSTER_STATE", "new"),
            ("ETCD_UNSUPPORTED_ARCH", "arm64"),
            ("ETCD_ELECTION_TIMEOUT", "5000"),
            ("ETCD_HEARTBEAT_INTERVAL", "250"),
            ("ETCD_METRICS", "basic"),
            ("ETCD_PROXY", "off"),
            ("ETCD_MAX_REQUEST_BYTES", "1572864"),
            ("ETCD_LOG_LEVEL", "info"),
            ("ETCD_CLIENT_CERT_AUTH", "False"),
            ("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "True"),
            ("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s"),
        ]);
        command
    }));
    assert_replicates(&servers[0], &servers[1]);
    assert_eq!(servers[1].peer_url, peers[1]);
    let warnings = servers[0].startup_log.iter().filter(|line| line.contains("ignoring"));
    assert_eq!(warnings.count(), 1, "{:?}", servers[0].startup_log);
}

/// As in the Compose file of Milvus.
#[test]
fn flags_have_one_dash_and_the_quota_lowers_the_data_limit() {
    let dir = TempDir::new().unwrap();
    let url = format!("http://127.0.0.1:{}", kept_port());
    let line =
        format!("-advertise-client-urls={url} -listen-client-urls {url} --data-dir data -s 0");
    let mut command = command(&dir, &line);
    command.envs([
        ("ETCD_AUTO_COMPACTION_MODE", "revision"),
        ("ETCD_AUTO_COMPACTION_RETENTION", "1000"),
        ("ETCD_QUOTA_BACKEND_BYTES", "1048576"),
        ("ETCD_SNAPSHOT_COUNT", "50000"),
    ]);
    let [server] = start_all([command]);
    assert!(server.startup_log.iter().any(|line| line.contains(": machine default (")));
    assert!(server.get("/metrics").body.contains("\netcd_server_quota_backend_bytes 1048576\n"));
}

#[test]
fn yaml_file_wins_over_variables_and_compacts() {
    let dir = TempDir::new().unwrap();
    let text = "\u{feff}name: 'one'\ndata-dir: data\nwal-dir:\nquota-backend-bytes: 0\n\
        listen-peer-urls: http://localhost:0\nlisten-client-urls: http://localhost:0\ncors:\n\
        discovery-fallback: 'proxy'\ninitial-cluster:\nforce-new-cluster: false\n\
        client-transport-security:\n  cert-file:\n  client-cert-auth: false\n  auto-tls: false\n\
        log-outputs: [stderr]\nauto-compaction-retention: 1s\ntls-min-version: 'TLS1.2'\n";
    fs::write(dir.path().join("etcd.yml"), text.replace('\n', "\r\n")).unwrap();
    let mut command = command(&dir, "--config-file etcd.yml");
    command.env("ETCD_DATA_DIR", "other");
    let [server] = start_all([command]);
    assert!(dir.path().join("data/node.json").exists());
    for value in ["first", "second"] {
        assert_eq!(server.put("/v1/keys/a", &[("value", value)]).status, 200);
    }
    eventually("the first revision is compacted", || {
        let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/range", server.url));
        let mut response = request.send(r#"{"key":"L2E=","revision":2}"#).unwrap();
        response.body_mut().read_to_string().unwrap().contains("has been compacted")
    });
    assert!(server.get("/v1/history/a").body.contains("first"));
}

#[test]
fn clients_are_served_at_every_url() {
    let dir = TempDir::new().unwrap();
    let line = "-s 0 --listen-client-urls http://127.0.0.1:0,unix://etcd.sock,http://localhost:0";
    let socket = dir.path().join("etcd.sock");
    // The second start finds the socket of the first.
    for _ in 0..2 {
        let [mut server] = start_all([command(&dir, line)]);
        server.url = format!("http://{}", client_addresses(&server)[1]);
        assert!(server.get("/version").body.contains("etcdserver"));
        let (mut stream, mut response) = (UnixStream::connect(&socket).unwrap(), String::new());
        stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.contains("etcdserver"), "{response}");
        server.kill();
    }
    fs::remove_file(&socket).unwrap();
    fs::write(&socket, "no socket").unwrap();
    let error = Server::launch(&mut command(&dir, line)).wait_for_log("etcd: ");
    assert!(error.contains("cannot listen on etcd.sock") && socket.is_file(), "{error}");
}

#[test]
fn gateway_can_be_closed_and_the_cost_of_bcrypt_set() {
    let dir = TempDir::new().unwrap();
    let line = "-s 0 --listen-client-urls http://127.0.0.1:0 --bcrypt-cost 5";
    let [server] = start_all([command(&dir, &format!("{line} --enable-grpc-gateway=false"))]);
    assert_eq!(server.post("/v3/maintenance/status", &[]).status, 404);
    assert_eq!(server.post("/v1/auth/users/root", &[("password", "secret")]).status, 200);
    let segments = fs::read_dir(dir.path().join("default.etcd/wal")).unwrap();
    let mut contents = segments.map(|file| fs::read(file.unwrap().path()).unwrap());
    assert!(contents.any(|bytes| memchr::memmem::find(&bytes, b" $2b$05$").is_some()));
}

#[test]
fn existing_cluster_is_joined_and_never_created() {
    let dir = TempDir::new().unwrap();
    let peers = [(); 2].map(|()| format!("http://127.0.0.1:{}", kept_port()));
    let member = |name: &str, peer: &str, list: &str, state: &str| {
        let line = format!("-c 0 --name {name} --listen-peer-urls {peer} --initial-cluster {list}");
        command(&dir, &format!("{line} --initial-cluster-state {state}"))
    };
    let alone = format!("b={}", peers[0]);
    for name in ["b", "unlisted"] {
        let error = failure(&dir, &mut member(name, &peers[0], &alone, "existing"), 3);
        assert!(error.contains("does not create a cluster"), "{error}");
    }
    // It would be the first of a new cluster.
    let both = format!("{alone},a={}", peers[1]);
    let mut second = Server::launch(&mut member("a", &peers[1], &both, "existing"));
    second.wait_for_log("cannot join the cluster yet");
    let [first] = start_all([member("b", &peers[0], &alone, "new")]);
    second.wait_for_log(READY);
    assert_replicates(&first, &second);
    // With its data, a member needs no other one in the list.
    first.kill();
    let [first] = start_all([member("b", &peers[0], &alone, "existing")]);
    assert!(first.get("/v1/keys/a").body.contains("one"));
}

#[test]
fn settings_that_cannot_be_met_stop_the_start_wherever_they_are() {
    let dir = TempDir::new().unwrap();
    let flags: Vec<_> = REFUSED.split(' ').collect();
    let assert_names = |command: &mut Command, names: &[String]| {
        let error = failure(&dir, command, 2);
        let words: Vec<_> = error.split([' ', ':']).collect();
        assert!(names.iter().all(|name| words.contains(&&**name)), "{error}");
        assert!(
            error.contains("(put --data-dir on that disk)") && !error.contains("hidden"),
            "{error}"
        );
    };
    let each =
        |write: &dyn Fn(&str) -> String| flags.iter().map(|it| write(it)).collect::<Vec<_>>();

    let names = each(&|flag| format!("ETCD_{}", flag.to_uppercase().replace('-', "_")));
    assert_names(machine(&dir).envs(names.iter().map(|name| (name, "hidden"))), &names);
    for dashes in ["--", "-"] {
        let args = each(&|flag| format!("{dashes}{flag}=hidden"));
        assert_names(machine(&dir).args(args), &each(&|flag| format!("{dashes}{flag}")));
    }
    for (flag, separator) in [("--config=file", " ="), ("--config-file=file", ":")] {
        let lines = each(&|flag| format!("{flag}{separator} \"hidden\"\n"));
        fs::write(dir.path().join("file"), lines.concat()).unwrap();
        assert_names(machine(&dir).arg(flag), &each(&str::to_owned));
    }
    // Such a value is otherwise the sign of a container link.
    failure(&dir, machine(&dir).env("ETCD_INITIAL_CLUSTER", "tcp://127.0.0.1:2380"), 2);
}

#[test]
fn urls_must_agree_with_the_certificates() {
    let dir = TempDir::new().unwrap();
    for (line, expected) in [
        ("-s 0 --listen-client-urls https://127.0.0.1:0", "needs --cert-file"),
        ("-s 0 --listen-client-urls http://127.0.0.1:0 --auto-tls", "no URL in"),
        ("-c 0 --listen-peer-urls https://127.0.0.1:0", "needs --peer-cert-file"),
        ("-c 0 --listen-peer-urls http://127.0.0.1:0 --peer-auto-tls", "use https://"),
        ("-c 0 -s 0 --client-cert-auth", "needs --cert-file"),
        ("-c 0 -s 0 --peer-client-cert-auth", "needs --peer-cert-file"),
        ("-c 0 -s 0 --listen-metrics-urls https://127.0.0.1:0", "needs --cert-file"),
        ("-s 0 --listen-client-urls unixs://etcd.sock", "unixs://etcd.sock needs --cert-file"),
        ("-s 0 --listen-client-urls http://0.0.0.0:0", "set --advertise-client-urls"),
    ] {
        let error = failure(&dir, &mut command(&dir, line), 2);
        assert!(error.contains(expected), "{line}: {error}");
    }
}

/// The first is otherwise the start of a second cluster, and the others leave a CA without effect.
#[test]
fn settings_of_another_machine_or_of_both_programs_are_not_followed() {
    let dir = TempDir::new().unwrap();
    let (own, other) = (kept_port(), kept_port());
    let line = format!(
        "-c 0 -s {own} --name a --initial-advertise-peer-urls http://127.0.0.1:{own} --initial-cluster a=http://127.0.0.1:{other}"
    );
    Server::launch(&mut command(&dir, &line)).wait_for_log("cannot join the cluster yet");
    for line in [
        "--client-cert a --client-key b --key-file b --trusted-ca-file c",
        "--cert-file a --key-file b --client-key b --client-ca-file c",
        "--server-cert a --server-key b --server-ca-file c --peer-cert-allowed-cn d",
    ] {
        let output = machine(&dir).args(line.split(' ')).output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("cannot be used with"),
            "{output:?}"
        );
    }
    fs::write(dir.path().join("etcd.yml"), "data-dir: one\n").unwrap();
    let error = failure(&dir, machine(&dir).args(["--config-file=etcd.yml", "--data-dir=two"]), 2);
    assert!(error.contains("differs from --data-dir"), "{error}");
}

#[test]
fn machine_in_the_default_directory_stays_there() {
    let dir = TempDir::new().unwrap();
    Server::start_command(machine(&dir).arg("--name=a")).put("/v1/keys/a", &[("value", "one")]);
    let server = Server::start_command(
        machine(&dir).arg("--name=a").env("ETCD_INITIAL_CLUSTER_STATE", "new"),
    );
    assert!(server.get("/v1/keys/a").body.contains("one"));
}

/// They would be read as `-d isk-reserve=1MiB`, and `-i -n itial-…`.
#[test]
fn other_long_flags_with_one_dash_are_not_taken_for_short_ones() {
    let dir = TempDir::new().unwrap();
    for flag in ["-disk-reserve=1MiB", "-initial-cluser"] {
        let error = failure(&dir, machine(&dir).arg(flag), 2);
        assert!(error.contains("has one dash"), "{error}");
    }
}

#[test]
fn variables_of_kubernetes_and_of_clients_are_no_settings() {
    let dir = TempDir::new().unwrap();
    let mut command = machine(&dir);
    for service in ["ETCD", "ETCD_CLIENT", "ETCD_PEER", "ETCD_DISCOVERY", "ETCD_PROXY"] {
        for (name, value) in [
            ("SERVICE_HOST", "127.0.0.1"),
            ("SERVICE_PORT", "2379"),
            ("SERVICE_PORT_CLIENT", "2379"),
            ("PORT", "tcp://127.0.0.1:2379"),
            ("PORT_2379_TCP_ADDR", "127.0.0.1"),
        ] {
            command.env(format!("{service}_{name}"), value);
        }
    }
    command.env("ETCDCTL_CERT_FILE", "a.crt").env("ETCD_SNAPSHOT_COUNT", "10000");
    let _server = Server::start_command(command.env("ETCD_CLIENT_CERT_AUTH", "false"));

    let set = ["set", "/a", "1", "-d", "default.etcd"];
    for args in [&["--version"][..], &["--help"], &["--help-all"], &set] {
        let mut command = etcd(args);
        command.env("ETCD_CERT_FILE", "a.crt").env("ETCD_INITIAL_CLUSTER_STATE", "new");
        let output = command.current_dir(dir.path()).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{args:?}: {output:?}");
    }
}
