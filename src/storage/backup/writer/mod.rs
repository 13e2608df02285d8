//! The writer of a series: adds the new commands of a machine as parts.
//!
//! It has a token, which it checks before and after each part. So it notices a destination that was emptied or
//! swapped, and two processes on copies of one directory cannot mix their histories.

mod begin;
mod resume;
mod rounds;
mod tail;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{Index, LogError, RaftIndex, Retain};

use super::BackupError;
use super::layout::Series;
use super::series::{Existing, StoredSeries};
use super::shared::{Checked, Ownership, WriterAction};
use super::source::bytes_of;
use super::store::BackupUrl;
use super::task::{BackupStatus, BackupTask, Place};
use crate::erasure_pass::LogFiles;

use begin::room_for;
use resume::{Ending, Found};
use tail::Tail;

/// A point between two entries.
#[derive(Clone, Copy, Debug, Default)]
struct Boundary {
    /// The last command before it.
    last: Index,
    /// The entry after it.
    next: RaftIndex,
}

/// Continues a series. After an error it must not be used again.
pub(super) struct Writer {
    task: BackupTask,
    series: StoredSeries,
    token: String,
    /// The end of the series.
    end: Boundary,
    tail: Tail,
    /// The newest erasure that this writer has copied.
    last_erasure: Option<Index>,
}

impl Writer {
    /// Continues the machine's newest series at a destination if that has its history, or else begins one. A sole
    /// member that has started without the commands of that series changes nothing there.
    pub(super) fn open(
        task: &BackupTask,
        url: &BackupUrl,
        action: WriterAction,
    ) -> Result<Self, BackupError> {
        if task.source.log.state().missing.is_some() {
            return Err(BackupError::Missing);
        }
        let place = task.place(url, &task.drafts)?;
        let newest = place.own()?.pop().unwrap_or(Series::first_of(task.source.node));
        let series = place.open(newest)?;
        let found = resume::examine(task, &series)?;
        task.note_comparison(url, matches!(found, Found::Ended(Ending::OtherHistory)))?;
        let why = match (found, action) {
            (Found::Nothing, _) => {
                forget_series(task);
                return Self::begin(task, newest, series, action);
            }
            (Found::Ended(why), _) => {
                forget_series(task);
                let is_rollback = matches!(why, Ending::OtherHistory | Ending::DoubtfulHistory);
                doubt_erasures(&place, newest, is_rollback)?;
                why
            }
            (Found::Prefix(_), WriterAction::NewSeries) => Ending::Damaged,
            (Found::Prefix(_), WriterAction::SkipAhead) => Ending::NoRoom,
            (Found::Prefix(prefix), WriterAction::Continue | WriterAction::Resume) => {
                return Self::resume(task, newest, series, &prefix);
            }
        };

        let name = newest.next(task.source.before().next());
        let next = place.open(name)?;
        let writer = Self::begin(task, name, next.clone(), action).inspect_err(|_| {
            if action == WriterAction::SkipAhead {
                // The previous series goes on once there is room.
                let _removed = next.remove_all();
            }
        })?;
        tracing::warn!(
            "cannot continue the backup in {}: {why}; keeping it, and starting another one in {}",
            series.location,
            writer.series.location
        );
        Ok(writer)
    }

    /// Returns the writer of a series that has the machine's history up to its `end`, and lets the upkeep know.
    fn new(
        task: &BackupTask,
        ownership: Ownership,
        series: StoredSeries,
        end: Boundary,
        tail: Tail,
    ) -> Self {
        let token = ownership.token.clone();
        let mut facts = task.shared.facts();
        if facts.ownership.as_ref() != Some(&ownership) {
            // It was meant for the previous series.
            facts.action = WriterAction::Continue;
        }
        facts.ownership = Some(ownership);
        facts.copied = end.last;
        Self { task: task.clone(), series, token, end, tail, last_erasure: None }
    }

    /// Backs up all entries that are committed at the start of the call, or as many as the time
    /// allows. Later ones are left for the next call, which lets this one end under constant
    /// writes.
    pub(super) fn catch_up(
        &mut self,
        is_over: impl Fn() -> bool,
    ) -> Result<BackupStatus, BackupError> {
        let source = &self.task.source;
        if source.erasures().files == LogFiles::Mixed {
            return Err(BackupError::Erasing);
        }
        self.series.check_owner(&self.token)?;
        let has_more = source.log.last_command() > self.end.last;
        let end = if has_more { source.end_of_commands(self.end.next)? } else { self.end.next };
        while self.end.next < end {
            self.add_part(end)?;
            if is_over() {
                break;
            }
        }
        let folder = self.series.folder.clone();
        let needs_cleaning = self.needs_cleaning()?;
        Ok(BackupStatus {
            folder,
            index: self.end.last,
            is_all: self.end.next >= end,
            needs_cleaning,
        })
    }

    /// Returns whether a backup on demand has an erasure whose values it may still have. An earlier run may have copied
    /// that one, and then failed to clean.
    fn needs_cleaning(&self) -> Result<bool, BackupError> {
        // A continuous backup has its upkeep for that.
        if self.task.continuous.is_some() {
            return Ok(false);
        }
        let done = Some(self.task.source.erasures().done).filter(|done| *done <= self.end.last);
        Ok(self.last_erasure.max(done).unwrap_or_default() > self.series.erased()?)
    }

    /// Stores the next entries before `end`: alone, or joined with the short parts before them.
    fn add_part(&mut self, end: RaftIndex) -> Result<(), BackupError> {
        let source = &self.task.source;
        let drafts = &self.series.drafts;
        let is_long = |_, bytes| bytes >= self.task.sizes.max_entries;
        let mut new = source.write_part(drafts, self.end.next..end, self.end.last, is_long)?;
        let end = Boundary { last: new.part.file.last(), next: new.part.file.entries().end };

        let joined = self.tail.take_if_due(&self.series, &new)?;
        if let Some(first) = joined.first() {
            drop(new);
            let Boundary { last, next } = first.start;
            new = match source.write_part(drafts, next..end.next, last, |_, _| false) {
                // The pieces stay as they are.
                Err(BackupError::Log(LogError::NoLongerKept { .. })) => {
                    return self.add_part(end.next);
                }
                written => written?,
            };
        }

        let bytes = new.part.file.bytes();
        self.leave_room_for_base(bytes)?;
        self.series.store_part(&new.part, Existing::Refuse)?;
        if let Err(error) = self.series.check_owner(&self.token) {
            if matches!(error, BackupError::Replaced(_)) {
                // The new writer may not have seen this part.
                self.series.remove(&new.part.name)?;
            }
            return Err(error);
        }
        self.end = end;
        self.last_erasure = new.last_erasure.or(self.last_erasure);
        self.tail.add(&new, !joined.is_empty());
        {
            let mut facts = self.task.shared.facts();
            facts.copied = end.last;
            facts.new_bytes += bytes;
        }
        self.discard(joined.iter().map(|piece| piece.name.as_str()));
        Ok(())
    }

    /// Fails if a part would take the room for the next base, without which retention could delete nothing.
    fn leave_room_for_base(&self, part_bytes: u64) -> Result<(), BackupError> {
        if self.task.continuous.as_ref().is_none_or(|it| it.retain == Retain::Forever) {
            return Ok(());
        }
        let Some(free) = self.series.destination.free_bytes() else { return Ok(()) };
        let Some(next) = self.task.source.usable_checkpoints()?.pop() else { return Ok(()) };
        let base_bytes = bytes_of(&next);
        // Waiting helps if there is a later checkpoint to make room for, or still room for one.
        let helps = next.index > self.task.shared.facts().newest_base || free >= base_bytes;
        if helps && free < room_for(base_bytes) + part_bytes {
            return Err(BackupError::Full("the next checkpoint needs the rest".to_owned()));
        }
        Ok(())
    }

    /// Deletes parts that a longer one replaces. A refusal only costs space, so the backup goes on.
    fn discard<'n>(&self, mut names: impl Iterator<Item = &'n str>) {
        let removed = names.try_for_each(|name| self.series.remove(name));
        // The upkeep of a continuous backup tries again, and reports it.
        if let (Err(error), None) = (removed, &self.task.continuous) {
            tracing::warn!("cannot delete a replaced file of the backup: {}", ErrorChain(&error));
        }
    }
}

/// Lets the series of a machine be cleaned again, since the numbers of their erasures may be of another history.
/// After a certain rollback, so may those of all machines.
fn doubt_erasures(place: &Place, own: Series, is_rollback: bool) -> Result<(), BackupError> {
    for name in place.all()? {
        let doubt = || place.open(name)?.limit_erased(Index(0));
        if name.node == own.node {
            doubt()?;
        } else if is_rollback && let Err(error) = doubt() {
            tracing::warn!("cannot mark the backup {name} as not clean: {}", ErrorChain(&error));
        }
    }
    Ok(())
}

/// Notes that no series is known to have the history of the machine.
fn forget_series(task: &BackupTask) {
    let mut facts = task.shared.facts();
    let had_one = facts.ownership.take().is_some() && facts.copied > Index(0);
    if had_one {
        let unusable = Some("it has to be written again".to_owned());
        facts.checked = Checked { unusable, ..Checked::default() };
    }
    facts.copied = Index(0);
}
