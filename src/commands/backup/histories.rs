//! Sorting the series of a cluster by their histories. There are several after a rollback.
//!
//! A series is a prefix of a longer one if that has the same mark for its last command. Where the longer one
//! no longer has that command, only a contradiction shows: in one history, terms and times never go back.

use std::cmp::Reverse;

use etcd_log::Index;
use etcd_storage::backup::{BackupError, Mark, Series};

use super::found::Found;

/// Series of which each is a prefix of the first, as far as that can be told.
pub(crate) struct History {
    /// The longest first. Among equals, the one that begins first.
    pub(crate) series: Vec<Found>,
    /// The last command that can be read in them.
    pub end: Option<End>,
}

/// The last command that can be read in a series.
#[derive(Clone, Copy)]
pub(crate) struct End {
    pub index: Index,
    pub mark: Mark,
}

impl History {
    /// Returns the histories, the one that was written last first.
    pub(crate) fn all(mut all: Vec<Found>) -> Result<Vec<Self>, BackupError> {
        if all.len() == 1 {
            return Ok(vec![Self { series: all, end: None }]);
        }
        all.sort_by_key(|it| {
            (Reverse(it.listing.last()), it.listing.parts.first().map(|it| it.before))
        });
        let mut histories: Vec<Self> = Vec::new();
        'series: for found in all {
            let end = end_of(&found)?;
            for history in &mut histories {
                if history.admits(&found, end)? {
                    history.series.push(found);
                    history.end = history.end.into_iter().chain(end).max_by_key(|end| end.index);
                    continue 'series;
                }
            }
            histories.push(Self { series: vec![found], end });
        }
        // The clock of an abandoned history may have been ahead.
        let all_names: Vec<_> = histories.iter().flat_map(Self::names).collect();
        histories.sort_by_cached_key(|history| {
            (history.is_abandoned(&all_names), Reverse(history.end.map(|end| end.mark.time)))
        });
        Ok(histories)
    }

    fn names(&self) -> impl Iterator<Item = Series> {
        self.series.iter().filter_map(|found| Series::parse(&found.machine))
    }

    /// Returns whether the newest series of one of its machines has another history.
    fn is_abandoned(&self, all: &[Series]) -> bool {
        let newest_of = |own: Series| all.iter().filter(|it| it.node == own.node).max().copied();
        self.names().filter_map(newest_of).any(|newest| !self.names().any(|own| own == newest))
    }

    /// Returns whether a series with some end may have this history.
    fn admits(&self, found: &Found, end: Option<End>) -> Result<bool, BackupError> {
        let Some(own) = self.end else { return Ok(true) };
        if end.is_none_or(|end| end.index < found.listing.last()) {
            let base = found.listing.bases.iter().rfind(|base| base.index < own.index);
            let time = base.map(|base| found.series.time_of(base)).transpose()?.flatten();
            if time.is_some_and(|time| time > own.mark.time) {
                return Ok(false);
            }
            tracing::warn!(
                "cannot compare the end of {} with the other backups",
                found.series.location
            );
        }
        let Some(end) = end else { return Ok(true) };
        if end.index <= own.index {
            has_command(&self.series, own, end)
        } else {
            has_command(std::slice::from_ref(found), end, own)
        }
    }
}

/// Returns whether some series, which reach up to `end`, may have an earlier command.
fn has_command(all: &[Found], end: End, command: End) -> Result<bool, BackupError> {
    if command.index == end.index {
        return Ok(command.mark == end.mark);
    }
    for found in all {
        if let Some(mark) = found.series.mark_of(&found.listing, command.index)? {
            return Ok(mark == command.mark);
        }
    }
    Ok(command.mark.time <= end.mark.time && command.mark.id.term <= end.mark.id.term)
}

fn end_of(found: &Found) -> Result<Option<End>, BackupError> {
    for part in found.listing.parts.iter().rev() {
        if let Some(mark) = found.series.mark_of(&found.listing, part.last)? {
            return Ok(Some(End { index: part.last, mark }));
        }
    }
    Ok(None)
}
