//! Watches of a range of keys, as clients of etcd v3 see them: the changes in order, each with its
//! revisions, and all changes of a revision together.

use std::future::{Future, ready};
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{EventNumber, KeyPath, KeyRange, Revision};
use etcd_projections::{Change, Event, EventRevisions, is_reserved};
use tokio::time::{Instant, timeout_at};

use super::cursor::{Cursor, WatchError};
use super::deadline::Deadline;
use super::error::PastError;
use super::handle::{Past, Present};
use super::old_events::{WaitingBytes, WithRevisions};
use super::watch::{Start, Watch};
use crate::node::Permit;
use crate::state::filter::Filter;

/// The number of changes after which no further revision is added to those that are returned together.
const MANY_CHANGES: usize = 1000;

/// How long to look for further changes to return together.
const GATHERING: Duration = Duration::from_secs(1);

/// How long to look for the first revision before looking again.
const LIMIT: Duration = Duration::from_mins(1);

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeChange {
    /// The event.
    pub event: Arc<Event>,
    /// The revisions around it.
    pub revisions: EventRevisions,
}

/// A watch of a range.
#[derive(Debug)]
pub struct RangeWatch {
    past: Past,
    range: KeyRange,
    /// A directory that contains the range.
    directory: KeyPath,
    permit: Permit,
    /// The first revision of interest.
    first: Revision,
    /// `None` until the event of the first revision is found.
    watch: Option<Watch>,
    /// The changes to return next.
    gathered: Vec<RangeChange>,
    /// Their size, which counts until the changes after them are wanted.
    size: WaitingBytes,
    /// The change after those.
    next: Option<RangeChange>,
    /// The revision up to which there are no further changes.
    reached: Revision,
    /// The last revision that was returned.
    last: Revision,
}

impl Past {
    /// Watches a range from a revision on, or from the next change. Also returns the current revision.
    pub(crate) fn watch_range(
        &self,
        range: KeyRange,
        directory: KeyPath,
        first: Option<Revision>,
        permit: Permit,
    ) -> (RangeWatch, Revision) {
        let (revision, last) = {
            let now = self.published.now();
            (now.state.tree().revision(), now.state.position().event)
        };
        let first = first.unwrap_or(revision.next());
        let past = self.clone();
        let (gathered, size, next) = (Vec::new(), self.limits.count(0), None);
        let mut watch = RangeWatch {
            past,
            range,
            directory,
            permit,
            first,
            watch: None,
            gathered,
            size,
            next,
            reached: Revision(0),
            last: Revision(0),
        };
        if first > revision {
            watch.begin_after(last);
        }
        (watch, revision)
    }
}

impl RangeWatch {
    /// Returns the first revision of interest.
    pub fn first(&self) -> Revision {
        self.first
    }

    /// Returns the revision up to which the last call of [`Self::next`] that found nothing has looked.
    pub fn reached(&self) -> Revision {
        self.reached
    }

    /// Returns whether further changes of the last returned revision follow, because they are too large
    /// together.
    pub fn continues_revision(&self) -> bool {
        self.next.as_ref().is_some_and(|next| {
            let revision = next.revisions.revision;
            self.last == revision && revision != EventRevisions::default().revision
        })
    }

    /// Waits for changes, and returns them with all others of their revisions. If `end` completes
    /// first, returns `None` once there are none up to then. Cancelling this call loses no change.
    ///
    /// # Errors
    ///
    /// As [`Watch::next`].
    ///
    /// # Panics
    ///
    /// Never.
    pub async fn next(
        &mut self,
        end: impl Future<Output = ()>,
    ) -> Result<Option<Vec<RangeChange>>, WatchError> {
        if self.watch.is_none() {
            let last = last_before(&self.past, self.first).await?;
            self.begin_after(last);
        }
        let watch = self.watch.as_mut().expect("it has begun");
        if self.gathered.is_empty() {
            self.size = self.past.limits.count(0);
        }
        let many_bytes = self.past.limits.most_bytes();
        if self.next.is_none() && self.gathered.is_empty() {
            let (past, mut revision) = (&self.past, Revision(0));
            let end = async {
                end.await;
                revision = past.published.now().state.tree().revision();
            };
            let Some(found) = watch.next_within(end).await? else {
                self.reached = revision;
                return Ok(None);
            };
            self.next = Some(found.into());
        }
        let until = Instant::now() + GATHERING;
        loop {
            let found = match self.next.take() {
                Some(found) => found,
                None => match timeout_at(until, watch.next_within(ready(()))).await {
                    Ok(found) => match found? {
                        Some(found) => found.into(),
                        None => break,
                    },
                    // Matching events may be rare, or wait for a gap to be filled.
                    Err(_)
                        if self.gathered.last().is_some_and(|last| watch.is_past(&last.event)) =>
                    {
                        break;
                    }
                    Err(_) => match watch.next_within(ready(())).await? {
                        Some(found) => found.into(),
                        None => break,
                    },
                },
            };
            if found.revisions.revision < self.first {
                continue;
            }
            let (bytes, count) = (self.size.bytes(), self.gathered.len());
            let is_many = count >= MANY_CHANGES || bytes >= many_bytes;
            let ends_revision = self.gathered.last().is_some_and(|last| is_after(&found, last));
            if (is_many && ends_revision) || bytes >= self.past.limits.revision_bytes() {
                self.next = Some(found);
                break;
            }
            self.size.add(found.event.size());
            self.gathered.push(found);
        }
        self.last = self.gathered.last().map_or(self.last, |last| last.revisions.revision);
        Ok(Some(std::mem::take(&mut self.gathered)))
    }

    fn begin_after(&mut self, last: EventNumber) {
        let filter = Filter::below(self.directory.clone());
        let watch = self.past.watch(filter, Start::After(last), self.permit.clone());
        self.watch = Some(watch.of_range(self.range.clone()));
    }
}

/// Returns the last event before a revision.
async fn last_before(past: &Past, first: Revision) -> Result<EventNumber, WatchError> {
    let before = Revision(first.0.saturating_sub(1));
    if let Some(next) = past.published.now().state.ring().first_after(before) {
        return Ok(EventNumber(next.0 - 1));
    }
    loop {
        let deadline = Deadline::after(LIMIT);
        let find = || async move {
            let Present { events, view } = past.present(deadline).await?;
            let looking = past.clone();
            let find = move || looking.position_before_revision(&events, first, &view);
            deadline.within(find).await
        };
        match past.once_stored(deadline, find).await {
            Ok(found) => return Ok(found.event),
            Err(PastError::Gone { oldest, .. }) => {
                return Err(WatchError::Gone { cursor: Cursor::Index(oldest), oldest });
            }
            Err(PastError::NoStore) => return Err(WatchError::NoStore),
            Err(_) if past.shutdown.has_begun() => return Err(WatchError::Shutdown),
            // It takes long to fill a large gap.
            Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
        }
    }
}

impl From<WithRevisions> for RangeChange {
    fn from((event, revisions): WithRevisions) -> Self {
        Self { event, revisions: revisions.map(|revisions| *revisions).unwrap_or_default() }
    }
}

/// Returns whether a change is not part of the revision of the one before it.
fn is_after(next: &RangeChange, last: &RangeChange) -> bool {
    // All changes from before log format 7 have the revision 1.
    last.revisions.revision != next.revisions.revision
        || next.revisions.revision == EventRevisions::default().revision
}

/// Returns whether clients of etcd v3 see an event as a change of a key in a range.
pub(super) fn wants(range: &KeyRange, event: &Event) -> bool {
    matches!(event.change, Change::Set { .. } | Change::Delete { .. } | Change::Expire { .. })
        && range.holds(&event.key)
        && !is_reserved(&event.key)
}
