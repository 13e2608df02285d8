//! Counts by name in bounded memory: the Space-Saving algorithm (Metwally et al.), with eviction in batches.
//!
//! A full counter evicts the lower half of its names. A name that is added later may have been evicted before,
//! so it competes with the most that it can have lost. Thus frequent names stay, wherever they first appear.
//! Only what was seen is reported: a number is never too high.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::AddAssign;

use etcd_log::{KeyPath, escape_key};

/// The memory of a counter: enough for about 14,000 usual keys. Three of them fit into the share for reads
/// of the smallest machine.
pub(super) const MAX_BYTES: usize = 2 << 20;

/// The approximate memory of an entry besides its name, with the free places of the table.
const ENTRY_BYTES: usize = 112;

/// A number of changes or keys, and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) count: u64,
    pub(super) bytes: u64,
}

impl Usage {
    /// Returns the usage of `count` items of one size.
    pub(super) fn of(count: u64, bytes: usize) -> Self {
        Self { count, bytes: count * bytes as u64 }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.bytes += other.bytes;
    }
}

/// What names are ranked by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    Count,
    Bytes,
}

impl Measure {
    pub(super) fn of(self, usage: Usage) -> u64 {
        match self {
            Self::Count => usage.count,
            Self::Bytes => usage.bytes,
        }
    }
}

/// Returns the part of a key that is counted and shown. Keys may have megabytes.
pub(super) fn shortened(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KeyPath::MAX_BYTES)]
}

/// The usage of the highest names.
#[derive(Debug)]
pub(super) struct Counter {
    entries: HashMap<Box<[u8]>, Entry>,
    measure: Measure,
    bytes: usize,
    max_bytes: usize,
    /// The highest measure that an evicted name can have.
    pub(super) evicted: u64,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    usage: Usage,
    /// The most that the name can have lost by evictions.
    lost: u64,
}

/// A name with its usage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row<'a> {
    pub(super) name: &'a [u8],
    pub(super) usage: Usage,
    /// The most that the name can have lost by evictions.
    lost: u64,
}

impl Row<'_> {
    /// Returns the name as text APIs show a key.
    pub(super) fn key(&self) -> String {
        escape_key(self.name).into_owned()
    }
}

/// The highest rows, in order.
#[derive(Debug)]
pub(super) struct Table<'a> {
    pub(super) rows: Vec<Row<'a>>,
    /// Whether it is certain that no number is too low, and that no higher row is missing.
    pub(super) is_exact: bool,
}

impl<'a> Table<'a> {
    /// Takes the highest rows. Names up to the measure `evicted` may be missing among them.
    pub(super) fn of(mut rows: Vec<Row<'a>>, measure: Measure, evicted: u64, limit: usize) -> Self {
        rows.sort_unstable_by_key(|row| (Reverse(measure.of(row.usage)), row.name));
        let others = rows.drain(limit.min(rows.len())..);
        let missing = others.map(|row| measure.of(row.usage) + row.lost).fold(evicted, u64::max);
        let last = rows.last().filter(|_| rows.len() == limit);
        let lowest = last.map_or(0, |row| measure.of(row.usage));
        Self { is_exact: missing <= lowest && rows.iter().all(|row| row.lost == 0), rows }
    }
}

impl Counter {
    pub(super) fn new(measure: Measure, max_bytes: usize) -> Self {
        Self { entries: HashMap::new(), measure, bytes: 0, max_bytes, evicted: 0 }
    }

    pub(super) fn add(&mut self, name: &[u8], usage: Usage) {
        if let Some(entry) = self.entries.get_mut(name) {
            entry.usage += usage;
            return;
        }
        let bytes = ENTRY_BYTES + name.len();
        while self.bytes + bytes > self.max_bytes && !self.entries.is_empty() {
            self.evict();
        }
        self.bytes += bytes;
        self.entries.insert(name.into(), Entry { usage, lost: self.evicted });
    }

    /// Evicts the lower half. Names break ties, so that the order of the map has no effect.
    fn evict(&mut self) {
        let measure = self.measure;
        let mut all: Vec<_> = self.entries.drain().collect();
        let rank = |entry: &Entry| measure.of(entry.usage) + entry.lost;
        let kept = all.len() / 2;
        let (_, (_, highest), _) = all.select_nth_unstable_by(kept, |one, other| {
            rank(&other.1).cmp(&rank(&one.1)).then_with(|| one.0.cmp(&other.0))
        });
        self.evicted = self.evicted.max(rank(highest));
        all.truncate(kept);
        self.bytes = all.iter().map(|(name, _)| ENTRY_BYTES + name.len()).sum();
        self.entries.extend(all);
    }

    /// Returns all rows, in any order.
    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.entries.iter().map(|(name, entry)| Row { name, usage: entry.usage, lost: entry.lost })
    }

    pub(super) fn table(&self, limit: usize) -> Table<'_> {
        Table::of(self.rows().collect(), self.measure, self.evicted, limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(table: &Table<'_>) -> String {
        let row = |row: &Row<'_>| format!("{}={}/{}", row.key(), row.usage.count, row.usage.bytes);
        itertools::join(table.rows.iter().map(row), " ")
    }

    #[test]
    fn rows_are_ordered_by_the_measure_and_then_by_name() {
        for (measure, expected) in
            [(Measure::Count, "c=2/2 a=1/5"), (Measure::Bytes, "b=1/9 a=1/5")]
        {
            let mut counter = Counter::new(measure, MAX_BYTES);
            for (name, bytes) in [("c", 1), ("b", 9), ("a", 5), ("c", 1)] {
                counter.add(name.as_bytes(), Usage::of(1, bytes));
            }
            let table = counter.table(2);
            assert_eq!((&*shown(&table), table.is_exact), (expected, true));
        }
    }

    #[test]
    fn frequent_names_survive_many_rare_ones_in_bounded_memory() {
        let count = || {
            let mut counter = Counter::new(Measure::Count, 100 * ENTRY_BYTES);
            for number in 0..20_000_u32 {
                counter.add(number.to_string().as_bytes(), Usage::of(1, 1));
                if number.is_multiple_of(4) {
                    counter.add(b"always", Usage::of(1, 1));
                }
                if number >= 10_000 && number.is_multiple_of(5) {
                    counter.add(b"late", Usage::of(1, 1));
                }
                assert!(counter.entries.len() <= 100);
            }
            counter
        };
        let counter = count();
        let (first, all) = (counter.table(1), counter.table(10));
        assert_eq!((&*shown(&first), first.is_exact), ("always=5000/5000", true));
        let late = all.rows[1];
        assert!(late.name == b"late" && (1900..=2000).contains(&late.usage.count), "{late:?}");
        assert_eq!((all.rows.len(), all.is_exact), (10, false));
        assert_eq!(shown(&count().table(10)), shown(&all));
    }
}
