//! Random requests to etcd, with compactions and with kills on both sides: the watch streams of etcd and its mirror
//! are equal, or differ by a gap that the mirror reports.
//!
//! `MIRROR_FIRST` and `MIRROR_SEEDS` choose other seeds, and `MIRROR_ETCD` names further folders with an `etcd`.
#![expect(clippy::print_stderr, reason = "a failing test shows its seed and its faults")]

use std::collections::BTreeMap;
use std::env;
use std::path::Path;

use serde_json::{Value, json};

use super::checks::{events, events_before_gap, listings, put, read_current, revision_of, watch};
use super::pair::{Pair, all_keys};
use crate::clients::caller::{list, revision, text};
use crate::clients::choices::Choices;
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};

const ROUNDS: u32 = 16;

/// The requests of a round.
const REQUESTS: u32 = 25;

/// The mirror can catch up with one round, but not with many.
const FLAGS: [&str; 2] = ["--mirror-backlog", "30"];

/// What precedes the requests of a round.
#[derive(Clone, Copy, Debug)]
enum Step {
    KillMirror,
    RestartMirror,
    RestartEtcd,
    Compact,
    CatchUp,
}

const STEPS: [Step; 8] = [
    Step::KillMirror,
    Step::KillMirror,
    Step::RestartMirror,
    Step::RestartEtcd,
    Step::Compact,
    Step::Compact,
    Step::CatchUp,
    Step::CatchUp,
];

struct Run {
    pair: Pair,
    choices: Choices,
    /// All events of etcd up to `read`. They are read before each compaction.
    stream: Vec<Value>,
    read: u64,
    /// The revisions of all compactions.
    compacted: Vec<u64>,
}

impl Run {
    fn take(&mut self, step: Step) {
        eprintln!("{step:?}");
        match step {
            Step::KillMirror => self.pair.kill_mirror(),
            Step::RestartMirror => self.pair.start_mirror(&FLAGS),
            Step::RestartEtcd => {
                self.pair.source.kill();
                self.pair.source.start();
            }
            Step::Compact => {
                self.read_stream();
                let revision = self.read.saturating_sub(self.choices.below(4));
                self.compacted.push(revision);
                // It is refused if an earlier one has gone further.
                let request = json!({"revision": revision, "physical": true});
                self.pair.etcd().call("kv/compaction", &request);
            }
            Step::CatchUp => {
                if self.pair.mirror.is_none() {
                    self.pair.start_mirror(&FLAGS);
                }
                self.pair.catch_up();
            }
        }
    }

    /// Sends random requests to etcd, which refuses some of them.
    fn send_requests(&mut self) {
        let etcd = self.pair.etcd();
        let now = revision(&read_current(&etcd, "a"));
        for _ in 0..REQUESTS {
            let (method, request) = self.choices.request(now);
            if method == "lease/grant" {
                // After a kill, etcd 3.4 repeats the requests since the last write on its disk. A put that it has
                // refused for lack of this lease would then succeed, and etcd would have another history.
                put(&etcd, "before-grant", "");
            }
            if method != "kv/compaction" {
                etcd.call(method, &request);
            }
        }
    }

    fn read_stream(&mut self) {
        let etcd = self.pair.etcd();
        let now = revision(&read_current(&etcd, "a"));
        self.stream.extend(events(&etcd, self.read + 1, now));
        self.read = now;
    }

    /// Returns the events of etcd from one revision to another.
    fn between(&self, first: u64, last: u64) -> Vec<Value> {
        let is_wanted = |event: &&Value| (first..=last).contains(&revision_of(event));
        self.stream.iter().filter(is_wanted).cloned().collect()
    }

    /// Returns the keys that etcd had at a revision.
    fn keys_at(&self, revision: u64) -> Vec<Value> {
        let mut keys = BTreeMap::new();
        for event in self.between(1, revision) {
            let key = text(&event["kv"]["key"]);
            if event["type"] == "DELETE" {
                keys.remove(&key);
            } else {
                keys.insert(key, event["kv"].clone());
            }
        }
        keys.into_values().collect()
    }

    fn compare(&self) {
        let (copy, mut first) = (self.pair.copy(), 2);
        for gap in listings(self.pair.server()) {
            let (from, to) = (gap.from.revision, gap.to.unwrap().revision);
            let has_cause = match gap.cause.as_str() {
                "backlog" => to - from > 30,
                // A compaction removes the deletions of its own revision, too.
                "compacted" | "skipped" => self.compacted.iter().any(|at| (from..=to).contains(at)),
                _ => false,
            };
            assert!(has_cause, "{gap:?}");
            for at in [from, to] {
                assert_eq!(list(&all_keys(&copy, at)), self.keys_at(at), "{at} of {gap:?}");
            }
            if from < to {
                let delivered = events_before_gap(watch(&copy, first));
                assert_eq!(delivered, self.between(first, from), "before {gap:?}");
                first = to + 1;
            }
        }
        assert!(first <= self.read, "the last round is in a gap");
        assert_eq!(events(&copy, first, self.read), self.between(first, self.read));
        assert_eq!(all_keys(&copy, 0), all_keys(&self.pair.etcd(), 0));
    }
}

fn run_seeds(folder: &Path) {
    let variable =
        |name: &str, default: u64| env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = variable("MIRROR_FIRST", 1);
    let mut gaps = 0;
    for seed in first..first + variable("MIRROR_SEEDS", 3) {
        eprintln!("seed {seed}, with the etcd in {}", folder.display());
        // Small numbers would begin with similar choices.
        let choices = Choices(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let pair = Pair::without_mirror(folder);
        let mut run = Run { pair, choices, stream: Vec::new(), read: 1, compacted: Vec::new() };
        let steps: Vec<_> = (0..ROUNDS).map(|_| run.choices.of(&STEPS)).collect();
        for step in [Step::CatchUp].into_iter().chain(steps).chain([Step::CatchUp]) {
            run.take(step);
            run.send_requests();
        }
        run.pair.catch_up();
        run.read_stream();
        run.compare();
        gaps += listings(run.pair.server()).len();
    }
    assert!(gaps > 0 || env::var_os("MIRROR_SEEDS").is_some(), "no seed has made a gap");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn streams_are_equal_outside_reported_gaps() {
    run_seeds(require(&ETCD_3_4).as_path());
    for folder in env::var_os("MIRROR_ETCD").iter().flat_map(env::split_paths) {
        run_seeds(&folder);
    }
}

#[test]
#[ignore = "tools: builds etcd 3.7"]
fn streams_of_etcd_3_7_are_equal_outside_reported_gaps() {
    run_seeds(require(&ETCD_3_7).as_path());
}
