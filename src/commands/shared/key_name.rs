//! A key as a user writes it, and the keys that it can mean.
//!
//! ```text
//! written            path            literal
//! /app/port          /app/port
//! service/web        /service/web    service/web
//! service/           /service        service/, service
//! /a//b              /a/b            /a//b
//! service, --exact   service
//! s:, --prefix       all keys that begin with s:
//! nothing            all keys
//! ```
//!
//! A name means its path. Clients of etcd v3 write keys literally, so a read uses a literal key if only
//! that one exists or existed, and a write is then refused.

use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_log::{InvalidKey, KeyPath};

/// A key as a user writes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyName {
    scope: Scope,
    literals: Vec<KeyPath>,
}

impl KeyName {
    /// Returns the name of all keys.
    pub(crate) fn all() -> Self {
        Self { scope: Scope::Subtree(KeyPath::top()), literals: Vec::new() }
    }

    /// Takes a text as it is if `is_exact`, and otherwise as a path.
    ///
    /// # Errors
    ///
    /// If it is a path that is too long or too deep, or exact and empty.
    pub(crate) fn new(text: &str, is_exact: bool) -> Result<Self, InvalidKey> {
        if is_exact {
            let key = KeyPath::from_escaped(text).ok_or_else(|| InvalidKey(text.to_owned()))?;
            return Ok(Self { scope: Scope::Subtree(key), literals: Vec::new() });
        }
        // Listings show a directory with a slash at its end.
        let texts = [Some(text), text.strip_suffix('/')].into_iter().flatten();
        let literals = texts.filter_map(KeyPath::from_escaped);
        let key = KeyPath::clean_escaped(text)?;
        let literals = literals.filter(|literal| !literal.is_clean() && *literal != key).collect();
        Ok(Self { scope: Scope::Subtree(key), literals })
    }

    /// Takes a text as it is, as the beginning of keys. An empty one names all keys.
    ///
    /// # Errors
    ///
    /// If it is longer than any key.
    pub(crate) fn prefix(text: &str) -> Result<Self, InvalidKey> {
        if text.is_empty() {
            return Ok(Self::all());
        }
        let prefix = KeyPath::from_escaped(text).ok_or_else(|| InvalidKey(text.to_owned()))?;
        Ok(Self { scope: Scope::Prefix(prefix), literals: Vec::new() })
    }

    /// Returns the keys that the name means by default.
    pub(crate) fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Returns the key that the name means by default.
    pub(crate) fn key(&self) -> &KeyPath {
        self.scope.key()
    }

    /// Returns the other keys that it can mean, the most likely one first.
    pub(crate) fn literals(&self) -> &[KeyPath] {
        &self.literals
    }

    /// Logs that a read uses a literal key.
    pub(crate) fn warn_of_fallback(&self, literal: &KeyPath) {
        let (key, literal) = (Printable(self.key()), Printable(literal));
        tracing::warn!("{key} does not exist; reading the key {literal}, as with --exact");
    }

    /// Logs that a command does not use a literal key.
    pub(crate) fn warn_of_other_key(&self, literal: &KeyPath) {
        let (key, literal) = (Printable(self.key()), Printable(literal));
        tracing::warn!(
            "this applies to {key}, not to the key {literal}; use --exact {literal} for that one"
        );
    }
}

/// Logs why a result is empty.
pub(crate) fn warn_of_unknown_key(key: &KeyPath) {
    tracing::warn!("{} never existed in the history that is kept", Printable(key));
}

/// Logs that a setting for a key and those below it takes no pattern, if the key looks like one.
pub(crate) fn warn_of_star(key: &KeyPath) {
    if key.as_bytes().contains(&b'*') {
        tracing::warn!(
            "the star in {} is literal, not a wildcard; for all keys of a directory, name it without the star",
            Printable(key)
        );
    }
}

/// Logs that a result for `/` omits keys. `amount` qualifies their number, and `when` the state.
pub(crate) fn warn_of_keys_outside_root(amount: &str, count: u64, when: &str) {
    if count > 0 {
        let keys = if count == 1 { "key lies" } else { "keys lie" };
        tracing::warn!(
            "{amount}{count} {keys} outside /{when}; for all keys, name no key (undo and role: use --all)"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_means_its_path_or_a_literal_key() {
        for (text, is_exact, expected) in [
            ("/app", false, &["/app"][..]),
            ("/", false, &["/"]),
            ("a/b", false, &["/a/b", "a/b"]),
            ("a/", false, &["/a", "a/", "a"]),
            ("/a//b", false, &["/a/b", "/a//b"]),
            ("a/", true, &["a/"]),
        ] {
            let name = KeyName::new(text, is_exact).unwrap();
            let keys = [name.key()].into_iter().chain(name.literals()).map(KeyPath::as_str);
            assert_eq!(keys.collect::<Vec<_>>(), expected);
        }
        assert!(KeyName::new("", true).is_err(), "an unset variable must not mean all keys");
    }
}
