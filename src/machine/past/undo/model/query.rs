//! The query of an undo: which changes, of which keys.

use std::collections::BTreeSet;

use etcd_base::util::key_pattern::KeyPattern;
use etcd_log::{Index, KeyPath, RequestHash, Revision, UserName};
use etcd_projections::is_reserved;
use serde::{Deserialize, Serialize};

use super::hazard::Hazard;
use super::plan_id::PlanId;
use crate::past::error::PastError;
use crate::past::moment::PointInTime;

/// What to undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoQuery {
    /// The keys.
    pub keys: KeySelection,
    /// Their changes that are undone.
    pub undone: Undone,
    /// Whether only keys that are deleted now come back.
    pub only_deleted: bool,
    /// Fails if a key that it changes has changed after this command.
    pub if_index: Option<Index>,
    /// The time to live of the keys that come back.
    pub ttl: TtlPolicy,
    /// What the user accepts, and has seen.
    pub undo: Undo,
}

/// The choices that limit an undo.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Undo {
    /// The hazards that the user accepts. With [`Hazard::Lease`], keys get their lease back, or its deadline if it has ended.
    pub included: BTreeSet<Hazard>,
    /// The plan that the user has seen.
    pub basis: Basis,
}

/// How a plan relates to an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Basis {
    /// There is none.
    #[default]
    Fresh,
    /// It omits the keys that have changed since this one.
    Within(PlanId),
    /// It must also have the same changes.
    Exactly(PlanId),
}

/// The keys of an undo, without those of the system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySelection {
    /// Keys, each with everything below it; [`KeyPath::top`] for all keys.
    pub subtrees: Vec<KeyPath>,
    /// Patterns of further keys.
    pub patterns: Vec<KeyPattern>,
    /// Patterns of keys that are not selected after all, each with everything below it.
    pub skipped: Vec<KeyPattern>,
}

/// The changes to undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undone {
    /// Everything after a point in time, with expiries and refreshes.
    After(PointInTime),
    /// The sets and deletions of some commands.
    Commands {
        /// The first one.
        from: PointInTime,
        /// The last one; by default the newest.
        to: Option<PointInTime>,
        /// Their user; by default any, or none.
        by: Option<UserName>,
    },
    /// A restore of the source of a mirror, which has lost writes: the last one, or that in the gap after a revision.
    Lost(Option<Revision>),
}

/// The time to live of a key that comes back and had a deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TtlPolicy {
    /// The time that was left at the point in time.
    #[default]
    Rest,
    /// The old deadline. The key does not come back if that has passed.
    Keep,
    /// None: the key does not expire.
    Drop,
}

impl UndoQuery {
    /// Returns the query that puts a key and everything below it back to a point in time.
    pub fn of(key: KeyPath, at: PointInTime) -> Self {
        let keys = KeySelection { subtrees: vec![key], patterns: Vec::new(), skipped: Vec::new() };
        let (undone, ttl) = (Undone::After(at), TtlPolicy::default());
        Self { keys, undone, only_deleted: false, if_index: None, ttl, undo: Undo::default() }
    }

    /// Sets the plan that the user has seen. Relative points in time then mean what they have meant there.
    pub fn based_on(mut self, basis: Basis) -> Self {
        self.undo.basis = basis;
        let Some(earlier) = self.earlier_plan() else { return self };
        let fixed = |point: PointInTime| point.time(earlier.time).map_or(point, PointInTime::Time);
        self.undone = match self.undone {
            Undone::After(at) => Undone::After(fixed(at)),
            Undone::Commands { from, to, by } => {
                Undone::Commands { from: fixed(from), to: to.map(fixed), by }
            }
            lost @ Undone::Lost(_) => lost,
        };
        self
    }

    pub(in crate::past) fn earlier_plan(&self) -> Option<PlanId> {
        match self.undo.basis {
            Basis::Fresh => None,
            Basis::Within(id) | Basis::Exactly(id) => Some(id),
        }
    }

    /// Returns whether an object of Kubernetes comes back as it was before its deletion began. Among lost writes,
    /// that beginning is one to return.
    pub(in crate::past) fn undoes_deletions(&self) -> bool {
        !self.undone.is_lost()
    }

    /// Returns whether keys with a hazard are changed.
    pub(in crate::past) fn includes(&self, hazard: Hazard) -> bool {
        self.undo.included.contains(&hazard)
    }

    /// Hashes the parameters of the request, not their result. The hash is part of the log's
    /// format.
    pub(in crate::past) fn hash(&self) -> RequestHash {
        if let Some(plan) = self.earlier_plan() {
            return RequestHash::of(["undo", &plan.to_string()]);
        }
        let Self { keys, undone, only_deleted, if_index, ttl, undo } = self;
        let [first, last] = undone.points().map(|point| match point {
            Some(PointInTime::Index(index)) => format!("index {}", index.0),
            Some(PointInTime::Time(time)) => format!("time {}", time.0),
            Some(PointInTime::Ago(nanos)) => format!("ago {nanos}"),
            Some(PointInTime::Revision(revision)) => format!("revision {}", revision.0),
            None => String::new(),
        });
        let if_index = if_index.map_or_else(String::new, |index| index.0.to_string());
        let ttl = match ttl {
            TtlPolicy::Rest => "rest",
            TtlPolicy::Keep => "keep",
            TtlPolicy::Drop => "drop",
        };
        let (kind, by) = match undone {
            Undone::After(_) | Undone::Lost(_) => ("undo after", ""),
            Undone::Commands { by, .. } => {
                ("undo commands", by.as_ref().map_or("", UserName::as_str))
            }
        };
        let flags = format!("{only_deleted} {}", itertools::join(&undo.included, ","));
        let mut names: Vec<_> = keys.subtrees.iter().map(|key| format!("key {key}")).collect();
        names.extend(keys.patterns.iter().map(|pattern| format!("match {pattern}")));
        names.extend(keys.skipped.iter().map(|pattern| format!("skip {pattern}")));
        let fields = [kind, &first, &last, by, &if_index, ttl, &flags];
        RequestHash::of(fields.into_iter().chain(names.iter().map(String::as_str)))
    }
}

impl Basis {
    /// Fails if a plan is not the one that the user has seen.
    pub fn check(self, plan: PlanId) -> Result<(), PastError> {
        match self {
            Self::Exactly(seen) if seen != plan => Err(PastError::Outdated),
            Self::Exactly(_) | Self::Within(_) | Self::Fresh => Ok(()),
        }
    }
}

impl Undone {
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost(_))
    }

    /// Returns the point in time at which it begins, and that at which it ends, if there is one.
    pub fn points(&self) -> [Option<PointInTime>; 2] {
        match self {
            Self::After(at) => [Some(*at), None],
            Self::Commands { from, to, .. } => [Some(*from), *to],
            Self::Lost(_) => [None, None],
        }
    }
}

impl KeySelection {
    /// The maximum number of keys and patterns. Each event is compared with all of them.
    pub const MAX: usize = 1000;

    /// Returns whether a key is selected.
    pub(in crate::past) fn contains(&self, key: &KeyPath) -> bool {
        !is_reserved(key)
            && !self.skips(key)
            && (self.subtrees.iter().any(|subtree| subtree.covers(key))
                || self.patterns.iter().any(|pattern| pattern.matches(key)))
    }

    fn skips(&self, key: &KeyPath) -> bool {
        self.skipped.iter().filter(|pattern| pattern.root().covers(key)).any(|pattern| {
            let upwards = std::iter::successors(Some(key.clone()), KeyPath::parent);
            upwards
                .take_while(|it| !it.is_top())
                .any(|it| (it == *key || !it.is_root()) && pattern.matches(&it))
        })
    }

    /// Returns the keys at or below which all selected ones are. None is below another.
    pub fn roots(&self) -> Vec<KeyPath> {
        let mut roots: Vec<KeyPath> = Vec::new();
        for key in self.subtrees.iter().chain(self.patterns.iter().map(KeyPattern::root)) {
            if !roots.iter().any(|root| root.covers(key)) {
                roots.retain(|root| !key.covers(root));
                roots.push(key.clone());
            }
        }
        roots
    }

    /// Returns the deepest key at or below which all selected ones are.
    pub fn scope(&self) -> KeyPath {
        let roots = self.roots();
        let mut above = std::iter::successors(roots.first().cloned(), KeyPath::parent);
        above.find(|it| roots.iter().all(|root| it.covers(root))).unwrap_or_else(KeyPath::top)
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::LogTime;

    use super::*;

    /// The hash is part of the format: all versions must compute the same one.
    #[test]
    fn hash_covers_the_parameters_of_the_request() {
        let key = KeyPath::clean("/p").unwrap();
        let query = |at, if_index: Option<u64>, ttl| {
            UndoQuery { if_index: if_index.map(Index), ttl, ..UndoQuery::of(key.clone(), at) }
                .hash()
        };
        let index = PointInTime::Index(Index(4));
        let mut with_leases = UndoQuery::of(key.clone(), index);
        with_leases.undo.included.insert(Hazard::Lease);
        let mut skipping = UndoQuery::of(key.clone(), index);
        skipping.keys.skipped.push("/p/a".parse().unwrap());
        let hashes = [
            query(index, None, TtlPolicy::Rest),
            query(PointInTime::Index(Index(5)), None, TtlPolicy::Rest),
            query(PointInTime::Time(LogTime(4)), None, TtlPolicy::Rest),
            query(PointInTime::Ago(4), None, TtlPolicy::Rest),
            query(index, Some(4), TtlPolicy::Rest),
            query(index, None, TtlPolicy::Keep),
            query(index, None, TtlPolicy::Drop),
            with_leases.hash(),
            skipping.hash(),
        ];
        for (at, hash) in hashes.iter().enumerate() {
            assert_eq!(hashes.iter().filter(|other| *other == hash).count(), 1, "{at}");
        }
        let fields = ["undo after", "index 4", "", "", "", "rest", "false ", "key /p"];
        assert_eq!(hashes[0], RequestHash::of(fields));
    }
}
