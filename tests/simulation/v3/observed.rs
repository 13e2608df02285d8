//! What the clients of etcd v3 have seen on all machines, and its comparison with the model.
//!
//! Each branch that writes also puts the number of its transaction into a marker key. So watches reveal
//! the order of all transactions, also of those without a response, and the model executes them in that order.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{KeyPath, KeyRange, PutLease, Txn, TxnStep};

use super::model::{self, Change, Keys, Outcome};

const MARKER: &str = "/v3/marker";

/// The shortest time without a leader that must not count for leases. A leader notices no shorter pause.
const MIN_OUTAGE: Duration = Duration::from_millis(1600);

/// How much of an outage may count nevertheless: the clocks of two leaders differ.
const OUTAGE_TOLERANCE: Duration = Duration::from_millis(500);

/// What a response claims. Numbers are those of transactions.
#[derive(Debug)]
pub(super) enum Claim {
    Executed { number: usize, revision: u64, outcome: Outcome },
    NotExecuted { number: usize },
    KeyNotFound { number: usize, within: RangeInclusive<u64> },
    Read { range: KeyRange, revision: u64, keys: Keys },
}

impl Claim {
    /// The last revision that it is about.
    fn last_revision(&self) -> u64 {
        match self {
            Self::Executed { revision, .. } | Self::Read { revision, .. } => *revision,
            Self::KeyNotFound { within, .. } => *within.end(),
            Self::NotExecuted { .. } => 0,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// The highest revision in any response or event.
    pub(super) revision: u64,
    pub(super) claims: Vec<Claim>,
    /// Until when each lease must exist.
    pub(super) promised: BTreeMap<u64, Duration>,
    /// The last revision that the watch of each machine has seen.
    pub(super) watched: BTreeMap<Arc<str>, u64>,
    txns: Vec<Txn>,
    /// The revision of each transaction that has written.
    written: BTreeMap<usize, u64>,
    /// The changes of each revision, and the keys after it.
    history: BTreeMap<u64, (Vec<Change>, Keys)>,
    /// When a watch has first seen the end of each lease.
    ended: BTreeMap<u64, Duration>,
    /// When a leader has last run.
    led: Duration,
}

fn same<T: Debug + PartialEq>(found: &T, expected: &T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{found:?}, in the model {expected:?}")) }
}

impl Observed {
    /// Adds the marker to a transaction, and returns its number.
    pub(super) fn register(&mut self, txn: &mut Txn) -> usize {
        let number = self.txns.len();
        for branch in [&mut txn.then, &mut txn.otherwise] {
            if branch.iter().any(|step| *step != TxnStep::Read) {
                let key = KeyPath::clean(MARKER).unwrap();
                branch.push(TxnStep::put(key, Some(number.to_string().into()), PutLease::None));
            }
        }
        self.txns.push(txn.clone());
        number
    }

    /// The keys of the model at a revision.
    pub(super) fn keys_at(&self, revision: u64) -> Keys {
        let last = self.history.range(..=revision).next_back();
        last.map_or_default(|(_, (_, keys))| keys.clone())
    }

    /// Checks the next changes that the watch of a machine has received.
    pub(super) fn note_changes(
        &mut self,
        name: &Arc<str>,
        revision: u64,
        changes: &Vec<Change>,
        now: Duration,
    ) -> Result<(), String> {
        let last = self.watched.insert(Arc::clone(name), revision).unwrap_or_default();
        self.revision = self.revision.max(revision);
        if let Some((next, (known, _))) = self.history.range(last + 1..).next() {
            return same(&(revision, changes), &(*next, known));
        }
        if revision <= last {
            return Err(format!("revision {revision} after {last}"));
        }
        let mut keys = self.keys_at(last);
        let expected = if let Some(marker) = changes.iter().find(|it| it.key == MARKER.as_bytes()) {
            let number = String::from_utf8_lossy(&marker.after.as_ref().unwrap().value);
            let number = number.parse().unwrap();
            if let Some(first) = self.written.insert(number, revision) {
                return Err(format!("a transaction twice, at {first} and {revision}"));
            }
            model::execute(&keys, &self.txns[number], revision).unwrap_or_default().changes
        } else {
            let lease = changes[0].before.as_ref().map_or(0, |record| record.lease);
            self.ended.insert(lease, now);
            model::delete(&mut keys, |_, record| lease > 0 && record.lease == lease)
        };
        same(changes, &expected)?;
        for Change { key, after, .. } in expected.clone() {
            match after {
                Some(record) if self.ended.contains_key(&record.lease) => {
                    return Err(format!("{record:?} with a lease that has ended"));
                }
                Some(record) => keys.insert(key, record),
                None => keys.remove(&key),
            };
        }
        self.history.insert(revision, (expected, keys));
        Ok(())
    }

    /// Notes that a leader runs. The time without one does not count for leases.
    pub(crate) fn note_leader(&mut self, now: Duration) {
        let last = std::mem::replace(&mut self.led, now);
        if now > last + MIN_OUTAGE {
            for until in self.promised.values_mut().filter(|it| **it > last + OUTAGE_TOLERANCE) {
                *until += now.saturating_sub(last + OUTAGE_TOLERANCE);
            }
        }
    }

    /// Notes that a lease may end from now on. An earlier end still counts.
    pub(super) fn note_revocation(&mut self, lease: u64) {
        if !self.ended.contains_key(&lease) {
            self.promised.remove(&lease);
        }
    }

    /// Whether the watch of a machine has seen all that any other has.
    pub(crate) fn is_watched_by(&self, name: &str) -> bool {
        self.watched.get(name) >= self.history.keys().next_back()
    }

    pub(crate) fn ended_leases(&self) -> usize {
        self.ended.len()
    }

    /// Checks that no lease has ended early, and that all responses agree with the model.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.check_upto(u64::MAX)
    }

    /// The same for the revisions that a watch has seen. The model knows no later one.
    pub(crate) fn check_watched(&self) -> Result<(), String> {
        self.check_upto(self.history.keys().next_back().copied().unwrap_or_default())
    }

    fn check_upto(&self, last: u64) -> Result<(), String> {
        for (lease, at) in &self.ended {
            if let Some(until) = self.promised.get(lease).filter(|until| at < *until) {
                return Err(format!("lease {lease} ended at {at:?}, before {until:?}"));
            }
        }
        self.claims.iter().filter(|claim| claim.last_revision() <= last).try_for_each(|claim| {
            self.check_claim(claim).map_err(|what| format!("a v3 response has {what}: {claim:?}"))
        })
    }

    fn check_claim(&self, claim: &Claim) -> Result<(), String> {
        match claim {
            Claim::Executed { number, revision, outcome } => {
                let has_written = !outcome.changes.is_empty();
                same(&has_written.then_some(revision), &self.written.get(number))?;
                let before = self.keys_at(revision - u64::from(has_written));
                let expected = model::execute(&before, &self.txns[*number], *revision);
                same(&Some(outcome), &expected.as_ref())
            }
            Claim::NotExecuted { number } => same(&None, &self.written.get(number)),
            Claim::KeyNotFound { number, within } => {
                let fails =
                    |at| model::execute(&self.keys_at(at), &self.txns[*number], 0).is_none();
                same(&true, &within.clone().any(fails))
            }
            Claim::Read { range, revision, keys } => {
                let mut expected = self.keys_at(*revision);
                expected.retain(|key, _| model::contains(range, key));
                same(keys, &expected)
            }
        }
    }
}
