//! What a mirror costs an etcd 3.7 that takes 2,000 puts a second, and how closely it follows.
//!
//! ```text
//! cargo bench --bench mirror                             all parts: lag, cost, faults and copy
//! cargo bench --bench mirror -- lag cost                 only these
//! MIRROR_DATA=200MB cargo bench --bench mirror -- copy   a first copy of this size instead of 2 GB
//! ```
//!
//! Needs Go 1.27, with which it builds etcd. `ETCD_REFERENCE=PROGRAM` names an existing, optimised build. The
//! copy takes about eight times its size in `TMPDIR`, and must fit into etcd's quota of 8 GiB about twice.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::cast_precision_loss, reason = "counts are small")]

#[expect(dead_code, reason = "another benchmark uses the rest")]
#[path = "size/client.rs"]
mod client;
#[path = "kubernetes/cluster.rs"]
mod cluster;
#[path = "mirror/load.rs"]
mod load;
#[path = "mirror/setup.rs"]
mod setup;
mod support;

use std::thread::sleep;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use client::Client;
use load::{Writes, random_value, runtime, with_load, with_watch};
use setup::{Mirror, SourceCluster};
use support::{go, thousands};

/// The name of a part, and what runs it on a new etcd.
type Part = (&'static str, fn(&SourceCluster));

const PARTS: [Part; 4] = [("lag", lag), ("cost", cost), ("faults", faults), ("copy", copy)];
const ROUNDS: usize = 5;
/// The columns of a phase, after its name.
const PHASE_HEADER: &str =
    "seconds | writes | failed | slowest write, ms | new gaps |\n|---|--:|--:|--:|--:|---|";
/// The size of a value in the first copy, and the number of them in a transaction.
const POD_BYTES: u64 = 4096;
const BATCH: u64 = 64;

fn main() {
    let names: Vec<_> = std::env::args().skip(1).filter(|it| it != "--bench").collect();
    let is_part = |name: &String| PARTS.iter().any(|part| name == part.0);
    assert!(names.iter().all(is_part), "usage: mirror [lag|cost|faults|copy]...");
    let etcd = go::etcd();
    for (name, run) in PARTS {
        if names.is_empty() || names.iter().any(|it| it == name) {
            run(&SourceCluster::start(&etcd));
            println!();
        }
    }
}

fn load_for(source: &SourceCluster, seconds: u64) -> Writes {
    with_load(source.leader_url(), || sleep(Duration::from_secs(seconds)))
}

/// Starts a mirror, and waits for its first copy.
fn current_mirror(source: &SourceCluster) -> Mirror {
    let mut mirror = source.start_mirror(None);
    mirror.catch_up();
    mirror
}

/// The time from the response to a put to its event.
fn lag(source: &SourceCluster) {
    println!("| lag of a watch on | median, ms | 99 %, ms | writes | failed | events missed |");
    println!("|---|--:|--:|--:|--:|--:|");
    print_lag("etcd's follower, without a mirror", source, source.watched_url());
    let mirror = current_mirror(source);
    print_lag("the mirror", source, &mirror.server.url);
}

fn print_lag(name: &str, source: &SourceCluster, url: &str) {
    let (writes, events) = with_watch(url, || load_for(source, 15));
    let lag = |(revision, acknowledged): &(u64, Instant)| {
        let arrival = events.arrivals.get(revision);
        arrival.map_or(f64::INFINITY, |it| milliseconds(it.duration_since(*acknowledged)))
    };
    let lags = sorted(writes.acknowledged.iter().map(lag));
    let [median, high] = [50, 99].map(|percent| lags[lags.len() * percent / 100]);
    let missed = lags.iter().filter(|lag| lag.is_infinite()).count();
    let (count, failed) = (thousands(lags.len() as u64), writes.failed);
    println!("| {name} | {median:.1} | {high:.1} | {count} | {failed} | {missed} |");
}

/// What reads the watched member.
#[derive(Clone, Copy)]
enum Reader {
    Nothing,
    Watch,
    Mirror,
}

impl Reader {
    const ALL: [(Self, &str); 3] =
        [(Self::Nothing, "nothing"), (Self::Watch, "a plain watch"), (Self::Mirror, "the mirror")];

    /// Runs the load, and returns the processor time for each put.
    fn measure(self, source: &SourceCluster) -> Cost {
        let mut mirror = matches!(self, Self::Mirror).then(|| current_mirror(source));
        source.wait_until_idle();
        let before = source.watched_time();
        let (writes, reader) = if let Some(mirror) = &mut mirror {
            let before = mirror.server.cpu_time();
            let writes = load_for(source, 4);
            mirror.catch_up();
            (writes, mirror.server.cpu_time().saturating_sub(before))
        } else if matches!(self, Self::Watch) {
            let (writes, events) = with_watch(source.watched_url(), || load_for(source, 4));
            (writes, events.time)
        } else {
            (load_for(source, 4), Duration::ZERO)
        };
        let member = source.watched_time().saturating_sub(before);
        let each = |time: Duration| time.as_secs_f64() * 1e6 / writes.acknowledged.len() as f64;
        Cost { member: each(member), reader: each(reader) }
    }
}

/// Processor time for each put, in µs.
#[derive(Clone, Copy, Default)]
struct Cost {
    member: f64,
    reader: f64,
}

/// The processor time of the watched member with each reader. Their order changes from round to round.
fn cost(source: &SourceCluster) {
    // The first puts create the keys.
    load_for(source, 5);
    let mut rounds = [[Cost::default(); 3]; ROUNDS];
    for (number, round) in rounds.iter_mut().enumerate() {
        for at in (number..number + 3).map(|turn| turn % 3) {
            round[at] = Reader::ALL[at].0.measure(source);
        }
    }
    println!("| read by | member, µs/put | ratio to nothing | lowest; highest | reader, µs/put |");
    println!("|---|--:|--:|--:|--:|");
    for (at, (_, name)) in Reader::ALL.into_iter().enumerate() {
        let member = sorted(rounds.iter().map(|round| round[at].member))[ROUNDS / 2];
        let reader = sorted(rounds.iter().map(|round| round[at].reader))[ROUNDS / 2];
        let ratios = sorted(rounds.iter().map(|round| round[at].member / round[0].member));
        let [lowest, ratio, highest] = [0, ROUNDS / 2, ROUNDS - 1].map(|rank| ratios[rank]);
        println!("| {name} | {member:.0} | {ratio:.2} | {lowest:.2}; {highest:.2} | {reader:.0} |");
    }
}

/// The writes of etcd while the mirror is absent, and while it returns. The default backlog lasts for 10 s.
fn faults(source: &SourceCluster) {
    println!("| the mirror | {PHASE_HEADER}");
    let mirror = &mut current_mirror(source);
    phase("follows", source, || {
        sleep(Duration::from_secs(5));
        String::new()
    });
    for (name, signal, seconds) in
        [("is paused", "-STOP", 3), ("is paused for long", "-STOP", 15), ("is killed", "-KILL", 8)]
    {
        let known = mirror.gaps().len();
        phase(name, source, || {
            mirror.server.signal(signal);
            sleep(Duration::from_secs(seconds));
            String::new()
        });
        phase("… and catches up", source, || {
            if signal == "-KILL" {
                mirror.start_again();
            } else {
                mirror.server.signal("-CONT");
            }
            gaps_once_current(mirror, known)
        });
    }
}

/// Runs an action under the load, and prints its row. The action returns the last cell.
fn phase(name: &str, source: &SourceCluster, action: impl FnOnce() -> String) {
    let (mut seconds, mut gaps) = (0.0, String::new());
    let Writes { acknowledged, failed, slowest } = with_load(source.leader_url(), || {
        let begun = Instant::now();
        gaps = action();
        seconds = begun.elapsed().as_secs_f64();
    });
    let (count, slowest) = (thousands(acknowledged.len() as u64), milliseconds(slowest));
    println!("| {name} | {seconds:.1} | {count} | {failed} | {slowest:.0} | {gaps} |");
}

/// Waits for the mirror, and names the causes of its gaps after those that are known.
fn gaps_once_current(mirror: &mut Mirror, known: usize) -> String {
    if !mirror.catch_up() {
        return "**has not caught up**".to_owned();
    }
    mirror.gaps().get(known..).unwrap_or_default().join(", ")
}

/// A first copy and a comparison under the load, with the least memory whose plan has room for the data.
fn copy(source: &SourceCluster) {
    let size = std::env::var("MIRROR_DATA").map_or(ByteSize::gb(2), |it| it.parse().unwrap());
    let keys = fill(source, size.0 / (POD_BYTES * BATCH));
    // A key counts 160 bytes besides its name. The data limit is half of the memory above 192 MiB.
    let footprint = keys * (POD_BYTES + 200) + u64::from(load::KEYS) * (load::VALUE_BYTES + 200);
    let memory = 2 * (footprint + footprint / 50) + (192 << 20);

    println!("| {} keys of 4 KiB | {PHASE_HEADER}", thousands(keys));
    phase("no mirror", source, || {
        sleep(Duration::from_secs(5));
        String::new()
    });
    let mut started = None;
    phase("the first copy", source, || {
        gaps_once_current(started.insert(source.start_mirror(Some(memory >> 10))), 0)
    });
    let mirror = started.unwrap();
    let copied = mirror.server.peak_kib();
    phase("`etcd mirror verify`", source, || {
        mirror.verify();
        String::new()
    });
    let [copied, verified, limit] =
        [copied, mirror.server.peak_kib(), memory >> 10].map(|kib| thousands(kib >> 10));
    println!("\nThe mirror's peak memory was {copied} MiB after the copy,");
    println!("and {verified} MiB after the comparison. Its plan had {limit} MiB.");
}

/// Writes so many transactions, and returns the number of their keys.
fn fill(source: &SourceCluster, batches: u64) -> u64 {
    let pod = |number: u64| (format!("/pods/{number:09}"), random_value(number, POD_BYTES));
    runtime().block_on(async {
        let client = Client::connect(source.leader_url()).await.unwrap();
        client.put_all(batches, |at| (at * BATCH..(at + 1) * BATCH).map(pod).collect()).await;
    });
    source.wait_until_idle();
    batches * BATCH
}

fn sorted(figures: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut figures: Vec<_> = figures.collect();
    figures.sort_by(f64::total_cmp);
    figures
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
