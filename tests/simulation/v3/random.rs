//! Random transactions on a few keys. As the API demands, none writes a key twice.

use etcd_log::{
    Comparison, Condition, KeyPath, KeyRange, LeaseId, PutLease, Target, Txn, TxnStep, Value,
};

use super::model::Keys;
use crate::dice::Dice;

/// The keys, in byte order. One is also a directory, and one is not UTF-8.
const KEYS: [&[u8]; 7] =
    [b"/v3/a", b"/v3/a-", b"/v3/a/b", b"/v3/a/c", b"/v3/b", b"/v3/b\xff", b"/v3/c/d"];

const VALUES: [&[u8]; 5] = [b"", b"1", b"10", b"2", b"\xff\0"];

const COMPARISONS: [Comparison; 4] =
    [Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater];

/// Returns a range with one or more of the keys.
pub(super) fn range(dice: &Dice) -> KeyRange {
    let keys = &KEYS[dice.below(KEYS.len())..];
    spanning(if dice.one_in(2) { &keys[..1] } else { &keys[..=dice.below(keys.len())] })
}

fn spanning(keys: &[&[u8]]) -> KeyRange {
    KeyRange::new(keys[0], Some(&[keys[keys.len() - 1], b"\0"].concat())).unwrap()
}

pub(super) struct Generator {
    pub(super) dice: Dice,
    /// Recent keys. Conditions compare with them, so that they are near their boundaries.
    pub(super) recent: Keys,
}

impl Generator {
    pub(super) fn txn(&self, may_write: bool) -> Txn {
        self.writing(if may_write { &KEYS } else { &[] })
    }

    fn writing(&self, keys: &[&[u8]]) -> Txn {
        let conditions = (0..self.dice.below(3)).map(|_| self.condition()).collect();
        Txn { conditions, then: self.steps(keys), otherwise: self.steps(keys) }
    }

    /// Divides keys among steps, in any order.
    fn steps(&self, mut keys: &[&[u8]]) -> Vec<TxnStep> {
        let mut steps = Vec::new();
        while !keys.is_empty() {
            let part = keys.split_off(..=self.dice.below(keys.len())).unwrap();
            let step = match self.dice.below(10) {
                0 => TxnStep::Delete(spanning(part)),
                1 => TxnStep::Txn(self.writing(part)),
                2..5 => TxnStep::Read,
                _ => self.put(part[self.dice.below(part.len())]),
            };
            steps.insert(self.dice.below(steps.len() + 1), step);
        }
        steps
    }

    fn put(&self, key: &[u8]) -> TxnStep {
        let value = Value::from_bytes(VALUES[self.dice.below(VALUES.len())]);
        let leases: Vec<_> = self.recent.values().map(|it| it.lease).filter(|id| *id > 0).collect();
        let lease = match self.dice.below(12) {
            0 => PutLease::Keep,
            1..5 if !leases.is_empty() => PutLease::Lease(LeaseId(*self.dice.pick(&leases))),
            _ => PutLease::None,
        };
        let value = (!self.dice.one_in(12)).then_some(value);
        TxnStep::put(KeyPath::from_bytes(key).unwrap(), value, lease)
    }

    fn condition(&self) -> Condition {
        let range = range(&self.dice);
        let record = self.recent.get(range.start()).cloned().unwrap_or_default();
        let near = |number: u64| number.cast_signed() + self.dice.pick(&[-1, 0, 0, 1]);
        let target = match self.dice.below(6) {
            0 => Target::Version(near(record.version)),
            1 => Target::Created(near(record.created)),
            2 => Target::Modified(near(record.modified)),
            3 => Target::Lease(near(record.lease)),
            4 => Target::value(Value::from_bytes(&record.value)),
            _ => Target::value(Value::from_bytes(VALUES[self.dice.below(VALUES.len())])),
        };
        Condition { range, target, result: *self.dice.pick(&COMPARISONS) }
    }
}
