//! What a mirror has learnt of the etcd that it follows (format 10).
//!
//! ```text
//! {"mirror":{"source":{"urls":"https://10.0.0.1:2379","isProtected":true}}}
//! {"mirror":{"openGap":{"id":7,"cause":"first","after":1,"since":"1970-01-01T00:00:00.000000000Z"}}}
//! {"mirror":{"listed":{"gap":7,"revision":90,"changes":[{"put":{"key":"/a","value":"b","created":7,"modified":9,"version":3}}]}}}
//! {"mirror":{"closeGap":{"id":7,"revision":90}}}
//! {"mirror":{"revision":{"revision":91,"changes":[{"delete":"/a"}]}}}
//! ```
//!
//! A step names what it follows: the revision before it, or its gap. So one that is repeated, or comes from an
//! earlier leader, is refused.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::Ttl;
use super::command_size::Measure;
use super::key_path::KeyPath;
use super::numbers::{ClusterId, Index, LeaseId, LogTime, Revision};
use super::value::Value;

/// The content of [`Command::Mirror`](super::Command::Mirror).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum MirrorStep {
    /// Makes a cluster that has never had keys a mirror, or updates what a mirror knows of its source.
    Source(MirrorSource),
    /// Repeats the next revision of the source.
    Revision {
        /// The revision.
        revision: Revision,
        /// All its changes, in order. A key may occur twice.
        changes: Vec<MirroredChange>,
        /// The index of the last [`Stage`](super::Stage) with its deletions, if they are too many for one command.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        staged: Option<Index>,
    },
    /// Begins a gap. If the keys are being listed already, that gap continues under the new id.
    OpenGap {
        /// A random number, which the other steps of the gap name.
        id: u64,
        /// Why there is a gap.
        cause: GapCause,
        /// The current revision.
        after: Revision,
        /// The last time at which the mirror is known to have had all changes.
        since: LogTime,
    },
    /// Within a gap, gives keys the state that they have in the source, whatever they had before.
    Listed {
        /// The id of the gap.
        gap: u64,
        /// The revision at which the source was read.
        revision: Revision,
        /// The differences.
        changes: Vec<MirroredChange>,
    },
    /// Ends a gap.
    CloseGap {
        /// Its id.
        id: u64,
        /// The revision at which all keys equal those of the source. A gap that is only late ignores it.
        revision: Revision,
    },
    /// Notes that the mirror had all changes at a time. Without it, a quiet source would look like a lost one.
    Current(LogTime),
    /// Records the lifetimes with which leases were granted.
    Lifetimes(Vec<(LeaseId, Ttl)>),
    /// Notes that all keys were compared with the source, and are equal.
    Verified {
        /// The revision of the comparison.
        revision: Revision,
        /// The number of keys.
        keys: u64,
    },
    /// Ends the recording for good, because the source has another history. It has the evidence, for people.
    Diverged(Arc<str>),
}

/// The etcd that a mirror follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MirrorSource {
    /// The URLs of its members, with commas between them.
    pub urls: Arc<str>,
    /// Its cluster id; absent before the first connection. It never changes afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
    /// Whether it has ever been read with credentials. The mirror then requires them too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_protected: bool,
}

/// A change in the source of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum MirroredChange {
    /// Sets a key.
    Put {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Value,
        /// The lease; absent for none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lease: Option<LeaseId>,
        /// The revision that has created the key.
        created: Revision,
        /// The revision that has set it to this value.
        modified: Revision,
        /// How many times it was set since its creation, including that.
        version: u64,
    },
    /// Deletes a key.
    Delete(KeyPath),
    /// Makes the next staged deletions, so many.
    Staged(usize),
}

/// Why a mirror has a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum GapCause {
    /// It had not begun: the gap ends with its first copy.
    First,
    /// The source had compacted the next revision.
    Compacted,
    /// It was so far behind that catching up would have stalled the source.
    Backlog,
    /// The source has left out a revision.
    Skipped,
    /// A revision had a key that this store cannot hold, or was too large.
    Unsupported,
    /// The changes have arrived late. None is missing, but their times are unknown.
    Late,
}

impl GapCause {
    const NAMES: [(Self, &str); 6] = [
        (Self::First, "first"),
        (Self::Compacted, "compacted"),
        (Self::Backlog, "backlog"),
        (Self::Skipped, "skipped"),
        (Self::Unsupported, "unsupported"),
        (Self::Late, "late"),
    ];
}

impl fmt::Display for GapCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAMES[*self as usize].1)
    }
}

impl FromStr for GapCause {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::NAMES.into_iter().find(|(_, name)| *name == text);
        found.map(|(cause, _)| cause).ok_or("not the cause of a gap")
    }
}

impl MirrorStep {
    /// Returns its changes of keys.
    pub fn changes(&self) -> &[MirroredChange] {
        match self {
            Self::Revision { changes, .. } | Self::Listed { changes, .. } => changes,
            _ => &[],
        }
    }

    /// Returns the number of keys that it changes, with the staged ones.
    pub(super) fn change_count(&self) -> usize {
        let count = |change: &MirroredChange| match change {
            MirroredChange::Staged(count) => *count,
            MirroredChange::Put { .. } | MirroredChange::Delete(_) => 1,
        };
        self.changes().iter().map(count).fold(0, usize::saturating_add).max(1)
    }

    /// Returns its keys with their values, for modification.
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = (&KeyPath, &mut Value)> {
        let changes = match self {
            Self::Revision { changes, .. } | Self::Listed { changes, .. } => &mut changes[..],
            _ => &mut [],
        };
        changes.iter_mut().filter_map(|change| match change {
            MirroredChange::Put { key, value, .. } => Some((&*key, value)),
            MirroredChange::Delete(_) | MirroredChange::Staged(_) => None,
        })
    }

    /// Sums up the sizes of all its texts, keys and values, and a constant for each.
    pub(super) fn sum(&self, size: Measure) -> usize {
        let own = match self {
            Self::Source(MirrorSource { urls: text, .. }) | Self::Diverged(text) => size.text(text),
            Self::Lifetimes(leases) => 48 * leases.len(),
            _ => self.changes().iter().map(|change| change.sum(size)).sum(),
        };
        128 + own
    }
}

impl MirroredChange {
    /// Returns the key that it names.
    pub fn key(&self) -> Option<&KeyPath> {
        match self {
            Self::Put { key, .. } | Self::Delete(key) => Some(key),
            Self::Staged(_) => None,
        }
    }

    /// Returns its approximate encoded size, in bytes.
    pub fn written_size(&self) -> usize {
        self.sum(Measure::Written)
    }

    fn sum(&self, size: Measure) -> usize {
        match self {
            Self::Put { key, value, .. } => 160 + size.key(key) + size.value(value),
            Self::Delete(key) => 32 + size.key(key),
            Self::Staged(_) => 32,
        }
    }
}
