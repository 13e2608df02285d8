//! What history takes of small volumes at full write speed, and what retention by prefix writes.
//!
//! ```text
//! cargo bench --bench disk
//! ```
//!
//! It needs the permission to mount a tmpfs, and 4 GiB of memory for that.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

#[expect(dead_code, reason = "another benchmark uses the rest")]
#[path = "size/client.rs"]
mod client;
#[expect(dead_code, reason = "another benchmark uses the rest")]
#[path = "size/member.rs"]
mod member;
mod support;

use std::cell::Cell;
use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt as _};
use member::{Member, Program};
use support::kit::{WAIT_TIMEOUT, agent, eventually};
use support::{command, program};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_128_with_seed;

const VALUE_BYTES: u64 = 8 << 10;
const CLIENTS: usize = 16;

/// A run on a small volume. Sizes are in MiB.
struct Run {
    data: u64,
    volume: u64,
    written: u64,
    flags: &'static [&'static str],
}

const RUNS: [Run; 3] = [
    Run { data: 20, volume: 520, written: 2000, flags: &[] },
    Run { data: 100, volume: 1000, written: 3000, flags: &[] },
    Run { data: 200, volume: 6000, written: 3000, flags: &["--retain", "1GiB"] },
];

/// The number of keys beside the Secret: 200 MB.
const OTHER_KEYS: u64 = 200_000_000 / VALUE_BYTES;

/// The rounds of five minutes for which a store of that size postpones a pass.
const ROUNDS: u64 = 40;

const SECRET: &str = "/registry/secrets/a";
const RULE: &str = "/v1/retention?prefix=/registry/secrets/";

#[tokio::main(flavor = "current_thread")]
async fn main() {
    println!("| data, MiB | volume | flags | written | MiB/s | refused | most used | sealed log |");
    println!("|--:|--:|---|--:|--:|--:|--:|--:|");
    for run in RUNS {
        run.print().await;
    }
    let plain = bytes_of_rounds(false).await;
    let ruled = bytes_of_rounds(true).await;
    let extra = ruled.saturating_sub(plain) / ROUNDS / 1_000_000;
    println!("\nretention by prefix writes {extra} MB for each of {ROUNDS} rounds");
}

impl Run {
    async fn print(&self) {
        let volume = Volume::mount(self.volume);
        let member = Member::start(&Program::This, &volume.0.path().join("data"), self.flags).await;
        let (begun, peak) = (Instant::now(), Cell::new(0));
        let sample = async {
            loop {
                peak.set(peak.get().max(volume.used() >> 20));
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let refused = tokio::select! {
            refused = self.overwrite(&member) => refused,
            refused = sample => refused,
        };
        let Self { data, volume, written, flags } = self;
        let rate = u128::from(*written) * 1000 / begun.elapsed().as_millis();
        let (peak, sealed) = (peak.get(), member.bytes_in("archive") >> 20);
        let used = format!("{peak}: {} %", peak * 100 / volume);
        let flags = flags.join(" ");
        println!(
            "| {data} | {volume} | {flags} | {written} | {rate} | {refused} | {used} | {sealed} |"
        );
    }

    /// Overwrites all keys in turn, and compacts after each round. Returns the number of refused writes.
    async fn overwrite(&self, member: &Member) -> usize {
        let (keys, mut refused) = ((self.data << 20) / VALUE_BYTES, 0);
        for round in 0..self.written / self.data {
            let puts = stream::iter(0..keys).map(|key| member.client.put(vec![pair(key, round)]));
            let results: Vec<_> = puts.buffer_unordered(CLIENTS).collect().await;
            refused += results.into_iter().filter(Result::is_err).count();
            compact(member).await;
        }
        refused
    }
}

/// Returns the bytes that a machine writes for some rounds, in each of which a Secret changes, and for the
/// pass after them.
async fn bytes_of_rounds(has_rule: bool) -> u64 {
    let dir = TempDir::new().unwrap();
    let member = Member::start(&Program::This, dir.path(), &[]).await;
    let (http, url) = (agent(WAIT_TIMEOUT), &member.url);
    let rotate = |round: u64| member.client.put(vec![(SECRET.into(), round.to_le_bytes().into())]);
    member.client.put_all(OTHER_KEYS, |key| vec![pair(key, 0)]).await;
    rotate(0).await.unwrap();
    // This waits until the process is idle.
    member.memory().await;
    let before = member.bytes_written();
    for round in 1..=ROUNDS {
        let replaced = format!("{url}/v1/keys{SECRET}?at=rev:{}", member.client.revision().await);
        rotate(round).await.unwrap();
        member.client.put_all(100, |key| vec![pair(key, round)]).await;
        compact(&member).await;
        if has_rule {
            http.put(format!("{url}{RULE}&seconds=0")).send_empty().unwrap();
            eventually("the value is erased", || {
                http.get(&replaced).call().unwrap().status() == 410
            });
            // A new setting does not wait for the pause of a minute.
            http.delete(format!("{url}{RULE}")).call().unwrap();
            tokio::time::sleep(Duration::from_millis(1100)).await;
        }
    }
    if has_rule {
        // The postponed pass begins with an erasure by hand.
        http.post(format!("{url}/v1/erase?prefix=/registry/secrets/")).send_empty().unwrap();
        eventually("the files are clean", || {
            let status = command(program()).args(["status", "-u", url]).output().unwrap();
            String::from_utf8_lossy(&status.stdout).contains(": done")
        });
    }
    member.memory().await;
    member.bytes_written() - before
}

/// Returns a key with a value that does not compress.
fn pair(key: u64, round: u64) -> (String, Vec<u8>) {
    let part = |at: u64| xxh3_128_with_seed(&(key << 32 | at).to_le_bytes(), round).to_le_bytes();
    (format!("/registry/pods/{key}"), (0..VALUE_BYTES / 16).flat_map(part).collect())
}

async fn compact(member: &Member) {
    let request = format!(r#"{{"revision":{}}}"#, member.client.revision().await);
    agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/compaction", member.url)).send(request).unwrap();
}

/// A tmpfs, unmounted on drop.
struct Volume(TempDir);

impl Volume {
    fn mount(mebibytes: u64) -> Self {
        let (dir, size) = (TempDir::new().unwrap(), format!("size={mebibytes}m"));
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir.path());
        assert!(mount.status().unwrap().success(), "cannot mount a tmpfs");
        Self(dir)
    }

    fn used(&self) -> u64 {
        let blocks = rustix::fs::statvfs(self.0.path()).unwrap();
        (blocks.f_blocks - blocks.f_bfree) * blocks.f_frsize
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _unmounted = Command::new("umount").arg(self.0.path()).status();
    }
}
