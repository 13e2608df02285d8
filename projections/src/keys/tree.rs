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
//! The files are in one persistent map from key to node. Because of the order of keys
//! ([`KeyPath`]), the files of a directory are adjacent in it. The directories are stored
//! separately, each with its name only (`directories`).
//!
//! Not here: whether a command succeeds (`decide`), when a key expires (`expiry`), and the clients
//! that wait for changes.

mod key_values;

use std::cmp::Ordering;
use std::sync::Arc;

use etcd_log::{KeyPath, LogTime, Revision};

use crate::keys::attachments::Attachments;
use crate::keys::directories::Directories;
use crate::keys::revisions::RevisionCounter;
use crate::keys::sorted_map::SortedMap;
use crate::keys::subtree::{Files, Walk};
use crate::model::event::{Change, Event};
use crate::model::key_change::{KeyChange, Refresh, Undo};
use crate::model::position::Position;
use crate::model::revisions::{EventRevisions, KeyRevisions};
use crate::model::system_keys::{is_reserved, system_key};

pub use key_values::KeyValue;

/// A node of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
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
pub type Child<'a> = (KeyPath, &'a TreeNode);

/// A file, with its revisions.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) node: TreeNode,
    pub(crate) revisions: KeyRevisions,
}

/// The current value of each key.
#[derive(Clone, Debug, Default)]
pub struct KeyTree {
    pub(crate) position: Position,
    revisions: RevisionCounter,
    /// The files, without directories.
    files: SortedMap<KeyPath, File>,
    directories: Directories,
    pub(super) attachments: Attachments,
}

impl KeyTree {
    /// Returns the node of a key; `None` if it does not exist.
    pub fn get(&self, key: &KeyPath) -> Option<&TreeNode> {
        let directory = || self.directories.find(key).map(|_| &TreeNode::Directory);
        self.files.get(key).map(|file| &file.node).or_else(directory)
    }

    /// Returns whether a key is a directory. It can have a value, too.
    pub fn is_directory(&self, key: &KeyPath) -> bool {
        self.directories.find(key).is_some()
    }

    /// Returns the revision of the tree.
    pub fn revision(&self) -> Revision {
        self.revisions.current()
    }

    /// Returns the change that sets a key of the system, whether it exists or not.
    pub(crate) fn overwriting(&self, key: KeyPath, value: String) -> (KeyPath, Change) {
        let prev = match self.get(&key) {
            Some(TreeNode::File { value, .. }) => Some(Arc::clone(value)),
            Some(TreeNode::Directory) | None => None,
        };
        (key, Change::Set { value: Arc::from(value), prev, deadline: None })
    }

    /// Returns the change that deletes any key; `None` if it has no value.
    pub(crate) fn deleting(&self, key: KeyPath) -> Option<(KeyPath, Change)> {
        let Some(TreeNode::File { value, deadline }) = self.get(&key) else { return None };
        Some((key, Change::Delete { prev: Arc::clone(value), deadline: *deadline }))
    }

    /// Returns the children of a directory, sorted by name; none if it is a file or does not exist.
    pub fn children<'a>(
        &'a self,
        directory: &KeyPath,
    ) -> impl Iterator<Item = Child<'a>> + use<'a> {
        self.children_from(directory, "")
    }

    /// Returns the children of a directory, sorted by name, starting at `name`.
    pub fn children_from<'a>(
        &'a self,
        directory: &KeyPath,
        name: &str,
    ) -> impl Iterator<Item = Child<'a>> + use<'a> {
        let (below, name) = (directory.clone(), String::from(name));
        let files = self.files_from(directory, &name).map(|(key, file)| (key, &file.node));
        let number = self.directories.find(directory).into_iter();
        let directories =
            number.flat_map(move |number| self.directories.children_from(number, &name));
        let directories = directories.map(move |(name, _)| below.child(name));
        merged(files, directories, &TreeNode::Directory)
    }

    /// Returns all files below a directory, in the byte order of their paths; none if it is a file
    /// or does not exist.
    ///
    /// `from` is a path relative to the directory, at which the iteration starts. Empty means the
    /// beginning.
    pub fn subtree<'a>(
        &'a self,
        directory: &KeyPath,
        from: &str,
    ) -> impl Iterator<Item = (&'a KeyPath, &'a TreeNode)> + use<'a> {
        self.subtree_by_steps(directory, from).flatten()
    }

    /// Returns the same files as [`Self::subtree`], step by step: `None` marks the beginning or end
    /// of a directory. There can be many of these between two files, so a caller with a timeout
    /// can stop in between.
    pub fn subtree_by_steps<'a>(
        &'a self,
        directory: &KeyPath,
        from: &str,
    ) -> impl Iterator<Item = Option<(&'a KeyPath, &'a TreeNode)>> + use<'a> {
        self.walk(directory, from).map(|step| step.map(|(key, file)| (key, &file.node)))
    }

    /// Returns the files below a directory, as [`Self::subtree_by_steps`].
    fn walk<'a>(
        &'a self,
        directory: &KeyPath,
        from: &str,
    ) -> Walk<'a, File, impl Fn(&KeyPath, &str) -> Files<'a, File> + use<'a>> {
        let files = |directory: &KeyPath, name: &str| -> Files<'a, File> {
            Box::new(self.files_from(directory, name))
        };
        Walk::new(&self.directories, files, directory, from)
    }

    /// Returns the file above a key, if there is one. It prevents the key from being created.
    pub fn file_above(&self, key: &KeyPath) -> Option<KeyPath> {
        // All nodes above a file are directories.
        let missing = self.directories.first_missing(&key.parent()?)?;
        self.files.get(&missing).is_some().then_some(missing)
    }

    /// Returns all nodes except the root, in the order of keys.
    pub fn iter(&self) -> impl Iterator<Item = Child<'_>> {
        self.entries().map(|(key, file)| (key, file.map_or(&TreeNode::Directory, |it| &it.node)))
    }

    /// Returns the same nodes as [`Self::iter`]. Directories have no [`File`].
    pub(crate) fn entries(&self) -> impl Iterator<Item = (KeyPath, Option<&File>)> {
        let below = self.directories.in_order().flat_map(|(path, number)| {
            self.directories.children(number).map(move |(name, _)| path.child(name))
        });
        let files = self.files.iter().map(|(key, file)| (key, Some(file)));
        merged(files, below.filter(|directory| !directory.is_root()), None)
    }

    /// Returns all files, in the order of keys.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&KeyPath, &TreeNode)> {
        self.files.iter().map(|(key, file)| (key, &file.node))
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
        !directory.is_root()
            && self.is_directory(directory)
            && self.children(directory).next().is_none()
    }

    /// Returns the counter of revisions.
    pub(crate) fn revision_counter(&self) -> RevisionCounter {
        self.revisions
    }

    /// Returns the files of the system. They are few, so this is fast in a tree of any size.
    pub(crate) fn system_files(&self) -> impl Iterator<Item = (&KeyPath, &TreeNode)> {
        self.subtree(&system_key(), "")
    }

    /// Returns the number of nodes, without the root.
    pub fn len(&self) -> usize {
        self.files.len() + self.directories.len()
    }

    /// Returns whether the tree is empty except for the root.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Restores a tree from its nodes.
    pub(crate) fn restore(
        position: Position,
        nodes: impl IntoIterator<Item = (KeyPath, TreeNode, KeyRevisions)>,
    ) -> Self {
        let mut directories = Directories::default();
        let files = nodes.into_iter().filter_map(|(key, node, revisions)| match node {
            TreeNode::File { .. } => Some((key, File { node, revisions })),
            TreeNode::Directory => {
                directories.make(&key);
                None
            }
        });
        let files = files.collect();
        let tree = Self { position, files, directories, ..Self::default() };
        let mut attachments = Attachments::default();
        tree.system_files().for_each(|(key, _)| attachments.add(key));
        Self { attachments, ..tree }
    }

    /// Drops the tree, and calls `step` after every few hundred keys that no copy shares.
    pub(crate) fn drop_in_steps(self, mut step: impl FnMut()) {
        self.files.drop_in_steps(&mut step);
    }

    /// Sets the counter of revisions of a restored tree.
    pub(crate) fn counting_from(self, revisions: RevisionCounter) -> Self {
        Self { revisions, ..self }
    }

    /// Returns the files in a directory, sorted by name, starting at `name`.
    fn files_from<'a>(
        &'a self,
        directory: &KeyPath,
        name: &str,
    ) -> impl Iterator<Item = (&'a KeyPath, &'a File)> + use<'a> {
        let (first, above) = (directory.bound(name), directory.clone());
        self.files.iter_from(&first).take_while(move |(key, _)| above.is_parent_of(key))
    }

    /// Applies an event or a refresh. Returns the data that is needed to undo it, without the leases.
    pub(crate) fn apply(&mut self, event: &Event) -> (Undo, EventRevisions) {
        self.revisions.count(event);
        let revision = self.revisions.current();
        let (mut undo, mut replaced) = (Undo::default(), KeyRevisions::default());
        self.attachments.follow(event, false);
        match &event.change {
            Change::Set { value, deadline, .. } => {
                (undo, replaced) = self.set(&event.key, Arc::clone(value), *deadline, revision);
            }
            Change::Delete { .. } | Change::Expire { .. } => {
                replaced = self.files.remove(&event.key).map_or(replaced, |file| file.revisions);
            }
            Change::DeleteDir => self.directories.remove(&event.key),
            Change::Refresh { deadline } => undo = self.refresh(&event.key, Some(*deadline)),
        }
        (undo, EventRevisions { revision, replaced, ..EventRevisions::default() })
    }

    /// Undoes a change, as [`Self::undo_with`].
    pub fn undo_change(&mut self, change: &KeyChange) {
        self.undo_with(change.event(), change.undo(), change.revisions());
    }

    /// Undoes a refresh, as [`Self::undo`].
    pub fn undo_refresh(&mut self, refresh: &Refresh) {
        self.undo(refresh.event(), refresh.undo());
    }

    /// Undoes an event or a refresh. Both must be undone in reverse order. The tree then has the state
    /// before them.
    ///
    /// To examine a single directory, it suffices to undo the events at or below it. Then only this
    /// part of the tree is correct.
    ///
    /// The position of the tree does not change, because an event does not contain the previous
    /// position. The keys lose their revisions: [`Self::undo_with`] restores them.
    pub fn undo(&mut self, event: &Event, undo: Undo) {
        self.undo_with(event, undo, EventRevisions::default());
    }

    /// As [`Self::undo`], and restores the revisions of the key and of the tree.
    pub fn undo_with(&mut self, event: &Event, undo: Undo, revisions: EventRevisions) {
        self.revisions.undo(event, revisions);
        self.attachments.follow(event, true);
        let is_of_value = !matches!(event.change, Change::DeleteDir | Change::Refresh { .. });
        if is_of_value && revisions != EventRevisions::default() && !is_reserved(&event.key) {
            // If only a part of the tree is examined, the events of the leases are not undone.
            self.attachments.set(&event.key, revisions.released);
        }
        let (key, revisions) = (&event.key, revisions.replaced);
        match &event.change {
            Change::Set { prev: Some(prev), .. } => {
                self.put(key, Arc::clone(prev), undo.deadline, revisions);
            }
            Change::Set { prev: None, .. } => {
                self.files.remove(key);
                if let Some(directory) = key.parent() {
                    self.directories.remove_made(&directory, undo.made);
                }
            }
            Change::Delete { prev, deadline } => {
                self.put(key, Arc::clone(prev), *deadline, revisions);
            }
            Change::Expire { prev, deadline } => {
                self.put(key, Arc::clone(prev), Some(*deadline), revisions);
            }
            Change::DeleteDir => {
                self.directories.make(key);
            }
            Change::Refresh { .. } => {
                self.refresh(key, undo.deadline);
            }
        }
    }

    /// Changes the deadline of a file.
    fn refresh(&mut self, key: &KeyPath, until: Option<LogTime>) -> Undo {
        match self.files.get_mut(key).map(|file| &mut file.node) {
            Some(TreeNode::File { deadline, .. }) => {
                Undo { deadline: std::mem::replace(deadline, until), made: 0 }
            }
            Some(TreeNode::Directory) | None => unreachable!("{key} has a deadline and no value"),
        }
    }

    /// Sets a key. Also returns the revisions that it had before.
    fn set(
        &mut self,
        key: &KeyPath,
        value: Arc<str>,
        deadline: Option<LogTime>,
        revision: Revision,
    ) -> (Undo, KeyRevisions) {
        let is_counted = self.revisions.is_active;
        let Some(file) = self.files.get_mut(key) else {
            let created = KeyRevisions::created_at(revision);
            return (self.put(key, value, deadline, created), KeyRevisions::default());
        };
        let replaced = file.revisions;
        let node = std::mem::replace(&mut file.node, TreeNode::File { value, deadline });
        if is_counted {
            file.revisions = replaced.set_at(revision);
        }
        (Undo { deadline: deadline_of(&node), made: 0 }, replaced)
    }

    /// Replaces a file, or creates it and the directories above it.
    fn put(
        &mut self,
        key: &KeyPath,
        value: Arc<str>,
        deadline: Option<LogTime>,
        revisions: KeyRevisions,
    ) -> Undo {
        let node = TreeNode::File { value, deadline };
        if let Some(file) = self.files.insert(key.clone(), File { node, revisions }) {
            return Undo { deadline: deadline_of(&file.node), made: 0 };
        }
        let made = key.parent().map_or(0, |directory| self.directories.make(&directory));
        Undo { deadline: None, made }
    }
}

/// Returns the deadline of a file.
fn deadline_of(node: &TreeNode) -> Option<LogTime> {
    match node {
        TreeNode::File { deadline, .. } => *deadline,
        TreeNode::Directory => None,
    }
}

/// Merges files and directories, both in the order of keys. `directory` stands for each directory.
fn merged<'a, T: Copy + 'a>(
    files: impl Iterator<Item = (&'a KeyPath, T)>,
    directories: impl Iterator<Item = KeyPath>,
    directory: T,
) -> impl Iterator<Item = (KeyPath, T)> {
    let (mut files, mut directories) = (files.peekable(), directories.peekable());
    std::iter::from_fn(move || {
        let is_file_next = match (files.peek(), directories.peek()) {
            (Some((file, _)), Some(directory)) => (*file).cmp(directory) == Ordering::Less,
            (file, _) => file.is_some(),
        };
        if is_file_next {
            return files.next().map(|(key, node)| (key.clone(), node));
        }
        directories.next().map(|key| (key, directory))
    })
}
