//! The keys that a read covers: a subtree, or all keys with a prefix.

use etcd_log::{KeyPath, KeyRange};

/// The keys that a read covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// A key and all keys below it: `/a` covers `/a/b`, but not `/ab`.
    Subtree(KeyPath),
    /// All keys that begin with these bytes, as in etcd v3: `session:` covers `session:123`.
    Prefix(KeyPath),
}

impl Scope {
    /// Returns the keys below a directory, without its own key. Its [`Self::directory`] is that one; `None`
    /// if there is no such prefix.
    pub fn below(directory: &KeyPath) -> Option<Self> {
        let prefix = KeyPath::from_bytes(KeyRange::below(directory).start())?;
        Some(Self::Prefix(prefix)).filter(|scope| scope.directory() == *directory)
    }

    /// Returns the key or the prefix.
    pub fn key(&self) -> &KeyPath {
        let (Self::Subtree(key) | Self::Prefix(key)) = self;
        key
    }

    /// Returns whether this is a prefix.
    pub fn is_prefix(&self) -> bool {
        matches!(self, Self::Prefix(_))
    }

    /// Returns the range of a prefix; `None` for a subtree.
    pub fn range(&self) -> Option<KeyRange> {
        self.is_prefix().then(|| KeyRange::with_prefix(self.key()))
    }

    /// Returns the ranges that together have all keys of the scope. Only a path has keys below it.
    pub fn ranges(&self) -> Vec<KeyRange> {
        match self {
            Self::Subtree(key) if key.is_path() => KeyRange::subtree(key),
            Self::Subtree(key) => vec![KeyRange::of(key)],
            Self::Prefix(prefix) => vec![KeyRange::with_prefix(prefix)],
        }
    }

    /// Returns the lowest key whose subtree has all keys of the scope.
    pub fn directory(&self) -> KeyPath {
        self.range().map_or_else(|| self.key().clone(), |range| range.directory())
    }

    /// Returns whether a key is in the scope.
    pub fn covers(&self, key: &KeyPath) -> bool {
        match self {
            Self::Subtree(own) => own.covers(key),
            Self::Prefix(prefix) => key.as_bytes().starts_with(prefix.as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> KeyPath {
        KeyPath::from_escaped(text).unwrap()
    }

    #[test]
    fn prefix_lies_in_the_directory_of_its_last_slash() {
        for (prefix, directory) in
            [("session:", ""), ("/", "/"), ("/app", "/"), ("/app/", "/app"), ("a/b␛FF", "a")]
        {
            assert_eq!(Scope::Prefix(key(prefix)).directory().as_str(), directory, "{prefix}");
        }
    }

    #[test]
    fn only_a_path_has_keys_below_it() {
        assert_eq!(Scope::below(&key("/app")), Some(Scope::Prefix(key("/app/"))));
        assert_eq!(Scope::below(&key("/app/␛FF")), None);
        assert_eq!(Scope::below(&KeyPath::top()), None);
    }
}
