//! Forged and invalid messages on the peer ports of real processes are refused. They neither stop a
//! machine nor get into its log.

use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command as Process;
use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::peers::{
    CallError, PeerRefusal, Peers, Request, Response, Sockets, encode_entries,
};
use etcd_log::{
    Batch, ClusterId, Command, Entry, KeyPath, LogFormat, LogId, LogTime, Machine, NodeId, Payload,
    RaftIndex, Term, Vote,
};
use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::{Server, etcd, eventually};

/// Longer than any response takes.
const TIMEOUT: Duration = Duration::from_mins(1);

/// A client that sends forged messages to one machine.
struct Forger {
    peers: Peers,
    to: NodeId,
    runtime: tokio::runtime::Runtime,
}

impl Forger {
    /// Creates a client that claims to be the node `from`.
    fn new(cluster: &Cluster, to: usize, from: NodeId) -> Self {
        let server = cluster.server(to);
        let of = cluster.server(0).cluster().parse::<ClusterId>().unwrap();
        let (peers, to) = (Peers::new(from, of, Arc::new(Sockets::Plain)), NodeId(cluster.id(to)));
        peers.learn(to, server.peer_url.trim_start_matches("http://"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { peers, to, runtime }
    }

    fn ask(&self, request: &Request, entries: &[Arc<Entry>]) -> Result<Response, PeerRefusal> {
        let payload = encode_entries(entries);
        let response = self.peers.ask(self.to, request, &payload, TIMEOUT);
        match self.runtime.block_on(response) {
            Ok(response) => Ok(response),
            Err(CallError::Refused { refusal, .. }) => Err(refusal),
            Err(error) => panic!("no answer: {error:?}"),
        }
    }
}

fn node(cluster: &Cluster, at: usize) -> NodeId {
    NodeId(cluster.id(at))
}

fn append(vote: Vote, previous: Option<LogId>, committed: Option<LogId>) -> Request {
    Request::Append { vote, previous, committed, time: LogTime::default() }
}

/// An entry that no leader has written, which sets a key.
fn forged(id: LogId) -> Arc<Entry> {
    let key = KeyPath::clean("/forged").unwrap();
    let command = Command::Set { key, value: Arc::from("x"), ttl: None };
    let batch = Batch::new(LogTime::default(), vec![command]);
    Arc::new(Entry { id, payload: Payload::Batch(Arc::new(batch)) })
}

fn assert_refused(response: Result<Response, PeerRefusal>) {
    let refusal = response.unwrap_err();
    assert!(matches!(refusal, PeerRefusal::Implausible(_)), "{refusal:?}");
}

/// Checks that all machines work and have the same state, without the forged key.
fn assert_healthy(cluster: &Cluster) {
    let mut index = 0;
    // A leader that was deposed by a forged message does not know the outcome of a write.
    eventually("a write is acknowledged", || {
        let written = cluster.server(0).post("/v1/keys/after?timeout=60", &[("value", "v")]);
        index = written.number("x-etcd-index");
        written.status == 200
    });
    for server in cluster.running() {
        let path = format!("/v1/keys/after?timeout=60&min_index={index}");
        assert!(server.get(&path).body.contains("\"value\":\"v\""));
        assert_eq!(server.get("/v1/keys/forged").status, 404);
    }
}

/// A forger that knows all ids claims that a member leads in the next term, and sends entries that
/// contradict the committed ones.
#[test]
fn append_that_contradicts_committed_entries_is_refused() {
    let cluster = Cluster::start(3, &[]);
    assert_eq!(cluster.server(0).post("/v1/keys/k", &[("value", "v")]).status, 200);
    let leader = cluster.leader();
    let (to, pretended) = ((leader + 1) % 3, (leader + 2) % 3);
    let from = node(&cluster, pretended);
    let forger = Forger::new(&cluster, to, from);

    let vote = Vote { term: Term(50), node: from, committed: true };
    let id = |index, term| LogId { term: Term(term), node: from, index: RaftIndex(index) };
    // Entries from the start and from the middle, and only a commit index.
    let refused = [
        forger.ask(&append(vote, None, None), &[forged(id(0, 40)), forged(id(1, 40))]),
        forger.ask(&append(vote, Some(id(2, 40)), None), &[forged(id(3, 40))]),
        forger.ask(&append(vote, Some(id(2, 40)), Some(id(2, 40))), &[]),
    ];
    for refused in refused {
        let Err(PeerRefusal::Differs { from: named, found, here }) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!((named, found.index, found.term), (from, here.index, Term(40)));
    }
    eventually("the refusal is logged", || {
        let text = format!("refused a message of machine {from}: machine {from} has entry r0");
        cluster.server(to).new_log_lines().iter().any(|line| line.contains(&text))
    });
    // A commit index of an entry that does not exist commits nothing.
    let vote = Vote { term: Term(51), ..vote };
    let mark = LogId { term: Term(0), node: NodeId(0), index: RaftIndex(1_000_000) };
    assert!(forger.ask(&append(vote, None, Some(mark)), &[]).is_ok());
    assert_healthy(&cluster);
}

/// Each of these would exclude the member for good if it came with the member's challenge.
#[test]
fn false_standing_in_a_heartbeat_is_only_challenged() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let (to, from) = ((leader + 1) % 3, node(&cluster, leader));
    let forger = Forger::new(&cluster, to, from);
    let vote = Vote { term: Term(50), node: from, committed: true };
    let entry = LogId { term: Term(50), node: from, index: RaftIndex(2) };
    for standing in [
        json!({"acknowledged": {"leader": vote, "entry": entry}}),
        json!({"refused": {"entry": entry}}),
        json!({"refused": {"entry": entry}, "challenge": 0}),
    ] {
        let text = standing.to_string();
        let payload = [&u32::try_from(text.len()).unwrap().to_le_bytes(), text.as_bytes()].concat();
        let request = Request::Pulse { vote, time: LogTime::default() };
        let asked = forger.peers.ask(forger.to, &request, &payload, TIMEOUT);
        let response = forger.runtime.block_on(asked);
        assert!(matches!(response, Ok(Response::Challenge(_))), "{standing}: {response:?}");
    }
    assert_healthy(&cluster);
}

/// A vote in the highest possible term would remain on the disk forever.
#[test]
fn implausible_term_is_refused() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    for to in 0..3 {
        let from = node(&cluster, (to + 1) % 3);
        let forger = Forger::new(&cluster, to, from);
        for term in [Term(u64::MAX), Term(1 << 40)] {
            let vote = Vote { term, node: from, committed: false };
            let applied = LogId { term: Term(9), node: from, index: RaftIndex(1000) };
            assert_refused(forger.ask(&Request::Vote { vote, last: Some(applied) }, &[]));
            let vote = Vote { committed: true, ..vote };
            assert_refused(forger.ask(&append(vote, None, None), &[]));
            let (index, event) = (etcd_log::Index(5000), etcd_log::EventNumber(5000));
            let offer = Request::Checkpoint { vote, applied, index, event, bytes: 100 };
            assert_refused(forger.ask(&offer, &[]));
        }
        // A vote for a machine that was never elected.
        let vote = Vote { term: Term(40), node: node(&cluster, to), committed: true };
        assert_refused(forger.ask(&append(vote, None, None), &[]));
    }
    assert_healthy(&cluster);
    cluster.kill(leader);
    cluster.launch(leader, &[]);
    cluster.wait(leader);
    assert_healthy(&cluster);
}

/// A removal notice can be forged, so the machine asks the cluster whether it was removed.
#[test]
fn removal_notice_is_confirmed_by_the_cluster() {
    let mut cluster = Cluster::start(3, &[]);
    for to in 0..3 {
        for from in [NodeId(7), node(&cluster, (to + 1) % 3)] {
            let forger = Forger::new(&cluster, to, from);
            assert_eq!(forger.ask(&Request::Removed, &[]), Err(PeerRefusal::NotReady));
        }
    }
    assert_healthy(&cluster);
    let url = cluster.server(0).url.clone();
    let removed = etcd(&["machine", "remove", "node3", "-u", &url]).output().unwrap();
    assert!(removed.status.success());
    let words = wait_for_end(&mut cluster, 2);
    assert!(words.contains("this machine was removed from its cluster"), "{words}");
}

/// Waits until a process has ended, and returns its last log line.
fn wait_for_end(cluster: &mut Cluster, at: usize) -> String {
    let mut server = cluster.servers[at].take().unwrap();
    assert!(!server.wait().success());
    let mut lines = server.remaining_log();
    lines.retain(|line| !line.starts_with("etcd: what to do: "));
    lines.pop().unwrap()
}

#[test]
fn requests_of_unknown_machines_are_refused() {
    let cluster = Cluster::start(3, &[]);
    let (from, leader) = (NodeId(7), cluster.leader());
    let vote = Vote { term: Term(50), node: from, committed: true };
    let delete = Command::Delete { key: KeyPath::clean("/after").unwrap() };
    for to in 0..3 {
        let forger = Forger::new(&cluster, to, from);
        for _ in 0..3 {
            for request in [
                append(vote, None, None),
                Request::Vote { vote: Vote { committed: false, ..vote }, last: None },
                Request::Propose { commands: vec![delete.clone()] },
                Request::Leave { name: Arc::from("node1"), by: None },
                Request::Status,
                Request::Barrier,
            ] {
                assert_eq!(
                    forger.ask(&request, &[]),
                    Err(PeerRefusal::UnknownMachine),
                    "{request:?}"
                );
            }
        }
    }
    assert_healthy(&cluster);
    assert_eq!(cluster.leader(), leader);
}

/// All other machines were replaced while this one was down. It knows none of the current members,
/// and no old one is left to name them. The cluster needs it for its majority.
#[test]
#[ignore = "slow_cluster"]
fn machine_rejoins_although_all_members_were_replaced() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.kill(2);
    cluster.add();
    cluster.add();
    let url = cluster.server(3).url.clone();
    eventually("the new machines have a vote", || {
        cluster.list().matches("\"role\":\"follower\"").count() == 3
    });
    for (at, name) in [(0, "node1"), (1, "node2")] {
        eventually("the old machine is removed", || {
            let removed = etcd(&["machine", "remove", name, "-u", &url]).output().unwrap();
            let printed = String::from_utf8_lossy(&removed.stderr).into_owned();
            removed.status.success() || printed.contains("there is no machine")
        });
        wait_for_end(&mut cluster, at);
    }
    assert_eq!(cluster.server(3).post("/v1/keys/k?timeout=60", &[("value", "v")]).status, 200);
    cluster.launch(2, &[]);
    cluster.wait(2);
    let leader = cluster.leader();
    cluster.kill(leader);
    let written = cluster.server(2).post("/v1/keys/k?timeout=60", &[("value", "w")]);
    assert_eq!(written.status, 200, "{}", written.body);
}

/// With 300 idle connections to each peer port, a restarted machine and the others still reach each
/// other.
#[test]
fn connections_of_non_members_do_not_block_members() {
    let mut cluster = Cluster::start(3, &[]);
    rlimit::increase_nofile_limit(2048).unwrap();
    let flood = |cluster: &Cluster, at: usize| {
        let address = cluster.server(at).peer_url.trim_start_matches("http://").to_owned();
        let connected = (0..300).map(|number: usize| {
            let mut stream = TcpStream::connect(&address).unwrap();
            // Half of them start like a peer message, half do not.
            stream.write_all(if number.is_multiple_of(2) { b"e" } else { b"G" }).unwrap();
            stream
        });
        connected.collect::<Vec<_>>()
    };
    let follower = (cluster.leader() + 1) % 3;
    let mut held: Vec<_> = (0..3).map(|at| flood(&cluster, at)).collect();
    cluster.kill(follower);
    cluster.launch(follower, &[]);
    cluster.wait(follower);
    held.push(flood(&cluster, follower));
    let written = cluster.server(follower).post("/v1/keys/k?timeout=60", &[("value", "v")]);
    assert_eq!(written.status, 200, "{}", written.body);
    let other = (follower + 1) % 3;
    let logged = cluster.server(other).new_log_lines();
    let is_warning = |line: &&String| line.contains("from non-members reached");
    assert_eq!(logged.iter().filter(is_warning).count(), 1, "{logged:#?}");
    drop(held);
}

/// While a machine starts or is paused, the others connect and give up again and again.
#[test]
fn abandoned_connections_cause_no_warning() {
    let mut cluster = Cluster::start(1, &[]);
    let (server, stranger) = (cluster.server(0), Forger::new(&cluster, 0, NodeId(7)));
    server.signal("-STOP");
    for _ in 0..60 {
        TcpStream::connect(server.peer_url.trim_start_matches("http://")).unwrap();
    }
    server.signal("-CONT");
    // Any response shows that the earlier connections were accepted.
    let _response = stranger.ask(&Request::Process, &[]);
    server.signal("-TERM");
    let logged = server.remaining_log();
    assert!(!logged.concat().contains("non-members"), "{logged:#?}");
    cluster.kill(0);
}

/// Starts a copy of a machine's directory on other ports.
fn start_copy(dir: &Path) -> Server {
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    Server::launch(command.arg(dir))
}

fn copy(from: &Path, to: &Path) {
    assert!(Process::new("cp").arg("-r").args([from, to]).status().unwrap().success());
}

/// The copy finds the running machine and stops.
#[test]
fn copy_of_a_running_machine_does_not_start() {
    let mut cluster = Cluster::start(3, &[]);
    let aside = tempfile::TempDir::new().unwrap();
    let dir = aside.path().join("copy");
    cluster.kill(2);
    copy(&cluster.dir(2), &dir);
    cluster.launch(2, &[]);
    cluster.wait(2);
    let mut copy = start_copy(&dir);
    assert!(!copy.wait().success());
    let words = copy.remaining_log();
    let expected = format!(
        "another process of this machine runs at {}",
        cluster.server(2).peer_url.trim_start_matches("http://")
    );
    assert!(words.iter().any(|line| line.contains(&expected)), "{words:?}");
    assert_healthy(&cluster);
}

/// A paused machine cannot respond, so its copy registers a new address. When the machine
/// continues, it stops and names that address. No acknowledged write is lost.
#[test]
#[ignore = "slow_cluster"]
fn machine_stops_when_its_copy_has_taken_over() {
    let mut cluster = Cluster::start(3, &[]);
    let aside = tempfile::TempDir::new().unwrap();
    let dir = aside.path().join("copy");
    assert_eq!(cluster.server(2).post("/v1/keys/k", &[("value", "v")]).status, 200);
    cluster.server(2).signal("-STOP");
    copy(&cluster.dir(2), &dir);
    let mut copy = start_copy(&dir);
    copy.wait_until_ready();
    let written = copy.post("/v1/keys/after?timeout=60", &[("value", "v")]);
    assert_eq!(written.status, 200, "{}", written.body);
    let index = written.number("x-etcd-index");
    cluster.server(2).signal("-CONT");
    let words = wait_for_end(&mut cluster, 2);
    let address = copy.peer_url.trim_start_matches("http://");
    assert!(
        words.contains(&format!("another process of this machine runs at {address}")),
        "{words}"
    );
    assert!(cluster.dir(2).join("excluded").exists());
    assert_healthy(&cluster);
    let value = copy.get(&format!("/v1/keys/k?timeout=60&min_index={index}")).body;
    assert!(value.contains("\"value\":\"v\""), "{value}");
    // It cannot restart either while the copy runs.
    cluster.launch(2, &[]);
    let words = wait_for_end(&mut cluster, 2);
    assert!(words.contains(address), "{words}");
    eventually("the copy is healthy", || {
        copy.try_get("/health").is_some_and(|reply| reply.status == 200)
    });
}

/// A removed machine cannot return by announcing a new address.
#[test]
fn removed_machine_cannot_announce_a_new_address() {
    let mut cluster = Cluster::start(3, &[]);
    let removed = node(&cluster, 2);
    let (url, place) = (cluster.server(0).url.clone(), cluster.server(2).peer_url.clone());
    let described = Machine {
        name: Arc::from("node3"),
        node: removed,
        peer_url: Arc::from("http://127.0.0.1:1"),
        client_url: Arc::from(place),
    };
    let out = etcd(&["machine", "remove", "node3", "-u", &url]).output().unwrap();
    assert!(out.status.success());
    wait_for_end(&mut cluster, 2);
    let leader = cluster.leader();
    let forger = Forger::new(&cluster, leader, removed);
    let moved = forger.ask(&Request::Move { machine: described.clone() }, &[]);
    assert!(matches!(moved, Err(PeerRefusal::Removed | PeerRefusal::UnknownMachine)), "{moved:?}");
    // Another member cannot announce it either.
    let forger = Forger::new(&cluster, leader, node(&cluster, 1 - leader));
    assert_refused(forger.ask(&Request::Move { machine: described.clone() }, &[]));
    let commands = vec![Command::Join(described)];
    assert_refused(forger.ask(&Request::Propose { commands }, &[]));
    assert_eq!(cluster.server(0).get("/v1/machines").body.split(", ").count(), 2);
}

/// A new machine cannot join with the id of a member that is down.
#[test]
fn new_machine_cannot_join_with_the_id_of_a_member() {
    let mut cluster = Cluster::start(3, &[]);
    let about = (cluster.leader() + 1) % 3;
    let described = Machine {
        name: Arc::from("node4"),
        node: node(&cluster, about),
        peer_url: Arc::from("http://127.0.0.1:1"),
        client_url: Arc::from("http://127.0.0.1:2"),
    };
    cluster.kill(about);
    let leader = cluster.leader();
    for from in [NodeId(7), described.node] {
        let forger = Forger::new(&cluster, leader, from);
        let machine = described.clone();
        let refused = forger.ask(&Request::Join { machine, log_format: LogFormat::NEWEST }, &[]);
        let why = PeerRefusal::Impossible(format!(
            "this machine is a member under the name node{}",
            about + 1
        ));
        assert_eq!(refused, Err(why));
    }
    cluster.launch(about, &[]);
    cluster.wait(about);
    assert_healthy(&cluster);
}

/// A forger that claims to be a running member can neither redirect messages to another address nor
/// stop it.
#[test]
fn running_member_cannot_be_redirected_by_a_forger() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let (about, elsewhere) = ((leader + 1) % 3, TcpListener::bind("127.0.0.1:0").unwrap());
    let elsewhere = elsewhere.local_addr().unwrap().to_string();
    let from = node(&cluster, about);
    let described = |address: &str| Machine {
        name: Arc::from(format!("node{}", about + 1)),
        node: from,
        peer_url: Arc::from(format!("http://{address}")),
        client_url: Arc::from(&*cluster.server(about).url),
    };
    let other = cluster.server((leader + 2) % 3).peer_url.clone();
    let other = other.trim_start_matches("http://");
    let forger = Forger::new(&cluster, leader, from);
    let unknown = Forger::new(&cluster, leader, NodeId(7));
    for address in [&*elsewhere, other] {
        for _ in 0..5 {
            let request = Request::PreVote { last: None, address: Arc::from(address) };
            assert!(forger.ask(&request, &[]).is_ok());
            let list = cluster.server(leader).get("/v1/machines?detail=true").body;
            let list: Vec<serde_json::Value> = serde_json::from_str(&list).unwrap();
            assert!(!list.is_empty(), "no machine is listed");
            assert!(list.iter().all(|machine| machine["role"] != "unreachable"), "{list:?}");
        }
        let machine = described(address);
        assert_refused(forger.ask(&Request::Move { machine: machine.clone() }, &[]));
        assert_refused(unknown.ask(&Request::Join { machine, log_format: LogFormat::NEWEST }, &[]));
    }
    assert_healthy(&cluster);
}
