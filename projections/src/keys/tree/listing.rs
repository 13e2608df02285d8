//! Listings: the entries in a directory, and the files below it.
//!
//! ```text
//! files, in byte order     entries in /d
//! /d/a-b                   a       a directory sorts by its name
//! /d/a/x  /d/a/y           a-b
//! /d/b                     b
//! ```
//!
//! The files below a directory are adjacent. Those directly in it are found by seeking past each
//! subdirectory.

use etcd_log::KeyPath;

use super::{KeyTree, KeyedEntry, TreeEntry};
use crate::model::system_keys::system_key;

impl KeyTree {
    /// Returns the children of a directory, sorted by name; none if it is a file or does not exist.
    pub fn entries_in<'a>(
        &'a self,
        directory: &KeyPath,
    ) -> impl Iterator<Item = KeyedEntry<'a>> + use<'a> {
        self.entries_in_from(directory, b"")
    }

    /// Returns the children of a directory, sorted by name, starting at `name`.
    pub fn entries_in_from<'a>(
        &'a self,
        directory: &KeyPath,
        name: &[u8],
    ) -> impl Iterator<Item = KeyedEntry<'a>> + use<'a> {
        self.with_files(self.subdirectories(directory, name), directory, name)
    }

    /// Merges directories with the files in the directory above them, from `name` on.
    fn with_files<'a, D: Iterator<Item = KeyPath>>(
        &'a self,
        directories: D,
        directory: &KeyPath,
        name: &[u8],
    ) -> impl Iterator<Item = KeyedEntry<'a>> + use<'a, D> {
        let (directory, prefix) = (directory.clone(), directory.before_children());
        let mut directories = directories.peekable();
        let mut files = self.files.iter_from(&[prefix.as_bytes(), name].concat()[..]).peekable();
        std::iter::from_fn(move || {
            while let Some(&(key, file)) = files.peek()
                && directory.is_path()
                && let Some(rest) = key.as_bytes().strip_prefix(prefix.as_bytes())
            {
                if directory.is_parent_of(&key.0) {
                    if directories.peek().is_some_and(|next| *next <= key.0) {
                        break;
                    }
                    files.next();
                    return Some((key.0.clone(), &file.node));
                }
                // Seeking waits for the directories, so that a short listing passes only a few.
                if directories
                    .peek()
                    .is_some_and(|next| !next.is_root() && next.name_bytes() <= rest)
                {
                    break;
                }
                if let Some(slash) = rest.iter().position(|byte| *byte == b'/') {
                    // `0` follows `/` in ASCII.
                    let next = [prefix.as_bytes(), &rest[..slash], b"0"].concat();
                    files = self.files.iter_from(&next[..]).peekable();
                } else {
                    files.next();
                }
            }
            directories.next().map(|key| (key, &TreeEntry::Directory))
        })
    }

    /// Returns the directories in a directory, sorted by name, starting at `name`.
    fn subdirectories<'a>(
        &'a self,
        directory: &KeyPath,
        name: &[u8],
    ) -> impl Iterator<Item = KeyPath> + use<'a> {
        let text = name.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let found = self.directories.find(directory);
        let found = found.map(|number| self.directories.children_from(number, text));
        let (directory, first) = (directory.clone(), name.to_vec());
        let names = found.into_iter().flatten().skip_while(move |(it, _)| *it.as_bytes() < *first);
        names.map(move |(name, _)| directory.child(name))
    }

    /// Returns all files below a directory, in byte order; none if it is a file or does not exist.
    pub fn files_below<'a>(
        &'a self,
        directory: &KeyPath,
    ) -> impl Iterator<Item = (&'a KeyPath, &'a TreeEntry)> + use<'a> {
        self.files_below_from(directory, b"")
    }

    /// As [`Self::files_below`], starting at a key that is relative to the directory.
    pub fn files_below_from<'a>(
        &'a self,
        directory: &KeyPath,
        from: &[u8],
    ) -> impl Iterator<Item = (&'a KeyPath, &'a TreeEntry)> + use<'a> {
        let first = [directory.before_children().as_bytes(), from].concat();
        let files = self.files.iter_from(&first[..]).map(|(key, file)| (&key.0, &file.node));
        // The prefix of the root's children is its own key.
        let (own, directory) = (directory.clone(), directory.clone());
        files
            .skip_while(move |(key, _)| **key == own)
            .take_while(move |(key, _)| directory.covers(key))
    }

    /// Returns all entries except the root directory, in the order of [`KeyPath`].
    pub fn entries(&self) -> impl Iterator<Item = KeyedEntry<'_>> {
        self.directories.in_order().flat_map(|(path, _)| {
            let own = if path.is_root() { self.entry(&path) } else { None };
            let own = own.filter(|own| own.value().is_some());
            let directories = self.subdirectories(&path, b"").filter(|key| !key.is_root());
            let children = self.with_files(directories, &path, b"");
            own.map(|own| (path, own)).into_iter().chain(children)
        })
    }

    /// Returns all directories except the root, each after the one above it.
    pub(crate) fn directories(&self) -> impl Iterator<Item = KeyPath> {
        let below = self.directories.in_order().flat_map(|(path, number)| {
            self.directories.children(number).map(move |(name, _)| path.child(name))
        });
        below.filter(|directory| !directory.is_root())
    }

    /// Returns the files of the system.
    pub(crate) fn system_files(&self) -> impl Iterator<Item = (&KeyPath, &TreeEntry)> {
        self.files_below(&system_key())
    }
}
