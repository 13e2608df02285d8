//! The etcd v3 API over gRPC, beside etcd 3.4 from Debian's package: puts, ranges, and leases.
//!
//! ```text
//! cargo bench --bench grpc             medians of 5 alternating runs of 5 s each
//! cargo bench --bench grpc -- 7 3      medians of 7 runs of 3 s each
//! ```
//!
//! Puts and ranges come from `h2load` (Debian: nghttp2-client), with 64 connections to the leader.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]
#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "rates are approximate"
)]

mod support;

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::encoding::uint64;
use serde_json::{Value, json};
use support::h2load::{framed, rate};
use support::others::Packages;
use support::{Machine, command, cpu_time, runs_and_seconds, thousands};
use tempfile::TempDir;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::IntervalStream;

const LEASES: u64 = 10_000;
const TTL: Duration = Duration::from_secs(30);

fn main() {
    let (Some(packages), Ok(_)) = (Packages::unpack(), command("h2load").arg("--version").output())
    else {
        return println!("skipped: this needs h2load, and etcd 3.4 from Debian's packages");
    };
    println!("| | this etcd | etcd {} | ratio |\n|---|--:|--:|--:|", packages.version("etcd"));
    for (size, name) in [(1, "one machine"), (3, "three machines")] {
        let dir = TempDir::new().unwrap();
        let mut ours = vec![Machine::start(&dir.path().join("first"))];
        for number in 1..size {
            ours.push(Machine::start_with(
                &dir.path().join(number.to_string()),
                &["-C", &ours[0].peer],
            ));
        }
        let (_theirs, urls) =
            packages.start_etcd(&dir.path().join("theirs"), size, |address| address);
        let clusters = [ours.iter().map(|machine| machine.url.clone()).collect(), urls];
        for method in ["Put", "Range"] {
            let runs = (0..runs_and_seconds().0)
                .map(|_| clusters.each_ref().map(|urls| rate(dir.path(), leader(urls), method)));
            let mut runs: Vec<_> = runs.collect();
            runs.sort_by(|[a, b], [c, d]| (a / b).total_cmp(&(c / d)));
            let median = runs[runs.len() / 2];
            let [ours, theirs] = median.map(|rate| thousands(rate as u64));
            println!("| {method}, {name} | {ours}/s | {theirs}/s | {:.1} |", median[0] / median[1]);
        }
    }
    // etcd's Go client sends all due extensions twice a second. Those of many clients arrive one by one.
    for (together, name) in [(500, "500 at a time"), (1, "one at a time")] {
        let dir = TempDir::new().unwrap();
        let ours = Machine::start(&dir.path().join("ours"));
        let ours = keep_alive(&ours.url, ours.pid(), together);
        let (theirs, urls) = packages.start_etcd(dir.path(), 1, |address| address);
        let theirs = keep_alive(&urls[0], theirs[0].pid(), together);
        println!(
            "| CPU for 10,000 leases of 30 s, extended {name} | {ours:.1} % | {theirs:.1} % | |"
        );
    }
    println!("| sealed files for these extensions | {:.0} MB/h | | |", sealed_per_hour());
}

/// Returns the megabytes by which the archive grows in an hour while the leases are kept alive.
fn sealed_per_hour() -> f64 {
    let dir = TempDir::new().unwrap();
    // Small files are sealed within the run. They compress no better than large ones.
    let sizes = ["--segment-bytes", "128KiB", "--checkpoint-bytes", "128KiB"];
    let machine = Machine::start_with(dir.path(), &sizes);
    let sealed = || -> u32 {
        let files = std::fs::read_dir(dir.path().join("archive")).unwrap();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len() as u32)).sum()
    };
    grant_leases(&machine.url);
    let before = sealed();
    extend_leases(&machine.url, 1);
    f64::from(sealed() - before) / 1e6 * Duration::from_hours(1).div_duration_f64(TTL)
}

/// Calls the JSON gateway.
fn call(url: &str, method: &str, request: &Value) -> Value {
    thread_local! { static AGENT: ureq::Agent = ureq::agent(); }
    let response =
        AGENT.with(|agent| agent.post(format!("{url}/v3/{method}")).send(request.to_string()));
    serde_json::from_str(&response.unwrap().body_mut().read_to_string().unwrap()).unwrap()
}

fn leader(urls: &[String]) -> &str {
    let leads = |url: &&String| {
        let status = call(url, "maintenance/status", &json!({}));
        status["leader"] == status["header"]["member_id"]
    };
    urls.iter().find(leads).expect("the cluster has a leader")
}

/// Returns the percentage of a core that the server needs to keep the leases alive.
fn keep_alive(url: &str, pid: u32, together: u64) -> f64 {
    grant_leases(url);
    let before = cpu_time(pid);
    extend_leases(url, together);
    let used = cpu_time(pid).saturating_sub(before);
    let alive = call(url, "lease/leases", &json!({}))["leases"].as_array().map_or(0, Vec::len);
    assert_eq!(alive as u64, LEASES);
    100.0 * used.div_duration_f64(TTL)
}

/// Returns the id of a lease. Clients choose random ones.
fn lease_id(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 1
}

fn grant_leases(url: &str) {
    std::thread::scope(|scope| {
        for first in 1..=16 {
            let grant =
                |id| drop(call(url, "lease/grant", &json!({"ID": id, "TTL": TTL.as_secs()})));
            scope.spawn(move || (first..=LEASES).step_by(16).map(lease_id).for_each(grant));
        }
    });
}

/// Extends each lease three times in its lifetime.
fn extend_leases(url: &str, together: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(send_extensions(url, together));
}

async fn send_extensions(url: &str, together: u64) {
    let socket = tokio::net::TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    socket.set_nodelay(true).unwrap();
    let handshake =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(socket));
    let (mut client, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let (mut ids, times) = ((1..=LEASES).map(lease_id).cycle(), 3 * LEASES / together);
    let ticks = IntervalStream::new(tokio::time::interval(TTL / times as u32)).take(times as usize);
    let frames = ticks.map(move |_| {
        let due = ids.by_ref().take(together as usize);
        let messages = due.flat_map(|id| framed(|message| uint64::encode(1, &id, message)));
        Ok::<_, Infallible>(Frame::data(messages.collect::<Bytes>()))
    });
    let request = hyper::Request::post(format!("{url}/etcdserverpb.Lease/LeaseKeepAlive"));
    let request = request.header("content-type", "application/grpc").body(StreamBody::new(frames));
    client.send_request(request.unwrap()).await.unwrap().collect().await.unwrap();
}
