//! The key, the size and the user of each change, for statistics. No value is copied, and no previous one
//! is looked up.
//!
//! A long span is sampled by whole blocks, since decompressing one is much of the work. The blocks bypass
//! the cache, which watches need. All methods block on disk reads.

use std::ops::Range;

use etcd_base::memory::{Hold, Shortage};
use etcd_base::util::stride::Stride;
use etcd_log::{KeyPath, KeyRange, UserName};
use etcd_projections::{Position, TreeChange};

use super::BLOCK_RECORDS;
use super::block::BlockPlace;
use super::block_cache::Caching;
use super::file::EventFile;
use super::reader::EventGap;
use super::record::{Record, Written};
use super::store::{EventStore, RecordLocation};

/// The approximate number of filters that one sample reads at most.
const MAX_FILTERS: u64 = 32 << 10;

/// With more ranges than this, a block is decoded without asking its filter.
const MAX_FILTERED_RANGES: usize = 4;

/// The work of decompressing a usual block, in records.
const BLOCK_WORK: u64 = 256;

/// The compressed bytes of a large block that take as long as one record.
const BYTES_PER_RECORD: u64 = 256;

/// The parts of a span that are read in its place.
#[derive(Debug, PartialEq, Eq)]
pub struct Sample {
    /// Each part, with the number of parts that it stands for.
    pub parts: Vec<(Range<Position>, u64)>,
    /// That number for blocks; 1 if no change is left out. Records in memory are never left out.
    pub stride: u64,
}

impl EventStore {
    /// Chooses parts evenly over a span, from those that may have keys in some ranges. Reading them takes
    /// about as long as `max_work` small records. `check` can end the search.
    pub fn sample<E: From<EventGap>>(
        &self,
        span: &Range<Position>,
        ranges: &[KeyRange],
        max_work: u64,
        check: impl Fn() -> Result<(), E>,
    ) -> Result<Sample, E> {
        let mut directories: Vec<_> = ranges.iter().map(KeyRange::directory).collect();
        if ranges.len() > MAX_FILTERED_RANGES || directories.iter().any(KeyPath::is_top) {
            directories.clear();
        }
        let mut blocks = 0_u64;
        self.each_block(span, |_, _, _| {
            blocks += 1;
            check()
        })?;
        let asked = Stride::to_fit(blocks * directories.len().max(1) as u64, MAX_FILTERS);
        let (mut found, mut place, mut work) = (Vec::new(), 0, 0);
        let in_memory = self.each_block(span, |file, block, part| {
            // Decoding reports a damaged filter.
            let may_hold = |key: &KeyPath| file.may_hold(block, key).unwrap_or(true);
            if asked.takes(place) && (directories.is_empty() || directories.iter().any(may_hold)) {
                found.push(part);
                work += work_of(block);
            }
            place += 1;
            check()
        })?;
        let read = Stride::to_fit(work, max_work);
        let stride = asked.get() * read.get();
        let taken = (0..).zip(found).filter(|(place, _)| read.takes(*place));
        let parts = taken.map(|(_, part)| (part, stride)).chain([(in_memory..span.end, 1)]);
        Ok(Sample { parts: parts.collect(), stride })
    }

    /// Visits each block of a span, with its part of the span. Returns the position after the last one.
    fn each_block<E: From<EventGap>>(
        &self,
        span: &Range<Position>,
        mut visit: impl FnMut(&EventFile, &BlockPlace, Range<Position>) -> Result<(), E>,
    ) -> Result<Position, E> {
        let mut at = span.start;
        while at < span.end {
            match self.following(at) {
                (RecordLocation::File(file, block), limit) => {
                    let end = block.after.min(limit).min(span.end);
                    visit(&file, &block, at..end)?;
                    at = end;
                }
                (RecordLocation::Memory(_) | RecordLocation::End, _) => break,
                (RecordLocation::Nowhere, _) => return Err(EventGap { at }.into()),
            }
        }
        Ok(at)
    }

    /// Visits the changes of all keys in a span. The hold counts each block while it is decoded.
    pub fn each_write<E: From<EventGap> + From<Shortage>>(
        &self,
        span: &Range<Position>,
        hold: &Hold,
        mut visit: impl FnMut(Written<'_>),
    ) -> Result<(), E> {
        let mut at = span.start;
        while at < span.end {
            match self.following(at) {
                (RecordLocation::File(file, place), limit) => {
                    let end = place.after.min(limit).min(span.end);
                    let bytes = file.raw_length(&place).unwrap_or(0) + place.length as usize;
                    hold.add(bytes)?;
                    let block = self.open_block(&file, &place, Caching::Bypass);
                    let block = block.ok_or(EventGap { at })?.decoded;
                    let [first, last] = [at, end]
                        .map(|upto| block.heads().partition_point(|head| head.position <= upto));
                    (first..last).filter_map(|it| block.entry(it).written()).for_each(&mut visit);
                    hold.forget(bytes);
                    at = end;
                }
                (RecordLocation::Memory(batch), _) => {
                    let records = batch.records_after(at).iter();
                    let records = records.take_while(|record| record.position <= span.end);
                    records.filter_map(written).for_each(&mut visit);
                    at = batch.after;
                }
                (RecordLocation::End, _) => break,
                (RecordLocation::Nowhere, _) => return Err(EventGap { at }.into()),
            }
        }
        Ok(())
    }
}

/// Estimates the work of reading a block, in records. Differences of numbers may include skipped ones.
fn work_of(block: &BlockPlace) -> u64 {
    let BlockPlace { before, after, length, .. } = *block;
    let records = (after.index.0 - before.index.0).max(after.event.0 - before.event.0);
    records.min(BLOCK_RECORDS as u64) + BLOCK_WORK.max(u64::from(length) / BYTES_PER_RECORD)
}

fn written(record: &Record) -> Option<Written<'_>> {
    let event = record.change()?.event();
    (event.change != TreeChange::DeleteDir).then(|| Written {
        key: event.key.as_bytes(),
        value_bytes: event.change.value().map_or(0, |value| value.original_lengths().0),
        by: event.by.as_ref().map(UserName::as_str),
    })
}

#[cfg(test)]
mod tests {
    use etcd_log::Index;

    use super::super::test_store::{TestStore, put};
    use super::*;

    #[derive(Debug)]
    struct Failed;

    impl From<EventGap> for Failed {
        fn from(_: EventGap) -> Self {
            Self
        }
    }

    impl From<Shortage> for Failed {
        fn from(_: Shortage) -> Self {
            Self
        }
    }

    const VALUE_BYTES: usize = 8 << 10;

    /// Returns the stride, and the estimated changes and bytes of the values below a directory.
    fn estimate(store: &EventStore, directory: &str, max_work: u64) -> (u64, u64, u64) {
        let ranges = [KeyRange::below(&KeyPath::clean(directory).unwrap())];
        let span = Position::default()..store.newest();
        let sample = store.sample::<Failed>(&span, &ranges, max_work, || Ok(())).unwrap();
        let (mut changes, mut bytes) = (0_u64, 0_u64);
        for (part, weight) in &sample.parts {
            let count = |written: Written<'_>| {
                if ranges[0].holds_bytes(written.key) {
                    changes += weight;
                    bytes += weight * written.value_bytes as u64;
                }
            };
            store.each_write::<Failed>(part, &Hold::default(), count).unwrap();
        }
        (sample.stride, changes, bytes)
    }

    #[test]
    fn long_span_is_sampled_evenly_and_rare_keys_are_counted_exactly() {
        let (mut test, value) = (TestStore::new(1 << 20), "v".repeat(VALUE_BYTES));
        for directory in ["early", "late"] {
            for _ in 0..800 {
                test.apply(vec![put(&format!("/all/{directory}/key"), &value)]);
            }
            test.apply(vec![put("/rare/key", "1")]);
        }
        let exact = (1, 1600, 1600 * VALUE_BYTES as u64);
        assert_eq!(estimate(&test.store, "/all", u64::MAX), exact, "in files and in memory");
        test.flush(Index(0));
        assert_eq!(estimate(&test.store, "/all", u64::MAX), exact);
        for (directory, expected) in [("/all", 1600), ("/all/early", 800), ("/all/late", 800)] {
            let found = estimate(&test.store, directory, 10_000);
            let (stride, changes, _) = found;
            assert!(stride > 1 && changes.abs_diff(expected) < expected / 10, "{found:?}");
            assert_eq!(estimate(&test.store, directory, 10_000), found);
        }
        assert_eq!(estimate(&test.store, "/rare", 10_000), (1, 2, 2));
    }
}
