//! What a backup costs: a restore at two ages, and the uploads of a slow load.
//!
//! ```text
//! cargo bench --bench backup
//! ```
//!
//! The time of a restore depends on how long ago the last checkpoint was. So each age is measured at several
//! moments between two checkpoints, and their times are added up.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use support::kit::eventually;
use support::sockets::Connections;
use support::table::{Better, Figure, Table};
use support::{Server, command, program};
use tempfile::TempDir;

/// The data: 10 MiB.
const KEYS: usize = 640;
const VALUE_BYTES: usize = 16 << 10;

/// How often the data of the young backup was overwritten, and at how many further moments it is measured.
const YOUNG_AGE: usize = 10;
const MOMENTS: usize = 6;

/// The slow load: each write is backed up before the next one.
const SLOW_WRITES: usize = 1024;
const SLOW_VALUE_BYTES: usize = 1 << 10;

/// The mean times of restores, in milliseconds.
#[derive(Default)]
struct Sample {
    elapsed: f64,
    processor: f64,
}

const FIGURES: &[Figure<Sample>] = &[
    Figure { name: "time", unit: "ms", better: Better::Lower, read: |it| it.elapsed },
    Figure { name: "processor", unit: "ms", better: Better::Lower, read: |it| it.processor },
];

fn main() {
    restore_at_two_ages();
    println!("\n| slow load | log, KiB | uploads, KiB | ratio |\n|---|--:|--:|--:|");
    slow_load("plain", false);
    slow_load("encrypted", true);
}

fn restore_at_two_ages() {
    let home = TempDir::new().unwrap();
    let home = home.path();
    let ages = [10 * YOUNG_AGE, YOUNG_AGE];
    let machine = start(home, &[]);
    for age in 1..ages[0] + MOMENTS {
        write_random(&machine, 0..KEYS, VALUE_BYTES);
        until_backed_up(home, &machine);
        if ages.iter().any(|first| (*first..first + MOMENTS).contains(&age)) {
            machine.signal("-STOP");
            let copy =
                command("cp").args(["-al", "place", &age.to_string()]).current_dir(home).status();
            assert!(copy.unwrap().success());
            machine.signal("-CONT");
        }
    }
    machine.kill();

    let round = |_| ages.iter().map(|age| restore_moments(home, *age)).collect();
    let rounds: Vec<_> = (0..5).map(round).collect();
    let table = Table { stores: &["ten times the age", "young"], figures: FIGURES };
    println!("{}\n{}", table.header("restore"), table.row("the state alone", &rounds));
}

fn restore_moments(home: &Path, first: usize) -> Sample {
    let count = f64::from(u8::try_from(MOMENTS).unwrap());
    let mut sample = Sample::default();
    for age in first..first + MOMENTS {
        let begun = Instant::now();
        let used = millis_of_children();
        run(home, &["restore", &age.to_string(), "--history", "0", "-d", "restored"]);
        sample.elapsed += begun.elapsed().as_secs_f64() * 1000.0 / count;
        sample.processor += (millis_of_children() - used) / count;
        fs::remove_dir_all(home.join("restored")).unwrap();
    }
    sample
}

/// Returns the processor time of the processes that have ended.
fn millis_of_children() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let ticks = stat.rsplit(')').next().unwrap().split_whitespace().skip(13).take(2);
    ticks.map(|ticks| ticks.parse::<f64>().unwrap() * 10.0).sum()
}

/// Adds up every file that the destination has ever had, as a versioned bucket would. The log is measured as a
/// single sealed file.
fn slow_load(title: &str, is_encrypted: bool) {
    let home = TempDir::new().unwrap();
    let home = home.path();
    let key = run(home, &["backup", "keygen", "key"]);
    let encryption = ["--backup-recipient", key.trim()];
    let machine = start(home, if is_encrypted { &encryption } else { &[] });
    let mut uploads = BTreeMap::new();
    for key in 0..SLOW_WRITES {
        write_random(&machine, key..=key, SLOW_VALUE_BYTES);
        until_backed_up(home, &machine);
        add_files(&home.join("place"), &mut uploads);
    }
    machine.stop("-TERM");
    run(home, &["backup", "make", "once", "-d", "data"]);
    let mut log = BTreeMap::new();
    add_files(&home.join("once"), &mut log);

    let [log, uploads] =
        [log, uploads].map(|files| f64::from(files.values().sum::<u32>()) / 1024.0);
    println!("| {title} | {log:.0} | {uploads:.0} | {:.1} |", uploads / log);
}

fn add_files(dir: &Path, sizes: &mut BTreeMap<PathBuf, u32>) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let Ok(metadata) = path.metadata() else { continue };
        if metadata.is_dir() {
            add_files(&path, sizes);
        } else if path.extension().is_none_or(|it| it != "tmp") {
            sizes.insert(path, metadata.len().try_into().unwrap());
        }
    }
}

fn start(home: &Path, flags: &[&str]) -> Server {
    let mut command = command(program());
    command.args(["-c", "0", "-s", "0", "--backup-interval", "10ms"]).args(flags);
    support::start_command(command.arg("--backup-to").arg(home.join("place")), &home.join("data"))
}

/// Sets some keys to values that compress to about so many bytes.
fn write_random(machine: &Server, keys: impl Iterator<Item = usize>, bytes: usize) {
    let mut connection = Connections::open(&machine.url, 1);
    let mut random = vec![0; bytes];
    for key in keys {
        getrandom::fill(&mut random).unwrap();
        connection.send([format!("/v1/keys/{key}")], Some(&BASE64_URL_SAFE_NO_PAD.encode(&random)));
    }
}

fn until_backed_up(home: &Path, machine: &Server) {
    let last = format!(" to {} ", machine.get("/version").number("x-etcd-index"));
    eventually("the write is backed up", || {
        let output =
            command(program()).args(["backup", "list", "place"]).current_dir(home).output();
        String::from_utf8(output.unwrap().stdout).unwrap().contains(&last)
    });
}

fn run(home: &Path, args: &[&str]) -> String {
    let output = command(program()).args(args).current_dir(home).output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
