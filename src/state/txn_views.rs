//! The keys before recent transactions, from which the clients that wait for them are answered.
//!
//! ```text
//! #41 txn: put /a, delete /b      before it: /a=1 /b=2 ─▶ answer: 1 key deleted, it was 2
//! ```
//!
//! The log decides what a transaction changes, and its answer can contain any number of keys. So the
//! apply path only keeps the keys as they were, which takes O(1), and the answer is made elsewhere.
//! Views are kept while a client of this machine waits, and from when it began to.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use etcd_log::Index;
use etcd_projections::{Change, Event, KeyTree, Outcome};

use crate::util::lock::lock;

/// The maximum number of views. A batch can have half as many transactions.
const MOST: usize = 4096;

/// The limit of the size of replaced values that only views contain.
const MOST_BYTES: usize = 256 << 20;

/// The views. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct TxnViews(Arc<Mutex<RecentViews>>);

#[derive(Debug, Default)]
struct RecentViews {
    /// The number of waiting clients, by the value of `noted` when they began to wait.
    waiting: BTreeMap<u64, usize>,
    /// The number of views noted so far.
    noted: u64,
    trees: VecDeque<TxnView>,
    /// The size of all values that were replaced since the first view.
    replaced: usize,
}

#[derive(Debug)]
struct TxnView {
    index: Index,
    tree: KeyTree,
    /// The size of all values that were replaced before it.
    replaced: usize,
}

/// Keeps the views of all transactions that are applied while it exists.
#[derive(Debug)]
pub struct TxnTicket {
    views: TxnViews,
    since: u64,
}

impl TxnViews {
    /// Begins to keep views.
    pub fn take_ticket(&self) -> TxnTicket {
        let mut views = lock(&self.0);
        let since = views.noted;
        *views.waiting.entry(since).or_default() += 1;
        TxnTicket { views: self.clone(), since }
    }

    /// Notes the views of an entry, in the order of their indices, and its outcomes.
    pub(super) fn note(&self, trees: Vec<(Index, KeyTree)>, outcomes: &[Outcome]) {
        let mut views = lock(&self.0);
        if views.waiting.is_empty() || (views.trees.is_empty() && trees.is_empty()) {
            return;
        }
        views.noted += trees.len() as u64;
        let replaced = views.replaced;
        views.trees.extend(trees.into_iter().map(|(index, tree)| TxnView {
            index,
            tree,
            replaced,
        }));
        views.replaced += outcomes
            .iter()
            .filter_map(Outcome::effect)
            .map(|event| replaced_by(event))
            .sum::<usize>();
        let most = views.replaced.saturating_sub(MOST_BYTES);
        let surplus = views.trees.len().saturating_sub(MOST);
        let surplus = surplus.max(views.trees.partition_point(|view| view.replaced < most));
        drop_first(views, surplus);
    }
}

/// Returns the size of the value that an event has replaced.
fn replaced_by(event: &Event) -> usize {
    match &event.change {
        Change::Set { prev: Some(prev), .. }
        | Change::Delete { prev, .. }
        | Change::Expire { prev, .. } => prev.len(),
        _ => 0,
    }
}

/// Drops the first views, which can take long, without the lock.
fn drop_first(mut views: MutexGuard<'_, RecentViews>, count: usize) {
    let dropped: Vec<_> = views.trees.drain(..count).collect();
    if views.trees.is_empty() {
        views.replaced = 0;
    }
    drop(views);
    drop(dropped);
}

impl TxnTicket {
    /// Returns the keys before a transaction; `None` if it needed none, or too many others followed.
    pub fn view(&self, index: Index) -> Option<KeyTree> {
        let views = lock(&self.views.0);
        let at = views.trees.binary_search_by_key(&index, |view| view.index).ok()?;
        Some(views.trees[at].tree.clone())
    }
}

impl Drop for TxnTicket {
    fn drop(&mut self) {
        let mut views = lock(&self.views.0);
        if let Some(count) = views.waiting.get_mut(&self.since) {
            *count -= 1;
            if *count == 0 {
                views.waiting.remove(&self.since);
            }
        }
        let oldest = views.waiting.first_key_value().map_or(views.noted, |(since, _)| *since);
        // The last view noted is the last one kept.
        let needed = usize::try_from(views.noted - oldest).unwrap_or(usize::MAX);
        let surplus = views.trees.len().saturating_sub(needed);
        drop_first(views, surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(views: &TxnViews, index: u64) {
        views.note(vec![(Index(index), KeyTree::default())], &[]);
    }

    fn kept(views: &TxnViews) -> usize {
        lock(&views.0).trees.len()
    }

    #[test]
    fn views_are_kept_for_those_who_wait() {
        let views = TxnViews::default();
        note(&views, 1);
        let first = views.take_ticket();
        note(&views, 2);
        let second = views.take_ticket();
        note(&views, 5);
        assert!(first.view(Index(1)).is_none() && first.view(Index(2)).is_some());
        assert!(second.view(Index(5)).is_some() && second.view(Index(4)).is_none());
        drop(first);
        assert_eq!(kept(&views), 1);
        drop(second);
        assert_eq!(kept(&views), 0);
    }

    #[test]
    fn views_are_limited() {
        let views = TxnViews::default();
        let ticket = views.take_ticket();
        (1..=MOST as u64 + 9).for_each(|index| note(&views, index));
        assert_eq!(kept(&views), MOST);
        assert!(ticket.view(Index(9)).is_none() && ticket.view(Index(10)).is_some());
    }
}
