//! Keys: texts that slashes divide into directories and a name, ordered by directory.
//!
//! Keys are ordered by their directory first and their name second:
//!
//! ```text
//! x           directory -      name x      not below the root
//! /a          directory /      name a
//! /b          directory /      name b
//! /a/x        directory /a     name x
//! /a-b/x      directory /a-b   name x
//! ```
//!
//! So the children of a directory are adjacent in any ordered map of keys, sorted by name, without
//! grandchildren in between. A listing is a single range scan.
//!
//! The v1 API reads and writes *clean* keys: absolute paths as in the table, from `/a` on. Clients of
//! etcd v3 choose any text, and also use keys like `x`, `/a/` and `/a//b` (log format 7). Their
//! directories can have an empty name, so the prefix of their children identifies them:
//!
//! ```text
//! directory     /     /a     /a/     //     the top, above the root
//! its children  /…    /a/…   /a//…   //…    all keys
//! ```

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// A key, or a directory of keys.
///
/// It is *clean* if each part has one slash before it, no part is empty, `.` or `..`, and no slash
/// ends it. The root is `/`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "SmolStr", into = "SmolStr")]
pub struct KeyPath {
    /// Short texts are stored inline, which saves comparisons a pointer access.
    text: SmolStr,
    /// The position of the last slash, which separates the directory from the name, or
    /// [`NO_SLASH`]; with [`UNCLEAN`] unless the key is clean.
    slash: u32,
}

/// The position of the last slash in a text without one.
const NO_SLASH: u32 = u32::MAX >> 1;

/// Marks a key that is not clean. Like the position, it follows from the text.
const UNCLEAN: u32 = 1 << 31;

/// The error of a text that is empty, or longer or deeper than allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid key: expected 1 to {max} bytes and at most {parts} parts", max = KeyPath::MAX_BYTES, parts = KeyPath::MAX_PARTS)]
pub struct InvalidKey(pub String);

impl KeyPath {
    /// The maximum length, in bytes. Setting a key creates its parent directories, so the limit
    /// also bounds how many of them a single request creates.
    pub const MAX_BYTES: usize = 4096;

    /// The maximum depth, in parts.
    pub const MAX_PARTS: usize = 128;

    /// Returns the root directory, `/`.
    pub fn root() -> Self {
        Self { text: SmolStr::new_static("/"), slash: 0 }
    }

    /// Returns the directory above the root, which contains all keys. It is not a key.
    pub fn top() -> Self {
        Self { text: SmolStr::default(), slash: NO_SLASH | UNCLEAN }
    }

    /// Normalizes a path from a client: empty and `.` parts are removed, and `..` removes the part
    /// before it, if there is one.
    ///
    /// # Errors
    ///
    /// If the result is longer than [`Self::MAX_BYTES`] or deeper than [`Self::MAX_PARTS`].
    pub fn clean(path: &str) -> Result<Self, InvalidKey> {
        if is_clean(path) {
            return Ok(Self::from_clean(SmolStr::from(path)));
        }
        let mut parts = Vec::new();
        for part in path.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                part => parts.push(part),
            }
        }
        let text = format!("/{}", parts.join("/"));
        if text.len() > Self::MAX_BYTES || parts.len() > Self::MAX_PARTS {
            return Err(InvalidKey(text));
        }
        Ok(Self::from_clean(SmolStr::from(text)))
    }

    /// Takes a text as it is.
    ///
    /// # Errors
    ///
    /// If it is empty, longer than [`Self::MAX_BYTES`] or deeper than [`Self::MAX_PARTS`].
    pub fn exact(text: &str) -> Result<Self, InvalidKey> {
        Self::try_from(SmolStr::from(text))
    }

    /// Creates a key from a text that is known to be clean.
    fn from_clean(text: SmolStr) -> Self {
        let slash = last_slash(&text).expect("a clean path has a slash");
        Self { slash: to_u32(slash), text }
    }

    /// Creates a key from any text within the limits.
    fn from_text(text: SmolStr) -> Self {
        if is_clean(&text) {
            return Self::from_clean(text);
        }
        let slash = match last_slash(&text) {
            // `//` is the directory without a name in the root, and not a child of itself.
            Some(slash) if is_slashes(&text) => to_u32(slash - 1),
            Some(slash) => to_u32(slash),
            None => NO_SLASH,
        };
        Self { text, slash: slash | UNCLEAN }
    }

    /// Returns the directory whose children begin with this text and a slash: the root for an empty
    /// one.
    pub fn of_children(text: &str) -> Self {
        Self::of_prefix(&format!("{text}/"))
    }

    /// Returns the directory whose children begin with this prefix, which ends with a slash.
    fn of_prefix(prefix: &str) -> Self {
        let path = if is_slashes(prefix) { prefix } else { &prefix[..prefix.len() - 1] };
        Self::from_text(SmolStr::from(path))
    }

    /// Returns whether this is a clean absolute path, which the v1 API can name.
    pub fn is_clean(&self) -> bool {
        self.slash & UNCLEAN == 0
    }

    /// Returns whether this is the directory above the root.
    pub fn is_top(&self) -> bool {
        self.text.is_empty()
    }

    /// Returns the path as text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the last part; empty for the root.
    pub fn name(&self) -> &str {
        self.split().map_or(&self.text, |slash| &self.text[slash + 1..])
    }

    /// Returns the parent directory; `None` for the root, and for keys without a slash.
    pub fn parent(&self) -> Option<Self> {
        match self.split()? {
            _ if self.is_root() => None,
            0 => Some(Self::root()),
            slash if self.is_clean() => Some(Self::from_clean(SmolStr::from(&self.text[..slash]))),
            slash => Some(Self::of_prefix(&self.text[..=slash])),
        }
    }

    /// Returns the child of this directory with the given name, which must be a single part.
    pub fn child(&self, name: &str) -> Self {
        let (directory, slash) = self.prefix();
        let text = format!("{directory}{slash}{name}");
        if self.is_clean() && !matches!(name, "" | "." | "..") {
            let slash = to_u32(directory.len() + slash.len() - 1);
            return Self { text: SmolStr::from(text), slash };
        }
        // The directory without a name in the root has another text than the root.
        let text = if is_slashes(&text) { text + "/" } else { text };
        Self::from_text(SmolStr::from(text))
    }

    /// Returns the prefix of the children of this directory, in two parts.
    fn prefix(&self) -> (&str, &str) {
        (&self.text, if is_slashes(&self.text) { "" } else { "/" })
    }

    /// Returns the parts in order, without empty ones; none for the root.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.text.split('/').filter(|part| !part.is_empty())
    }

    /// Returns the names of the directories from the top down to this one: an empty one for the root,
    /// then those below it.
    pub fn levels(&self) -> impl Iterator<Item = &str> {
        let count = if is_slashes(&self.text) { self.text.len() } else { usize::MAX };
        self.text.split('/').take(count)
    }

    /// Returns the ancestor whose path has this length in bytes, which must be the end of a part.
    pub fn first_bytes(&self, length: usize) -> Self {
        Self::from_text(SmolStr::from(&self.text[..length]))
    }

    /// Returns whether this is the root.
    pub fn is_root(&self) -> bool {
        self.text.len() == 1 && self.slash == 0
    }

    /// Returns whether `key` is this key or lies below it: `/foo` covers `/foo` and `/foo/x`, not
    /// `/foobar`.
    pub fn covers(&self, key: &Self) -> bool {
        match key.text.strip_prefix(&*self.text) {
            Some(rest) => rest.is_empty() || rest.starts_with('/') || is_slashes(&self.text),
            None => false,
        }
    }

    /// Returns the paths of this key and of all its ancestors, up to the root.
    pub fn ancestors(&self) -> impl Iterator<Item = &str> {
        let mut next = Some(&*self.text);
        std::iter::from_fn(move || {
            let path = next?;
            next = above(path);
            Some(path)
        })
    }

    /// Returns a lower bound for range scans over the children of this directory. It sorts directly
    /// before the first child with a name.
    pub fn before_children(&self) -> Self {
        self.bound("")
    }

    /// Returns a lower bound for range scans over the children of this directory, starting at a name.
    /// It may be no valid key.
    pub fn bound(&self, name: &str) -> Self {
        let (directory, slash) = self.prefix();
        let at = (directory.len() + slash.len()).checked_sub(1);
        let text = SmolStr::from(format!("{directory}{slash}{name}"));
        Self { text, slash: at.map_or(NO_SLASH, to_u32) }
    }

    /// Returns whether `key` is a direct child of this directory.
    pub fn is_parent_of(&self, key: &Self) -> bool {
        let (directory, slash) = self.prefix();
        let length = key.split().map_or(0, |slash| slash + 1);
        !key.is_root() && length == directory.len() + slash.len() && key.text.starts_with(directory)
    }

    /// Returns the text before the last slash; `None` without a slash. It is empty for the root.
    fn directory(&self) -> Option<&str> {
        self.split().map(|slash| &self.text[..slash])
    }

    /// Compares the directories, then the names. Not inlined, so that the usual comparison is short.
    #[inline(never)]
    fn cmp_parts(&self, other: &Self) -> Ordering {
        (self.directory(), self.name()).cmp(&(other.directory(), other.name()))
    }

    fn split(&self) -> Option<usize> {
        let slash = self.slash & !UNCLEAN;
        (slash != NO_SLASH).then_some(slash as usize)
    }
}

/// Returns whether a path is clean and within the limits. Most are, and need no allocation to be
/// normalized.
#[expect(clippy::needless_bitwise_bool, reason = "without an early exit, the loop is vectorized")]
fn is_clean(path: &str) -> bool {
    let Some(rest) = path.strip_prefix('/') else { return false };
    // Most paths are short, and no part is empty or begins with a dot.
    let pairs = path.bytes().zip(rest.bytes());
    let may_be_unclean = |(first, next)| (first == b'/') & ((next == b'/') | (next == b'.'));
    if path.len() <= 2 * KeyPath::MAX_PARTS
        && !path.ends_with('/')
        && !pairs.fold(false, |found, pair| found | may_be_unclean(pair))
    {
        return true;
    }
    let mut parts = 0;
    let clean = rest.as_bytes().split(|byte| *byte == b'/').all(|part| {
        parts += 1;
        !matches!(part, b"" | b"." | b"..")
    });
    path == "/" || (clean && path.len() <= KeyPath::MAX_BYTES && parts <= KeyPath::MAX_PARTS)
}

/// Returns whether a text has only slashes, or nothing.
fn is_slashes(text: &str) -> bool {
    text.bytes().all(|byte| byte == b'/')
}

/// Returns the path of the directory above; `None` above the root.
fn above(path: &str) -> Option<&str> {
    if is_slashes(path) {
        return (path.len() > 1).then(|| &path[1..]);
    }
    let slash = last_slash(path)?;
    let directory = &path[..slash];
    Some(if is_slashes(directory) { &path[..=slash] } else { directory })
}

/// Returns the position of the last slash. Names are short, so that a plain loop is the fastest.
fn last_slash(path: &str) -> Option<usize> {
    path.bytes().rposition(|byte| byte == b'/')
}

fn to_u32(length: usize) -> u32 {
    u32::try_from(length).expect("a key is at most 4 KiB long")
}

impl Ord for KeyPath {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // If both names begin at the same position, so do the slashes before them, and byte order
        // is key order. Most compared keys share a directory, and lookups spend most of their time
        // here.
        if self.slash == other.slash {
            return self.text.as_bytes().cmp(other.text.as_bytes());
        }
        self.cmp_parts(other)
    }
}

impl PartialOrd for KeyPath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl TryFrom<SmolStr> for KeyPath {
    type Error = InvalidKey;

    /// Takes the text as it is.
    fn try_from(text: SmolStr) -> Result<Self, Self::Error> {
        if is_clean(&text) {
            return Ok(Self::from_clean(text));
        }
        let parts = text.bytes().filter(|byte| *byte == b'/').count();
        if (1..=Self::MAX_BYTES).contains(&text.len()) && parts <= Self::MAX_PARTS {
            Ok(Self::from_text(text))
        } else {
            Err(InvalidKey(text.to_string()))
        }
    }
}

impl From<KeyPath> for SmolStr {
    fn from(key: KeyPath) -> Self {
        key.text
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests;
