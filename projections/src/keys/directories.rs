//! The directories, each stored by its name and its parent.
//!
//! ```text
//! /          1           1 "a"  ─▶ 2
//! /a         2           1 "b"  ─▶ 3
//! /a/b       4           2 "b"  ─▶ 4
//! /b         3
//! ```
//!
//! Setting a key creates all directories above it. If each stored its whole path, a key of 4 KiB
//! with 128 parts would take a quarter of a megabyte. So each stores only its name, and paths are
//! computed on demand.
//!
//! The root is a directory without a name in the top directory, which also contains the directories
//! of keys that do not begin with a slash.
//!
//! The numbers are local to a machine and are never exposed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use etcd_log::KeyPath;
use imbl::OrdMap;
use smol_str::SmolStr;

/// The number of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Number(u64);

/// The directory above the root, which always exists.
const TOP: Number = Number(0);

/// The root directory, which always exists.
const ROOT: Number = Number(1);

/// The name of the root in the top directory.
static ROOT_NAME: SmolStr = SmolStr::new_static("");

/// All directories except the root and the top.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directories {
    by_name: OrdMap<(Number, SmolStr), Number>,
    /// The number of assigned numbers. None is reused.
    given: u64,
    /// The length of all names.
    bytes: u64,
}

impl Directories {
    /// Returns the number of directories, without the root.
    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns the length of all names, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of a directory; `None` if it does not exist.
    pub(crate) fn find(&self, path: &KeyPath) -> Option<Number> {
        path.is_path().then(|| path.levels())?.try_fold(TOP, |above, name| self.below(above, name))
    }

    /// Returns the first part of a path, from the root, that is not a directory; `None` if the
    /// whole path is one.
    pub(crate) fn first_missing(&self, path: &KeyPath) -> Option<KeyPath> {
        let (mut above, mut length) = (TOP, 0);
        for name in path.levels() {
            length += usize::from(above != TOP) + name.len();
            match self.below(above, name) {
                Some(below) => above = below,
                None => return Some(path.first_bytes(length)),
            }
        }
        None
    }

    /// Creates a directory and its missing parents. Returns how many were created.
    pub(crate) fn make(&mut self, path: &KeyPath) -> u32 {
        let (mut above, mut made) = (TOP, 0);
        for name in path.levels() {
            // A new directory has no children.
            let found = if made == 0 { self.below(above, name) } else { None };
            above = found.unwrap_or_else(|| {
                self.given += 1;
                self.bytes += name.len() as u64;
                made += 1;
                let number = Number(ROOT.0 + self.given);
                self.by_name.insert((above, SmolStr::from(name)), number);
                number
            });
        }
        made
    }

    /// Removes a directory and its parents, `made` in total: reverts [`Self::make`].
    pub(crate) fn remove_made(&mut self, path: &KeyPath, made: u32) {
        let above = std::iter::successors(Some(path.clone()), KeyPath::parent);
        for path in above.take(made as usize) {
            self.remove(&path);
        }
    }

    /// Removes an empty directory. The root is never removed.
    pub(crate) fn remove(&mut self, path: &KeyPath) {
        if let Some(above) = self.find(&path.parent().unwrap_or_else(KeyPath::top)) {
            let name = path.levels().last().unwrap_or_default();
            if self.by_name.remove(&(above, SmolStr::from(name))).is_some() {
                self.bytes -= name.len() as u64;
            }
        }
    }

    /// Returns the subdirectories of a directory, sorted by name.
    pub(crate) fn children(&self, directory: Number) -> impl Iterator<Item = (&SmolStr, Number)> {
        self.children_from(directory, "")
    }

    /// Returns the subdirectories of a directory, sorted by name, starting at `name`.
    pub(crate) fn children_from<'a>(
        &'a self,
        directory: Number,
        name: &str,
    ) -> impl Iterator<Item = (&'a SmolStr, Number)> + use<'a> {
        let root = (directory == TOP && name.is_empty()).then_some((&ROOT_NAME, ROOT));
        let here = self.by_name.range((directory, SmolStr::from(name))..);
        let here = here.take_while(move |((above, _), _)| *above == directory);
        root.into_iter().chain(here.map(|((_, name), number)| (name, *number)))
    }

    /// Returns the top and all directories below it, in the order of their children as keys.
    pub(crate) fn in_order(&self) -> impl Iterator<Item = (KeyPath, Number)> {
        // A directory sorts before all directories below it. So the next one is a child of an
        // earlier directory, and is already in the heap.
        let mut waiting = BinaryHeap::from([Reverse((None, TOP))]);
        std::iter::from_fn(move || {
            let Reverse((path, directory)) = waiting.pop()?;
            for (name, below) in self.children(directory) {
                let path = match &path {
                    None => name.clone(),
                    Some(path) => SmolStr::from(format!("{path}/{name}")),
                };
                waiting.push(Reverse((Some(path), below)));
            }
            Some((path.map_or_else(KeyPath::top, |path| KeyPath::of_children(&path)), directory))
        })
    }

    /// Returns the subdirectory with this name.
    fn below(&self, above: Number, name: &str) -> Option<Number> {
        if above == TOP && name.is_empty() {
            return Some(ROOT);
        }
        self.by_name.get(&(above, SmolStr::from(name))).copied()
    }
}
