//! Iteration over the files below a directory, in the byte order of their paths.
//!
//! ```text
//! order of the tree         byte order
//! /d/a-b  /d/b             /d/a-b
//! /d/a/x                   /d/a/x         `-` sorts before `/`
//!                          /d/b
//! ```
//!
//! The tree keeps the files of a directory together ([`KeyPath`]), which is not the order that
//! clients expect in a sorted list. This iterator visits the directories recursively, and sorts a
//! directory `a` as `a/`.

use std::cmp::Ordering;
use std::iter::Peekable;

use etcd_log::KeyPath;

use crate::keys::directories::{Directories, Number};

/// A file with its key.
pub(crate) type File<'a, T> = (&'a KeyPath, &'a T);

/// The files of a directory, sorted by name.
pub(crate) type Files<'a, T> = Box<dyn Iterator<Item = File<'a, T>> + Send + Sync + 'a>;

/// The subdirectories of a directory.
type Below<'a> = Box<dyn Iterator<Item = (&'a str, Number)> + Send + Sync + 'a>;

/// An iterator over the files below a directory.
pub(crate) struct Walk<'a, T, F> {
    directories: &'a Directories,
    /// Returns the files of a directory, starting at a name.
    files_of: F,
    /// The directories that are being visited, each within the one before it.
    open: Vec<Open<'a, T>>,
    /// Directories from here on are not visited.
    end: Option<Vec<u8>>,
}

/// A directory that is being visited.
struct Open<'a, T> {
    path: KeyPath,
    files: Peekable<Files<'a, T>>,
    directories: Peekable<Below<'a>>,
}

impl<'a, T, F> Walk<'a, T, F>
where
    F: Fn(&KeyPath, &str) -> Files<'a, T>,
{
    /// Starts at the path `from`, relative to the directory `top`; at the beginning if it is empty.
    pub(crate) fn new(
        directories: &'a Directories,
        files_of: F,
        top: &KeyPath,
        from: &str,
    ) -> Self {
        let mut walk = Self { directories, files_of, open: Vec::new(), end: None };
        let (mut next, mut from) =
            (directories.find(top).map(|number| (top.clone(), number)), from);
        while let Some((path, number)) = next.take() {
            let name = from.split('/').next().unwrap_or_default();
            let rest = from.get(name.len() + 1..);
            walk.open(path.clone(), number, from, name);
            if let Some(rest) = rest {
                next = directories.below(number, name).map(|number| (path.child(name), number));
                from = rest;
            }
        }
        walk
    }

    /// Ends before the first directory whose keys are not before `end`. Files may still be.
    pub(crate) fn until(self, end: Option<&[u8]>) -> Self {
        Self { end: end.map(<[u8]>::to_vec), ..self }
    }

    /// Opens a directory at the relative path `from`, whose first part is `name`.
    fn open(&mut self, path: KeyPath, number: Number, from: &str, name: &str) {
        let files = (self.files_of)(&path, name);
        let mut files = files.peekable();
        while files.next_if(|(key, _)| key.name() < from).is_some() {}
        let below: Below<'a> = Box::new(AsText::new(self.directories, number, name));
        let mut below = below.peekable();
        // The directory that contains the first key is visited separately.
        while below.next_if(|(below, _)| with_slash(below).cmp(from.bytes()).is_le()).is_some() {}
        self.open.push(Open { path, files, directories: below });
    }
}

impl<'a, T, F> Iterator for Walk<'a, T, F>
where
    F: Fn(&KeyPath, &str) -> Files<'a, T>,
{
    /// `None` marks the beginning or end of a directory.
    type Item = Option<File<'a, T>>;

    fn next(&mut self) -> Option<Option<File<'a, T>>> {
        let open = self.open.last_mut()?;
        let is_file_next = match (open.files.peek(), open.directories.peek()) {
            (Some((key, _)), Some((name, _))) => {
                key.name().bytes().cmp(with_slash(name)) == Ordering::Less
            }
            (file, _) => file.is_some(),
        };
        if is_file_next {
            return Some(open.files.next());
        }
        match open.directories.next() {
            Some((name, number)) => {
                let path = open.path.child(name);
                let end = self.end.as_deref();
                let first = path.before_children();
                if end.is_some_and(|end| first.as_str().as_bytes() >= end) {
                    self.open.clear();
                    return None;
                }
                self.open(path, number, "", "");
            }
            None => drop(self.open.pop()),
        }
        Some(None)
    }
}

/// The subdirectories of a directory, sorted as if each name ended with a slash.
struct AsText<'a, I: Iterator<Item = (&'a str, Number)>> {
    by_name: Peekable<I>,
    /// Directories that the iterator has read but not returned, because others may precede them.
    /// Each name is a prefix of the next one.
    held: Vec<(&'a str, Number)>,
}

impl<'a> AsText<'a, Below<'a>> {
    /// Starts at the directory `from`, or slightly before it.
    fn new(directories: &'a Directories, above: Number, from: &str) -> Self {
        // A prefix of the name sorts before it, but possibly after it with a slash.
        let beginnings = from.char_indices().filter(|(_, next)| *next < '/');
        let held = beginnings.filter_map(|(length, _)| directories.entry(above, &from[..length]));
        let held = held.collect();
        let by_name = directories.children_from(above, from);
        let by_name: Below<'a> = Box::new(by_name.map(|(name, number)| (name.as_str(), number)));
        Self { by_name: by_name.peekable(), held }
    }
}

impl<'a, I: Iterator<Item = (&'a str, Number)>> Iterator for AsText<'a, I> {
    type Item = (&'a str, Number);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let held = self.held.last().map(|(name, _)| *name);
            let precedes = |(next, _): &(&str, Number)| {
                held.is_none_or(|held| with_slash(next).cmp(with_slash(held)).is_lt())
            };
            match self.by_name.next_if(precedes) {
                Some(next) => self.held.push(next),
                None => return self.held.pop(),
            }
        }
    }
}

fn with_slash(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().chain([b'/'])
}
