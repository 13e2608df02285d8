//! Cached views of past states, for clients that read several times at the same point in time.
//!
//! The views share unchanged parts with each other and with the current state. Writes copy each
//! part that they change, so only a few views are kept, and only for a short time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_log::{Index, KeyPath};
use etcd_projections::{KeyTree, Position};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::util::task;

/// The maximum number of cached views.
const MAX_VIEWS: usize = 8;

/// How long a view is kept after its last use.
const LIFE: Duration = Duration::from_secs(20);

/// The cached views. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct ViewCache {
    kept: Arc<Mutex<Vec<Kept>>>,
}

#[derive(Debug)]
struct Kept {
    position: Position,
    /// The last erasure that the view reflects.
    erasure: Index,
    /// The key at and below which the view is valid.
    key: KeyPath,
    tree: KeyTree,
    used: Instant,
}

impl ViewCache {
    /// Returns the nearest cached view between `then` and `now` that is valid for a key, and its
    /// position.
    pub(super) fn find(
        &self,
        then: Position,
        now: Position,
        key: &KeyPath,
        erasure: Index,
    ) -> Option<(Position, KeyTree)> {
        let mut kept = self.lock();
        kept.retain(|kept| kept.erasure >= erasure);
        let fits =
            |kept: &&mut Kept| then <= kept.position && kept.position < now && kept.key.covers(key);
        let nearest = kept.iter_mut().filter(fits).min_by_key(|kept| kept.position)?;
        nearest.used = Instant::now();
        Some((nearest.position, nearest.tree.clone()))
    }

    /// Adds a view.
    pub(super) fn keep(&self, position: Position, key: &KeyPath, tree: &KeyTree, erasure: Index) {
        let mut kept = self.lock();
        let is_first = kept.is_empty();
        kept.retain(|kept| !(kept.position == position && key.covers(&kept.key)));
        let covers = |kept: &Kept| kept.position == position && kept.key.covers(key);
        if kept.iter().any(covers) {
            return;
        }
        kept.sort_by_key(|kept| kept.used);
        if kept.len() == MAX_VIEWS {
            kept.remove(0);
        }
        if is_first && Handle::try_current().is_ok() {
            task::spawn(self.clone().evict_periodically());
        }
        let used = Instant::now();
        kept.push(Kept { position, erasure, key: key.clone(), tree: tree.clone(), used });
    }

    /// Evicts unused views until none is left.
    async fn evict_periodically(self) {
        loop {
            tokio::time::sleep(LIFE).await;
            self.evict();
            if self.lock().is_empty() {
                return;
            }
        }
    }

    /// Evicts the views that have not been used for a while.
    fn evict(&self) {
        self.lock().retain(|kept| kept.used.elapsed() < LIFE);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Kept>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::timeout;

    fn at(index: u64) -> Position {
        Position { index: Index(index), ..Position::default() }
    }

    fn key(path: &str) -> KeyPath {
        KeyPath::clean(path).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn nearest_valid_view_is_found() {
        timeout::begin();
        let views = ViewCache::default();
        for (index, path) in [(10, "/"), (20, "/a"), (30, "/b")] {
            views.keep(at(index), &key(path), &KeyTree::default(), Index(0));
        }
        let found =
            |then, now, path| views.find(at(then), at(now), &key(path), Index(0)).map(|it| it.0);
        assert_eq!(found(5, 40, "/a/x"), Some(at(10)));
        assert_eq!(found(15, 40, "/a/x"), Some(at(20)));
        assert_eq!(found(20, 40, "/a"), Some(at(20)));
        assert_eq!(found(15, 40, "/c"), None, "none of them is right there");
        assert_eq!(found(25, 30, "/b"), None, "the present is nearer");
        assert_eq!(found(31, 40, "/b"), None, "it is of before");
    }

    #[tokio::test(start_paused = true)]
    async fn views_are_limited_and_short_lived() {
        timeout::begin();
        let views = ViewCache::default();
        for index in 1..=2 * MAX_VIEWS as u64 {
            views.keep(at(index), &KeyPath::root(), &KeyTree::default(), Index(0));
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert_eq!(views.lock().len(), MAX_VIEWS);
        tokio::time::advance(LIFE / 2).await;
        assert!(views.find(at(16), at(99), &KeyPath::root(), Index(0)).is_some());
        tokio::time::advance(LIFE / 2).await;
        views.evict();
        assert_eq!(views.lock().iter().map(|kept| kept.position).collect::<Vec<_>>(), [at(16)]);
        // A view of a larger subtree replaces those that it covers.
        views.keep(at(50), &key("/a"), &KeyTree::default(), Index(0));
        views.keep(at(50), &KeyPath::root(), &KeyTree::default(), Index(0));
        views.keep(at(50), &key("/b"), &KeyTree::default(), Index(0));
        assert_eq!(views.lock().len(), 2);
    }

    /// Repeated reads at one point in time must not spawn a task each.
    #[tokio::test]
    async fn one_task_evicts_all_views() {
        timeout::begin();
        let views = ViewCache::default();
        let tasks = || Handle::current().metrics().num_alive_tasks();
        let before = tasks();
        for _ in 0..10 {
            views.keep(at(1), &KeyPath::root(), &KeyTree::default(), Index(0));
        }
        assert_eq!(tasks(), before + 1);
    }
}
