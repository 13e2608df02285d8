//! A year in minutes: three machines grow old, with their real files on small volumes.
//!
//! ```text
//! seed ─▶ the size of the data, the retention, the volume, five incidents
//! each period:  writes, and weeks that are skipped ─▶ an incident, perhaps with a crash ─▶ a fault of a backup ─▶ checks
//! ```
//!
//! A retention leaves open where exactly a history begins. So for the last periods, the operator lifts it:
//! from then on, each machine must have every write that one of them had.
//!
//! *Limits*: A crash ends a process between two operations on its files, and loses nothing that it has
//! written. No write fails on a full volume. The log has threads, so a seed repeats its incidents, but not
//! the exact run.

mod backup_faults;
mod backups;
mod checks;
mod cluster;
mod destination;
mod host;
mod incidents;
mod model;
mod postponed;
mod threads;
mod volume;
mod writes;

use std::sync::Mutex;
use std::time::Duration;
use std::{env, thread};

use etcd_log::{Command, KeyRange, Retain};

use crate::dice::Dice;
use crate::machine_storage::EPOCH;
use crate::seeds::{ALONE, number, on_all_cores, run_in_child};
use crate::{marks, timeout};
use cluster::{Cluster, Setup};
use host::{DISTANCE, MIB};
use incidents::{INCIDENTS, Incident};
use model::{BRIEF, BRIEF_AGE, Model, key};
use writes::VALUE_BYTES;

/// The number of seeds of every run of the tests: one for each kind of retention.
const SEEDS: u64 = 3;

const DAY: Duration = Duration::from_hours(24);

/// The size of a volume that limits nothing.
const LARGE_VOLUME: u64 = 1 << 40;

/// Returns the size of the smallest volume that must last for ever without a setting.
fn min_volume(data_bytes: u64) -> u64 {
    6 * data_bytes + 400 * MIB
}

struct Year {
    cluster: Cluster,
    model: Model,
    /// Nothing that depends on the timing draws from these.
    dice: Dice,
    /// The number of plain keys.
    keys: u64,
}

impl Year {
    fn draw(seed: u64) -> Self {
        let dice = Dice::new(seed);
        let data_bytes = dice.pick(&[8, 20, 20, 100]) * MIB;
        let small = min_volume(data_bytes);
        let size = dice.pick(&[200, 400]) * MIB;
        let has_backup = seed % 5 < 3;
        let (retain, volume_bytes) = match seed % 3 {
            1 => (None, small + dice.pick(&[0, 0, 300, 600]) * MIB),
            2 => (Some(Retain::Bytes(size)), small + 3 * size),
            _ => (Some(Retain::Age(DAY * *dice.pick(&[7, 30, 30]))), LARGE_VOLUME),
        };
        let setup = Setup { retain, volume_bytes, has_backup, is_encrypted: seed % 10 == 2 };
        eprintln!("seed {seed}: {data_bytes} bytes of data, {setup:?}");
        let cluster = Cluster::new(seed, setup);
        Self { cluster, model: Model::default(), dice, keys: data_bytes / VALUE_BYTES }
    }

    fn begin(&mut self) {
        self.complete();
        let range = KeyRange::with_prefix(&key(BRIEF));
        self.propose(&Command::Retain { range, seconds: Some(BRIEF_AGE.as_secs()) });
        self.write(self.data_bytes());
    }

    fn run(mut self, incidents: Vec<Incident>) {
        self.begin();
        self.period(INCIDENTS[0]);
        for incident in incidents {
            self.period(incident);
        }
        self.period(("no more retention", |year| {
            let retain = Some(Retain::Forever);
            year.lengthen_retention(Setup {
                retain,
                volume_bytes: LARGE_VOLUME,
                ..year.cluster.setup
            });
        }));
        self.period(*self.dice.pick(&INCIDENTS[2..]));
        if self.cluster.setup.has_backup && self.dice.one_in(3) {
            self.jump_ahead();
        }
        eprintln!("a directory took at most {} % of its volume", self.cluster.peak_percent);
    }

    /// Lives through 45 days on average.
    fn period(&mut self, (what, incident): Incident) {
        if self.dice.one_in(3) {
            self.compact();
        }
        for days in [[6, 20, 29, 90], [1, 4, 10, 20]] {
            self.skip(DAY * *self.dice.pick(&days));
            self.write(DISTANCE / self.dice.pick(&[2, 8]));
        }
        let day = self.cluster.now().saturating_sub(EPOCH).as_secs() / DAY.as_secs();
        eprintln!("day {day}: {what}");
        if self.dice.one_in(2) {
            self.cluster.next_crash =
                Some(self.cluster.now() + self.dice.millis(0, *self.dice.pick(&[500, 8000])));
        }
        incident(self);
        if self.cluster.setup.has_backup {
            self.disturb_backup();
        }
        for name in self.cluster.names() {
            self.check_machine(&name);
            self.check_files(&name);
        }
    }

    /// Skips a time that is longer than the retention by prefix.
    fn skip(&mut self, time: Duration) {
        self.cluster.skip(time);
        self.model.outlived = self.model.compacted;
    }

    fn any_machine(&self) -> String {
        self.dice.pick(&self.cluster.names()).clone()
    }

    fn data_bytes(&self) -> u64 {
        self.keys * VALUE_BYTES
    }
}

/// Runs `YEAR_SEEDS` seeds from `YEAR_FIRST` on, each in a process of its own.
#[test]
#[ignore = "simulations: slow"]
fn history_stays_and_the_disk_never_fills() {
    if env::var_os(ALONE).is_some() {
        timeout::begin();
        marks::print_log_lines();
        let seed = number("SIM_SEED").unwrap();
        return Year::draw(seed).run(incidents::draw(seed));
    }
    let test = thread::current().name().unwrap().to_owned();
    let first = number("YEAR_FIRST").unwrap_or(1);
    let count = number("YEAR_SEEDS").unwrap_or(SEEDS);
    let failed = Mutex::new(Vec::new());
    on_all_cores(first..first + count, |seed| match run_in_child(&test, seed) {
        Ok(log) if count == 1 => eprint!("{log}"),
        Ok(_) => {}
        Err(log) => {
            eprintln!(
                "{log}to repeat it: YEAR_FIRST={seed} YEAR_SEEDS=1 cargo test --test simulation year -- --ignored"
            );
            failed.lock().unwrap().push(seed);
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "failing seeds: {failed:?}");
}
