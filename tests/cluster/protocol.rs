//! Machines that speak another version of the peer protocol, or run a release before 0.9.0: the log says which.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use etcd_cluster::peers::{PeerRefusal, Peers, Request, Sockets};
use etcd_log::{ClusterId, LogTime, NodeId, Term, Vote};
use tempfile::TempDir;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::support::cluster::Cluster;
use crate::support::{Server, WAIT_TIMEOUT, etcd, eventually};

/// The offsets of the version and the kind in a header of 44 bytes.
const VERSION: usize = 4;
const KIND: usize = 5;
const REFUSAL: u8 = 5;

const TOO_OLD: &str = "runs a release before 0.9.0; upgrade all machines to 0.9.0 first, or restart all of them together";

/// An empty frame of version 1.
fn frame(kind: u8) -> [u8; 44] {
    let mut header = [0; 44];
    header[..6].copy_from_slice(&[b'e', b't', b'c', b'd', 1, kind]);
    header
}

/// A machine of version 1 that refuses every frame.
fn machine_of_version_1() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut header) = (stream.unwrap(), [0; 44]);
            if stream.read_exact(&mut header).is_ok() {
                let _sent = stream.write_all(&frame(REFUSAL));
                // Closing with unread bytes would reset the connection.
                let _read = stream.read_to_end(&mut Vec::new());
            }
        }
    });
    address
}

fn wait_for_warning(server: &Server, expected: &str) {
    eventually("the versions are logged", || {
        server.new_log_lines().iter().any(|line| line.contains(" WARN ") && line.contains(expected))
    });
}

#[test]
fn joining_machine_names_both_protocols() {
    let (dir, address) = (TempDir::new().unwrap(), machine_of_version_1());
    let mut command = etcd(&["-c", "0", "-s", "0", "-C", &address]);
    let server = Server::launch(command.arg("-d").arg(dir.path().join("late")));
    wait_for_warning(
        &server,
        &format!("no response from {address}: it uses peer protocol 1, and this machine 2"),
    );
}

#[test]
fn machine_with_another_protocol_is_logged_and_refused() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("node1"));
    let mut stream = TcpStream::connect(("127.0.0.1", server.ports().1.parse().unwrap())).unwrap();
    stream.write_all(&frame(1)).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    assert_eq!((response.len(), response[VERSION], response[KIND]), (44, 2, REFUSAL));
    wait_for_warning(&server, "it uses peer protocol 1, and this machine 2");
}

/// A machine of release 0.8.0 in cluster 7. It does not know `outline`, and names its cluster otherwise.
fn machine_of_release_0_8() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let _responded = refuse_as_release_0_8(&mut stream.unwrap());
        }
    });
    address
}

fn refuse_as_release_0_8(stream: &mut TcpStream) -> io::Result<()> {
    let mut header = [0; 44];
    stream.read_exact(&mut header)?;
    let mut request = vec![0; u32::from_le_bytes(header[8..12].try_into().unwrap()) as usize];
    stream.read_exact(&mut request)?;
    let refusal = if String::from_utf8_lossy(&request).contains("outline") {
        PeerRefusal::NotUnderstood("unknown variant `outline`".to_owned())
    } else {
        PeerRefusal::OtherCluster(ClusterId(7))
    };

    let message = serde_json::to_vec(&refusal).unwrap();
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap().to_le_bytes();
    let body = [&length(&message)[..], &message].concat();
    let mut response = vec![b'e', b't', b'c', b'd', 2, REFUSAL, 0, 0];
    response.extend(length(&body));
    // The cluster, the sender and the receiver.
    response.extend([7_u64, 1].map(u64::to_le_bytes).concat());
    response.extend(&header[20..28]);
    let hash = xxh3_64_with_seed(&body, xxh3_64(&response));
    response.extend(hash.to_le_bytes());
    response.extend(body);
    stream.write_all(&response)
}

#[test]
fn new_machine_does_not_join_a_release_before_0_9() {
    let (dir, address) = (TempDir::new().unwrap(), machine_of_release_0_8());
    let mut command = etcd(&["-c", "0", "-s", "0", "-C", &address]);
    let mut server = Server::launch(command.arg("-d").arg(dir.path().join("late")));
    let line = server.wait_for_log("cannot join the cluster yet");
    assert!(line.contains(&format!("{address} refused the request: it {TOO_OLD}")), "{line}");
}

/// Such a heartbeat has no standing.
#[test]
fn heartbeat_of_a_release_before_0_9_is_refused_by_name() {
    let cluster = Cluster::start(2, &[]);
    let (from, to) = (NodeId(cluster.id(0)), NodeId(cluster.id(1)));
    let server = cluster.server(1);
    assert_eq!(server.post("/v1/keys/before", &[("value", "v")]).status, 200);
    let peers = Peers::new(from, server.cluster().parse().unwrap(), Arc::new(Sockets::Plain));
    peers.learn(to, server.peer_url.trim_start_matches("http://"));

    let vote = Vote { term: Term(50), node: from, committed: true };
    let heartbeat = Request::Pulse { vote, time: LogTime::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let refused = runtime.block_on(peers.ask(to, &heartbeat, &[], WAIT_TIMEOUT)).unwrap_err();
    let expected = format!("machine node1 {TOO_OLD}");
    assert!(refused.to_string().contains(&expected), "{refused}");
    wait_for_warning(server, &expected);

    // The real member is not cut off by that.
    assert_eq!(server.post("/v1/keys/after", &[("value", "v")]).status, 200);
}
