//! Memory, bytes written and the cost of requests with much data, beside etcd 3.7.
//!
//! ```text
//! ETCD_REFERENCE=PROGRAM cargo bench --bench size             300 MB; PROGRAM is an optimised build of etcd
//! ETCD_REFERENCE=PROGRAM cargo bench --bench size -- 8GiB     only the rows that depend on the size
//! ```
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "it prints results and progress")]
#![expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    reason = "sizes are small"
)]

#[expect(dead_code, reason = "another benchmark uses the rest")]
#[path = "size/client.rs"]
mod client;
#[path = "size/member.rs"]
mod member;
mod support;

use std::path::Path;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use chrono::Utc;
use client::{Client, Query};
use member::{Member, Program};
use support::thousands;
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const DEFAULT_BYTES: u64 = 300_000_000;
const PODS: &str = "/registry/pods/";
const NAMESPACES: u64 = 100;
const PAGE: u64 = 500;
const MILLION: u64 = 1_000_000;

/// The names of the rows, and the results of one store.
#[derive(Default)]
struct Column(Vec<(String, String)>);

impl Column {
    fn add(&mut self, name: &str, result: String) {
        eprintln!("{name}: {result}");
        self.0.push((name.to_owned(), result));
    }

    /// Adds the duration of some requests, or their error.
    async fn time<T>(&mut self, name: &str, requests: impl Future<Output = Result<T, String>>) {
        let begun = Instant::now();
        let result = requests.await.map(|_| milliseconds(begun.elapsed()));
        self.add(name, result.unwrap_or_else(|error| error));
    }

    /// Adds the time since a moment, for each GiB of data.
    fn time_by_size(&mut self, name: &str, begun: Instant, pods: Pods) {
        let gibibytes = pods.bytes as f64 / f64::from(1 << 30);
        self.add(
            &format!("s/GiB: {name}"),
            format!("{:.2}", begun.elapsed().as_secs_f64() / gibibytes),
        );
    }

    /// Adds the memory of a member once it is idle, and its peak since the last such row.
    async fn memory(&mut self, name: &str, member: &Member, pods: Pods) {
        let [resident, peak] = member.memory().await.map(|bytes| bytes as f64 / pods.bytes as f64);
        self.add(&format!("memory: {name}"), format!("{resident:.2}, peak {peak:.2}"));
    }
}

fn milliseconds(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1e3)
}

/// Keys and values like those of the pods of Kubernetes.
#[derive(Clone, Copy)]
struct Pods {
    count: u64,
    /// The size of all keys and values.
    bytes: u64,
}

impl Pods {
    fn of_size(size: u64) -> Self {
        let mut pods = Self { count: 0, bytes: 0 };
        while pods.bytes < size {
            pods.bytes += Self::size(pods.count);
            pods.count += 1;
        }
        pods
    }

    fn key(number: u64) -> String {
        format!("{PODS}ns-{:02}/pod-{:016x}", number % NAMESPACES, random(number, 0))
    }

    fn length(number: u64) -> u64 {
        (2 << 10) + random(number, 1) % (18 << 10)
    }

    fn size(number: u64) -> u64 {
        Self::key(number).len() as u64 + Self::length(number)
    }

    /// Returns a key with a new value, of which a quarter is random.
    fn pair(number: u64, seed: u64) -> (String, Vec<u8>) {
        let (length, seed) = (Self::length(number) as usize, random(number, seed));
        let random = (0..).flat_map(|at| random(at, seed).to_le_bytes()).take(length / 4);
        let repeated =
            b"\x0a\x8f\x01managedFields:{f:spec:{f:containers:{}}}".iter().copied().cycle();
        (Self::key(number), random.chain(repeated).take(length).collect())
    }

    /// Overwrites random keys, this many quarters of their number. Returns the bytes of keys and values.
    async fn overwrite(self, client: &Client, quarters: u64) -> u64 {
        let (puts, number) = (self.count * quarters / 4, |put| random(put, quarters) % self.count);
        client.put_all(puts, |put| vec![Self::pair(number(put), put + 1)]).await;
        (0..puts).map(number).map(Self::size).sum()
    }
}

fn random(number: u64, seed: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), seed)
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let size = std::env::args().skip(1).find_map(|argument| argument.parse::<ByteSize>().ok());
    let pods = Pods::of_size(size.map_or(DEFAULT_BYTES, |size| size.0));
    let reference = std::env::var_os("ETCD_REFERENCE").map(Program::Etcd);
    let mut columns = Vec::new();
    for program in [Program::This].into_iter().chain(reference) {
        let (mut column, dir) = (Column::default(), TempDir::new().unwrap());
        with_pods(&mut column, &program, dir.path(), pods).await;
        // The other rows do not depend on the size.
        if size.is_none() {
            let member = Member::start(&program, &dir.path().join("small"), &[]).await;
            with_watches(&mut column, &member.client).await;
            with_one_busy_key(&mut column, &member.client).await;
            drop(member);
            with_many_keys(&mut column, &program, dir.path()).await;
            with_short_lived_keys(&mut column, &program, &dir.path().join("short")).await;
            if matches!(program, Program::This) {
                with_copies(&mut column, &dir.path().join("copies"), pods).await;
                with_retention(&mut column, &dir.path().join("retained")).await;
            }
        }
        columns.push(column.0);
    }
    let (keys, size) = (thousands(pods.count), ByteSize(pods.bytes).display().si());
    println!("| {keys} keys, {size} | this store | etcd |\n|---|--:|--:|");
    for (name, ours) in &columns[0] {
        let theirs = columns.get(1).and_then(|rows| rows.iter().find(|row| row.0 == *name));
        println!("| {name} | {ours} | {} |", theirs.map_or("", |row| &row.1));
    }
}

async fn with_pods(column: &mut Column, program: &Program, dir: &Path, pods: Pods) {
    let mut member = Member::start(program, &dir.join("first"), &[]).await;
    let empty = member.client.revision().await;
    let begun = Instant::now();
    member.client.put_all(pods.count, |number| vec![Pods::pair(number, 0)]).await;
    column.time_by_size("load", begun, pods);
    column.memory("load", &member, pods).await;
    let (loaded, before) = (member.client.revision().await, member.bytes_written());
    let begun = Instant::now();
    let overwritten = pods.overwrite(&member.client, 6).await;
    column.time_by_size("overwrite, with checkpoints", begun, pods);
    column.memory("overwrite, with checkpoints", &member, pods).await;
    let written = 143 * (member.bytes_written() - before) / overwritten;
    column.add("written for 143 MiB of overwrites", format!("{written} MiB"));

    let page = |revision| Query { revision, limit: PAGE, ..Query::prefix(PODS) };
    let (client, early) = (&member.client, empty + pods.count.min(1000));
    column.time("first page, before the overwrites", client.range(page(loaded))).await;
    column.time("first page, after the first 1,000 keys", client.range(page(early))).await;
    let begun = Instant::now();
    client.list(page(0)).await.unwrap();
    column.time_by_size("paged list with its count", begun, pods);

    // The first revision is readable once a gap in the event store is filled.
    let oldest = Query { revision: empty + 1, ..Query::key(&Pods::key(0)) };
    let begun = Instant::now();
    member.kill_and_start(&[]).await;
    column.time_by_size("SIGKILL and start", begun, pods);
    member.client.until_readable(&oldest).await;
    column.memory("SIGKILL and start", &member, pods).await;
    // It gets a vote, so it has to stay.
    let mut second = None;
    if matches!(program, Program::This) {
        back_up_and_restore(column, &member, dir, pods).await;
        let begun = Instant::now();
        let second = second.insert(member.add(&dir.join("second")).await);
        // It fetches the history afterwards, as far as its disk allows.
        second.client.until_readable(&page(member.client.revision().await)).await;
        column.time_by_size("a new member", begun, pods);
        column.memory("a new member", second, pods).await;
    }

    let namespaces = (NAMESPACES * 220_000_000 / pods.bytes.max(DEFAULT_BYTES)).max(1);
    let range = Query { end: format!("{PODS}ns-{namespaces:02}").into(), ..Query::prefix(PODS) };
    let (client, size) = (&member.client, ByteSize(pods.bytes * namespaces / NAMESPACES));
    let before = client.revision().await;
    column.time(&format!("DeleteRange of {}", size.display().si()), client.delete(range)).await;
    column.time("first page, before that deletion", client.range(page(before))).await;
}

async fn back_up_and_restore(column: &mut Column, member: &Member, dir: &Path, pods: Pods) {
    let dir = TempDir::new_in(dir).unwrap();
    let backup = dir.path().join("backup");
    let begun = Instant::now();
    member.back_up(&backup);
    column.time_by_size("backup", begun, pods);
    column.memory("backup", member, pods).await;

    let begun = Instant::now();
    let restored = Member::restore(&backup, &dir.path().join("restored")).await;
    column.time_by_size("restore of the state, and start", begun, pods);
    let all = restored.client.range(Query { limit: 1, ..Query::prefix(PODS) }).await.unwrap();
    assert_eq!(all.count, pods.count.cast_signed());
    column.memory("restored member", &restored, pods).await;
}

/// Measures what could need the memory for a second copy of the data.
async fn with_copies(column: &mut Column, dir: &Path, pods: Pods) {
    let mut member = Member::start(&Program::This, dir, &[]).await;
    let oldest =
        Query { revision: member.client.revision().await + 1, ..Query::key(&Pods::key(0)) };
    member.client.put_all(pods.count, |number| vec![Pods::pair(number, 0)]).await;
    member.kill_and_start(&["events"]).await;
    member.client.until_readable(&oldest).await;
    column.memory("start without `events/`", &member, pods).await;
    pods.overwrite(&member.client, 3).await;
    column.memory("overwrite after the start", &member, pods).await;
    member.client.snapshot().await;
    column.memory("snapshot", &member, pods).await;
}

async fn with_watches(column: &mut Column, client: &Client) {
    let put = |key: String| vec![(key, b"value".to_vec())];
    let revision = client.revision().await + 1;
    client.put_all(30_000, |number| put(format!("/r/{}/{number}", number % 300))).await;
    let resumed =
        (0..300).map(|number| Query { revision, ..Query::prefix(&format!("/r/{number}/")) });
    column.time("300 watches resume, 100 events each", client.watch(resumed, 30_000)).await;
    for watches in [0, 20_000] {
        let prefixes = (0..watches).map(|number| Query::prefix(&format!("/w/{number}-")));
        let _watching = client.watch(prefixes, 0).await.unwrap();
        let took = median(async || client.put(put("/w/other".to_owned())).await).await;
        column.add(&format!("a put beside {} watches", thousands(watches)), took);
    }
}

async fn with_one_busy_key(column: &mut Column, client: &Client) {
    let pair = |key: &str| (key.to_owned(), b"value".to_vec());
    client.put(vec![pair("/h/changed"), pair("/h/neighbour")]).await.unwrap();
    let revision = client.revision().await;
    client.put_all(MILLION, |_| vec![pair("/h/changed")]).await;
    for (name, key) in [("one key", "/h/changed"), ("its neighbour", "/h/neighbour")] {
        let name = format!("{name}, a million changes ago");
        column.time(&name, client.range(Query { revision, ..Query::key(key) })).await;
    }
}

/// Deletes a million keys, and brings them back in a cluster of three.
async fn with_many_keys(column: &mut Column, program: &Program, dir: &Path) {
    let member = Member::start(program, &dir.join("many"), &[]).await;
    let (client, is_this) = (&member.client, matches!(program, Program::This));
    let pair = |number: u64| (format!("/d/{number:07}"), format!("{number:0100}").into_bytes());
    client.put_all(MILLION / 100, |at| (at * 100..at * 100 + 100).map(pair).collect()).await;
    let [resident, _] = member.memory().await;
    column.add("memory: a million keys of 100 bytes", format!("{} MiB", resident >> 20));
    let before = Utc::now();
    column.time("DeleteRange of these", client.delete(Query::prefix("/d/"))).await;
    if !is_this {
        return;
    }
    let mut others = Vec::new();
    for name in ["many-2", "many-3"] {
        let other = member.add(&dir.join(name)).await;
        other.until_ready().await;
        other.memory().await;
        others.push(other);
    }
    let term = client.term().await;
    column.time("their undo", async { member.undo("/d", before) }).await;
    column.add("elections meanwhile", (client.term().await - term).to_string());
}

/// Creates and deletes 1.5 million small keys, which takes little log and leaves no data.
async fn with_short_lived_keys(column: &mut Column, program: &Program, dir: &Path) {
    let mut member = Member::start(program, dir, &[]).await;
    let pair = |number: u64| (format!("/s/{number}"), b"v".to_vec());
    for _ in 0..30 {
        member.client.put_all(500, |at| (at * 100..at * 100 + 100).map(pair).collect()).await;
        member.client.delete(Query::prefix("/s/")).await.unwrap();
    }
    member.kill_and_start(&[]).await;
    column.add("start after 1.5 million deleted keys: processor time", milliseconds(member.time()));
}

async fn with_retention(column: &mut Column, dir: &Path) {
    let member = Member::start(&Program::This, dir, &["--retain", "64MiB"]).await;
    // Fifty times all keys.
    Pods::of_size(DEFAULT_BYTES / 10).overwrite(&member.client, 200).await;
    member.memory().await;
    let [archive, events] = ["archive", "events"].map(|folder| member.bytes_in(folder) >> 20);
    column.add("`--retain 64MiB`: archive, events", format!("{archive} MiB, {events} MiB"));
}

/// Returns the median duration of a request.
async fn median<T>(request: impl AsyncFn() -> Result<T, String>) -> String {
    let mut times = Vec::new();
    for _ in 0..201 {
        let begun = Instant::now();
        request().await.unwrap();
        times.push(begun.elapsed());
    }
    times.sort();
    milliseconds(times[times.len() / 2])
}
