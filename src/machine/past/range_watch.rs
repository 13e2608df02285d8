//! Watches of a range of keys, as clients of etcd v3 see them: the changes in order, and all changes of
//! a commit together, since they have one revision.
//!
//! ```text
//! ring, which ends with a commit ──────┬─▶ changes that were read ─▶ those of complete commits
//! event store, read in parts that may  │
//! end within one ──────────────────────┘
//! ```

use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use etcd_base::memory::Reservation;
use etcd_base::util::blocking::blocking;
use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::publishing::watch_hub::Listener;
use etcd_cluster::reads_and_writes::Permit;
use etcd_log::{EventNumber, KeyPath, KeyRange, Revision};
use etcd_projections::{EventRevisions, Gap, KeyChange, KeyTree, Skipped};
use etcd_storage::events::Interest;

use super::deadline::Deadline;
use super::error::PastError;
use super::first_index::FirstIndex;
use super::handle::Past;
use super::mirror_gaps::gap_from_revision;
use super::old_events::{EventSource, OldEvents, Wanted};
use super::revision::end_of;
use super::room::Room;
use super::watch_error::{WatchError, check_after_skipped};

/// The number of changes after which no further commit is added to those that are returned together.
const MANY_CHANGES: usize = 1000;

/// How long to look for the first revision before looking again.
const TIMEOUT: Duration = Duration::from_mins(1);

/// A watch of a range.
#[derive(Debug)]
pub struct RangeWatch {
    past: Past,
    range: KeyRange,
    /// A directory that contains the range.
    directory: KeyPath,
    permit: Permit,
    listener: Listener,
    /// The first revision of interest.
    first: Revision,
    /// The next event to read; `None` until that of the first revision is found.
    cursor: Option<EventNumber>,
    /// Where the watch reads while it is behind the ring.
    old_events: Option<Box<OldEvents>>,
    /// The changes that were read, and not returned yet.
    read: Vec<KeyChange>,
    /// Whether the commit of the last of them has further ones; `None` if that is not known yet.
    has_more: Option<bool>,
    /// Their size, and that of the returned ones until they are released; except for what is in the room.
    size: Reservation,
    room: Room,
    /// The revision up to which there are no further changes.
    reached: Revision,
    /// Whether the last commit that was returned continues.
    continues: bool,
    /// Whether the last look has read the ring to its end.
    is_at_end: bool,
    needs_previous: bool,
    /// The gap of a mirror at which it ends.
    gap: Option<Box<Gap>>,
}

/// What a watch has found without waiting.
#[derive(Debug)]
pub enum RangeLookup {
    /// Changes, with all others of their revisions.
    Changes(Vec<KeyChange>),
    /// There are no further changes up to [`RangeWatch::reached`].
    Nothing,
    /// The next ones are older than the ring: [`RangeWatch::read_store`] has to come first.
    Behind,
}

impl Past {
    /// Watches a range from a revision on, or from the next change. Also returns the current revision.
    pub fn watch_range(
        &self,
        range: KeyRange,
        directory: KeyPath,
        first: Option<Revision>,
        permit: Permit,
    ) -> (RangeWatch, Revision) {
        let listener = self.published.listen_to_range(&range);
        let (revision, last) = {
            let now = self.published.now();
            (now.state.tree().revision(), now.state.position().event)
        };
        let first = first.unwrap_or(revision.next());
        let watch = RangeWatch {
            past: self.clone(),
            range,
            directory,
            permit,
            listener,
            first,
            cursor: (first > revision).then(|| last.next()),
            old_events: None,
            read: Vec::new(),
            has_more: Some(false),
            size: self.limits.count(0),
            room: Room::default(),
            reached: Revision(0),
            continues: false,
            is_at_end: false,
            needs_previous: true,
            gap: None,
        };
        (watch, revision)
    }
}

impl RangeWatch {
    /// Unless previous values are needed, those of old changes may be left empty, which is faster.
    #[must_use]
    pub fn with_previous_values(self, needs_previous: bool) -> Self {
        Self { needs_previous, ..self }
    }

    /// Returns the first revision of interest.
    pub fn first(&self) -> Revision {
        self.first
    }

    /// Returns the revision up to which there was [nothing](RangeLookup::Nothing) last time.
    pub fn reached(&self) -> Revision {
        self.reached
    }

    /// Returns whether further changes of the last returned revision follow, because they are too large
    /// together.
    pub fn continues_revision(&self) -> bool {
        self.continues
    }

    /// Waits for changes, and returns them with all others of their revisions. Cancelling this call loses
    /// no change.
    ///
    /// # Errors
    ///
    /// As [`Watch::next`](super::Watch::next).
    pub async fn next(&mut self) -> Result<Vec<KeyChange>, WatchError> {
        let mut shutdown = self.past.end_of_watches.clone();
        let next = async {
            loop {
                let found = poll_fn(|cx| match self.look(cx.waker()) {
                    Ok(RangeLookup::Nothing) => Poll::Pending,
                    found => Poll::Ready(found),
                });
                if let RangeLookup::Changes(changes) = found.await? {
                    return Ok(changes);
                }
                // Boxed: few watches are behind, and otherwise the future of each would be larger.
                Box::pin(self.read_store()).await?;
            }
        };
        tokio::select! {
            biased;
            () = shutdown.begun() => Err(WatchError::Shutdown),
            next = next => next,
        }
    }

    /// Looks for changes. Once it [has returned all](Self::has_returned_all), the waker is woken when there
    /// may be more.
    ///
    /// # Errors
    ///
    /// If the client has lost its permission to read them.
    pub fn look(&mut self, waker: &Waker) -> Result<RangeLookup, WatchError> {
        self.release_returned();
        self.is_at_end = false;
        loop {
            if let Some(changes) = self.take() {
                if std::mem::take(&mut self.room.is_ahead) {
                    self.room.shrink_to(size_of_all(&changes) + size_of_all(&self.read));
                }
                self.permit.check(&self.past.published)?;
                return Ok(RangeLookup::Changes(changes));
            }
            self.listener.wake_at_next(waker);
            let revision = self.read_ring();
            self.check_before_gap()?;
            let Some(revision) = revision else { return Ok(RangeLookup::Behind) };
            if self.read.is_empty() {
                (self.reached, self.room) = (revision, Room::default());
                return Ok(RangeLookup::Nothing);
            }
        }
    }

    /// Returns whether the last [look](Self::look) has left nothing for the next one: neither changes, nor the
    /// end at a gap.
    pub fn has_returned_all(&self) -> bool {
        self.is_at_end && self.read.is_empty() && self.gap.is_none()
    }

    /// Notes that the returned changes take no memory any more. Asking for the next ones does so too.
    pub fn release_returned(&mut self) {
        let bytes = size_of_all(&self.read);
        if !self.room.is_ahead {
            self.room.shrink_to(bytes);
        }
        self.size.set(bytes.saturating_sub(self.room.bytes()));
    }

    /// Takes the changes of complete commits, until they are many, or a part of a commit that is too
    /// large. Returns `None` if there are none.
    fn take(&mut self) -> Option<Vec<KeyChange>> {
        let limits = &self.past.limits;
        let (mut complete, mut bytes) = (0, 0);
        let mut continues = false;
        for (at, change) in self.read.iter().enumerate() {
            bytes += change.event().size();
            let next = self.read.get(at + 1);
            let has_more = next.map_or(self.has_more, |next| Some(is_same_commit(change, next)));
            if has_more == Some(false) {
                complete = at + 1;
                if complete >= MANY_CHANGES || bytes >= limits.max_bytes() {
                    break;
                }
            } else if has_more == Some(true) && bytes >= limits.revision_bytes() {
                if complete == 0 {
                    (complete, continues) = (at + 1, true);
                }
                break;
            }
        }
        (complete > 0).then(|| {
            self.continues = continues;
            let rest = self.read.split_off(complete);
            std::mem::replace(&mut self.read, rest)
        })
    }

    /// Reads the ring to its end, or until the changes are many. Returns the revision at its end; `None`
    /// if it does not reach back far enough.
    fn read_ring(&mut self) -> Option<Revision> {
        // Ask the listener before reading the state, so that the state has all events before `next`.
        let next = self.listener.next_from(self.cursor?);
        if self.old_events.is_none() {
            // Also if that event has left the ring. The last one may be hours older.
            self.cursor = Some(next);
        }
        let now = self.past.published.now();
        self.find_gap(now.state.tree());
        let mut changes = now.state.ring().changes_since(next)?;
        let (max_bytes, revision_bytes) =
            (self.past.limits.max_bytes(), self.past.limits.revision_bytes());
        let (mut count, mut bytes) = (0, 0);
        let unread = changes.find(|change| {
            if !self.wants(change) {
                return false;
            }
            let is_enough = match self.read.last() {
                Some(last) if is_same_commit(last, change) => bytes >= revision_bytes,
                _ => count >= MANY_CHANGES || bytes >= max_bytes,
            };
            if !is_enough {
                (count, bytes) = (count + 1, bytes + change.event().size());
                self.add(change);
            }
            is_enough
        });
        let end = now.state.position().event.next();
        self.cursor = Some(unread.map_or(end, |change| change.event().number));
        self.has_more = Some(
            self.read.last().zip(unread).is_some_and(|(last, next)| is_same_commit(last, next)),
        );
        (self.is_at_end, self.old_events) = (unread.is_none(), None);
        Some(now.state.tree().revision())
    }

    /// Reads the next part from the event store, or finds the first event.
    ///
    /// # Errors
    ///
    /// If that is no longer kept, or cannot be read.
    pub async fn read_store(&mut self) -> Result<(), WatchError> {
        match self.read_part().await {
            Err(gone @ WatchError::Gone { .. }) => {
                let past = self.past.clone();
                let next = blocking(move || past.first_kept_revision()).await;
                Err(next.map_or(gone, |next| WatchError::Unreadable { next }))
            }
            read => read,
        }
    }

    async fn read_part(&mut self) -> Result<(), WatchError> {
        let Some(cursor) = self.cursor.map(Cursor::Number) else {
            self.find_gap(self.past.published.now().state.tree());
            self.check_before_gap()?;
            self.cursor = Some(last_before(&self.past, self.first).await?.next());
            return Ok(());
        };
        // The ring begins after skipped numbers, so each watch from before them gets here.
        check_after_skipped(cursor, Skipped::of(self.past.published.now().state.tree()))?;
        let old_events = self.old_events.get_or_insert_with(|| {
            let wanted = Wanted::Changes(Interest::Range {
                range: self.range.clone(),
                directory: self.directory.clone(),
                needs_previous: self.needs_previous,
            });
            let prefix = self.directory.clone();
            Box::new(OldEvents::new(EventSource::new(
                self.past.clone(),
                prefix,
                FirstIndex::Any,
                wanted,
            )))
        });
        let part = old_events.next(cursor).await?;
        self.find_gap(self.past.published.now().state.tree());
        for change in &part.changes {
            if self.wants(change) {
                self.add(change);
            }
        }
        self.cursor = Some(part.reached.event.next());
        let last = self.read.last().map(|last| (last.event().index, last.event().time));
        self.has_more = (last != Some((part.reached.index, part.reached.time))).then_some(false);
        drop(part);
        self.make_room().await;
        Ok(())
    }

    /// Gets room for the changes that were read. If there is none, it forgets them, and waits.
    async fn make_room(&mut self) {
        let bytes = size_of_all(&self.read);
        // Within a revision, no other watch of the client's stream could send what it holds.
        if self.past.limits.admits(bytes, &mut self.room) || self.continues {
            return self.release_returned();
        }
        // If their revision may go on, the watch has to read the next part too before it returns them.
        let bytes = if self.has_more == Some(false) { bytes } else { 2 * bytes };
        self.cursor = self.read.first().map(|first| first.event().number);
        (self.read, self.has_more, self.old_events) = (Vec::new(), Some(false), None);
        self.size.set(0);
        self.room = Room::wait_for(&self.past.limits.memory, bytes).await;
    }

    fn wants(&self, change: &KeyChange) -> bool {
        self.range.holds(&change.event().key)
            && !change.is_internal()
            && change.revision() >= self.first
            && self.gap.as_ref().is_none_or(|gap| change.revision() <= gap.start.revision)
    }

    /// Looks for a gap in keys that are no older than the changes that are read next.
    fn find_gap(&mut self, tree: &KeyTree) {
        self.gap = gap_from_revision(tree, self.first).map(Box::new);
    }

    /// Ends the watch once it has returned all changes before its gap.
    fn check_before_gap(&self) -> Result<(), WatchError> {
        let is_reached = |gap: &&Gap| {
            let has_read_all = self.cursor.is_some_and(|next| next > gap.start.position.event);
            self.read.is_empty() && (has_read_all || self.first > gap.start.revision)
        };
        let gap = self.gap.as_deref().filter(is_reached);
        gap.map_or(Ok(()), |gap| Err(WatchError::Gap(Box::new(*gap))))
    }

    fn add(&mut self, change: &KeyChange) {
        self.size.set(self.size.bytes() + change.event().size() as u64);
        self.read.push(change.clone());
    }
}

fn size_of_all(changes: &[KeyChange]) -> u64 {
    changes.iter().map(|change| change.event().size() as u64).sum()
}

/// Returns whether two changes must be returned together. All changes from before log format 7 have the
/// first revision, and are returned one by one.
fn is_same_commit(one: &KeyChange, next: &KeyChange) -> bool {
    one.revision() == next.revision() && one.revision() != EventRevisions::default().revision
}

/// Returns the last event before a revision.
async fn last_before(past: &Past, first: Revision) -> Result<EventNumber, WatchError> {
    let before = Revision(first.0.saturating_sub(1));
    if let Some(next) = past.published.now().state.ring().first_after(before) {
        return Ok(EventNumber(next.0 - 1));
    }
    loop {
        let found = past.look(Deadline::after(TIMEOUT), move |past, reader, view| {
            past.before_revision(&reader.events, first, end_of(&view))
        });
        match found.await {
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
