//! Runs the golden scripts of the plan, on the machine of `model.rs`. All sizes are in MiB.
//!
//! ```text
//! machine data=N volume=N [retain=SETTING]    starts with an empty directory
//! write N [hours=N]                           writes so much log; a file of 8 MiB takes a day, or so many hours
//! next                                        writes until history is deleted, and shows each deletion
//! volume N   others N                         sets the size of the volume, and what other programs take of it
//! backup-stops                                the continuous backup gets nothing more
//! lose-base                                   the oldest checkpoint is lost
//! upgrade volume=N                            restarts without a setting, and with the few checkpoints of release 0.6.0
//! ```
//!
//! `UPDATE_GOLDENFILES=1 cargo test --lib plan::scripts` records the outputs again.

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use etcd_base::util::{scripts_are_tests, timeout};
use etcd_log::Index;
use test_each_file::test_each_path;

use super::model::{DAY, FILE, MIB, Machine};
use super::{Carryover, TrimStep};

/// More files than any script writes before history is deleted.
const MAX_FILES: usize = 500;

test_each_path! { in "tests/scripts/retention" as retention => run }

fn run(script: &Path) {
    timeout::begin();
    let recorded = goldenscript::run(&mut Machine::new(None, 0, 0), script);
    recorded.unwrap_or_else(|error| panic!("{}: {error}", script.display()));
}

#[test]
fn all_scripts_are_tests() {
    scripts_are_tests::check(
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")),
        "tests/scripts/retention",
        "upkeep::plan::scripts::retention",
    );
}

#[derive(Debug, goldenscript::Command)]
pub(super) enum Action {
    Machine {
        #[arg(key)]
        data: u64,
        #[arg(key)]
        volume: u64,
        #[arg(key, optional)]
        retain: Option<String>,
    },
    Write {
        log: u64,
        #[arg(key, optional)]
        hours: Option<u64>,
    },
    Next,
    Volume(u64),
    Others(u64),
    #[command(name = "backup-stops")]
    BackupStops,
    #[command(name = "lose-base")]
    LoseBase,
    Upgrade {
        #[arg(key)]
        volume: u64,
    },
}

impl goldenscript::Runner for Machine {
    type Command = Action;

    fn run(
        &mut self,
        action: &Action,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        match action {
            Action::Machine { data, volume, retain } => {
                let retain = retain.as_deref().map(str::parse).transpose()?;
                *self = Self::new(retain, data * MIB, volume * MIB);
                return Ok(String::new());
            }
            Action::Write { log, hours } => {
                self.write(log * MIB / FILE, hours.map_or(DAY, Duration::from_hours));
            }
            Action::Next => return Ok(self.write_until_shortened()? + &self.summary()),
            Action::Volume(volume) => self.volume = volume * MIB,
            Action::Others(others) => self.others = others * MIB,
            Action::BackupStops => {
                self.has.backed_up = Some(Index(self.end().0));
                return Ok(String::new());
            }
            Action::LoseBase => {
                self.has.points.remove(0);
            }
            Action::Upgrade { volume } => {
                self.volume = volume * MIB;
                self.settings.retain = None;
                self.has.carryover = Carryover::default();
                let points = &self.has.points;
                let kept = [0, points.len() / 2, points.len() - 2, points.len() - 1];
                self.has.points = kept.map(|place| points[place]).into();
                self.has.points.dedup();
            }
        }
        Ok(self.summary())
    }
}

impl Machine {
    /// Writes until history is deleted. Returns a line for each such deletion.
    fn write_until_shortened(&mut self) -> Result<String, Box<dyn Error>> {
        self.steps.clear();
        let mut lines = String::new();
        for files in 1..=MAX_FILES as u64 {
            self.write(1, DAY);
            for step in self.steps.drain(..) {
                let TrimStep::Shorten { base, cause, is_urgent, .. } = step else { continue };
                let urgent = if is_urgent { ", urgently" } else { "" };
                let written = files * FILE / MIB;
                writeln!(
                    lines,
                    "after {written}: deletes up to {} for {cause:?}{urgent}",
                    base.index
                )?;
            }
            if !lines.is_empty() {
                return Ok(lines);
            }
        }
        Err("no history is deleted".into())
    }

    /// Follows the plans, and describes the result.
    fn summary(&mut self) -> String {
        let status = self.tidy().status;
        let has = &self.has;
        let log = has.base().log_after / MIB;
        let days = has.base().age(has.now).as_secs() / DAY.as_secs();
        let free = has.volume.unwrap_or_default().free / MIB;
        let refusal = if has.is_disk_full { "; writes are refused" } else { "" };
        let shortfall = status.shortfall.map_or_default(|text| format!("warning: {text}\n"));
        format!(
            "keeps {log} of log, {days} days, since {} (limit: {:?}); {free} free{refusal}\n{shortfall}",
            status.oldest_index, status.limit
        )
    }
}
