//! `etcd log bisect DIR1 DIR2`: finds the first command after which two histories differ.
//!
//! A digest covers all commits so far, so logs that have diverged never have equal digests again,
//! which allows a binary search. Logs are compared by commands, not by entries: a fork or an import
//! has the same commands in other entries.
//!
//! ```text
//! #1 ────────────────────────────────── #90    a complete log
//!                  #41 ──────────────── #90    a log that begins after a checkpoint at #40
//!                  └ equal here, so equal before; or different, since here or earlier
//! ```
//!
//! With `--json`, `index` is the first difference, or `null`. `orBefore` means that the logs already differ at their
//! first common command.

use std::io::Write;

use etcd_base::util::point_in_time::Bound;
use etcd_log::{Digest, Index};
use etcd_storage::checkpoint::CheckpointFile;
use serde::Serialize;

use super::ToolError;
use super::bisect::write_effort;
use super::log_path::LogPath;
use super::progress::Progress;
use super::show::commit_lines;
use super::source::OpenedLog;
use super::style::OutputStyle;
use super::walk::Walk;
use crate::shared::printable_json::write_json;

/// The point at which two histories diverge.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Divergence {
    /// The first command after which they differ; `None` if one history is the beginning of the
    /// other.
    index: Option<Index>,
    /// Whether they may have diverged earlier: this is the first command that both logs contain.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    or_before: bool,
    /// The last commands of both logs.
    last: [Index; 2],
    /// The digests of both after `index`.
    #[serde(skip_serializing_if = "Option::is_none")]
    digests: Option<[Digest; 2]>,
    /// The number of replayed commands, of both logs together.
    replayed: u64,
    /// The number of checkpoints that were read.
    checkpoints: u64,
}

/// Finds the point at which two histories diverge, and prints the commits of that command in both.
///
/// # Errors
///
/// If a log cannot be read, if one ends before the other begins, or if the output cannot be
/// written.
pub(crate) fn first_difference(
    logs: [&LogPath; 2],
    (json, style): (bool, OutputStyle),
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let sources = [OpenedLog::open(logs[0])?, OpenedLog::open(logs[1])?];
    let mut search = DivergenceSearch::of(&sources)?;
    let first_difference = search.search()?;
    if json {
        return Ok(write_json(out, &first_difference)?);
    }
    let Divergence { index, or_before, last, replayed, checkpoints, .. } = first_difference;
    match index {
        Some(index) if or_before => {
            writeln!(
                out,
                "the logs differ at command {index}, the first that both keep, or before"
            )?;
        }
        None => {
            let (end, longer) = (last[0].min(last[1]), usize::from(last[0] < last[1]));
            writeln!(out, "identical up to command {end}")?;
            if last[longer] > end {
                let (path, last) = (sources[longer].path().display(), last[longer]);
                writeln!(out, "{path} continues to command {last}")?;
            }
        }
        Some(index) => {
            writeln!(out, "identical up to command {}", Index(index.0 - 1))?;
            for (source, walk) in sources.iter().zip(search.at_last_common()?) {
                let title = style.title();
                writeln!(out, "{title}{}{title:#}", source.path().display())?;
                show_next(walk, index, style, out)?;
            }
        }
    }
    write_effort((replayed, checkpoints), style, out)
}

fn show_next(
    mut walk: Walk,
    index: Index,
    style: OutputStyle,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    while let Some(step) = walk.next(Some(Bound::Index(index)))? {
        if let etcd_log::Payload::Batch(batch) = &step.payload {
            commit_lines(batch, &step.commits)
                .try_for_each(|shown| shown.write_text(style, out))?;
        }
    }
    Ok(())
}

/// A binary search over the checkpoints of both logs.
struct DivergenceSearch<'a> {
    sources: &'a [OpenedLog; 2],
    files: [Vec<CheckpointFile>; 2],
    last: [Index; 2],
    /// The last command after which both are known to be equal.
    same: Index,
    replayed: u64,
    checkpoints: u64,
}

impl<'a> DivergenceSearch<'a> {
    fn of(sources: &'a [OpenedLog; 2]) -> Result<Self, ToolError> {
        let files = [sources[0].checkpoints()?, sources[1].checkpoints()?];
        let last = [sources[0].last()?, sources[1].last()?];
        Ok(Self { sources, files, last, same: Index(0), replayed: 0, checkpoints: 0 })
    }

    fn search(&mut self) -> Result<Divergence, ToolError> {
        let end = self.last[0].min(self.last[1]);
        if let Some(first_difference) = self.begin(end)? {
            return Ok(first_difference);
        }
        // Search at the command after each checkpoint: the state in a checkpoint may include
        // expiries after its last command, so digests are not comparable there.
        let indices = self.files.iter().flatten().map(|file| file.index.next());
        // A replay from a checkpoint before an erasure has no digest to compare, but would look ahead to that erasure.
        let mut floor = self.same;
        for source in self.sources {
            floor = floor.max(source.pending_erasures()?.last());
        }
        let mut indices: Vec<_> = indices.filter(|index| *index > floor && *index <= end).collect();
        indices.sort_unstable();
        indices.dedup();
        while !indices.is_empty() {
            let middle = indices.len() / 2;
            let digests = self.digests_at(indices[middle])?;
            if digests.contains(&Digest::ERASED) {
                indices.remove(middle);
            } else if digests[0] == digests[1] {
                self.same = indices[middle];
                indices.drain(..=middle);
            } else {
                indices.truncate(middle);
            }
        }
        self.scan(end)
    }

    /// If one log has dropped its beginning, compares both after the first common command. Equal
    /// digests there prove that the history before it was equal too.
    fn begin(&mut self, end: Index) -> Result<Option<Divergence>, ToolError> {
        let [left, right] = self.sources;
        let starts =
            [left.oldest(1)?.state.position().index, right.oldest(1)?.state.position().index];
        let late = usize::from(starts[0] < starts[1]);
        let start = starts[late];
        if start == Index(0) {
            return Ok(None);
        }
        if start >= end {
            return Err(self.no_overlap(late, start));
        }
        let first = start.next();
        let digests = self.digests_at(first)?;
        if !digests[0].agrees_with(digests[1]) {
            return Ok(Some(Divergence {
                or_before: true,
                ..self.first_difference(Some(first), Some(digests))
            }));
        }
        self.same = first;
        Ok(None)
    }

    /// Returns the error that one log ends before the other begins.
    fn no_overlap(&self, late: usize, start: Index) -> ToolError {
        let [short, trimmed] = [1 - late, late].map(|which| self.sources[which].path().to_owned());
        ToolError::NoOverlap { short, last: self.last[1 - late], trimmed, oldest: start.next() }
    }

    /// Replays both logs, command by command, from the last point at which they are equal.
    fn scan(&mut self, end: Index) -> Result<Divergence, ToolError> {
        let [mut left, mut right] = self.at_last_common()?;
        left = left.shown(Progress::new("bisect", end));
        while self.same < end {
            let index = self.same.next();
            let bound = Some(Bound::Index(index));
            left.go(bound)?;
            right.go(bound)?;
            let digests = [&left, &right].map(|walk| walk.state().digest());
            self.replayed += 2;
            if !digests[0].agrees_with(digests[1]) {
                return Ok(self.first_difference(Some(index), Some(digests)));
            }
            // A skip takes more than one index.
            self.same = index.max(left.position().index);
        }
        Ok(self.first_difference(None, None))
    }

    fn first_difference(&self, index: Option<Index>, digests: Option<[Digest; 2]>) -> Divergence {
        let Self { last, replayed, checkpoints, .. } = *self;
        Divergence { index, or_before: false, last, digests, replayed, checkpoints }
    }

    /// Replays both logs up to the last point at which they are equal.
    fn at_last_common(&mut self) -> Result<[Walk; 2], ToolError> {
        let same = self.same;
        Ok([self.at(0, same)?, self.at(1, same)?])
    }

    /// Returns the digests of both logs after a command.
    fn digests_at(&mut self, index: Index) -> Result<[Digest; 2], ToolError> {
        Ok([self.at(0, index)?.state().digest(), self.at(1, index)?.state().digest()])
    }

    /// Replays one of the logs up to a command.
    fn at(&mut self, which: usize, index: Index) -> Result<Walk, ToolError> {
        let mut walk = self.before(which, index)?;
        let start = walk.commands();
        walk.go(Some(Bound::Index(index)))?;
        self.replayed += walk.commands() - start;
        Ok(walk)
    }

    /// Starts a replay at the last valid checkpoint before a command. Damaged checkpoints are
    /// removed from the list, so that each is read once.
    fn before(&mut self, which: usize, index: Index) -> Result<Walk, ToolError> {
        let (source, files) = (&self.sources[which], &mut self.files[which]);
        while let Some(at) = files.iter().rposition(|file| file.index < index) {
            self.checkpoints += 1;
            match source.walk_from(&files[at]) {
                Some(walk) => return Ok(walk),
                None => files.remove(at),
            };
        }
        source.walk(1)
    }
}
