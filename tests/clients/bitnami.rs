//! The steps of the start script of Bitnami's image, with the variables of its chart.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, text};
use crate::support::port::kept_address;
use crate::support::{Server, etcd, eventually};

/// The script deletes the data after any of these lines but the first.
const LINES: [&str; 4] = [
    "established TCP streaming connection with remote peer",
    "the member has been permanently removed from the cluster",
    "ignored streaming request; ID mismatch",
    "\"error\":\"cluster ID mismatch\"",
];

/// Three pods, each with its address for clients and that for peers.
struct Pods(TempDir, [[String; 2]; 3]);

impl Pods {
    fn new() -> Self {
        Self(TempDir::new().unwrap(), [(); 3].map(|()| [kept_address(), kept_address()]))
    }

    /// Returns the command with which the script ends. It has unset the password by then.
    fn command(&self, me: usize, state: &str) -> Command {
        let [client, peer] = self.1[me].clone().map(|address| format!("http://{address}"));
        let all = [0, 1, 2].map(|at| format!("etcd-{at}=http://{}", self.1[at][1]));
        let mut command = etcd(&[]);
        command.current_dir(self.0.path()).envs([
            ("ETCD_NAME", &*format!("etcd-{me}")),
            ("ETCD_DATA_DIR", &format!("data-{me}")),
            ("ETCD_CONF_FILE", "conf/etcd.yaml"),
            ("ETCD_LISTEN_CLIENT_URLS", &client),
            ("ETCD_ADVERTISE_CLIENT_URLS", &format!("{client},http://etcd.default.svc:2379")),
            ("ETCD_LISTEN_PEER_URLS", &peer),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", &peer),
            ("ETCD_INITIAL_CLUSTER", &all.join(",")),
            ("ETCD_INITIAL_CLUSTER_STATE", state),
            ("ETCD_INITIAL_CLUSTER_TOKEN", "etcd-cluster-k8s"),
            ("ETCD_AUTH_TOKEN", "simple"),
            ("ETCD_AUTO_TLS", "false"),
            ("ETCD_CERT_FILE", ""),
            ("ETCD_DISASTER_RECOVERY", "yes"),
            ("ETCD_START_FROM_SNAPSHOT", "no"),
            ("ETCD_ON_K8S", "yes"),
        ]);
        command
    }

    fn start(&self, me: usize) -> Server {
        Server::start_command(&mut self.command(me, "existing"))
    }

    /// Starts a member as the script does while it prepares the pod.
    fn launch_with_password(&self, me: usize) -> Server {
        Server::launch(self.command(me, "").env("ETCD_ROOT_PASSWORD", "hidden"))
    }

    /// Runs a member until it logs one of the lines, and returns that.
    fn probe(&self, me: usize) -> &'static str {
        let (server, mut log) = (self.launch_with_password(me), String::new());
        eventually("the script finds a line", || {
            log.extend(server.new_log_lines());
            LINES.iter().any(|line| log.contains(line))
        });
        log.extend(server.stop("-TERM").1);
        assert!(!log.contains("hidden"), "{log}");
        LINES.into_iter().rfind(|line| log.contains(line)).unwrap()
    }

    /// Returns the response to a request that a sidecar proxy has forwarded from another host.
    fn get_from_elsewhere(&self, me: usize, path: &str) -> String {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 6], 0)).into()).unwrap();
        socket.connect(&self.1[me][0].parse::<SocketAddr>().unwrap().into()).unwrap();
        let (mut stream, mut response) = (TcpStream::from(socket), String::new());
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        response
    }
}

/// Changes the members, once those have responded for long enough.
fn change(root: &Caller, method: &str, request: &Value) {
    eventually(method, || root.call(&format!("cluster/member/{method}"), request).0 == 200);
}

fn remove(root: &Caller, name: &str) {
    let members = root.succeed("cluster/member/list", &json!({"linearizable": true}));
    let member = list(&members["members"]).iter().find(|it| it["name"] == name).unwrap();
    change(root, "remove", &json!({"ID": member["ID"]}));
}

#[test]
#[ignore = "slow_clients"]
fn first_start_restart_and_replaced_volume() {
    let pods = Pods::new();
    let mut first = pods.launch_with_password(0);
    let [mut second, mut third] = [1, 2].map(|me| Server::launch(&mut pods.command(me, "")));
    for server in [&mut first, &mut second, &mut third] {
        server.wait_until_ready();
    }
    Caller::of(&first.url).put("/a", "one");
    let refusal = pods.get_from_elsewhere(0, "/v1/keys/a");
    assert!(refusal.contains(" 503 ") && refusal.contains("ETCD_ROOT_PASSWORD"), "{refusal}");
    assert!(pods.get_from_elsewhere(0, "/livez").contains(" 200 "));
    let [root, _] = Caller::of(&first.url).enable_auth();
    assert!(pods.get_from_elsewhere(0, "/v1/keys/a").contains(" 401 "));

    second.stop("-TERM");
    assert_eq!(pods.probe(1), LINES[0]);
    let second = pods.start(1);

    third.kill();
    let volume = pods.0.path().join("data-2");
    fs::remove_dir_all(&volume).unwrap();
    remove(&root, "etcd-2");
    change(&root, "add", &json!({"peerURLs": [format!("http://{}", pods.1[2][1])]}));
    fs::create_dir(&volume).unwrap();
    fs::write(volume.join("new_member_envs"), "export ETCD_NAME=\"etcd-2\"\n").unwrap();
    let third = pods.start(2);
    let read = root.at(&third.url).succeed("kv/range", &json!({"key": bytes("/a")}));
    assert_eq!(text(&read["kvs"][0]["value"]), "one");

    // The chart removes the members that a smaller cluster lacks, and keeps their volumes.
    second.stop("-TERM");
    remove(&root, "etcd-1");
    assert_eq!(pods.probe(1), LINES[1]);
}
