//! Revisions: the numbers with which clients of etcd v3 refer to states and changes.
//!
//! ```text
//! #3 set /a=1                   revision 2
//! #4 txn: put /b=2, put /c=3    revision 3, for both keys
//! #5 set /_etcd/…               revision 3: these clients do not see the keys of the system
//!    /a expires                 revision 4
//! ```
//!
//! When a cluster continues a restored history, its revisions leave a gap: the lost cluster may have had further
//! ones, which its clients still know. A skip directly before the new identity names the gap. A mirror keeps the
//! revisions of its source.
//!
//! A cluster that replaces an etcd takes its revisions over. Up to its last compaction they have gaps,
//! and a large revision has several commands.
//!
//! They begin at 1 and are counted from log format 7 on. Keys that are older have the revision 1.

use etcd_log::{Index, LogFormat, Revision, Value};
use serde::{Deserialize, Serialize};

use crate::model::cluster_value::ClusterValue;
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::revisions::EventRevisions;
use crate::model::skipped::Skipped;
use crate::model::system_keys::{CLUSTER_KEY, is_reserved};

/// The first log format with revisions.
const FIRST_FORMAT: LogFormat = LogFormat(7);

/// The gap in the revisions at a new identity, unless a skip names another one.
const RESTORE_GAP: u64 = 1_000_000_000;

/// Counts the revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevisionCounter {
    current: Revision,
    /// The command that made the current revision; 0 if an expiry did.
    command: Index,
    /// The first revision of this cluster, if it continues the history of another; 0 if not.
    #[serde(default, skip_serializing_if = "is_none")]
    restored: Revision,
    /// Whether the log format has revisions. It follows from a key of the system.
    #[serde(skip)]
    pub(crate) is_active: bool,
}

impl Default for RevisionCounter {
    fn default() -> Self {
        Self {
            current: Revision::FIRST,
            command: Index(0),
            restored: Revision(0),
            is_active: false,
        }
    }
}

impl RevisionCounter {
    /// Returns the counter after a commit. Which command has made the revision matters only within that command.
    pub(crate) fn between_commits(current: Revision, restored: Option<Revision>) -> Self {
        Self { current, restored: restored.unwrap_or(Revision(0)), ..Self::default() }
    }

    /// Returns the current revision.
    pub(crate) fn current(&self) -> Revision {
        self.current
    }

    /// Returns the first revision of this cluster, if it continues the history of another.
    pub(crate) fn restored(&self) -> Option<Revision> {
        Some(self.restored).filter(|revision| !is_none(revision))
    }

    /// Returns whether nothing has been counted.
    pub(crate) fn is_first(&self) -> bool {
        self.current == Revision::FIRST
    }

    /// Gives the changes of a command the revision that they had in another store.
    pub(crate) fn take_over(&mut self, revision: Revision, command: Index) {
        (self.current, self.command) = (revision, command);
    }

    /// Counts an event, which may leave a [gap](gap_at). All changes of a command have the same revision.
    pub(crate) fn count(&mut self, event: &TreeEvent, gap: Option<u64>) {
        if event.key.as_bytes() == CLUSTER_KEY.as_bytes()
            && let TreeChange::Set { value, .. } = &event.change
        {
            self.is_active = ClusterValue::parse(&value.encoded()).is_some_and(has_revisions);
            if self.is_active
                && let Some(gap) = gap
            {
                self.current.0 += gap;
                (self.restored, self.command) = (self.current, Index(0));
            }
        }
        let is_expiry = matches!(event.change, TreeChange::Expire { .. });
        if is_expiry {
            // With a lease, its keys are deleted next. They have one revision.
            self.command = Index(0);
        }
        if !self.is_active || !is_counted(event) {
            return;
        }
        let command = if is_expiry { Index(0) } else { event.index };
        if is_expiry || command != self.command {
            (self.current, self.command) = (self.current.next(), command);
        }
    }

    /// Returns to the revision before an event. All events since then must be undone already.
    pub(crate) fn undo(&mut self, event: &TreeEvent, revisions: EventRevisions, gap: Option<u64>) {
        if matches!(event.change, TreeChange::Refresh { .. }) {
            return;
        }
        let Revision(revision) = revisions.revision;
        let undone = match gap {
            Some(gap) if revision > gap => gap,
            Some(_) | None => u64::from(is_counted(event) && revision > Revision::FIRST.0),
        };
        (self.current, self.command) = (Revision(revision - undone), Index(0));
    }
}

/// Returns the gap in the revisions at an event that [continues another cluster](continues_another).
pub(crate) fn gap_at(event: &TreeEvent, skipped: Skipped) -> u64 {
    let follows_skip = skipped.index.0.checked_add(1) == Some(event.index.0);
    if follows_skip { skipped.lengths.revisions.get() } else { RESTORE_GAP }
}

/// Returns whether a cluster's log format has revisions.
pub(crate) fn has_revisions(cluster: ClusterValue) -> bool {
    cluster.format >= FIRST_FORMAT
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_none(revision: &Revision) -> bool {
    *revision == Revision(0)
}

/// Returns whether an event gives the cluster a new identity: it was restored or recovered.
pub(crate) fn continues_another(event: &TreeEvent) -> bool {
    let identity = |value: &Value| ClusterValue::parse(&value.encoded()).map(|value| value.cluster);
    if let TreeChange::Set { value, prev: Some(prev), .. } = &event.change
        && event.key.as_bytes() == CLUSTER_KEY.as_bytes()
    {
        return identity(value) != identity(prev);
    }
    false
}

/// Returns whether clients of etcd v3 see an event.
fn is_counted(event: &TreeEvent) -> bool {
    !matches!(event.change, TreeChange::DeleteDir | TreeChange::Refresh { .. })
        && !is_reserved(&event.key)
}
