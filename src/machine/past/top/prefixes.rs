//! Counts by prefix, and chooses the prefixes that tell most.
//!
//! ```text
//! key                          first level   second level
//! /registry/pods/default/web   /registry/    /registry/pods/
//! user:42:cart                 user:         user:42:
//! job-17                       job-
//! ```
//!
//! A part ends with a slash or a colon. A key without one counts for its first word. Without a given depth, the
//! second level is shown where a few of its prefixes have most of the first: kinds of things, and not their ids.
//! A prefix is left out if those below it have all of its keys.

use std::cmp::Reverse;

use itertools::Itertools as _;

use super::counter::{Counter, MAX_BYTES, Measure, Row, Table, Usage};

/// The number of levels from which prefixes are chosen.
const CHOSEN_DEPTH: usize = 2;

/// The number of prefixes that are "a few".
const FEW: usize = 10;

/// The usage of the prefixes of keys.
#[derive(Debug)]
pub(super) struct Prefixes {
    /// The length of the selected key, after which the first part begins.
    base: usize,
    /// Each level has its own counter, so that many ids cannot evict the prefixes above them.
    levels: Vec<Counter>,
    is_chosen: bool,
    measure: Measure,
}

impl Prefixes {
    pub(super) fn new(base: usize, depth: Option<usize>, measure: Measure) -> Self {
        let count = depth.unwrap_or(CHOSEN_DEPTH);
        let levels = (0..count).map(|_| Counter::new(measure, MAX_BYTES / count)).collect();
        Self { base, levels, is_chosen: depth.is_none(), measure }
    }

    pub(super) fn add(&mut self, key: &[u8], usage: Usage) {
        let mut ends = part_ends(key, self.base);
        let first = ends.next().or_else(|| word_end(key, self.base));
        for (level, end) in self.levels.iter_mut().zip(first.into_iter().chain(ends)) {
            level.add(&key[..end], usage);
        }
    }

    pub(super) fn table(&self, limit: usize) -> Table<'_> {
        let (mut shown, mut evicted) = (Vec::new(), self.levels[0].evicted);
        let mut deepest: Vec<_> = self.levels[0].rows().collect();
        for level in &self.levels[1..] {
            let by_parent = level.rows().map(|row| (parent(row.name, self.base), row));
            let mut by_parent = by_parent.into_group_map();
            for row in std::mem::take(&mut deepest) {
                let children = by_parent.remove(row.name).unwrap_or_default();
                if self.is_chosen && !self.few_have_most(&children, row.usage) {
                    shown.push(row);
                    continue;
                }
                if children.iter().map(|child| child.usage.count).sum::<u64>() < row.usage.count {
                    shown.push(row);
                }
                deepest.extend(children);
                evicted = evicted.max(level.evicted);
            }
        }
        shown.extend(deepest);
        Table::of(shown, self.measure, evicted, limit)
    }

    fn few_have_most(&self, rows: &[Row<'_>], total: Usage) -> bool {
        let highest = rows.iter().map(|row| Reverse(self.measure.of(row.usage))).k_smallest(FEW);
        highest.map(|Reverse(part)| part).sum::<u64>() > self.measure.of(total) / 2
    }
}

/// Returns the lengths of the prefixes of a key. No part is empty.
fn part_ends(key: &[u8], base: usize) -> impl Iterator<Item = usize> {
    let separates = move |at: usize| matches!(key[at], b'/' | b':');
    (base + 1..key.len()).filter(move |at| separates(*at) && !separates(at - 1)).map(|at| at + 1)
}

/// Returns the end of the first word that a number follows, or of the punctuation that follows it.
fn word_end(key: &[u8], base: usize) -> Option<usize> {
    let mut after_letters = (base + 1..key.len()).filter(|at| key[at - 1].is_ascii_alphabetic());
    after_letters.find_map(|at| match key[at] {
        b'-' | b'_' | b'.' => Some(at + 1),
        b'0'..=b'9' => Some(at),
        _ => None,
    })
}

/// Returns the prefix that has one part less.
fn parent(prefix: &[u8], base: usize) -> &[u8] {
    &prefix[..part_ends(&prefix[..prefix.len() - 1], base).last().unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(selected: &str, depth: Option<usize>, keys: &[impl AsRef<str>]) -> (String, bool) {
        let mut prefixes = Prefixes::new(selected.len(), depth, Measure::Count);
        for key in keys {
            prefixes.add(key.as_ref().as_bytes(), Usage::of(1, 1));
        }
        let table = prefixes.table(10);
        let rows = table.rows.iter().map(|row| format!("{}={}", row.key(), row.usage.count));
        (itertools::join(rows, " "), table.is_exact)
    }

    const KUBERNETES: [&str; 4] = [
        "/registry/leases/kube-node-lease/a",
        "/registry/leases/kube-node-lease/b",
        "/registry/pods/default/web-1",
        "compact_rev_key",
    ];

    #[test]
    fn kinds_of_kubernetes_are_told_apart() {
        let rows = |selected, depth, keys: &[&str]| counted(selected, depth, keys).0;
        assert_eq!(rows("", None, &KUBERNETES), "/registry/leases/=2 /registry/pods/=1 compact_=1");
        assert_eq!(rows("", Some(1), &KUBERNETES), "/registry/=3 compact_=1");
        assert_eq!(rows("/registry/pods", None, &KUBERNETES[2..3]), "/registry/pods/default/=1");
        let leases = "/registry/leases/kube-node-lease/=2";
        assert_eq!(rows("", Some(8), &KUBERNETES[..2]), leases);
    }

    #[test]
    fn keys_need_no_slash() {
        let keys = ["session:1", "session:2", "job-17", "user7", "plain", "/", "::", "a/b"];
        assert_eq!(counted("", None, &keys).0, "session:=2 a/=1 job-=1 user=1");
    }

    #[test]
    fn prefix_with_keys_of_its_own_has_its_total() {
        let keys = ["/app/port", "/app/db/host", "/app/db/pool"];
        assert_eq!(counted("", None, &keys).0, "/app/=3 /app/db/=2");
    }

    #[test]
    fn many_ids_are_neither_shown_nor_evict_other_prefixes() {
        let carts = (0..30_000).map(|id| format!("user:{id}:cart"));
        let keys: Vec<_> = std::iter::once("/app/port".to_owned()).chain(carts).collect();
        assert_eq!(counted("", None, &keys), ("user:=30000 /app/=1".to_owned(), true));
    }
}
