//! The cost of access to the history: watches of old events, reads at earlier points in time, the
//! history of a key, diffs, and the log tools.
//!
//! ```text
//! cargo bench --bench past                       10,000,000 commands, 1,000,000 keys
//! cargo bench --bench past -- 400000 20000       a run of a few seconds
//! ```
//!
//! The log is written before the machine starts. The machine then fills its event store from this
//! log. The measurements begin when the event store is complete, and read from the page cache. All
//! clients share the cores with the machine.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::cast_precision_loss, reason = "figures are rounded anyway")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

#[path = "past/client.rs"]
mod client;
#[path = "past/generated_log.rs"]
mod generated_log;
mod support;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use client::{Writers, time_get};
use generated_log::GeneratedLog;
use support::lines::Request;
use support::{Server, command, program, random};
use tempfile::TempDir;

/// The number of concurrent watches.
const WATCHES: usize = 50;

/// The number of connections that write.
const WRITERS: usize = 64;

/// The timeout for filling the event store.
const FILL_TIMEOUT: Duration = Duration::from_mins(5);

/// How long the rate of the writes is measured.
const RATE_DURATION: Duration = Duration::from_secs(3);

fn main() {
    let mut numbers = std::env::args().skip(1).filter_map(|argument| argument.parse().ok());
    let commands = numbers.next().unwrap_or(10_000_000);
    let keys = numbers.next().unwrap_or(1_000_000);
    let dir = TempDir::new().unwrap();
    let log = GeneratedLog { commands, keys };
    println!("{commands} commands, {keys} keys");

    let data = dir.path().join("data");
    let bench = HistoryBench::start(log, &data);
    bench.watch_recent_events();
    bench.poll_rarely_changed_key();
    bench.watch_old_events();
    bench.read_past_values();
    bench.read_key_history();
    bench.diff();
    let last = bench.last();
    bench.machine.stop("-TERM");
    replay_and_verify(&data, last);
}

/// Prints a row.
fn row(name: &str, figure: &str) {
    println!("{name:<64} {figure:>12}");
}

fn time_row(name: &str, time: Duration) {
    row(name, &format!("{:.1} ms", time.as_secs_f64() * 1000.0));
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}

/// A running machine with a long history.
struct HistoryBench {
    machine: Server,
    address: SocketAddr,
    log: GeneratedLog,
}

impl HistoryBench {
    /// Writes the log, starts the machine, and waits until its event store is complete.
    fn start(log: GeneratedLog, data: &Path) -> Self {
        let started = Instant::now();
        log.create(data);
        time_row("writing the log", started.elapsed());
        let begun = Instant::now();
        let machine = support::start(data);
        time_row("start without a checkpoint", begun.elapsed());
        let (started, cpu_before) = (Instant::now(), machine.cpu_time());
        // This request fails as long as the event store lacks commands.
        let complete_history = format!("{}/v1/history/none?from=1", machine.url);
        while ureq::get(&complete_history).call().is_err() {
            assert!(started.elapsed() < FILL_TIMEOUT, "the event store is still incomplete");
            std::thread::sleep(Duration::from_millis(100));
        }
        let millions = log.commands as f64 / 1e6;
        let elapsed = started.elapsed().div_f64(millions);
        let cpu_time = machine.cpu_time().saturating_sub(cpu_before).div_f64(millions);
        time_row("filling 1,000,000 commands into the event store", elapsed);
        time_row("  CPU time", cpu_time);
        let address = machine.url.trim_start_matches("http://").parse().unwrap();
        Self { machine, address, log }
    }

    /// The index of the last command.
    fn last(&self) -> u64 {
        let response = ureq::get(format!("{}/v1/keys/", self.machine.url)).call().unwrap();
        response.headers()["x-etcd-index"].to_str().unwrap().parse().unwrap()
    }

    fn resident_mib(&self) -> i64 {
        i64::try_from(self.machine.resident_kib()).unwrap() / 1024
    }

    /// Watches from 3,000 events ago, which the ring of recent events no longer contains.
    fn watch_recent_events(&self) {
        let from = self.last() - 3000;
        let stream = format!("/v1/watch/?stream=true&index={from}");
        let poll = format!("/v1/watch/?index={from}");
        let before = self.resident_mib();
        for (name, path) in [("long poll", &poll), ("stream", &stream)] {
            let times = (0..24).map(|_| Request::get(self.address, path).wait_for_lines(1));
            let name = format!("{name} from 3,000 events ago: first event");
            time_row(&name, median(times.collect()));
        }
        row("  memory after 24 of each, one after another", &mib(self.resident_mib() - before));
        let before = self.resident_mib();
        let (first, last) = self.watch_concurrently(&stream, 1);
        time_row("50 such streams at once: first event of the first", first);
        time_row("  first event of the last", last);
        let (_, last) = self.watch_concurrently(&stream, 3000);
        time_row("  all 3,000 events of the last", last);
        let (_, last) = self.watch_concurrently(&poll, 1);
        time_row("50 such long polls at once: event of the last", last);
        row("  memory", &mib(self.resident_mib() - before));
    }

    /// Sends the same request on [`WATCHES`] connections at once. Returns the shortest and the
    /// longest time until a response had this many lines.
    fn watch_concurrently(&self, path: &str, lines: u64) -> (Duration, Duration) {
        let times = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..WATCHES)
                .map(|_| scope.spawn(|| Request::get(self.address, path).wait_for_lines(lines)))
                .collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
        });
        (*times.iter().min().unwrap(), *times.iter().max().unwrap())
    }

    /// Follows a rarely changed key with long polls, while other clients write at full speed. Their
    /// writes evict each event of the key from the ring before the next one.
    fn poll_rarely_changed_key(&self) {
        let writers = Writers::start(self.address, WRITERS);
        let set = |value: &str| -> u64 {
            let url = format!("{}/v1/keys/quiet", self.machine.url);
            let response = ureq::post(url).send_form([("value", value)]).unwrap();
            let line = response.into_body().read_to_string().unwrap();
            let (_, index) = line.trim_end().trim_end_matches('}').rsplit_once(':').unwrap();
            index.parse().unwrap()
        };
        let mut index = set("first");
        let (mut existing, mut future) = (Vec::new(), Vec::new());
        for _ in 0..10 {
            // The event already exists, about ten thousand commands ago.
            let next = set("next");
            std::thread::sleep(Duration::from_millis(500));
            let path = format!("/v1/watch/quiet?index={}", index + 1);
            existing.push(Request::get(self.address, &path).wait_for_lines(1));
            // The event does not exist yet.
            std::thread::sleep(Duration::from_millis(500));
            let path = format!("/v1/watch/quiet?index={}", next + 1);
            let mut request = Request::get(self.address, &path);
            std::thread::sleep(Duration::from_millis(100));
            let started = Instant::now();
            index = set("last");
            request.wait_for_lines(1);
            future.push(started.elapsed());
        }
        writers.stop();
        time_row("watch with index=last+1 under load: event exists", median(existing));
        time_row("  event does not exist yet: time after its write", median(future));
    }

    /// Watches from a million commands ago: their speed, and their effect on writes.
    fn watch_old_events(&self) {
        let distance = 1_000_000.min(self.log.commands / 2);
        let path = |from: u64| format!("/v1/watch/?stream=true&index={from}");
        // Waits until the recent writes no longer count as load.
        std::thread::sleep(Duration::from_secs(6));
        let (mut first_events, mut rates) = (Vec::new(), Vec::new());
        for _ in 0..3 {
            let mut request = Request::get(self.address, &path(self.last() - distance));
            let first_event = request.wait_for_lines(1);
            first_events.push(first_event);
            let cpu_before = self.machine.cpu_time();
            let last_event = request.wait_for_lines(distance);
            rates.push((
                distance as f64 / last_event.saturating_sub(first_event).as_secs_f64(),
                self.machine.cpu_time().saturating_sub(cpu_before).as_secs_f64() * 1e6
                    / distance as f64,
            ));
        }
        time_row("stream from 1,000,000 commands ago: first event", median(first_events));
        rates.sort_by(|left, right| left.0.total_cmp(&right.0));
        let (rate, cpu_micros) = rates[1];
        row("  events/s", &format!("{rate:.0}"));
        row("  CPU time of an event", &format!("{cpu_micros:.2} µs"));

        let writers = Writers::start(self.address, WRITERS);
        std::thread::sleep(Duration::from_millis(500));
        let without_streams = writers.rate(RATE_DURATION);
        let (path, stop) = (path(self.last() - distance), AtomicBool::new(false));
        let (last, with_streams) = std::thread::scope(|scope| {
            let (sender, first_events) = std::sync::mpsc::channel();
            for _ in 0..WATCHES {
                let (sender, path, stop) = (sender.clone(), &path, &stop);
                scope.spawn(move || {
                    let mut request = Request::get(self.address, path);
                    sender.send(request.wait_for_lines(1)).unwrap();
                    while request.lines < distance && !stop.load(Ordering::Relaxed) {
                        request.wait_for_lines(request.lines + 1);
                    }
                });
            }
            drop(sender);
            let with_streams = writers.rate(RATE_DURATION);
            let last = first_events.iter().take(WATCHES).max().unwrap();
            stop.store(true, Ordering::Relaxed);
            (last, with_streams)
        });
        writers.stop();
        time_row("50 such streams at once: first event of the last", last);
        row("  PUT/s without these streams", &format!("{without_streams:.0}"));
        row("  PUT/s beside these streams", &format!("{with_streams:.0}"));
    }

    /// Reads single keys, each at another point in time.
    fn read_past_values(&self) {
        let past_index = self.last() - 100_000;
        let get = |number: u64, at: u64| {
            let number = random(number) % self.log.keys;
            time_get(&format!("{}/v1/keys/tree/key-{number}?at={at}", self.machine.url))
        };
        let mut first_reads: Vec<_> =
            (0..200).map(|number| get(number, past_index - random(number) % 1000)).collect();
        let mut repeated_reads: Vec<_> = (0..200).map(|_| get(7, past_index)).skip(1).collect();
        first_reads.sort();
        repeated_reads.sort();
        time_row("key with at= 100,000 commands ago: 99th percentile", first_reads[197]);
        time_row("  median", first_reads[100]);
        time_row("  same read again: 99th percentile", repeated_reads[196]);
        time_row("  median", repeated_reads[100]);
    }

    /// Reads the complete history of a key.
    fn read_key_history(&self) {
        let url = format!("{}/v1/history{}", self.machine.url, GeneratedLog::RARE_KEY);
        let times = (0..5).map(|_| time_get(&url)).collect();
        time_row("history of a key with 10 changes", median(times));
    }

    /// Reads the differences between two points in time.
    fn diff(&self) {
        let last = self.last();
        let times = (0..5).map(|round| {
            let to = last - 1000 - round * 1000;
            let from = to - 100_000;
            time_get(&format!("{}/v1/diff/?from={from}&to={to}", self.machine.url))
        });
        let name = format!("diff over 100,000 commands, {} keys", self.log.keys);
        time_row(&name, median(times.collect()));
    }
}

/// Measures the log tools on a data directory.
fn replay_and_verify(data: &Path, commands: u64) {
    let archive = size_of(&data.join("archive"));
    for name in ["replay", "verify"] {
        let mut tool = command(program());
        tool.args(["log", name, "-d"]).arg(data).stdout(Stdio::null());
        let started = Instant::now();
        assert!(tool.status().unwrap().success());
        let elapsed = started.elapsed();
        let per_million = elapsed.div_f64(commands as f64 / 1e6);
        time_row(&format!("etcd log {name}, {commands} commands"), elapsed);
        time_row("  each 1,000,000 commands", per_million);
    }
    row("  size of the sealed files", &mib((archive >> 20).cast_signed()));
}

fn size_of(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten();
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

fn mib(mib: i64) -> String {
    format!("{mib} MiB")
}
