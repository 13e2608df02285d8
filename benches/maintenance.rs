//! What maintenance costs the clients: a rolling restart, a handover, a replica that falls behind, and a lost leader.
//!
//! ```text
//! ETCD_LAST_RELEASE=PROGRAM cargo bench --bench maintenance     PROGRAM is optional, and measured too
//! ```
//!
//! The machines and their clients share this computer.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use support::kit::cluster::Cluster;
use support::kit::writers::Writers;

/// The number of clients, each with one write at a time.
const CLIENTS: usize = 12;

/// How often each machine is restarted, or made the leader.
const ROUNDS: usize = 5;

/// How often the leader is replaced in each way.
const LEADER_CHANGES: usize = 51;

/// The time between two steps.
const PAUSE: Duration = Duration::from_millis(300);

fn main() {
    let [this, released] =
        ["ETCD_BIN", "ETCD_LAST_RELEASE"].map(|name| std::env::var_os(name).map(PathBuf::from));
    let start =
        |machines, program: Option<&Path>| Cluster::start_programs(&vec![program; machines], &[]);
    let restart = |cluster: &mut Cluster, at| drop(cluster.restart(at));
    let lead = |cluster: &mut Cluster, at| drop(cluster.machine("lead", at, at).unwrap());
    println!(
        "| | writes a second | failed or unknown | longest pause of a client |\n|---|--:|--:|--:|"
    );
    let cluster = &mut start(3, this.as_deref());
    row("no maintenance", cluster, |_, _| {});
    row("rolling restart", cluster, restart);
    row("`etcd machine lead`", cluster, lead);
    cluster.set_program(3, this.as_deref());
    cluster.change_own_args(|at| (at == 3).then(|| "--replica".to_owned()).into_iter().collect());
    cluster.add();
    // The clients only use the voters.
    let replica = cluster.servers.pop().flatten().unwrap();
    row("with a replica", cluster, |_, _| {});
    replica.signal("-STOP");
    row("… that hangs", cluster, |_, _| {});
    replica.signal("-CONT");
    row("… that catches up", cluster, |_, _| {});
    drop(replica);
    cluster.servers.clear();
    row("rolling restart of five machines", &mut start(5, this.as_deref()), restart);
    if let Some(released) = &released {
        row("rolling restart of the last release", &mut start(3, Some(released)), restart);
    }

    println!("\n| until the next write, median | this program | the last release |\n|---|--:|--:|");
    let mut clusters = vec![start(3, this.as_deref())];
    clusters.extend(released.as_deref().map(|released| start(3, Some(released))));
    leader_row("a handover", &mut clusters, hand_over);
    leader_row("the leader is killed", &mut clusters, kill_leader);
    leader_row("the leader hangs", &mut clusters, hang_leader);
}

/// Replaces the leader of each cluster in turn, and prints how long no write succeeded.
fn leader_row(name: &str, clusters: &mut [Cluster], replace: fn(&mut Cluster) -> Duration) {
    let mut times = vec![Vec::new(); clusters.len()];
    for _ in 0..LEADER_CHANGES {
        for (cluster, times) in clusters.iter_mut().zip(&mut times) {
            times.push(replace(cluster));
            sleep(PAUSE);
        }
    }
    print!("| {name} |");
    for mut times in times {
        times.sort();
        print!(" {} ms |", times[LEADER_CHANGES / 2].as_millis());
    }
    println!();
}

/// Includes the time of the command.
fn hand_over(cluster: &mut Cluster) -> Duration {
    let successor = (cluster.leader() + 1) % 3;
    let begun = Instant::now();
    cluster.machine("lead", successor, successor).unwrap();
    until_written(cluster, successor);
    begun.elapsed()
}

fn kill_leader(cluster: &mut Cluster) -> Duration {
    let leader = cluster.leader();
    let begun = Instant::now();
    cluster.kill(leader);
    until_written(cluster, cluster.leader_without(leader));
    let time = begun.elapsed();

    cluster.launch(leader, &[]);
    cluster.wait(leader);
    time
}

fn hang_leader(cluster: &mut Cluster) -> Duration {
    let leader = cluster.leader();
    let begun = Instant::now();
    cluster.server(leader).signal("-STOP");
    until_written(cluster, cluster.leader_without(leader));
    let time = begun.elapsed();

    cluster.server(leader).signal("-CONT");
    until_written(cluster, leader);
    time
}

fn until_written(cluster: &Cluster, at: usize) {
    while cluster.server(at).post("/v1/keys/after", &[("value", "x")]).status != 200 {}
}

/// Takes a step for each machine in turn, under load, and prints what the clients have seen.
fn row(name: &str, cluster: &mut Cluster, step: impl Fn(&mut Cluster, usize)) {
    let (begun, machines) = (Instant::now(), cluster.servers.len());
    let written = Writers::during(cluster, CLIENTS, |cluster, _| {
        for at in (0..machines).cycle().take(ROUNDS * machines) {
            step(cluster, at);
            sleep(PAUSE);
        }
    });
    let rate = u128::from(written.count) * 1000 / begun.elapsed().as_millis();
    let (failed, pause) = (written.failures.len(), written.longest_pause.as_millis());
    println!("| {name} | {rate} | {failed} | {pause} ms |");
    written.check_kept(cluster);
}
