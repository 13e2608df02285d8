//! What clients do: writes, compactions and erasures. The model follows each.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_log::{
    Command, Comparison, Condition, Erase, Index, KeyPath, KeyRange, PutLease, Target, Txn,
    TxnStep, Value,
};
use etcd_machine::operations::{Freshness, WriteError};

use super::Year;
use super::cluster::TIMEOUT;
use super::model::{BRIEF, ERASED, GUARD, PLAIN, key};
use super::volume::SECRET;

/// The size of a plain value, and how many a write has.
pub(super) const VALUE_BYTES: u64 = 8 << 10;
const VALUES: u64 = 3;

/// How long writes may be refused for lack of space.
const MAX_REFUSAL: Duration = Duration::from_secs(10);

impl Year {
    /// Writes about so many bytes.
    pub(super) fn write(&mut self, bytes: u64) {
        for _ in 0..bytes.div_ceil(VALUES * VALUE_BYTES) {
            let values = self.draw_values();
            let guard = Condition {
                range: KeyRange::of(&key(GUARD)),
                target: self.model.guard().cloned().map_or(Target::Version(0), Target::value),
                result: Comparison::Equal,
            };
            let put = |(key, value)| TxnStep::put(key, Some(value), PutLease::default());
            let puts = values.clone().into_iter().map(put).collect();
            let sent = self.cluster.now();
            let index =
                self.propose(&Command::Txn(Txn { conditions: vec![guard], ..Txn::of(puts) }));
            self.model.add(values, index, sent);
        }
    }

    fn draw_values(&self) -> BTreeMap<KeyPath, Value> {
        let random = |start: &[u8], length: u64| {
            let mut bytes = start.to_vec();
            for _ in 0..length / 8 {
                bytes.extend_from_slice(&self.dice.number().to_le_bytes());
            }
            Value::from_bytes(&bytes)
        };
        let mut values = BTreeMap::from([(key(GUARD), random(SECRET, 16))]);
        let written = VALUES * self.model.writes.len() as u64;
        // Each key is created first. Some then stay unchanged for longer than any history.
        let first =
            if written < self.keys { written } else { self.dice.number() % (self.keys * 3 / 4) };
        for number in first..first + VALUES {
            values
                .insert(key(&format!("{PLAIN}/{}", number % self.keys)), random(&[], VALUE_BYTES));
        }
        let secret = format!("{}/{}", self.dice.pick(&[ERASED, BRIEF]), self.dice.below(4));
        // The event store copies short previous values, and refers to long ones.
        values.insert(key(&secret), random(SECRET, *self.dice.pick(&[16, 600])));
        values
    }

    /// Proposes a command through any machine until it is applied, and returns its index.
    pub(super) fn propose(&mut self, command: &Command) -> Index {
        let name = self.any_machine();
        for _ in 0..MAX_REFUSAL.as_secs() {
            if let Some(index) = self.try_propose(&name, command) {
                return index;
            }
            self.cluster.run(Duration::from_secs(1));
        }
        panic!("{name} refuses writes for lack of space");
    }

    /// Returns `None` if the disk is nearly full.
    fn try_propose(&mut self, name: &str, command: &Command) -> Option<Index> {
        self.cluster.request(name, |client| {
            let command = command.clone();
            async move {
                match client.propose(command, TIMEOUT).await {
                    Err(WriteError::DiskFull) => Ok(None),
                    receipt => receipt.map(|it| Some(it.commit.position.index)),
                }
            }
        })
    }

    pub(super) fn compact(&mut self) {
        let name = self.any_machine();
        let revision = self.cluster.request(&name, |client| async move {
            let now = client.read(&key(GUARD), Freshness::Linearizable, TIMEOUT).await;
            now.map(|now| now.state.tree().revision())
        });
        self.propose(&Command::Compact { revision });
        self.model.compacted = self.model.writes.len();
    }

    pub(super) fn erase(&mut self) {
        let erase = Erase::new(KeyRange::with_prefix(&key(ERASED)), None);
        self.propose(&Command::Erase(Box::new(erase)));
        self.model.erased = self.model.writes.len();
    }
}
