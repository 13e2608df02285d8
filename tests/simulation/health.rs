//! Liveness: a healthy majority must accept writes, whatever the other machines do.
//!
//! ```text
//! a fault begins or ends, a membership changes ─▶ disturbed ──┐
//! a small write is answered by one of the majority ───────────┴─▶ 5 seconds for the next
//! ```
//!
//! A majority is healthy if the disks of its machines work and each can reach each other one in
//! both directions. On narrow links, the transfer time of large values is added to the timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_log::NodeId;

/// How long a healthy majority may take to acknowledge a write.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How many large values are written at a time.
const LARGE: usize = 2;

/// When each machine last acknowledged a write, and which large writes are in progress. Clones
/// share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Probes(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    elapsed: Duration,
    acknowledged: BTreeMap<Arc<str>, Duration>,
    large: Vec<Large>,
    /// When a fault or a membership last changed.
    disturbed: Duration,
}

/// The write of a large value.
#[derive(Clone, Debug)]
struct Large {
    through: Arc<str>,
    /// The transfer time on the links.
    takes: Duration,
    begun: Duration,
    /// When it was acknowledged, or abandoned because the machine that proposed it stopped.
    over: Option<Duration>,
}

impl Large {
    /// Whether it was in progress at this time, or began later.
    fn is_since(&self, time: Duration) -> bool {
        self.over.is_none_or(|over| over > time)
    }
}

impl Probes {
    /// Records that a machine acknowledged a small write.
    pub(crate) fn acknowledged(&self, name: &Arc<str>) {
        let mut inner = self.lock();
        let now = inner.elapsed;
        inner.acknowledged.insert(Arc::clone(name), now);
    }

    pub(crate) fn has_acknowledged(&self, name: &str) -> bool {
        self.lock().acknowledged.contains_key(name)
    }

    /// Records the start of a large write with this transfer time. Returns `None` if enough are in
    /// progress.
    pub(crate) fn begin_large(&self, through: &Arc<str>, takes: Duration) -> Option<usize> {
        let mut inner = self.lock();
        let (number, begun) = (inner.large.len(), inner.elapsed);
        let in_progress = inner.large.iter().filter(|large| large.over.is_none()).count();
        (in_progress < LARGE).then(|| {
            inner.large.push(Large { through: Arc::clone(through), takes, begun, over: None });
            number
        })
    }

    /// Records that a large value was written.
    pub(crate) fn end_large(&self, number: usize) {
        let mut inner = self.lock();
        let now = inner.elapsed;
        inner.large[number].over.get_or_insert(now);
    }

    /// Records that a machine stopped, which abandons its large writes.
    pub(crate) fn gone(&self, name: &str) {
        let mut inner = self.lock();
        let now = inner.elapsed;
        for large in inner.large.iter_mut().filter(|large| *large.through == *name) {
            large.over.get_or_insert(now);
        }
    }

    /// How many large writes were acknowledged or abandoned.
    pub(crate) fn large(&self) -> usize {
        self.lock().large.iter().filter(|large| large.over.is_some()).count()
    }

    /// Records that a fault or a membership changed.
    pub(crate) fn disturbed(&self) {
        let mut inner = self.lock();
        inner.disturbed = inner.elapsed;
    }

    pub(crate) fn set_elapsed(&self, elapsed: Duration) {
        self.lock().elapsed = elapsed;
    }

    /// Whether the last change is long enough ago that a healthy majority must have acknowledged a
    /// write.
    pub(crate) fn is_long(&self) -> bool {
        let inner = self.lock();
        inner.elapsed > inner.disturbed + WAIT_TIMEOUT
    }

    /// Checks that one of these machines recently acknowledged a write, and that none of their
    /// large writes is overdue.
    pub(crate) fn check(&self, healthy: &[&str]) -> Result<(), String> {
        let inner = self.lock();
        let acknowledged = healthy.iter().filter_map(|name| inner.acknowledged.get(*name));
        let last = acknowledged.max().copied().unwrap_or_default();
        let (since, allowed) = inner.allowed(last);
        if since > allowed {
            return Err(format!(
                "{healthy:?} are healthy, but acknowledged no write for {allowed:?}"
            ));
        }
        let in_progress = inner.large.iter().filter(|large| large.over.is_none());
        for large in in_progress.filter(|large| healthy.contains(&&*large.through)) {
            let (since, allowed) = inner.allowed(large.begun);
            if since > allowed {
                let takes = large.takes;
                let what = format!("needs {takes:?}, and was not written within {allowed:?}");
                return Err(format!("{healthy:?} are healthy, but a large value {what}"));
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }
}

impl Inner {
    /// Returns how long something has taken since it began, or since the last change, and how long
    /// it may take.
    fn allowed(&self, begun: Duration) -> (Duration, Duration) {
        let begun = begun.max(self.disturbed);
        let on_links = self.large.iter().filter(|large| large.is_since(begun));
        let allowed = WAIT_TIMEOUT + on_links.map(|large| large.takes).sum::<Duration>();
        (self.elapsed.saturating_sub(begun), allowed)
    }
}

/// A machine and the membership that it knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MachineView {
    pub(crate) name: String,
    pub(crate) node: NodeId,
    /// The sets of voters; two during a joint configuration.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
}

/// Returns the largest sets of working machines that form a majority and can all reach each other.
pub(crate) fn majorities<'p>(
    machine_views: &[&'p MachineView],
    can_talk: impl Fn(&str, &str) -> bool,
) -> Vec<Vec<&'p str>> {
    let mut found: Vec<u32> = Vec::new();
    let sets = (0..1_u32 << machine_views.len()).rev().collect::<Vec<_>>();
    for set in sets {
        let of = || machine_views.iter().enumerate().filter(move |(at, _)| set & 1 << at != 0);
        let talk = |one: &MachineView, other: &MachineView| {
            one.name == other.name || (can_talk(&one.name, &other.name))
        };
        let is_majority = of().all(|(_, one)| {
            let others = of().all(|(_, other)| talk(one, other));
            // A machine that has just joined knows no voters, and is none itself.
            others
                && !one.voters.is_empty()
                && one.voters.iter().all(|voters| {
                    let there = of().filter(|(_, other)| voters.contains(&other.node)).count();
                    there > voters.len() / 2
                })
        });
        if set != 0 && is_majority && !found.iter().any(|larger| larger & set == set) {
            found.push(set);
        }
    }
    let names = |set: u32| {
        let of = machine_views.iter().enumerate().filter(move |(at, _)| set & 1 << at != 0);
        of.map(|(_, view)| &*view.name).collect()
    };
    found.into_iter().map(names).collect()
}
