//! Decides how the entries of an export are written, and which cannot be.
//!
//! ```text
//! foo           ─▶ /foo          a key gets a slash, and the prefix of the import before it
//! app//x, a/..  ─▶ refused       a path cannot name them
//! app, app/x    ─▶ /app/x only   a path is a key or a directory, and a directory has more to lose
//! ```
//!
//! These rules do not apply to *exact* keys: those of a listing, and all with `--exact`.
//!
//! The first pass over the input finds all directories. Only hashes of paths are kept: about 20
//! bytes for each key and directory, and as much again for a key that gets a slash.

use std::collections::HashSet;
use std::num::NonZeroU64;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use etcd_log::KeyPath;
use etcd_projections::is_reserved;
use xxhash_rust::xxh3::xxh3_64;

use super::entry::{Content, SkipReason};
use super::{MAX_EXACT_VALUE_BYTES, MAX_VALUE_BYTES};

/// A write of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) key: KeyPath,
    pub(super) value: Bytes,
    /// The lifetime in seconds; `None` if the key does not expire.
    pub(super) ttl: Option<NonZeroU64>,
    /// Whether the key may have both a value and keys below it.
    pub(super) is_exact: bool,
}

/// The paths seen so far, as hashes.
#[derive(Debug, Default)]
struct Paths(HashSet<u64>);

impl Paths {
    /// Adds a path. Returns whether it is new.
    fn insert(&mut self, path: &str) -> bool {
        self.0.insert(xxh3_64(path.as_bytes()))
    }

    fn contains(&self, path: &str) -> bool {
        self.0.contains(&xxh3_64(path.as_bytes()))
    }
}

/// The rules of an import, and the paths of its input.
#[derive(Debug)]
pub(super) struct Checker {
    /// The directory to import into.
    prefix: KeyPath,
    /// The lifetime of keys with a lease.
    lease_ttl: Option<NonZeroU64>,
    /// The paths above the keys of the input.
    directories: Paths,
    keys: Paths,
    /// The paths of the keys that have got a slash.
    with_new_slash: Paths,
    /// Whether keys are taken as they are written.
    pub(super) is_exact: bool,
    /// Whether `app/` without a value stands for a directory. In etcd 3, it is a key like others.
    pub(super) has_directory_marks: bool,
}

impl Checker {
    pub(super) fn new(prefix: KeyPath, lease_ttl: Option<NonZeroU64>) -> Self {
        let [directories, keys, with_new_slash] = Default::default();
        Self {
            prefix,
            lease_ttl,
            directories,
            keys,
            with_new_slash,
            is_exact: false,
            has_directory_marks: true,
        }
    }

    /// Records the directories above an entry. All entries must be surveyed before the first is
    /// [checked](Self::check).
    pub(super) fn survey(&mut self, key: &[u8], content: Content, now: DateTime<Utc>) {
        let Ok(write) = self.to_write(key, content, now) else { return };
        // The directories above a known one are known, too.
        let _known = write.key.ancestors().skip(1).find(|path| !self.directories.insert(path));
    }

    /// Returns how to write an entry, and whether it replaces an earlier one of the same key.
    pub(super) fn check(
        &mut self,
        key: &[u8],
        content: Content,
        now: DateTime<Utc>,
    ) -> Result<(Write, bool), SkipReason> {
        let write = self.to_write(key, content, now)?;
        let path = write.key.escaped().into_owned();
        let path = path.as_str();
        if !self.is_exact && self.directories.contains(write.key.as_str()) {
            return Err(SkipReason::IsDirectory);
        }
        let is_new = self.keys.insert(path);
        // `a` and `/a` have the same path, unless both stay as they are.
        if !self.is_exact || !self.prefix.is_root() {
            let has_new_slash = !key.starts_with(b"/");
            if !is_new && has_new_slash != self.with_new_slash.contains(path) {
                return Err(SkipReason::SamePath);
            }
            if has_new_slash {
                self.with_new_slash.insert(path);
            }
        }
        Ok((write, !is_new))
    }

    fn to_write(
        &self,
        key: &[u8],
        content: Content,
        now: DateTime<Utc>,
    ) -> Result<Write, SkipReason> {
        let Content { value, expires, has_lease } = content;
        let is_exact = self.is_exact;
        if !is_exact && self.has_directory_marks && value.is_empty() && key.ends_with(b"/") {
            return Err(SkipReason::DirectoryMark);
        }
        let key = self.path(key)?;
        if is_reserved(&key) {
            return Err(SkipReason::Reserved);
        }
        let max_bytes = if is_exact { MAX_EXACT_VALUE_BYTES } else { MAX_VALUE_BYTES };
        if value.len() > max_bytes {
            return Err(SkipReason::TooLarge(max_bytes));
        }
        let ttl = match expires {
            Some(time) => Some(seconds_until(time, now).ok_or(SkipReason::Expired(time))?),
            None if has_lease => Some(self.lease_ttl.ok_or(SkipReason::Lease)?),
            None => None,
        };
        Ok(Write { key, value: value.into(), ttl, is_exact })
    }

    /// Returns the path of a key. Only a slash at its beginning may be missing: any other change
    /// could give two keys the same path.
    fn path(&self, key: &[u8]) -> Result<KeyPath, SkipReason> {
        let prefix = if self.prefix.is_root() { b"" } else { self.prefix.as_bytes() };
        let below = [prefix, b"/", key.strip_prefix(b"/").unwrap_or(key)].concat();
        if self.is_exact {
            let path = KeyPath::from_bytes(if prefix.is_empty() { key } else { &below });
            return path.filter(|path| !path.is_top()).ok_or(SkipReason::NotAKey);
        }
        let (Ok(key), Ok(text)) = (str::from_utf8(key), String::from_utf8(below)) else {
            return Err(SkipReason::KeyNotUtf8);
        };
        let path = KeyPath::clean(&text).map_err(|_| SkipReason::NotAPath)?;
        if path.as_str() == text && !path.is_root() {
            return Ok(path);
        }
        let meant = KeyPath::clean(key).ok().filter(|path| !path.is_root());
        Err(meant.map_or(SkipReason::NotAPath, SkipReason::UncleanPath))
    }
}

/// Returns the remaining time in whole seconds, rounded up; `None` if it is over.
fn seconds_until(time: DateTime<Utc>, now: DateTime<Utc>) -> Option<NonZeroU64> {
    let millis = u64::try_from((time - now).num_milliseconds()).ok()?;
    NonZeroU64::new(millis.div_ceil(1000))
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;

    use super::*;

    fn now() -> DateTime<Utc> {
        "2026-12-20T12:00:00Z".parse().unwrap()
    }

    fn checker(prefix: &str) -> Checker {
        Checker::new(KeyPath::clean(prefix).unwrap(), None)
    }

    /// The path of a key with a value, or why there is none.
    fn path(checker: &mut Checker, key: &str) -> Result<String, SkipReason> {
        let accepted = checker.check(key.as_bytes(), Content::lasting("x"), now());
        accepted.map(|(write, _)| write.key.to_string())
    }

    #[test]
    fn key_gets_a_slash_and_a_prefix() {
        for (prefix, key, expected) in [
            ("/", "foo", "/foo"),
            ("/", "/foo/bar", "/foo/bar"),
            ("/old", "foo", "/old/foo"),
            ("/old", "/_etcd/x", "/old/_etcd/x"),
            ("/", " a b\n", "/ a b\n"),
        ] {
            assert_eq!(path(&mut checker(prefix), key).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn key_that_no_path_names_is_refused() {
        let long = "x".repeat(KeyPath::MAX_BYTES);
        for key in ["", "/", "a/..", &long] {
            assert_eq!(path(&mut checker("/"), key), Err(SkipReason::NotAPath), "{key}");
        }
        for (key, meant) in
            [("//a", "/a"), ("a//b", "/a/b"), ("a/", "/a"), ("a/./b", "/a/b"), ("../a", "/a")]
        {
            let meant = SkipReason::UncleanPath(KeyPath::clean(meant).unwrap());
            assert_eq!(path(&mut checker("/old"), key), Err(meant), "{key}");
        }
        assert_eq!(path(&mut checker("/"), "_etcd/x"), Err(SkipReason::Reserved));
        let checked = checker("/").check(b"\xff", Content::lasting("x"), now());
        assert_eq!(checked, Err(SkipReason::KeyNotUtf8));
    }

    #[test]
    fn exact_keys_stay_as_they_are() {
        let mut exact = Checker { is_exact: true, ..checker("/") };
        for key in ["foo", "/foo", "/a//b", "a/", "a/..", "_etcd/x"] {
            assert_eq!(path(&mut exact, key).as_deref(), Ok(key));
        }
        assert_eq!(path(&mut exact, ""), Err(SkipReason::NotAKey));
        let mut below = Checker { is_exact: true, ..checker("/old") };
        assert_eq!(path(&mut below, "/a//b").as_deref(), Ok("/old/a//b"));
        assert_eq!(path(&mut below, "a//b"), Err(SkipReason::SamePath));
    }

    /// A directory of Consul is a key without a value, whose name ends with a slash.
    #[test]
    fn directories_win_over_keys_of_the_same_path() {
        let mut checker = checker("/");
        for key in ["app", "app/", "app/x", "app-2", "a/b/c"] {
            checker.survey(key.as_bytes(), Content::lasting(""), now());
        }
        assert_eq!(path(&mut checker, "app"), Err(SkipReason::IsDirectory));
        assert_eq!(path(&mut checker, "a/b"), Err(SkipReason::IsDirectory));
        assert_eq!(path(&mut checker, "app/x").as_deref(), Ok("/app/x"));
        assert_eq!(path(&mut checker, "app-2").as_deref(), Ok("/app-2"));
        let mark = checker.check(b"app/", Content::default(), now());
        assert_eq!(mark, Err(SkipReason::DirectoryMark));
    }

    /// `foo` and `/foo` are two keys in etcd 3.
    #[test]
    fn later_entry_of_the_same_key_is_marked() {
        let mut checker = checker("/");
        let mut replaces = |key: &str| {
            checker
                .check(key.as_bytes(), Content::lasting("x"), now())
                .map(|(_, replaces)| replaces)
        };
        assert_eq!(
            [replaces("foo"), replaces("bar"), replaces("foo"), replaces("/foo")],
            [Ok(false), Ok(false), Ok(true), Err(SkipReason::SamePath)]
        );
    }

    #[test]
    fn value_over_the_limit_is_refused() {
        let check = |bytes| {
            let content = Content::lasting(vec![0; bytes]);
            checker("/").check(b"a", content, now()).map(|_| ())
        };
        assert_eq!([0, MAX_VALUE_BYTES].map(check), [Ok(()), Ok(())]);
        assert_eq!(check(MAX_VALUE_BYTES + 1), Err(SkipReason::TooLarge(MAX_VALUE_BYTES)));
    }

    #[test]
    fn remaining_lifetime_is_rounded_up() {
        let ttl = |millis| {
            let time = now() + TimeDelta::milliseconds(millis);
            let content = Content { expires: Some(time), ..Content::default() };
            let checked = checker("/").check(b"a", content, now());
            checked.map(|(write, _)| write.ttl.map(NonZeroU64::get)).map_err(|why| {
                assert_eq!(why, SkipReason::Expired(time));
            })
        };
        assert_eq!(
            [-1, 0, 1, 1000, 1001].map(ttl),
            [Err(()), Err(()), Ok(Some(1)), Ok(Some(1)), Ok(Some(2))]
        );
    }

    #[test]
    fn key_with_a_lease_needs_a_ttl() {
        let leased = || Content { has_lease: true, ..Content::default() };
        let mut checker = checker("/");
        assert_eq!(checker.check(b"a", leased(), now()), Err(SkipReason::Lease));
        checker.lease_ttl = NonZeroU64::new(60);
        assert_eq!(checker.check(b"a", leased(), now()).unwrap().0.ttl, NonZeroU64::new(60));
    }
}
