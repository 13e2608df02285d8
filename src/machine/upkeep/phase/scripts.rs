//! Runs the golden scripts of the state machine. A script plays the task: it changes facts, and ends jobs.
//!
//! ```text
//! tick   wait SECONDS             lets a second pass, or so many
//! erase [retention=true]          applies an erasure, by a user or by retention
//! hurry                           something needs clean files
//! set NAME=VALUE…                 changes facts: missing, full, damaged (true or false), data (MiB)
//! step [fails=WHY]                ends the running step of the erasure
//! offer                           another machine makes an offer
//! plan earlier|repair|nothing     ends the planning of a fetch
//! transferred [fails=true]        ends the transfer
//! attempted [silent=NAME]         ends the attempt at missing entries
//! attempted fetching=true         the same, if a voter lacks entries itself
//! attempted empty=true            the same, if this machine had no sealed file
//! refill   refilled               begins a refill that lasts, and ends it
//! ```
//!
//! Trims, and refills without work, end at once and are not shown. `UPDATE_GOLDENFILES=1 cargo test --lib
//! phase::scripts` records the outputs again.

use std::collections::VecDeque;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use etcd_base::retention_types::Offer;
use etcd_base::util::{scripts_are_tests, timeout};
use etcd_log::{Index, NodeId, RaftIndex};
use etcd_storage::erasure_pass::LogFiles;
use test_each_file::test_each_path;
use tokio::time::Instant;

use super::erasing::Stage;
use super::*;
use crate::upkeep::plan::{Fetch, Offers};

const SOURCE: NodeId = NodeId(2);

test_each_path! { in "tests/scripts/upkeep" as upkeep => run }

fn run(script: &Path) {
    timeout::begin();
    let recorded = goldenscript::run(&mut Runner::new(), script);
    recorded.unwrap_or_else(|error| panic!("{}: {error}", script.display()));
}

#[test]
fn all_scripts_are_tests() {
    scripts_are_tests::check(
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")),
        "tests/scripts/upkeep",
        "upkeep::phase::scripts::upkeep",
    );
}

#[derive(Debug, goldenscript::Command)]
enum Action {
    Tick,
    Wait(u64),
    Erase {
        #[arg(key, optional)]
        retention: bool,
    },
    Hurry,
    Set {
        #[arg(key, optional)]
        missing: Option<bool>,
        #[arg(key, optional)]
        full: Option<bool>,
        #[arg(key, optional)]
        damaged: Option<bool>,
        #[arg(key, optional)]
        data: Option<u64>,
    },
    Step {
        #[arg(key, optional)]
        fails: Option<String>,
    },
    Offer,
    Plan(String),
    Transferred {
        #[arg(key, optional)]
        fails: bool,
    },
    Attempted {
        #[arg(key, optional)]
        silent: Option<String>,
        #[arg(key, optional)]
        fetching: bool,
        #[arg(key, optional)]
        empty: bool,
    },
    Refill,
    Refilled,
}

struct Runner {
    phase: Phase,
    facts: Facts,
    /// Whether there are events to restore, so that a refill lasts.
    lacks_events: bool,
}

impl Runner {
    fn new() -> Self {
        let facts = Facts {
            now: Instant::now(),
            last_erasure: Index(0),
            urgent_erasure: Index(0),
            footprint: 0,
            lacks_entries: false,
            damaged_file: None,
            base: None,
            is_disk_full: false,
            is_near_limit: false,
            can_store_events: true,
            do_all_events_fit: true,
            are_events_awaited: false,
        };
        Self { phase: Phase::new(Recorded::default()), facts, lacks_events: false }
    }

    /// Passes an event to the state machine, and returns a line for each effect.
    fn send(&mut self, event: Event) -> String {
        let expected_older = self.phase.expects_older_history();
        let mut events = VecDeque::from([event]);
        let mut lines = Vec::new();
        while let Some(event) = events.pop_front() {
            for effect in self.phase.next(event, &self.facts) {
                match effect {
                    Effect::Start(Job::Trim) => events.push_back(Event::Trimmed),
                    Effect::Start(Job::PrepareTrim) => events.push_back(Event::TrimPrepared),
                    Effect::Start(Job::Refill) if !self.lacks_events => {
                        events.push_back(Event::Refilled { has_worked: false });
                    }
                    effect => lines.push(describe(&effect) + "\n"),
                }
            }
        }
        match (expected_older, self.phase.expects_older_history()) {
            (false, true) => lines.push("readers wait for older history\n".to_owned()),
            (true, false) => lines.push("readers no longer wait\n".to_owned()),
            _ => {}
        }
        lines.concat()
    }

    /// Returns what the running step records if it succeeds.
    fn recorded_after_step(&self) -> Result<Recorded, Box<dyn Error>> {
        let Stage::Running(step) = self.phase.erasing.stage else {
            return Err("no step runs".into());
        };
        let mut recorded = self.phase.erasing.recorded;
        match step {
            EraseStep::Wipe => {}
            EraseStep::MarkMixed => recorded.files = LogFiles::Mixed,
            EraseStep::Begin => {
                recorded.files = recorded.files.with_pass();
                let erasure = self.facts.last_erasure;
                recorded.unfinished = Some(PassExtent { erasure, last: RaftIndex(erasure.0) });
            }
            EraseStep::Redact => recorded.files = LogFiles::Rewriting,
            EraseStep::CleanEvents => {
                let done = recorded.unfinished.ok_or("no pass has begun")?.erasure;
                recorded = Recorded { done, ..Recorded::default() };
            }
        }
        Ok(recorded)
    }

    /// Changes the facts as an action says, and returns its event.
    fn apply(&mut self, action: &Action) -> Result<Option<Event>, Box<dyn Error>> {
        let facts = &mut self.facts;
        let event = match action {
            Action::Tick => return self.apply(&Action::Wait(1)),
            Action::Wait(seconds) => {
                facts.now += Duration::from_secs(*seconds);
                Event::Tick
            }
            Action::Erase { retention } => {
                facts.last_erasure.0 += 10;
                if !retention {
                    facts.urgent_erasure = facts.last_erasure;
                }
                Event::ErasureChanged
            }
            Action::Hurry => {
                facts.urgent_erasure = facts.last_erasure;
                Event::ErasureChanged
            }
            Action::Set { missing, full, damaged, data } => {
                facts.lacks_entries = missing.unwrap_or(facts.lacks_entries);
                facts.is_disk_full = full.unwrap_or(facts.is_disk_full);
                facts.footprint = data.map_or(facts.footprint, |mebibytes| mebibytes << 20);
                if let Some(is_damaged) = damaged {
                    facts.damaged_file = is_damaged.then(|| "a sealed file".to_owned());
                }
                return Ok(None);
            }
            Action::Step { fails: None } => {
                Event::Erased { recorded: self.recorded_after_step()?, failure: None }
            }
            Action::Step { fails } => {
                Event::Erased { recorded: self.phase.erasing.recorded, failure: fails.clone() }
            }
            Action::Offer => {
                let known = [(SOURCE, Offer::default())].into();
                Event::Offered(Offers { known, ..Offers::default() })
            }
            Action::Plan(name) => Event::FetchPlanned(planned_fetch(name)?),
            Action::Transferred { fails: false } => Event::Transferred(Ok(())),
            Action::Transferred { fails: true } => Event::Transferred(Err(Setback::Delayed)),
            Action::Attempted { silent, fetching, empty } => {
                let silent = silent.iter().map(|name| name.as_str().into()).collect();
                let absent = AbsentOffers { silent, is_voter_fetching: *fetching };
                Event::MissingAttempted(MissingAttempt {
                    absent,
                    began_empty: *empty,
                    ..MissingAttempt::default()
                })
            }
            Action::Refill => {
                self.lacks_events = true;
                Event::EventsAwaited
            }
            Action::Refilled => Event::Refilled { has_worked: true },
        };
        Ok(Some(event))
    }
}

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(
        &mut self,
        action: &Action,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        Ok(self.apply(action)?.map_or_default(|event| self.send(event)))
    }
}

fn planned_fetch(name: &str) -> Result<Option<PlannedFetch>, Box<dyn Error>> {
    match name {
        "earlier" => Ok(Some(PlannedFetch { fetch: Fetch::Earlier(SOURCE), is_older: true })),
        "repair" => {
            let fetch = Fetch::Repair(SOURCE, RaftIndex(1)..RaftIndex(5));
            Ok(Some(PlannedFetch { fetch, is_older: false }))
        }
        "nothing" => Ok(None),
        _ => Err(format!("unknown part {name}").into()),
    }
}

fn describe(effect: &Effect) -> String {
    match effect {
        Effect::Start(Job::PlanFetch(_)) => "start PlanFetch".to_owned(),
        Effect::Start(Job::FetchMissing(waited)) => {
            let overdue = if waited.is_overdue { ", without the silent voters" } else { "" };
            let fetching =
                if waited.has_waited_for_fetching { ", without the fetching voters" } else { "" };
            let full = if waited.is_out_of_space { ", may give up" } else { "" };
            format!("start FetchMissing{overdue}{fetching}{full}")
        }
        Effect::Start(Job::Transfer(transfer)) => match transfer {
            Transfer::Earlier { erased, .. } => {
                format!("start Transfer: earlier, erased to {erased}")
            }
            Transfer::Repair { erased, .. } => {
                format!("start Transfer: repair, erased to {erased}")
            }
            Transfer::RepairWithinPass { pass, .. } => {
                format!("start Transfer: repair within the pass for {}", pass.erasure)
            }
            Transfer::Checkpoint { .. } => "start Transfer: checkpoint".to_owned(),
        },
        Effect::Start(job) => format!("start {job:?}"),
        Effect::Log(Notice::ErasureDone(done)) => format!("log ErasureDone({done})"),
        Effect::Log(notice) => format!("log {notice:?}"),
        Effect::StopTransfer | Effect::RetryRefill => format!("{effect:?}"),
    }
}
