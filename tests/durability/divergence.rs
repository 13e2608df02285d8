//! Diverged machines: one whose state contradicts the log stops, and the others continue.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::sync::Arc;

use etcd_cluster::peers::{
    CallError, HistoryRequest, PeerRefusal, Peers, Request, Response, Sockets,
};
use etcd_log::{EventNumber, Index, KeyPath, NodeId};
use etcd_projections::{CheckpointItem, KeyRevisions, State};
use etcd_storage::checkpoint::{Checkpoint, CheckpointStore};

use crate::support::cluster::Cluster;
use crate::support::{Server, WAIT_TIMEOUT, agent, eventually};

/// The capacity of a machine's event ring.
const RING: usize = 1000;

/// The number of commands after which a machine must have detected the difference.
const COMMANDS: usize = 1000;

/// The newest checkpoint of a machine.
pub(crate) fn newest(dir: &Path) -> Option<(CheckpointStore, Checkpoint)> {
    let store = CheckpointStore::new(dir.join("checkpoints"), RING);
    let (checkpoint, _) = store.newest(|_| true).unwrap()?;
    Some((store, checkpoint))
}

/// Removes a key from the newest checkpoint, as a memory error would.
fn remove_key(dir: &Path, lost: &str) {
    let (store, checkpoint) = newest(dir).unwrap();
    store.write(&without(checkpoint, lost)).unwrap();
}

/// A checkpoint without one of its keys. It also loses the revisions, so that the next write diverges.
pub(crate) fn without(checkpoint: Checkpoint, lost: &str) -> Checkpoint {
    let Checkpoint { applied, membership, state } = checkpoint;
    let pieces = state.checkpoint_items().filter_map(|item| match item {
        CheckpointItem::File { key, .. } if key.as_str() == lost => None,
        CheckpointItem::File { key, value, deadline, .. } => {
            Some(CheckpointItem::File { key, value, deadline, revisions: KeyRevisions::default() })
        }
        CheckpointItem::Revision(_) => None,
        other => Some(other),
    });
    let mut summary = state.snapshot_header();
    summary.nodes -= 1;
    let state = State::from_checkpoint(&summary, pieces, RING).unwrap();
    Checkpoint { applied, membership, state }
}

/// Restarts a follower without a key that the others have. Returns this follower and the leader.
fn restart_without_a_key(cluster: &mut Cluster) -> (usize, usize) {
    let leader = cluster.leader();
    let follower = (leader + 1) % cluster.servers.len();
    let value = "v".repeat(1000);
    cluster.server(leader).post("/v1/keys/lost", &[("value", "x")]);
    for number in 0..100 {
        cluster.server(leader).post(&format!("/v1/keys/k/{number}"), &[("value", &value)]);
    }
    let dir = cluster.dir(follower);
    eventually("a checkpoint", || newest(&dir).is_some());
    let stopped = cluster.servers[follower].take().unwrap();
    assert!(stopped.stop("-TERM").0.success());
    remove_key(&dir, "/lost");
    cluster.launch(follower, &[]);
    cluster.wait(follower);
    assert_eq!(cluster.server(follower).get("/v1/keys/lost?stale=true").status, 404);
    (follower, cluster.leader())
}

#[test]
#[ignore = "slow_machine"]
fn diverged_machine_stops_and_the_others_continue() {
    let mut cluster = Cluster::start(3, &["--checkpoint-bytes", "20000"]);
    let (follower, _) = restart_without_a_key(&mut cluster);
    let leader = cluster.leader_without(follower);
    assert_eq!(cluster.server(leader).delete("/v1/keys/lost").status, 200);
    for number in 0..COMMANDS {
        cluster.server(leader).post(&format!("/v1/keys/n/{}", number % 50), &[("value", "x")]);
    }
    let mut diverged = cluster.servers[follower].take().unwrap();
    assert_eq!(diverged.wait().code(), Some(3));
    let words = diverged.remaining_log().join("\n");
    assert!(words.contains("after entry"), "{words}");
    assert_eq!(cluster.server(leader).get("/v1/keys/n/0").status, 200);
    assert_eq!(cluster.server(leader).post("/v1/keys/on", &[("value", "x")]).status, 200);
}

/// No digest in the log has contradicted the machine yet, but its events may already be wrong.
#[test]
#[ignore = "slow_machine"]
fn diverged_machine_sends_no_events_to_other_machines() {
    let mut cluster = Cluster::start(3, &["--checkpoint-bytes", "20000"]);
    let (follower, _) = restart_without_a_key(&mut cluster);
    let (asking, intact) = ((follower + 1) % 3, (follower + 2) % 3);
    let newest = cluster.server(intact).ask("HEAD", "/v1/watch/?timeout=0", &[]);
    let upto = EventNumber(newest.number("x-etcd-event"));
    let prefix = KeyPath::clean("/none").unwrap();
    let request = Request::History(HistoryRequest { prefix, number: None, index: Index(1), upto });
    let of = cluster.server(0).cluster().parse().unwrap();
    let peers = Peers::new(NodeId(cluster.id(asking)), of, Arc::new(Sockets::Plain));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let ask = |at| {
        let node = NodeId(cluster.id(at));
        peers.learn(node, &cluster.peer_address(at));
        runtime.block_on(peers.ask(node, &request, &[], WAIT_TIMEOUT))
    };
    eventually("an intact machine answers", || matches!(ask(intact), Ok(Response::History { .. })));
    let response = ask(follower);
    let is_refused =
        matches!(response, Err(CallError::Refused { refusal: PeerRefusal::NotReady, .. }));
    assert!(is_refused, "{response:?}");
}

/// Returns the responses to a watch of etcd v3.
fn watch_of_v3(server: &Server) -> impl Iterator<Item = String> + use<> {
    let request = agent(WAIT_TIMEOUT).post(format!("{}/v3/watch", server.url));
    let response = request.send(r#"{"create_request":{"key":"YQ=="}}"#).unwrap();
    BufReader::new(response.into_body().into_reader()).lines().map(Result::unwrap)
}

/// Its next probe finds the difference.
#[test]
#[ignore = "slow_machine"]
fn diverged_machine_refuses_watches_although_no_client_reads() {
    let mut cluster = Cluster::start(3, &["--checkpoint-bytes", "20000"]);
    let (follower, _) = restart_without_a_key(&mut cluster);
    until_watches_get(cluster.server(follower), 503);
}

/// With two machines, neither stops. The one that follows cannot know which state is damaged.
#[test]
#[ignore = "slow_machine"]
fn watches_end_while_a_machine_refuses_reads_for_its_history() {
    let mut cluster = Cluster::start(2, &["--checkpoint-bytes", "20000"]);
    let (diverged, _) = restart_without_a_key(&mut cluster);
    let intact = 1 - diverged;
    let server = cluster.server(intact);
    cluster.make_leader(intact, cluster.leader());
    until_watches_get(server, 200);
    let stream = server.lines("/v1/watch/a?stream=true", &[]);
    let feed = server.lines("/v1/feed?start=now", &[]);
    let mut of_v3 = watch_of_v3(server);
    assert!(of_v3.next().unwrap().contains("created"));

    cluster.make_leader(diverged, intact);
    assert_eq!(server.get("/v1/keys/k/0?timeout=5").status, 503);
    assert_eq!(stream.count(), 0);
    let end = feed.last().unwrap();
    assert!(end.contains("another history than its leader"), "{end}");
    for watch in [of_v3.last(), watch_of_v3(server).next()] {
        assert!(watch.as_ref().unwrap().contains("server stopped"), "{watch:?}");
    }
    for path in ["/v1/watch/a?timeout=1", "/v1/watch/a?stream=true"] {
        assert_eq!(server.get(path).status, 503, "{path}");
    }

    cluster.make_leader(intact, diverged);
    until_watches_get(server, 200);
}

fn until_watches_get(server: &Server, status: u16) {
    eventually(&format!("a watch gets {status}"), || {
        server.get("/v1/watch/k?index=1").status == status
    });
}

/// With two machines, no majority can tell which state is correct. If the log decided, one machine
/// would stop at each start, possibly the correct one.
#[test]
#[ignore = "slow_machine"]
fn two_diverged_machines_continue_and_log_the_difference() {
    let mut cluster = Cluster::start(2, &["--checkpoint-bytes", "20000"]);
    let (_, leader) = restart_without_a_key(&mut cluster);
    let leader = cluster.server(leader);
    leader.delete("/v1/keys/lost");
    let write_until_a_check = || {
        for number in 0..COMMANDS {
            let key = format!("/v1/keys/n/{}", number % 50);
            assert_eq!(leader.post(&key, &[("value", "x")]).status, 200);
        }
    };
    write_until_a_check();
    eventually("the difference is logged", || {
        assert_eq!(leader.post("/v1/keys/m", &[("value", "x")]).status, 200);
        leader.new_log_lines().iter().any(|line| line.contains("no majority agrees with either"))
    });
    write_until_a_check();
}
