//! Reading the log of a series from the oldest part to the newest, one part at a time.
//!
//! Its machine may change it meanwhile. An erasure replaces parts in the opposite order, so after a redacted
//! part, all later ones are redacted too. Short parts may be joined, and are then read from the longer one.

use std::collections::VecDeque;
use std::sync::Arc;

use etcd_log::{CopiedFile, Entry, Index, RaftIndex};
use itertools::{Either, Itertools as _};

use super::BackupError;
use super::listing::{Base, Part, Run};
use super::part::LocalPart;
use super::series::StoredSeries;

/// The parts of a run after some state.
pub struct Parts {
    series: StoredSeries,
    unread: VecDeque<Part>,
    /// The last command that was read, and the next entry.
    last: Index,
    next: RaftIndex,
    previous: Option<CopiedFile>,
    read_bytes: u64,
    total_bytes: u64,
}

impl Parts {
    /// Begins after a state with the command `last`, which the entry `next` follows.
    pub fn after(series: &StoredSeries, run: &Run, last: Index, next: RaftIndex) -> Self {
        // Releases before 0.8.0 have let parts end with entries without commands.
        let unread = run.parts_after(Index(last.0.saturating_sub(1)));
        Self {
            series: series.clone(),
            unread: unread.iter().cloned().collect(),
            last,
            next,
            previous: None,
            read_bytes: 0,
            total_bytes: unread.iter().map(|part| part.file.bytes).sum(),
        }
    }

    /// Begins after a base, or else with the first entry of the log.
    pub fn after_start(series: &StoredSeries, run: &Run, start: Option<&Base>) -> Self {
        match start {
            Some(base) => Self::after(series, run, base.index, base.next),
            None => Self::after(series, run, Index(0), RaftIndex(0)),
        }
    }

    /// Fetches the next part. Returns it with the first of its entries that is new.
    pub fn next_part(&mut self) -> Result<Option<(LocalPart, RaftIndex)>, BackupError> {
        let mut unreadable = None;
        while let Some(part) = self.unread.pop_front() {
            (self.series.on_progress)("the log", self.read_bytes, self.total_bytes);
            self.read_bytes += part.file.bytes;
            let has_new_commands = part.last > self.last;
            if !has_new_commands && self.previous.is_some() {
                continue;
            }
            let local = match self.series.fetch_part_or_successor(&part) {
                // The next part shows whether this one is needed.
                Err(error) if error.is_damage() && !has_new_commands => continue,
                Err(error @ BackupError::Unreadable { .. }) if !has_new_commands => {
                    unreadable = Some(error);
                    continue;
                }
                fetched => fetched?,
            };
            if local.file.entries().end <= self.next && !has_new_commands {
                continue;
            }

            if let Err(error) = self.check_order(&local) {
                // An erasure would take its entries for lost, and delete the files that need them.
                return Err(unreadable.unwrap_or(error));
            }
            let from = std::mem::replace(&mut self.next, local.file.entries().end);
            self.last = local.file.last();
            self.previous = Some(local.file.clone());
            return Ok(Some((local, from)));
        }
        Ok(None)
    }

    /// Returns all entries, and ends after an error.
    pub fn entries(mut self) -> impl Iterator<Item = Result<Arc<Entry>, BackupError>> + Send {
        let parts = std::iter::from_fn(move || self.next_part().transpose());
        let entries = parts.flat_map(|fetched| match fetched {
            Ok((part, from)) => Either::Left(part.into_entries(from)),
            Err(error) => Either::Right(std::iter::once(Err(error))),
        });
        entries.take_while_inclusive(Result::is_ok)
    }

    fn check_order(&self, part: &LocalPart) -> Result<(), BackupError> {
        let location = self.series.location_of(&part.name);
        let entries = part.file.entries();
        if !entries.contains(&self.next) {
            return Err(BackupError::Lacks(location, self.next));
        }
        let is_joined = part.file.before() < self.last;
        if !is_joined && self.previous.as_ref().is_some_and(|it| !part.file.follows(it)) {
            return Err(BackupError::Damaged(format!(
                "{location} does not follow the file before it"
            )));
        }
        Ok(())
    }
}
