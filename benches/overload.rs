//! Throughput and latency at four times the sustainable write load.
//!
//! ```text
//! cargo bench --bench overload          two loads of 20 s each
//! cargo bench --bench overload -- 5     two loads of 5 s each
//! ```
//!
//! The first load measures the capacity. The second one is four times as high, in an open loop: each
//! write is sent on schedule, whether the previous one was answered or not. Three machines share
//! this computer with the clients. The links between the machines have a low bandwidth, so that they
//! are the bottleneck and not the clients.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

mod support;

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use support::kit::cluster::Cluster;
use support::kit::{Server, WAIT_TIMEOUT, agent};

/// The bandwidth of each link, in bytes per second.
const LINK_BANDWIDTH: u32 = 4 << 20;

/// The size of a value in bytes.
const VALUE_BYTES: usize = 16 << 10;

/// The number of clients that measure the capacity.
const CAPACITY_CLIENTS: u32 = 64;

/// The number of clients for the overload: enough to send every write on schedule.
const OVERLOAD_CLIENTS: u32 = 1500;

/// The latencies of accepted and of rejected writes, and the number of those that timed out.
#[derive(Default)]
struct Latencies {
    accepted: Vec<Duration>,
    rejected: Vec<Duration>,
    timed_out: usize,
}

fn main() {
    let seconds = std::env::args().find_map(|arg| arg.parse().ok()).unwrap_or(20);
    let duration = Duration::from_secs(seconds);
    let cluster = Cluster::start_behind_proxies(3, &["--election", "1500-3000"]);
    let server = cluster.server(cluster.leader());
    let term = || server.get("/version").number("x-raft-term");
    let (first_term, idle_kib) = (term(), server.resident_kib());
    cluster.slow_down(LINK_BANDWIDTH);
    let capacity = write(server, CAPACITY_CLIENTS, None, duration).accepted.len() as u64 / seconds;
    println!("| capacity with values of {VALUE_BYTES} bytes | {capacity}/s |");
    let (latencies, peak_kib) = thread::scope(|scope| {
        let rate = Some(4 * u32::try_from(capacity).unwrap());
        let writers = scope.spawn(move || write(server, OVERLOAD_CLIENTS, rate, duration));
        let mut peak_kib = 0;
        while !writers.is_finished() {
            peak_kib = peak_kib.max(server.resident_kib());
            thread::sleep(Duration::from_millis(50));
        }
        (writers.join().unwrap(), peak_kib)
    });
    let Latencies { accepted, rejected, timed_out } = latencies;
    let rate = accepted.len() as u64 / seconds;
    println!("| written under four times that load | {rate}/s, {} % |", 100 * rate / capacity);
    println!("| 99th percentile of accepted requests | {:?} |", percentile(accepted, 99));
    let count = rejected.len();
    println!("| 99th percentile of {count} rejected requests | {:?} |", percentile(rejected, 99));
    println!("| writes that timed out | {timed_out} |");
    println!("| memory of the leader | {} MiB; {} MiB before |", peak_kib >> 10, idle_kib >> 10);
    println!("| elections | {} |", term() - first_term);
}

/// Writes for this duration, at this rate per second or as fast as possible.
fn write(server: &Server, clients: u32, rate: Option<u32>, duration: Duration) -> Latencies {
    // Encoded once, since the clients share the cores with the machines.
    let form = format!("value={}", "v".repeat(VALUE_BYTES));
    let (next, started) = (AtomicU32::new(0), Instant::now());
    let run_client = |client: u32| {
        let (agent, mut latencies) = (agent(WAIT_TIMEOUT), Latencies::default());
        let url = format!("{}/v1/keys/overload/{client}", server.url);
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let due = rate.map_or(started.elapsed(), |rate| Duration::from_secs(1) * number / rate);
            if due > duration {
                return latencies;
            }
            thread::sleep(due.saturating_sub(started.elapsed()));
            let request = agent.put(&url).content_type("application/x-www-form-urlencoded");
            let response = request.send(&form).unwrap();
            let latency = started.elapsed().saturating_sub(due);
            match response.status().as_u16() {
                200 => latencies.accepted.push(latency),
                503 => latencies.rejected.push(latency),
                504 => latencies.timed_out += 1,
                status => panic!("unexpected status {status}"),
            }
        }
    };
    thread::scope(|scope| {
        let threads: Vec<_> =
            (0..clients).map(|client| scope.spawn(move || run_client(client))).collect();
        threads.into_iter().fold(Latencies::default(), |mut all, thread| {
            let Latencies { accepted, rejected, timed_out } = thread.join().unwrap();
            all.accepted.extend(accepted);
            all.rejected.extend(rejected);
            all.timed_out += timed_out;
            all
        })
    })
}

fn percentile(mut times: Vec<Duration>, percent: usize) -> Duration {
    times.sort();
    times.get(times.len() * percent / 100).copied().unwrap_or_default()
}
