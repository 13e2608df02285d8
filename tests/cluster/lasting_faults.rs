//! Lasting faults: while a disk hangs or a link drops packets, the healthy
//! majority must continue to accept writes.
//!
//! These tests have real disks and links. `tests/simulation/directed/progress.rs` has the variants of their
//! faults: on a follower, and in one direction.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::support::cluster::Cluster;
use crate::support::conditions::{until_condition, until_healthy};
use crate::support::require::{Tool, probe, require};
use crate::support::{
    KillOnDrop, Reply, Server, StopOnDrop, WAIT_TIMEOUT, agent, eventually, time_waiting_for_cpu,
    unhealthy,
};

/// How long a healthy majority may take to acknowledge a write.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum extension of this timeout on a busy computer, by the time that the processes waited
/// for a core.
const SLACK: Duration = Duration::from_secs(5);

/// The timeout of one attempt to write.
const TRY: Duration = Duration::from_secs(2);

/// Measures an operation of these machines.
pub(super) struct Time<'s> {
    servers: &'s [&'s Server],
    begun: Instant,
    waited: Duration,
}

impl<'s> Time<'s> {
    /// Starts the measurement.
    pub(super) fn of(servers: &'s [&'s Server]) -> Self {
        Self { servers, begun: Instant::now(), waited: Self::waited(servers) }
    }

    fn waited(servers: &[&Server]) -> Duration {
        // The proxies between the machines run in this process.
        let here = std::iter::once(std::process::id());
        here.chain(servers.iter().map(|server| server.pid())).map(time_waiting_for_cpu).sum()
    }

    /// Checks that the operation has not taken too long.
    pub(super) fn check(&self) {
        let took = self.begun.elapsed();
        if took >= TIMEOUT {
            let waited = Self::waited(self.servers).saturating_sub(self.waited);
            let max = TIMEOUT + waited.min(SLACK);
            assert!(took < max, "the write took {took:?}, {waited:?} of it waiting for a core");
        }
    }
}

/// Writes a small value through these machines in turn until one acknowledges it.
pub(super) fn write_somewhere(servers: &[&Server]) {
    let time = Time::of(servers);
    for server in servers.iter().cycle() {
        let reply = server.try_post("/v1/keys/small?timeout=1", &[("value", "small")], TRY);
        time.check();
        if reply.is_some_and(|reply| reply.status == 200) {
            return;
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// Repeats this for some time during a fault.
fn write_for(time: Duration, servers: &[&Server]) {
    let begun = Instant::now();
    while begun.elapsed() < time {
        write_somewhere(servers);
    }
}

/// A long election timeout for tests that allow no new election: on a busy computer, heartbeats may
/// be late.
pub(super) const LONG_ELECTION: [&str; 2] = ["--election", "1500-3000"];

pub(super) fn post(server: &Server, key: &str, value: &str) -> Reply {
    server.post(&format!("/v1/keys/{key}?timeout=50"), &[("value", value)])
}

pub(super) fn term(server: &Server) -> u64 {
    server.get("/version").number("x-raft-term")
}

/// With several times more load than a link can carry, accepted writes are answered soon, and all
/// others are rejected at once.
#[test]
#[ignore = "slow_cluster"]
fn writes_beyond_the_capacity_are_refused_at_once() {
    const WRITERS: usize = 60;
    let cluster = Cluster::start_behind_proxies(3, &LONG_ELECTION);
    let server = cluster.server(cluster.leader());
    let before = term(server);
    cluster.slow_down(4 << 20);
    let value = "v".repeat(100_000);
    let ([done, refused], is_checked): ([AtomicUsize; 2], AtomicBool) = Default::default();
    let is_done =
        || is_checked.load(Ordering::Relaxed) && refused.load(Ordering::Relaxed) >= WRITERS;
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (done, refused, is_done, value) = (&done, &refused, &is_done, &value);
            scope.spawn(move || {
                while !is_done() {
                    let reply = post(server, &format!("much/{writer}"), value);
                    match (reply.status, &*reply.body) {
                        (200, _) => done.fetch_add(1, Ordering::Relaxed),
                        (503, "overloaded\n") => {
                            assert_eq!(reply.header("retry-after"), "1");
                            thread::sleep(Duration::from_millis(100));
                            refused.fetch_add(1, Ordering::Relaxed)
                        }
                        other => panic!("{other:?}"),
                    };
                }
            });
        }
        let _checked = StopOnDrop(&is_checked);
        eventually("some writes are refused", || refused.load(Ordering::Relaxed) > 0);
        for path in ["/health?timeout=5", "/metrics"] {
            assert_eq!(server.get(path).status, 200, "{path}");
        }
    });
    assert!(done.load(Ordering::Relaxed) > 0);
    assert_eq!(post(server, "small", "small").status, 200, "a small write is accepted at once");
    assert_eq!(term(server), before, "there was no election");
}

/// Many systems let a process trace only its children.
static ATTACH: Tool<()> =
    Tool::new("strace, and the permission to attach", || probe("sleep 5 & strace -p $!"));

/// Delays each sync of a machine by this many microseconds, as long as the returned process runs.
fn delay_syncs(server: &Server, micros: u64) -> KillOnDrop {
    require(&ATTACH);
    let mut strace = Command::new("strace");
    strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync,fsync"]);
    strace.arg("-e").arg(format!("inject=fdatasync,fsync:delay_enter={micros}"));
    strace.arg("-p").arg(server.pid().to_string());
    strace.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let strace = KillOnDrop(strace.spawn().unwrap());
    let status = format!("/proc/{}/status", server.pid());
    let is_traced = || {
        let status = std::fs::read_to_string(&status).unwrap();
        status.lines().any(|line| line.starts_with("TracerPid:") && !line.ends_with("\t0"))
    };
    eventually("strace is attached", is_traced);
    strace
}

/// The other two machines.
fn others(cluster: &Cluster, at: usize) -> [&Server; 2] {
    [cluster.server((at + 1) % 3), cluster.server((at + 2) % 3)]
}

#[test]
#[ignore = "faults: needs strace"]
fn leader_with_a_hanging_disk_is_replaced() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let _slow_disk = delay_syncs(cluster.server(leader), 120_000_000);
    write_for(Duration::from_secs(10), &others(&cluster, leader));
    assert_ne!(cluster.leader_without(leader), leader);
    let logged = cluster.server(leader).new_log_lines();
    assert!(logged.iter().any(|line| line.contains("stepped down as leader")), "{logged:#?}");

    let health = |at| cluster.server(at).get("/health").body;
    eventually("it reports the stalled disk", || {
        health(leader) == unhealthy("disk stalled: a write has not finished")
    });
    eventually("the new leader is healthy", || {
        health(cluster.leader_without(leader)) == "{\"health\":\"true\"}\n"
    });
}

#[test]
#[ignore = "slow_cluster: needs strace"]
fn leader_with_a_slow_disk_is_replaced() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let _slow_disk = delay_syncs(cluster.server(leader), 600_000);
    let others = others(&cluster, leader);
    eventually("another machine leads", || {
        write_somewhere(&others);
        let led_by = others[0].get("/leader");
        led_by.status == 200 && !led_by.body.contains(&cluster.server(leader).peer_url)
    });
}

/// The log reports what happened, not each failed attempt. The simulation has a longer absence.
#[test]
#[ignore = "slow_cluster"]
fn unreachable_machine_is_logged_only_when_its_state_changes() {
    let mut cluster = Cluster::start(3, &LONG_ELECTION);
    let leader = cluster.leader();
    let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let _before = (cluster.server(leader).new_log_lines(), cluster.server(other).new_log_lines());
    cluster.kill(away);
    let mut logged = Vec::new();
    eventually("the leader logs that the machine is unreachable", || {
        write_somewhere(&[cluster.server(leader), cluster.server(other)]);
        logged.extend(cluster.server(leader).new_log_lines());
        logged.iter().any(|line| line.contains(" is unreachable"))
    });
    cluster.launch(away, &[]);
    cluster.wait(away);
    eventually("the leader logs that the machine is reachable again", || {
        logged.extend(cluster.server(leader).new_log_lines());
        logged.iter().any(|line| line.contains(" is reachable again after "))
    });
    logged.extend(cluster.server(other).new_log_lines());
    assert!(logged.len() <= 4, "{logged:#?}");
}

/// Its heartbeats get their responses, and its entries do not arrive.
#[test]
fn leader_whose_large_packets_are_dropped_is_replaced() {
    let cluster = Cluster::start_behind_proxies(3, &[]);
    let leader = cluster.leader();
    cluster.drop_large(leader);
    let value = "x".repeat(4000);
    eventually("a large write succeeds", || {
        others(&cluster, leader)[0].post("/v1/keys/large", &[("value", &value)]).status == 200
    });
    assert_ne!(cluster.leader_without(leader), leader);
}

/// Without the leader, the other one is no majority. So only an operator can help.
#[test]
#[ignore = "slow_cluster"]
fn entries_that_reach_no_majority_are_a_condition_until_they_do() {
    let mut cluster = Cluster::start_behind_proxies(3, &LONG_ELECTION);
    cluster.make_leader(0, 0);
    cluster.kill(2);
    cluster.drop_large(0);
    let written = cluster.server(0).post("/v1/keys/large", &[("value", &"x".repeat(4000))]);
    assert_eq!(written.status, 504);
    until_condition(cluster.server(0), "node1", "writes-stuck");
    until_condition(cluster.server(0), "node2", "machine-stuck");

    cluster.heal(0);
    cluster.launch(2, &[]);
    cluster.wait(2);
    until_healthy(cluster.server(0));
}

/// Its heartbeats get their responses, but no other machine can forward a write to it.
#[test]
#[ignore = "slow_cluster"]
fn leader_whose_port_is_blocked_is_replaced() {
    let cluster = Cluster::start_behind_proxies(3, &[]);
    let leader = cluster.leader();
    cluster.block_port(leader);
    let (blocked, stop) = (cluster.server(leader), AtomicBool::new(false));
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        // Its own clients keep its log ahead of the others.
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                blocked.try_post("/v1/keys/own?timeout=1", &[("value", "own")], TRY);
            }
        });
        write_somewhere(&others(&cluster, leader));
        assert_ne!(cluster.leader_without(leader), leader);
    });
    eventually("it reports that it is cut off", || {
        cluster.server(leader).get("/health").status == 503
    });
    cluster.heal(leader);
    write_somewhere(&[cluster.server(leader)]);
}

/// A machine that reports that it is ready counts for the majority: another one may fail right
/// then.
#[test]
fn ready_machine_has_a_vote() {
    let mut cluster = Cluster::start(2, &[]);
    let leader = cluster.leader();
    cluster.add();
    cluster.kill(leader);
    write_somewhere(&[cluster.server((leader + 1) % 2), cluster.server(2)]);
}

#[test]
#[ignore = "slow_cluster"]
fn unreachable_machines_are_named_in_errors() {
    let mut cluster = Cluster::start(2, &[]);
    let (leader, other) = (cluster.leader(), (cluster.leader() + 1) % 2);
    cluster.kill(leader);
    let name = format!("node{}", leader + 1);
    let reply = post_within(cluster.server(other), 5);
    assert_eq!(reply.status, 503);
    let expected = [
        format!("no leader: {name} does not respond\n"),
        format!("no majority: {name} does not respond\n"),
    ];
    assert!(expected.contains(&reply.body), "{}", reply.body);
    eventually("the missing leader is logged", || {
        cluster.server(other).new_log_lines().iter().any(|line| line.contains("no leader: node"))
    });
}

fn post_within(server: &Server, seconds: u64) -> Reply {
    server.post(&format!("/v1/keys/small?timeout={seconds}"), &[("value", "small")])
}

/// Abandoned writes take no memory, however long the majority is unreachable. The memory of waiting
/// writes depends on the computer, so it is measured first.
#[test]
#[ignore = "slow_cluster"]
fn writes_without_a_majority_take_little_memory() {
    const WRITES: usize = 320;
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let server = cluster.server(leader);
    let body = format!("value={}", "v".repeat(1_000_000));
    let write = |client_timeout, timeout| {
        let request =
            agent(client_timeout).post(format!("{}/v1/keys/large?timeout={timeout}", server.url));
        let request = request.header("Content-Type", "application/x-www-form-urlencoded");
        request.send(&body).map(|reply| reply.status().as_u16())
    };
    assert_eq!(write(WAIT_TIMEOUT, 50).unwrap(), 200);
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for at in followers {
        cluster.server(at).signal("-STOP");
    }
    let write_without_majority = |writes| {
        thread::scope(|scope| {
            for _ in 0..16 {
                scope.spawn(|| {
                    for _ in 0..writes / 16 {
                        let status = write(TRY, 0);
                        assert!(status.is_err() || matches!(status, Ok(503 | 504)), "{status:?}");
                    }
                });
            }
        });
    };
    write_without_majority(WRITES / 4);
    let before = server.resident_kib();
    write_without_majority(WRITES);
    let grown = server.resident_kib().saturating_sub(before);
    assert!(grown < 100 << 10, "memory grew by {grown} KiB after {WRITES} writes of 1 MB");
    for at in followers {
        cluster.server(at).signal("-CONT");
    }
    write_somewhere(&[server]);
}

/// The outcome is unknown, and the client learns that long before its own timeout.
#[test]
fn write_in_progress_fails_soon_after_the_majority_is_lost() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let server = cluster.server(leader);
    let (acknowledged, writing) = mpsc::channel();
    let reply = thread::scope(|scope| {
        // The writes follow each other, so one is always in progress when the other machines stop.
        let writes = scope.spawn(move || {
            loop {
                let servers = [server];
                let time = Time::of(&servers);
                let reply = post(server, "small", "small");
                time.check();
                if reply.status != 200 {
                    return reply;
                }
                // Only the first one is received.
                let _received = acknowledged.send(());
            }
        });
        writing.recv().unwrap();
        for other in others(&cluster, leader) {
            other.signal("-STOP");
        }
        writes.join().unwrap()
    });
    assert_eq!(reply.status, 504, "{}", reply.body);
}

/// The log of a machine names the leader and unreachable machines.
#[test]
fn leader_changes_and_unreachable_machines_are_logged() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let away = (leader + 1) % 3;
    cluster.kill(away);
    let wait_for_log = |cluster: &Cluster, at: usize, text: &str| {
        let mut log = Vec::new();
        eventually(text, || {
            log.extend(cluster.server(at).new_log_lines());
            log.iter().any(|line| line.contains(text))
        });
    };
    wait_for_log(&cluster, leader, &format!("machine node{} is unreachable", away + 1));
    cluster.launch(away, &[]);
    cluster.wait(away);
    wait_for_log(&cluster, leader, &format!("machine node{} is reachable again after ", away + 1));
    cluster.kill(leader);
    let next = cluster.leader();
    let follower = (0..3).find(|at| ![leader, next].contains(at)).unwrap();
    wait_for_log(&cluster, follower, &format!("machine node{} became leader in term ", next + 1));
}
