//! The filter of a watch: which events it matches.
//!
//! The position from which a watch reads is not part of the filter, but of its cursor.

use etcd_log::KeyPath;
use etcd_projections::{TreeChange, TreeEvent, unknown_variant};

/// Which events a watch matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// The key at or below which events match.
    pub prefix: KeyPath,
    /// Whether only events of direct children of the prefix match, and not of the prefix itself.
    pub children: bool,
    /// The kinds of events that match.
    pub actions: Actions,
}

/// Kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each kind can be asked for")]
pub struct Actions {
    /// A key was set.
    pub set: bool,
    /// A key or directory was deleted.
    pub delete: bool,
    /// A key expired.
    pub expire: bool,
    /// The deadline of a key was moved. This is no event, and few watches ask for it.
    pub refresh: bool,
}

impl Filter {
    /// Makes a filter that matches every event at a key or below it.
    pub fn below(prefix: KeyPath) -> Self {
        Self { prefix, children: false, actions: Actions::ALL }
    }

    /// Returns whether an event matches.
    pub fn passes(&self, event: &TreeEvent) -> bool {
        self.covers(&event.key) && self.actions.include(&event.change)
    }

    /// Returns whether events of a key can match.
    pub fn covers(&self, key: &KeyPath) -> bool {
        if self.children { self.prefix.is_parent_of(key) } else { self.prefix.covers(key) }
    }
}

impl Actions {
    /// Every kind of event.
    pub const ALL: Self = Self { set: true, delete: true, expire: true, refresh: false };

    /// No kind: the start for a list of names.
    pub const NONE: Self = Self { set: false, delete: false, expire: false, refresh: false };

    /// Adds a kind by its name. Returns `None` if there is no such kind.
    pub fn with(self, name: &str) -> Option<Self> {
        match name {
            "set" => Some(Self { set: true, ..self }),
            "delete" => Some(Self { delete: true, ..self }),
            "expire" => Some(Self { expire: true, ..self }),
            "refresh" => Some(Self { refresh: true, ..self }),
            _ => None,
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn include(self, change: &TreeChange) -> bool {
        match change {
            TreeChange::Set { .. } => self.set,
            TreeChange::Delete { .. } | TreeChange::DeleteDir => self.delete,
            TreeChange::Expire { .. } => self.expire,
            TreeChange::Refresh { .. } => self.refresh,
            _ => unknown_variant(change),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_exclude_the_directory_and_deeper_keys() {
        let key = |path: &str| KeyPath::clean(path).unwrap();
        let filter = Filter { children: true, ..Filter::below(key("/a")) };
        let covered = ["/a", "/a/b", "/a/b/c", "/ab", "/"].map(|path| filter.covers(&key(path)));
        assert_eq!(covered, [false, true, false, false, false]);
        let root = Filter { children: true, ..Filter::below(KeyPath::root()) };
        assert_eq!(["/a", "/a/b", "/"].map(|path| root.covers(&key(path))), [true, false, false]);
    }

    #[test]
    fn actions_have_lower_case_names() {
        let named = Actions::NONE.with("set").and_then(|set| set.with("expire"));
        assert_eq!(named, Some(Actions { delete: false, ..Actions::ALL }));
        assert_eq!(Actions::NONE.with("SET"), None);
        assert_eq!(Actions::NONE.with(""), None);
    }
}
