//! The past of a million keys, and a cluster with a million leases.
//!
//! ```text
//! cargo bench --bench millions
//! ```
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

#[expect(dead_code, reason = "another benchmark uses the rest")]
#[path = "size/client.rs"]
mod client;
#[expect(dead_code, reason = "another benchmark uses the rest")]
#[path = "size/member.rs"]
mod member;
mod support;

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::time::{Duration, Instant};

use client::Query;
use member::{Member, Program};
use support::kit::{WAIT_TIMEOUT, agent};
use tempfile::TempDir;

const MILLION: u64 = 1_000_000;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    println!("| | |\n|---|--:|");
    with_keys(TempDir::new().unwrap().path()).await;
    with_leases(TempDir::new().unwrap().path()).await;
}

async fn with_keys(dir: &Path) {
    let member = Member::start(&Program::This, dir, &[]).await;
    let (client, url, http) = (&member.client, &member.url, agent(WAIT_TIMEOUT));
    let hundred = |directory: String, value: u64| {
        (0..100).map(|key| (format!("{directory}/{key}"), format!("{value:0100}").into())).collect()
    };
    let lines = |path: String| {
        let response = http.get(format!("{url}{path}&timeout=60")).call().unwrap();
        BufReader::new(response.into_body().into_reader()).lines().map(Result::unwrap).count()
            as u64
    };
    for key in 0..100 {
        let form = [("value", "v"), ("ttl", "3600")];
        http.put(format!("{url}/v1/keys/expiring/{key}")).send_form(form).unwrap();
    }
    client.put(hundred("/busy".to_owned(), 0)).await.unwrap();
    let revision = client.revision().await;
    client.put_all(5000, |round| hundred("/busy".to_owned(), round)).await;
    // This waits until the process is idle.
    member.memory().await;
    let list =
        |name| assert_eq!(lines(format!("/v1/keys/{name}?recursive=true&at=rev:{revision}")), 100);
    row("list 100 keys, 500,000 changes ago", 9, async || list("busy")).await;
    row("… keys with a TTL", 9, async || list("expiring")).await;
    let query = Query { revision, ..Query::prefix("/busy/") };
    row("… through etcd v3", 9, async || client.range(query.clone()).await.unwrap()).await;

    client.put_all(MILLION / 100, |group| hundred(format!("/many/{group}"), group)).await;
    member.memory().await;
    let diff = async || assert_eq!(lines(format!("/v1/diff/many?from=rev:{revision}")), MILLION);
    row("diff of a million keys", 3, diff).await;
    let top = async || assert_eq!(lines(format!("/v1/top/many?from=rev:{revision}")), 1);
    row("top of a million changes and a million keys", 3, top).await;
}

async fn with_leases(dir: &Path) {
    let mut leader = Member::start(&Program::This, &dir.join("first"), &[]).await;
    leader.client.grant_all(MILLION, 3600).await;
    println!("| memory with a million leases | {} MiB |", leader.memory().await[0] >> 20);
    let restart = async || {
        leader.kill_and_start(&[]).await;
        write(&leader).await;
    };
    row("from a start after a SIGKILL to the first write", 1, restart).await;
    let mut others = Vec::new();
    for name in ["second", "third"] {
        let other = leader.add(&dir.join(name)).await;
        other.until_ready().await;
        other.memory().await;
        others.push(other);
    }
    drop(leader);
    row("from a SIGKILL of the leader to the first write", 1, async || write(&others[0]).await)
        .await;
    let list = async || assert_eq!(others[0].client.leases().await.unwrap() as u64, MILLION);
    row("list the leases", 3, list).await;
}

/// Writes until that succeeds.
async fn write(member: &Member) {
    member.client.put_all(1, |_| vec![("/key".to_owned(), Vec::new())]).await;
}

/// Prints the median duration of so many runs.
async fn row<T>(name: &str, runs: usize, mut run: impl AsyncFnMut() -> T) {
    let mut times: Vec<Duration> = Vec::new();
    for _ in 0..runs {
        let begun = Instant::now();
        run().await;
        times.push(begun.elapsed());
    }
    times.sort();
    println!("| {name} | {:.1?} |", times[runs / 2]);
}
