//! Keys: bytes that slashes divide into directories and a name, ordered by directory.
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
//! The v1 API reads and writes *clean* keys: absolute paths as in the table, from `/a` on. Clients of
//! etcd v3 choose any text, and also use keys like `x`, `/a/` and `/a//b` (log format 7). Their
//! directories can have an empty name, so the prefix of their children identifies them:
//!
//! ```text
//! directory     /     /a     /a/     //     the top, above the root
//! its children  /…    /a/…   /a//…   //…    all keys
//! ```
//!
//! All of these are *paths*: UTF-8, within [`KeyPath::MAX_BYTES`] and [`KeyPath::MAX_PARTS`]. Since log
//! format 9, a key can be any other bytes, too. Only paths are directories, so such a key lies in the
//! longest path that it begins with, and its name is the rest, with any slashes.

mod content;
mod escape;
mod serialization;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;

use smol_str::SmolStr;

use content::Content;
pub use escape::{escape_key, unescape_key};

/// A key, or a directory of keys.
///
/// It is *clean* if each part has one slash before it, no part is empty, `.` or `..`, and no slash
/// ends it. The root is `/`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct KeyPath {
    content: Content,
    /// The position of the slash that separates the directory from the name, or [`NO_SLASH`]; with
    /// [`UNCLEAN`] and [`NO_PATH`] if they apply.
    slash: u32,
}

// Keys are most of the memory of a store with short values.
const _: () = assert!(size_of::<KeyPath>() <= 32);

/// The position of the last slash in a text without one.
const NO_SLASH: u32 = u32::MAX >> 2;

/// Marks a key that is not clean. Like the position, it follows from the text.
const UNCLEAN: u32 = 1 << 31;

/// Marks a key that is not a path.
const NO_PATH: u32 = 1 << 30;

/// The error of a text that is empty, or longer or deeper than allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid key: expected 1 to {max} bytes and at most {parts} parts", max = KeyPath::MAX_BYTES, parts = KeyPath::MAX_PARTS)]
pub struct InvalidKey(pub String);

impl KeyPath {
    /// The maximum length of a path, in bytes. Setting a key creates its parent directories, so the limit
    /// also bounds how many of them a single request creates.
    pub const MAX_BYTES: usize = 4096;

    /// The maximum depth of a path, in parts.
    pub const MAX_PARTS: usize = 128;

    /// The maximum length of any key, in bytes. It also applies to the key that records a lease,
    /// which has up to three bytes for each of the attached key.
    pub const MAX_RAW_BYTES: usize = 8 << 20;

    /// Returns the root directory, `/`.
    pub fn root() -> Self {
        Self { content: Content::Text(SmolStr::new_static("/")), slash: 0 }
    }

    /// Returns the directory above the root, which contains all keys. It is not a key.
    pub fn top() -> Self {
        Self { content: Content::Text(SmolStr::default()), slash: NO_SLASH | UNCLEAN }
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

    /// Takes a path as it is.
    ///
    /// # Errors
    ///
    /// If it is empty, longer than [`Self::MAX_BYTES`] or deeper than [`Self::MAX_PARTS`].
    pub fn exact(text: &str) -> Result<Self, InvalidKey> {
        Self::try_from(SmolStr::from(text))
    }

    /// Takes any bytes as they are; `None` if there are none, or more than [`Self::MAX_RAW_BYTES`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        (1..=Self::MAX_RAW_BYTES).contains(&bytes.len()).then(|| match str::from_utf8(bytes) {
            Ok(text) => Self::from_text(SmolStr::from(text)),
            Err(_) => Self::without_path(Content::binary(bytes)),
        })
    }

    /// Returns the key that [`Self::escaped`] shows as this text; `None` as for [`Self::from_bytes`].
    pub fn from_escaped(text: &str) -> Option<Self> {
        Self::from_bytes(&unescape_key(text))
    }

    /// Normalizes a path as [`Self::clean`] does, and reads its escapes as [`Self::from_escaped`] does.
    ///
    /// # Errors
    ///
    /// As [`Self::clean`].
    pub fn clean_escaped(path: &str) -> Result<Self, InvalidKey> {
        let key = Self::clean(path)?;
        Ok(if path.is_ascii() { key } else { Self::from_escaped(key.as_str()).unwrap_or(key) })
    }

    /// Creates a key that is not a path.
    fn without_path(content: Content) -> Self {
        let bytes = content.as_bytes();
        let first = &bytes[..bytes.len().min(Self::MAX_BYTES + 1)];
        let text = first.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        // The last slash follows the directory, unless that has only slashes.
        let has_name = text.bytes().take(Self::MAX_PARTS + 1).any(|byte| byte != b'/');
        let slashes = text.match_indices('/').take(Self::MAX_PARTS + usize::from(has_name));
        let slash = slashes.last().map_or(NO_SLASH, |(at, _)| to_u32(at));
        Self { content, slash: slash | UNCLEAN | NO_PATH }
    }

    /// Creates a key from a text that is known to be clean.
    fn from_clean(text: SmolStr) -> Self {
        let slash = last_slash(&text).expect("a clean path has a slash");
        Self { slash: to_u32(slash), content: Content::Text(text) }
    }

    /// Creates a key from any text.
    fn from_text(text: SmolStr) -> Self {
        if is_clean(&text) {
            return Self::from_clean(text);
        }
        if !is_within_limits(&text) {
            return Self::without_path(Content::Text(text));
        }
        let slash = match last_slash(&text) {
            // `//` is the directory without a name in the root, and not a child of itself.
            Some(slash) if is_slashes(&text) => to_u32(slash - 1),
            Some(slash) => to_u32(slash),
            None => NO_SLASH,
        };
        Self { content: Content::Text(text), slash: slash | UNCLEAN }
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

    /// Returns whether this is a path: UTF-8, within [`Self::MAX_BYTES`] and [`Self::MAX_PARTS`].
    pub fn is_path(&self) -> bool {
        self.slash & NO_PATH == 0
    }

    /// Returns whether this is the directory above the root.
    pub fn is_top(&self) -> bool {
        self.as_bytes().is_empty()
    }

    /// Returns the bytes of the key.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        self.content.as_bytes()
    }

    /// Returns the key as text; `None` if it is not UTF-8.
    pub fn as_text(&self) -> Option<&str> {
        self.content.as_text()
    }

    /// Returns the key as text, with bytes that are not UTF-8 escaped. The key then keeps that text,
    /// and it may be that of another key: [`Self::escaped`] has neither drawback.
    #[inline]
    pub fn as_str(&self) -> &str {
        self.content.as_str()
    }

    /// Returns the key as text APIs show it, and as it displays: see [`escape_key`].
    pub fn escaped(&self) -> Cow<'_, str> {
        self.as_text().map_or_else(|| escape_key(self.as_bytes()), escape::escape_text)
    }

    /// Returns the last part; empty for the root.
    pub fn name(&self) -> &str {
        &self.as_str()[self.name_start()..]
    }

    /// Returns the bytes of [`Self::name`].
    pub fn name_bytes(&self) -> &[u8] {
        &self.as_bytes()[self.name_start()..]
    }

    fn name_start(&self) -> usize {
        self.split().map_or(0, |slash| slash + 1)
    }

    /// Returns the key up to its name, which is always text.
    fn before_name(&self) -> &str {
        self.content.text_before(self.name_start())
    }

    /// Returns the parent directory; `None` for the root, and for keys without a slash.
    pub fn parent(&self) -> Option<Self> {
        match self.split()? {
            _ if self.is_root() => None,
            0 => Some(Self::root()),
            slash if self.is_clean() => {
                Some(Self::from_clean(SmolStr::from(&self.as_str()[..slash])))
            }
            _ => Some(Self::of_prefix(self.before_name())),
        }
    }

    /// Returns the child of this directory with the given name, which must be a single part.
    pub fn child(&self, name: &str) -> Self {
        let (directory, slash) = self.prefix();
        let text = format!("{directory}{slash}{name}");
        // The directory without a name in the root has another text than the root.
        let text = if is_slashes(&text) { text + "/" } else { text };
        Self::from_text(SmolStr::from(text))
    }

    /// Returns the prefix of the children of this directory, in two parts.
    fn prefix(&self) -> (&str, &str) {
        (self.as_str(), if is_slashes(self.as_str()) { "" } else { "/" })
    }

    /// Returns the parts in order, without empty ones; none for the root.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.as_str().split('/').filter(|part| !part.is_empty())
    }

    /// Returns the names of the directories from the top down to this one: an empty one for the root,
    /// then those below it.
    pub fn levels(&self) -> impl Iterator<Item = &str> {
        let text = self.as_str();
        text.split('/').take(if is_slashes(text) { text.len() } else { usize::MAX })
    }

    /// Returns the ancestor whose path has this length in bytes, which must be the end of a part.
    pub fn first_bytes(&self, length: usize) -> Self {
        Self::from_text(SmolStr::from(&self.as_str()[..length]))
    }

    /// Returns whether this is the root.
    pub fn is_root(&self) -> bool {
        self.slash == 0 && self.as_bytes().len() == 1
    }

    /// Returns whether `key` is this key or lies below it: `/foo` covers `/foo` and `/foo/x`, not
    /// `/foobar`.
    pub fn covers(&self, key: &Self) -> bool {
        match key.as_bytes().strip_prefix(self.as_bytes()) {
            Some([]) => true,
            Some([next, ..]) => self.is_path() && (*next == b'/' || is_slashes(self.as_str())),
            None => false,
        }
    }

    /// Returns the paths of this key and of all its ancestors, up to the root.
    pub fn ancestors(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.as_str()).chain(self.directories())
    }

    /// Returns the paths of the directories that contain this key, up to the root.
    pub fn directories(&self) -> impl Iterator<Item = &str> {
        let parent = match self.before_name() {
            _ if self.is_path() => above(self.as_str()),
            "" => None,
            prefix => Some(if is_slashes(prefix) { prefix } else { &prefix[..prefix.len() - 1] }),
        };
        std::iter::successors(parent, |path| above(path))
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
        Self { content: Content::Text(text), slash: at.map_or(NO_SLASH, to_u32) }
    }

    /// Returns whether `key` is a direct child of this directory.
    pub fn is_parent_of(&self, key: &Self) -> bool {
        let (directory, slash) = self.prefix();
        !key.is_root()
            && key.name_start() == directory.len() + slash.len()
            && key.as_bytes().starts_with(directory.as_bytes())
    }

    /// Returns the bytes before the slash; `None` without one. They are none for the root.
    fn directory(&self) -> Option<&[u8]> {
        self.split().map(|slash| &self.as_bytes()[..slash])
    }

    /// Compares the directories, then the names. Not inlined, so that the usual comparison is short.
    #[inline(never)]
    fn cmp_parts(&self, other: &Self) -> Ordering {
        (self.directory(), self.name_bytes()).cmp(&(other.directory(), other.name_bytes()))
    }

    fn split(&self) -> Option<usize> {
        let slash = self.slash & NO_SLASH;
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

fn is_within_limits(text: &str) -> bool {
    text.len() <= KeyPath::MAX_BYTES
        && text.bytes().filter(|byte| *byte == b'/').count() <= KeyPath::MAX_PARTS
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
    u32::try_from(length).expect("a directory is at most 4 KiB long")
}

impl Ord for KeyPath {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // If both names begin at the same position, so do the slashes before them, and byte order
        // is key order. Most compared keys share a directory.
        if self.slash == other.slash {
            return self.as_bytes().cmp(other.as_bytes());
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
        let key = Self::from_text(text);
        if key.is_path() && !key.is_top() {
            Ok(key)
        } else {
            Err(InvalidKey(key.as_str().to_owned()))
        }
    }
}

impl From<KeyPath> for SmolStr {
    fn from(key: KeyPath) -> Self {
        match key.content {
            Content::Text(text) => text,
            Content::Binary(_) => key.as_str().into(),
        }
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.escaped())
    }
}

impl fmt::Debug for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.escaped())
    }
}

#[cfg(test)]
mod tests;
