//! Counts the current keys: their total, the largest ones, and their prefixes.
//!
//! Adding lengths is cheap, so only the prefixes of very many keys come from a sample.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use etcd_base::util::stride::Stride;
use etcd_log::{KeyPath, KeyRange, escape_key};
use etcd_projections::KeyTree;

use super::counter::{Measure, Row, Usage, shortened};
use super::query::TopQuery;
use super::report::{DataReport, KeyData, PrefixData, share};
use crate::past::deadline::Deadline;
use crate::past::error::PastError;

/// The number of keys from which prefixes are sampled.
const MAX_KEYS: u64 = 1 << 20;

/// The size from which a key is in every sample. A few of them would otherwise decide the estimate.
const LARGE_BYTES: usize = 4 << 10;

/// The number of keys between two checks of the deadline.
const CHECKED_KEYS: u64 = 4096;

/// Counts the keys in some ranges, which do not overlap, and have no keys of the system.
pub(super) fn count(
    tree: &KeyTree,
    query: &TopQuery,
    ranges: &[KeyRange],
    deadline: Deadline,
) -> Result<DataReport, PastError> {
    let keys: usize = ranges.iter().map(|range| tree.count(range)).sum();
    let stride = Stride::to_fit(keys as u64, MAX_KEYS);
    let (mut total, mut prefixes) = (Usage::default(), query.prefixes(Measure::Bytes));
    // The smallest one is at the top.
    let mut largest: BinaryHeap<(Reverse<usize>, &[u8])> = BinaryHeap::new();
    let files = ranges.iter().flat_map(|range| {
        let files = tree.files_below_from(&KeyPath::top(), range.start());
        files.take_while(move |(key, _)| range.holds(key))
    });
    for (key, entry) in files {
        if total.count.is_multiple_of(CHECKED_KEYS) {
            deadline.check()?;
        }
        let value_bytes = entry.value().map_or(0, |value| value.original_lengths().0);
        let (key, bytes) = (shortened(key.as_bytes()), key.as_bytes().len() + value_bytes);
        if bytes >= LARGE_BYTES {
            prefixes.add(key, Usage::of(1, bytes));
        } else if stride.takes(total.count) {
            prefixes.add(key, Usage::of(stride.get(), bytes));
        }
        total += Usage::of(1, bytes);
        if largest.len() < query.limit {
            largest.push((Reverse(bytes), key));
        } else if let Some(mut smallest) = largest.peek_mut().filter(|it| Reverse(bytes) < it.0) {
            *smallest = (Reverse(bytes), key);
        }
    }
    let prefixes = prefixes.table(query.limit);
    let keys = largest.into_sorted_vec().into_iter().map(|(Reverse(bytes), key)| KeyData {
        key: escape_key(key).into_owned(),
        bytes: bytes as u64,
    });
    Ok(DataReport {
        sample: share(stride.get()),
        exact: stride.get() == 1 && prefixes.is_exact,
        count: total.count,
        bytes: total.bytes,
        prefixes: prefixes.rows.iter().map(of_prefix).collect(),
        keys: keys.collect(),
    })
}

fn of_prefix(row: &Row<'_>) -> PrefixData {
    PrefixData { prefix: row.key(), count: row.usage.count, bytes: row.usage.bytes }
}
