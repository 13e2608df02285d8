//! Methods of the tree and the ring that lend out values as text.
//!
//! The state holds bytes. So a text is made when it is first asked for, and kept until the tree or the
//! ring changes.

use std::fmt;
use std::sync::{Arc, OnceLock};

use elsa::sync::FrozenBTreeMap;
use etcd_log::{EventNumber, KeyPath, KeyRange, LeaseId, LogTime};

use crate::keys::tree::{KeyRef, KeyTree, KeyedEntry, TreeEntry};
use crate::keys::watch_ring::WatchRing;
use crate::model::event::TreeEvent;
use crate::model::key_change::Undo;
use crate::model::revisions::{EventRevisions, KeyRevisions};
use crate::model::text_event::Event;

/// A node of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `TreeEntry`")]
pub enum TreeNode {
    /// A key with a value.
    File {
        /// The value.
        value: Arc<str>,
        /// The time at which it expires, as logged time; `None` if it does not expire.
        deadline: Option<LogTime>,
    },
    /// A directory.
    Directory,
}

/// A child of a directory, with its key.
#[deprecated(note = "use `KeyedEntry`")]
pub type Child<'a> = (KeyPath, &'a TreeNode);

/// A key with its value and revisions, as clients of etcd v3 see it.
#[derive(Clone, Copy, Debug)]
#[deprecated(note = "use `KeyRef`")]
pub struct KeyValue<'a> {
    /// The key.
    pub key: &'a KeyPath,
    /// The value, as the log stores it: see [`decode_value`](etcd_log::decode_value).
    pub value: &'a Arc<str>,
    /// The time at which the key expires, as logged time; `None` if it does not expire.
    pub deadline: Option<LogTime>,
    /// The lease; `None` if the key has none.
    pub lease: Option<LeaseId>,
    /// The revisions.
    pub revisions: KeyRevisions,
}

/// What has been lent out. A copy starts empty.
pub(crate) struct Lent<K, V>(OnceLock<Box<FrozenBTreeMap<K, Box<V>>>>);

impl<K: Clone + Ord, V> Lent<K, V> {
    fn get_or_make(&self, key: &K, make: impl FnOnce() -> V) -> &V {
        let lent = self.0.get_or_init(|| Box::new(FrozenBTreeMap::new()));
        lent.get(key).unwrap_or_else(|| lent.insert(key.clone(), Box::new(make())))
    }

    /// Must be called before the owner changes.
    pub(crate) fn clear(&mut self) {
        self.0.take();
    }
}

impl<K, V> Default for Lent<K, V> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<K, V> Clone for Lent<K, V> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl<K, V> fmt::Debug for Lent<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Lent")
    }
}

impl KeyTree {
    /// Returns the node of a key; `None` if it does not exist.
    #[deprecated(note = "use `KeyTree::entry`")]
    pub fn get(&self, key: &KeyPath) -> Option<&TreeNode> {
        self.entry(key).map(|entry| self.lend(key, entry))
    }

    /// Returns the children of a directory, sorted by name.
    #[deprecated(note = "use `KeyTree::entries_in`")]
    pub fn children<'a>(
        &'a self,
        directory: &KeyPath,
    ) -> impl Iterator<Item = Child<'a>> + use<'a> {
        self.children_from(directory, "")
    }

    /// Returns the children of a directory, sorted by name, starting at `name`.
    #[deprecated(note = "use `KeyTree::entries_in_from`")]
    pub fn children_from<'a>(
        &'a self,
        directory: &KeyPath,
        name: &str,
    ) -> impl Iterator<Item = Child<'a>> + use<'a> {
        self.entries_in_from(directory, name.as_bytes()).map(|child| self.lend_child(child))
    }

    /// Returns all files below a directory, in byte order, starting at a relative path.
    #[deprecated(note = "use `KeyTree::files_below_from`")]
    pub fn subtree<'a>(
        &'a self,
        directory: &KeyPath,
        from: &str,
    ) -> impl Iterator<Item = (&'a KeyPath, &'a TreeNode)> + use<'a> {
        let files = self.files_below_from(directory, from.as_bytes());
        files.map(|(key, entry)| (key, self.lend(key, entry)))
    }

    /// Returns the same files as [`Self::subtree`], and no `None` between them.
    #[deprecated(note = "use `KeyTree::files_below_from`")]
    pub fn subtree_by_steps<'a>(
        &'a self,
        directory: &KeyPath,
        from: &str,
    ) -> impl Iterator<Item = Option<(&'a KeyPath, &'a TreeNode)>> + use<'a> {
        self.subtree(directory, from).map(Some)
    }

    /// Returns all nodes except the root, in the order of keys.
    #[deprecated(note = "use `KeyTree::entries`")]
    pub fn iter(&self) -> impl Iterator<Item = Child<'_>> {
        self.entries().map(|child| self.lend_child(child))
    }

    /// Returns a key with its value and revisions.
    #[deprecated(note = "use `KeyTree::key_ref`")]
    pub fn key_value(&self, key: &KeyPath) -> Option<KeyValue<'_>> {
        self.lend_key(self.key_ref(key)?)
    }

    /// Returns the keys of a range with their values, in byte order.
    #[deprecated(note = "use `KeyTree::keys_in`")]
    pub fn range<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = KeyValue<'a>> + use<'a> {
        self.keys_in(range).filter_map(|found| self.lend_key(found))
    }

    /// Undoes an event or a refresh. The keys lose their revisions.
    #[deprecated(note = "use `KeyTree::undo_change`")]
    pub fn undo(&mut self, event: &Event, undo: Undo) {
        self.undo_with(event, undo, EventRevisions::default());
    }

    /// Undoes an event or a refresh, with the revisions of the key and of the tree.
    #[deprecated(note = "use `KeyTree::undo_change`")]
    pub fn undo_with(&mut self, event: &Event, undo: Undo, revisions: EventRevisions) {
        self.undo_event(&event.into(), undo, revisions);
    }

    fn lend(&self, key: &KeyPath, entry: &TreeEntry) -> &TreeNode {
        let Some(value) = entry.value() else { return &TreeNode::Directory };
        self.lent
            .get_or_make(key, || TreeNode::File { value: value.into(), deadline: entry.deadline() })
    }

    fn lend_child(&self, (key, entry): KeyedEntry<'_>) -> Child<'_> {
        let node = self.lend(&key, entry);
        (key, node)
    }

    fn lend_key<'a>(&'a self, found: KeyRef<'a>) -> Option<KeyValue<'a>> {
        let KeyRef { key, deadline, lease, revisions, .. } = found;
        let TreeNode::File { value, .. } = self.get(key)? else { return None };
        Some(KeyValue { key, value, deadline, lease, revisions })
    }
}

impl WatchRing {
    /// Returns the oldest event in the ring.
    #[deprecated(note = "use `WatchRing::oldest`")]
    pub fn first(&self) -> Option<&Arc<Event>> {
        self.oldest().map(|event| self.lend(event))
    }

    /// Returns the newest event in the ring.
    #[deprecated(note = "use `WatchRing::newest`")]
    pub fn last(&self) -> Option<&Arc<Event>> {
        self.newest().map(|event| self.lend(event))
    }

    /// Returns the events starting at a number, in order.
    #[deprecated(note = "use `WatchRing::events_since`")]
    pub fn since(&self, number: EventNumber) -> impl Iterator<Item = &Arc<Event>> {
        self.events_since(number).map(|event| self.lend(event))
    }

    /// Returns all events, oldest first.
    #[deprecated(note = "use `WatchRing::events`")]
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Event>> {
        self.events().map(|event| self.lend(event))
    }

    fn lend(&self, event: &TreeEvent) -> &Arc<Event> {
        self.lent.get_or_make(&event.number, || Arc::new(event.into()))
    }
}
