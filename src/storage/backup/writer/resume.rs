//! Continuing a series, if the log of the machine continues its history.
//!
//! The two are compared by the [mark](crate::backup::Mark) of the last command in the series, which needs no
//! private key. In doubt, the series has ended: a new one only costs space.

use std::time::{Duration, SystemTime};

use etcd_log::RaftIndex;

use super::begin::before_base;
use super::tail::Tail;
use super::{Boundary, Writer};
use crate::backup::BackupError;
use crate::backup::layout::Series;
use crate::backup::listing::{Base, Listing, Part};
use crate::backup::record::{Finding, Mark};
use crate::backup::series::StoredSeries;
use crate::backup::shared::Ownership;
use crate::backup::source::{BackupSource, name_of};
use crate::backup::task::BackupTask;
use crate::checkpoint::{CheckpointFile, read_last_entry, read_position};

/// By how much a destination may round the time of a file down.
const TIME_RESOLUTION: Duration = Duration::from_secs(2);

/// Why a series is not continued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Ending {
    #[error("it has commands that this machine lacks, as after a rollback")]
    OtherHistory,
    #[error("it may have entries that this machine lacks, as after a rollback")]
    DoubtfulHistory,
    #[error("the log no longer has its last command")]
    Gap,
    #[error("its newest files are missing, damaged or unreadable")]
    LostEnd,
    #[error("it no longer names its public key")]
    LostKey,
    #[error("values were erased in it that later commands may need")]
    Closed,
    #[error("its damage cannot be repaired")]
    Damaged,
    #[error("the log up to the next checkpoint does not fit")]
    NoRoom,
}

/// How a series relates to the log of a machine.
pub(super) enum Found {
    /// It has no file.
    Nothing,
    Prefix(Prefix),
    /// It cannot be continued, for this reason.
    Ended(Ending),
}

/// A series whose history the log continues.
pub(super) struct Prefix {
    listing: Listing,
    /// The end of the newest intact part. The log has the commands of the damaged ones after it.
    end: Boundary,
}

/// Where the log continues a series, or else why it does not.
type Continuation = Result<Boundary, Ending>;

/// Compares a series with the log.
pub(super) fn examine(task: &BackupTask, series: &StoredSeries) -> Result<Found, BackupError> {
    let source = &task.source;
    let listing = series.list()?;
    // This comes first, since it fails if the destination refuses every read. That must not end the series.
    let is_closed = series.is_closed()?;
    let other = |how| Err(BackupError::OtherRecipient(series.location.clone(), how));
    match (&series.recipient, &task.recipient) {
        (Some(_), None) => return other("encrypted, and this backup is not"),
        (Some(its), Some(own)) if its != own => return other("encrypted for another key"),
        _ if listing.is_empty() => return Ok(Found::Nothing),
        (None, Some(_)) if is_plain(series, &listing)? => return other("not encrypted"),
        (None, Some(_)) => return Ok(Found::Ended(Ending::LostKey)),
        _ => {}
    }
    if listing.last() > source.log.last_command() {
        return Ok(Found::Ended(Ending::OtherHistory));
    }
    if is_closed {
        return Ok(Found::Ended(Ending::Closed));
    }

    let end = match (newest_intact(source, series, &listing)?, &listing.bases[..]) {
        (Some(part), [.., base]) if base.index > part.last => Err(Ending::LostEnd),
        (Some(part), _) => end_of(source, series, part)?,
        (None, []) if source.log.first() == RaftIndex(0) => Ok(Boundary::default()),
        (None, [base]) => end_of_base(source, series, base)?,
        (None, _) => Err(Ending::LostEnd),
    };
    Ok(end.map_or_else(Found::Ended, |end| Found::Prefix(Prefix { listing, end })))
}

/// Returns whether a series that names no public key can be read without a private one.
fn is_plain(series: &StoredSeries, listing: &Listing) -> Result<bool, BackupError> {
    let Some(part) = listing.parts.last() else { return Ok(false) };
    match series.read_back(&part.file) {
        Err(BackupError::NoIdentity(_)) => Ok(false),
        read => Ok(read? == Finding::Intact),
    }
}

/// Returns the newest part that is not known to be damaged, or whose commands the log cannot replace.
fn newest_intact<'l>(
    source: &BackupSource,
    series: &StoredSeries,
    listing: &'l Listing,
) -> Result<Option<&'l Part>, BackupError> {
    for part in listing.parts.iter().rev() {
        if part.last <= source.before() || series.read_back(&part.file)? != Finding::Damaged {
            return Ok(Some(part));
        }
    }
    Ok(None)
}

/// Returns the end of a part, or else why the log does not continue it.
fn end_of(
    source: &BackupSource,
    series: &StoredSeries,
    part: &Part,
) -> Result<Continuation, BackupError> {
    let last = part.last;
    let Some(own) = source.mark_of(last)? else {
        if last <= source.before() {
            return end_before_log(source, series, part);
        }
        return Ok(Err(Ending::OtherHistory));
    };
    let after_command = own.id.index.next();
    let Some(extent) = series.extent(part)? else {
        if series.read_back(&part.file)? == Finding::Unreadable {
            return Ok(Err(Ending::LostEnd));
        }
        // A release before 0.8.0 has encrypted it. At least, it cannot have a command that was logged later.
        let is_later = SystemTime::from(own.time.to_utc()) > part.file.written + TIME_RESOLUTION;
        return Ok(if is_later {
            Err(Ending::DoubtfulHistory)
        } else {
            Ok(Boundary { last, next: after_command })
        });
    };

    if extent.last != own {
        return Ok(Err(Ending::OtherHistory));
    }
    // A plain part of such a release may end with entries without commands.
    let (next_command, _) = source.log.find(last.next())?;
    if extent.entries.end > next_command {
        return Ok(Err(Ending::DoubtfulHistory));
    }
    Ok(Ok(Boundary { last, next: extent.entries.end }))
}

/// The same for a part whose last command the log has dropped. The retention may delete all that is backed up, and
/// then the checkpoint that the log continues has the mark.
fn end_before_log(
    source: &BackupSource,
    series: &StoredSeries,
    part: &Part,
) -> Result<Continuation, BackupError> {
    let mut checkpoints = source.usable_checkpoints()?;
    checkpoints.retain(|file| file.index == part.last);
    if checkpoints.is_empty() {
        return Ok(Err(Ending::Gap));
    }
    let Some(extent) = series.extent(part)? else { return Ok(Err(Ending::Gap)) };
    let next = extent.entries.end;
    let is_continued = next == extent.last.id.index.next()
        && next >= source.log.first()
        && checkpoints.iter().any(|file| mark_of_checkpoint(file) == Some(extent.last));
    Ok(if is_continued { Ok(Boundary { last: part.last, next }) } else { Err(Ending::Gap) })
}

/// Returns the last entry and the time of a checkpoint, if it can be read.
fn mark_of_checkpoint(file: &CheckpointFile) -> Option<Mark> {
    let id = read_last_entry(&file.path).ok()??;
    let (_, position) = read_position(&file.path).ok()?;
    Some(Mark { id, time: position.time })
}

/// The same for a series that has nothing but its first base.
fn end_of_base(
    source: &BackupSource,
    series: &StoredSeries,
    base: &Base,
) -> Result<Continuation, BackupError> {
    let checkpoints = source.usable_checkpoints()?;
    let Some(own) = checkpoints.iter().find(|own| name_of(own) == base.file.name) else {
        return Ok(Err(Ending::LostEnd));
    };
    let (_, position) = read_position(&own.path)?;
    if series.time_of(base)? != Some(position.time) {
        return Ok(Err(Ending::LostEnd));
    }
    before_base(source, own).map(Ok)
}

impl Writer {
    /// Takes ownership of a series, and deletes what an interrupted writer has left.
    pub(super) fn resume(
        task: &BackupTask,
        name: Series,
        series: StoredSeries,
        Prefix { listing, end }: &Prefix,
    ) -> Result<Self, BackupError> {
        // The log would bring back values that are erased in the series.
        if series.erased()? > end.last.max(task.source.erasures().done) {
            return Err(BackupError::Erasing);
        }

        let earlier = task.shared.facts().ownership.clone();
        let ownership = match earlier {
            Some(ownership)
                if ownership.series == name && series.check_owner(&ownership.token).is_ok() =>
            {
                ownership
            }
            _ => {
                series.clear_up()?;
                let token = series.take_ownership()?;
                // The previous writer may have added a part since the comparison.
                if series.list()?.parts.last() != listing.parts.last() {
                    return Err(BackupError::Replaced(series.location));
                }
                Ownership { series: name, token }
            }
        };

        let intact = listing.parts.partition_point(|part| part.last <= end.last);
        let (intact, damaged) = listing.parts.split_at(intact);
        if !damaged.is_empty() {
            series.remove_leftovers(listing)?;
        }
        for part in damaged.iter().rev() {
            let location = series.location_of(&part.file.name);
            tracing::warn!("backup file {location} is damaged: writing it again");
            series.remove(&part.file.name)?;
        }

        let tail = Tail::resume(task, &series, intact, *end)?;
        let writer = Self::new(task, ownership, series, *end, tail);
        writer.discard(listing.leftovers.iter().map(|file| file.name.as_str()));
        Ok(writer)
    }
}
