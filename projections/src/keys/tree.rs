//! The key tree: the current value of each key.
//!
//! Keys form a tree, like a file system. A node is a *file* with a value or a *directory* with
//! children:
//!
//! ```text
//! #3 set /a/x=1      /
//! #4 set /a/y=2      └─ a            directory
//! #5 delete /a/x        └─ y = 2     file
//! ```
//!
//! * Commands of the v1 API that would change the kind of a node are rejected. Clients of etcd v3
//!   know no directories, and can put a key below a file. It is a file and a directory then.
//! * A directory outlives its last child, as in the original etcd, until it is deleted.
//! * Children are sorted by name, so listings are equal on all machines.
//! * The root directory always exists.
//!
//! The files are in one persistent map, in the byte order of their keys. The directories are stored
//! separately, each with its name only (`directories`).
//!
//! Not here: whether a command succeeds (`decide`), when a key expires (`expiry`), and the clients
//! that wait for changes.

mod key_values;
mod listing;

use std::sync::Arc;

use etcd_log::{Index, KeyPath, LogFormat, LogTime, Revision, Value};

use crate::keys::attachments::Attachments;
use crate::keys::directories::Directories;
use crate::keys::lease_offset::LeaseOffset;
use crate::keys::revisions::{RevisionCounter, continues_another, gap_at};
use crate::keys::sorted_map::SortedMap;
use crate::model::cluster_value::ClusterValue;
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::key_change::{KeyChange, Refresh, Undo};
use crate::model::key_value::Key;
use crate::model::mirror::Mirror;
use crate::model::position::Position;
use crate::model::revisions::{EventRevisions, KeyRevisions};
use crate::model::skipped::Skipped;
use crate::model::system_keys::{
    CLUSTER_KEY, LEASE_OFFSET_KEY, MIRROR_KEY, is_reserved, skipped_key,
};

pub use key_values::{KeyRef, client_ranges};

/// What a key is in the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TreeEntry {
    /// A key with a value.
    File {
        /// The value.
        value: Value,
        /// The time at which it expires, as logged time; `None` if it does not expire.
        deadline: Option<LogTime>,
    },
    /// A directory.
    Directory,
}

impl TreeEntry {
    /// Returns the value of a file.
    pub fn value(&self) -> Option<&Value> {
        if let Self::File { value, .. } = self { Some(value) } else { None }
    }

    /// Returns the deadline of a file that has one.
    pub fn deadline(&self) -> Option<LogTime> {
        if let Self::File { deadline, .. } = self { *deadline } else { None }
    }
}

/// An entry with its key.
pub type KeyedEntry<'a> = (KeyPath, &'a TreeEntry);

/// A file, with its revisions.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) node: TreeEntry,
    pub(crate) revisions: KeyRevisions,
}

/// The current value of each key.
#[derive(Clone, Debug, Default)]
pub struct KeyTree {
    pub(crate) position: Position,
    revisions: RevisionCounter,
    /// The files, without directories.
    files: SortedMap<Key, File>,
    directories: Directories,
    pub(super) attachments: Attachments,
    /// The active log format, as a key of the system has it.
    format: LogFormat,
    /// The offset of the leases, likewise.
    pub(super) lease_offset: LeaseOffset,
    /// The state of a mirror, likewise.
    mirror: Option<Arc<Mirror>>,
}

impl KeyTree {
    /// Returns the entry of a key; `None` if it does not exist.
    pub fn entry(&self, key: &KeyPath) -> Option<&TreeEntry> {
        let directory = || self.directories.find(key).map(|_| &TreeEntry::Directory);
        self.files.get(key.as_bytes()).map(|file| &file.node).or_else(directory)
    }

    /// Returns the value of a key; `None` if it has none.
    pub fn value(&self, key: &KeyPath) -> Option<&Value> {
        self.files.get(key.as_bytes())?.node.value()
    }

    /// Returns a file with its key.
    pub(crate) fn file(&self, key: &[u8]) -> Option<(&KeyPath, &TreeEntry)> {
        self.files.get_key_value(key).map(|(key, file)| (&key.0, &file.node))
    }

    /// Returns whether a key is a directory. It can have a value, too.
    pub fn is_directory(&self, key: &KeyPath) -> bool {
        self.directories.find(key).is_some()
    }

    /// Returns the revision of the tree.
    pub fn revision(&self) -> Revision {
        self.revisions.current()
    }

    /// Returns the active log format.
    pub fn format(&self) -> LogFormat {
        self.format
    }

    /// Returns the source and the gaps, if the cluster mirrors an etcd.
    pub fn mirror(&self) -> Option<&Mirror> {
        self.mirror.as_deref()
    }

    /// Returns the skips so far.
    pub(crate) fn skipped(&self) -> Skipped {
        let Some(value) = self.value(&skipped_key()) else { return Skipped::default() };
        Skipped::parse(&value.encoded()).unwrap_or_default()
    }

    fn read_mirror(&self) -> Option<Arc<Mirror>> {
        let directory = Mirror::key();
        let keys = self.files_below(&directory);
        let texts = keys.filter_map(|(key, node)| Some((key.name(), node.value()?.as_str()?)));
        Mirror::read(texts).map(Arc::new)
    }

    /// Returns the change that sets a key of the system, whether it exists or not.
    pub(crate) fn overwriting(&self, key: KeyPath, value: String) -> (KeyPath, TreeChange) {
        let prev = self.value(&key).cloned();
        (key, TreeChange::Set { value: Value::from_encoded(value), prev, deadline: None })
    }

    /// Returns the change that deletes any key; `None` if it has no value.
    pub(crate) fn deleting(&self, key: KeyPath) -> Option<(KeyPath, TreeChange)> {
        let Some(TreeEntry::File { value, deadline }) = self.entry(&key) else { return None };
        Some((key, TreeChange::Delete { prev: value.clone(), deadline: *deadline }))
    }

    /// Returns the file above a key, if there is one. It prevents the key from being created.
    pub fn file_above(&self, key: &KeyPath) -> Option<KeyPath> {
        // All nodes above a file are directories.
        let missing = self.directories.first_missing(&key.parent()?)?;
        self.files.get(missing.as_bytes()).is_some().then_some(missing)
    }

    /// Returns all files, in byte order.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&KeyPath, &File)> {
        self.files.iter().map(|(key, file)| (&key.0, file))
    }

    /// Returns the revision after a command that changes values.
    pub(crate) fn next_revision(&self) -> Revision {
        if self.revisions.is_active { self.revision().next() } else { self.revision() }
    }

    /// Returns whether the log format has revisions.
    pub(crate) fn counts_revisions(&self) -> bool {
        self.revisions.is_active
    }

    /// Returns whether a directory exists, and has no children. The root always stays.
    pub(crate) fn is_removable(&self, directory: &KeyPath) -> bool {
        let found = self.directories.find(directory).filter(|_| !directory.is_root());
        found.is_some_and(|number| self.directories.children(number).next().is_none())
            && self.files_below(directory).next().is_none()
    }

    /// Returns the counter of revisions.
    pub(crate) fn revision_counter(&self) -> RevisionCounter {
        self.revisions
    }

    /// Returns the number of nodes, without the root.
    pub fn len(&self) -> usize {
        self.files.len() + self.directories.len()
    }

    /// Returns the number of keys that have a lease.
    pub(crate) fn leased_keys(&self) -> usize {
        self.attachments.keys()
    }

    /// Returns the length of the names of all directories, in bytes.
    pub(crate) fn directory_bytes(&self) -> u64 {
        self.directories.bytes()
    }

    /// Returns whether the tree is empty except for the root.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Restores a tree from its nodes.
    pub(crate) fn restore(
        position: Position,
        nodes: impl IntoIterator<Item = (KeyPath, TreeEntry, KeyRevisions)>,
    ) -> Self {
        let mut directories = Directories::default();
        let files = nodes.into_iter().filter_map(|(key, node, revisions)| match node {
            TreeEntry::File { .. } => Some((Key(key), File { node, revisions })),
            TreeEntry::Directory => {
                directories.make(&key);
                None
            }
        });
        let files = files.collect();
        let tree = Self { position, files, directories, ..Self::default() };
        let mut attachments = Attachments::default();
        tree.system_files().for_each(|(key, _)| attachments.add(key));
        let format = ClusterValue::of(&tree).map_or(LogFormat::FIRST, |value| value.format);
        let lease_offset = LeaseOffset::read(tree.value(&LeaseOffset::key()));
        Self { attachments, format, lease_offset, mirror: tree.read_mirror(), ..tree }
    }

    /// Removes all files, and returns them in byte order. The directories stay.
    pub(crate) fn take_files(&mut self) -> impl Iterator<Item = (KeyPath, File)> + use<> {
        std::mem::take(&mut self.files).into_entries().map(|(key, file)| (key.0, file))
    }

    /// Replaces the value of a file, without a revision.
    pub(crate) fn swap_value(&mut self, key: &KeyPath, other: Value) {
        if let Some(File { node: TreeEntry::File { value, .. }, .. }) =
            self.files.get_mut(key.as_bytes())
        {
            *value = other;
        }
    }

    /// Drops the tree, and calls `step` after every few hundred keys that no copy shares.
    pub(crate) fn drop_in_steps(self, mut step: impl FnMut()) {
        self.files.drop_in_steps(&mut step);
    }

    /// Sets the counter of revisions of a restored tree.
    pub(crate) fn counting_from(self, revisions: RevisionCounter) -> Self {
        Self { revisions, ..self }
    }

    /// Gives the changes of a command the revision that they had in another store.
    pub(crate) fn take_over_revision(&mut self, revision: Revision, command: Index) {
        self.revisions.take_over(revision, command);
    }

    /// Gives a key that was just set the revisions that it has in another store.
    pub(crate) fn set_revisions(&mut self, key: &KeyPath, revisions: KeyRevisions) {
        if let Some(file) = self.files.get_mut(key.as_bytes()) {
            file.revisions = revisions;
        }
    }

    /// Applies an event or a refresh. Returns the data that is needed to undo it, without the leases.
    pub(crate) fn apply(&mut self, event: &TreeEvent) -> (Undo, EventRevisions) {
        let mut gap = None;
        if event.key.as_bytes() == CLUSTER_KEY.as_bytes()
            && let Some(value) = event.change.value()
        {
            self.format = ClusterValue::read(&value.encoded()).format;
            gap = self.revision_gap(event);
        }
        self.revisions.count(event, gap);
        let revision = self.revisions.current();
        let (mut undo, mut replaced) = (Undo::default(), KeyRevisions::default());
        self.attachments.follow(event, false);
        match &event.change {
            TreeChange::Set { value, deadline, .. } => {
                (undo, replaced) = self.set(&event.key, value.clone(), *deadline, revision);
            }
            TreeChange::Delete { .. } | TreeChange::Expire { .. } => {
                replaced =
                    self.files.remove(event.key.as_bytes()).map_or(replaced, |file| file.revisions);
            }
            TreeChange::DeleteDir => self.directories.remove(&event.key),
            TreeChange::Refresh { deadline } => undo = self.refresh(&event.key, Some(*deadline)),
        }
        self.follow_system_key(&event.key);
        (undo, EventRevisions { revision, replaced, ..EventRevisions::default() })
    }

    /// Undoes a change, with the revisions of its key and of the tree. Changes and refreshes must be
    /// undone in reverse order. The tree then has the state before them.
    ///
    /// To examine a single directory, it suffices to undo those at or below it. Then only this part of
    /// the tree is correct.
    ///
    /// The position of the tree does not change, because an event does not contain the previous
    /// position.
    pub fn undo_change(&mut self, change: &KeyChange) {
        self.undo_event(change.event(), change.undo(), change.revisions());
    }

    /// Undoes a refresh, as [`Self::undo_change`].
    pub fn undo_refresh(&mut self, refresh: &Refresh) {
        self.undo_event(refresh.event(), refresh.undo(), EventRevisions::default());
    }

    fn undo_event(&mut self, event: &TreeEvent, undo: Undo, revisions: EventRevisions) {
        self.revisions.undo(event, revisions, self.revision_gap(event));
        self.attachments.follow(event, true);
        let is_of_value =
            !matches!(event.change, TreeChange::DeleteDir | TreeChange::Refresh { .. });
        if is_of_value && revisions != EventRevisions::default() && !is_reserved(&event.key) {
            // If only a part of the tree is examined, the events of the leases are not undone.
            self.attachments.set(&event.key, revisions.released);
        }
        let (key, revisions) = (&event.key, revisions.replaced);
        match &event.change {
            TreeChange::Set { prev: Some(prev), .. } => {
                self.put(key, prev.clone(), undo.deadline, revisions);
            }
            TreeChange::Set { prev: None, .. } => {
                self.files.remove(key.as_bytes());
                if let Some(directory) = key.parent() {
                    self.directories.remove_made(&directory, undo.made);
                }
            }
            TreeChange::Delete { prev, deadline } => {
                self.put(key, prev.clone(), *deadline, revisions);
            }
            TreeChange::Expire { prev, deadline } => {
                self.put(key, prev.clone(), Some(*deadline), revisions);
            }
            TreeChange::DeleteDir => {
                self.directories.make(key);
            }
            TreeChange::Refresh { .. } => {
                self.refresh(key, undo.deadline);
            }
        }
        self.follow_system_key(key);
    }

    /// Returns how many revisions an event skips, if it gives the cluster a new identity.
    fn revision_gap(&self, event: &TreeEvent) -> Option<u64> {
        if self.mirror.is_some() || !continues_another(event) {
            return None;
        }
        Some(gap_at(event, self.skipped()))
    }

    /// Reads the offset of the leases or the state of the mirror again if this key, which has changed, has it.
    fn follow_system_key(&mut self, key: &KeyPath) {
        if key.as_bytes() == LEASE_OFFSET_KEY.as_bytes() {
            self.lease_offset = LeaseOffset::read(self.value(key));
        } else if key.as_bytes().starts_with(MIRROR_KEY.as_bytes()) {
            self.mirror = self.read_mirror();
        }
    }

    /// Changes the deadline of a file.
    fn refresh(&mut self, key: &KeyPath, until: Option<LogTime>) -> Undo {
        match self.files.get_mut(key.as_bytes()).map(|file| &mut file.node) {
            Some(TreeEntry::File { deadline, .. }) => {
                Undo { deadline: std::mem::replace(deadline, until), made: 0 }
            }
            Some(TreeEntry::Directory) | None => unreachable!("{key} has a deadline and no value"),
        }
    }

    /// Sets a key. Also returns the revisions that it had before.
    fn set(
        &mut self,
        key: &KeyPath,
        value: Value,
        deadline: Option<LogTime>,
        revision: Revision,
    ) -> (Undo, KeyRevisions) {
        let is_counted = self.revisions.is_active;
        let Some(file) = self.files.get_mut(key.as_bytes()) else {
            let created = KeyRevisions::created_at(revision);
            return (self.put(key, value, deadline, created), KeyRevisions::default());
        };
        let replaced = file.revisions;
        let node = std::mem::replace(&mut file.node, TreeEntry::File { value, deadline });
        if is_counted {
            file.revisions = replaced.set_at(revision);
        }
        (Undo { deadline: node.deadline(), made: 0 }, replaced)
    }

    /// Replaces a file, or creates it and the directories above it.
    fn put(
        &mut self,
        key: &KeyPath,
        value: Value,
        deadline: Option<LogTime>,
        revisions: KeyRevisions,
    ) -> Undo {
        let node = TreeEntry::File { value, deadline };
        if let Some(file) = self.files.insert(Key(key.clone()), File { node, revisions }) {
            return Undo { deadline: file.node.deadline(), made: 0 };
        }
        let made = key.parent().map_or(0, |directory| self.directories.make(&directory));
        Undo { deadline: None, made }
    }
}
