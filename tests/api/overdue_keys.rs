//! No read shows a key whose deadline has passed while there was no leader.

use std::time::{Duration, Instant, SystemTime};

use tempfile::TempDir;

use crate::cluster::expiry::with_keys;
use crate::support::cluster::Cluster;
use crate::support::port::kept_port;
use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, eventually};

/// So many keys take several ticks to expire.
const KEYS: usize = 10_000;

/// Returns the status of the first read that is served. It is sent as early as possible.
fn first_status(url: &str) -> u16 {
    let mut status = 503;
    eventually("a read is served", || {
        let reply = agent(WAIT_TIMEOUT).get(url).call();
        status = reply.map_or(503, |reply| reply.status().as_u16());
        status != 503
    });
    status
}

#[test]
fn first_read_after_a_start_lacks_an_overdue_key() {
    for is_stale in [false, true] {
        let dir = TempDir::new().unwrap();
        with_keys(dir.path(), KEYS, SystemTime::now() - Duration::from_hours(1));
        let port = kept_port().to_string();
        let mut command = etcd(&["-c", &port, "-s", "0", "-d"]);
        let _server = Server::launch(command.arg(dir.path().join("one")));
        let keys = format!("http://127.0.0.1:{port}/v1/keys/k");
        assert_eq!(first_status(&format!("{keys}/{}?stale={is_stale}", KEYS - 1)), 404);
        assert_eq!(first_status(&format!("{keys}/{}?at={KEYS}", KEYS - 1)), 200);
    }
}

#[test]
#[ignore = "slow_cluster"]
fn first_read_after_an_election_lacks_an_overdue_key() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let other = (leader + 1) % 3;
    let survivor = cluster.server((leader + 2) % 3);
    let url = format!("{}/v1/keys/lock", survivor.url);
    assert_eq!(first_status(&url), 404);
    assert_eq!(survivor.post("/v1/keys/lock", &[("value", "x"), ("ttl", "1")]).status, 200);
    let deadline = Instant::now() + Duration::from_secs(1);
    cluster.kill(leader);
    cluster.kill(other);
    eventually("the deadline has passed", || Instant::now() > deadline);

    std::thread::scope(|scope| {
        let reads = [(); 4].map(|()| scope.spawn(|| first_status(&url)));
        cluster.launch(other, &[]);
        assert_eq!(reads.map(|read| read.join().unwrap()), [404; 4]);
    });
}
