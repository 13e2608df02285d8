//! `etcd log export`: writes a log as JSON lines, one batch per line, followed by an end marker.
//!
//! An export of a part begins with a line that names its first command. It cannot be replayed, and
//! `import` rejects it. An export up to a command ends directly after it, without the expiries that
//! follow.

use std::io::Write;

use etcd_log::{
    Batch, Command, Digest, End, Index, LogTime, Part, Payload, RaftIndex, RecordedBatch,
    RecordedEnd, RecordedPart,
};
use etcd_projections::Position;
use serde::Serialize;

use super::ToolError;
use super::log_path::LogPath;
use super::progress::Progress;
use super::source::Source;
use super::span::{self, Span};
use super::walk::Read;
use crate::util::point_in_time::{Bound, PointInTime};

/// Returns a batch without password and token hashes. No password or token matches the result.
fn without_secrets(batch: &Batch) -> Batch {
    let without = |command: &Command| command.without_secrets().unwrap_or_else(|| command.clone());
    // Such commands lead to another state, so the batch's state check would fail.
    Batch::new(batch.time, batch.commands.iter().map(without).collect())
}

/// Exports a log, or the part between two points in time.
///
/// # Errors
///
/// If the log cannot be read, contains no command in this range or contradicts itself, if it does
/// not contain both points in time in this order, or if the output cannot be written. The output
/// then lacks the end marker.
pub fn export(
    log: &LogPath,
    (from, to): (Option<PointInTime>, Option<PointInTime>),
    with_secrets: bool,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let source = Source::open(log)?;
    let is_begun = source.directory().is_none_or(|opened| opened.log.first() == RaftIndex(0));
    let from = from.filter(|from| !is_begun || !matches!(from, PointInTime::Index(Index(0 | 1))));
    let (last, time) = (Index(0), LogTime(0));
    let mut lines = LineWriter { out, last, time, is_empty: true, is_part: false, with_secrets };
    let digest = if from.is_none() && is_begun {
        Some(whole(&source, to, &mut lines)?)
    } else {
        // Without its beginning, the log cannot be replayed.
        part(&source, (from, to), &mut lines)?;
        None
    };
    if lines.is_empty {
        return Err(ToolError::Nothing(source.path().to_owned()));
    }
    lines.end(digest.filter(|_| with_secrets))
}

/// Exports a log from its beginning. Returns the digest at the end.
fn whole(
    source: &Source,
    to: Option<PointInTime>,
    lines: &mut LineWriter<'_>,
) -> Result<Digest, ToolError> {
    let bound = span::up_to(source, to)?;
    let mut walk = source.walk(1)?.shown(Progress::of("export", source));
    while let Some(step) = walk.next(bound)? {
        if let Payload::Batch(batch) = &step.payload {
            lines.batch(batch)?;
        }
    }
    walk.check_end(to, bound)?;
    Ok(walk.state().digest())
}

/// Exports a part of a log without replaying it.
fn part(
    source: &Source,
    (from, to): (Option<PointInTime>, Option<PointInTime>),
    lines: &mut LineWriter<'_>,
) -> Result<(), ToolError> {
    let span = Span::of(source, from, to)?;
    let (before, reads) = source.unfolded()?;
    let mut reached = Position { index: before, ..Position::default() };
    let (mut has_begun, mut continues) = (false, false);
    for read in reads {
        let Read::Entry { payload: Payload::Batch(batch), .. } = read? else { continue };
        let next = Position { time: reached.time.max(batch.time), ..reached };
        if !has_begun {
            // The time before the first retained entry is unknown, and may equal that of the entry.
            span.check_start(if before == Index(0) { reached } else { next })?;
            has_begun = true;
        }
        continues = match span.to {
            Some(Bound::Index(to)) => to <= next.index,
            Some(Bound::Time(to)) => to < next.time,
            None => false,
        };
        if continues {
            break;
        }
        let taken = lines.part_of(&span, next, &batch)?;
        reached = Position { index: Index(next.index.0 + taken), ..next };
    }
    span.check_end(reached, continues)
}

/// The writer of the output.
struct LineWriter<'a> {
    out: &'a mut dyn Write,
    /// The last command.
    last: Index,
    /// The logged time.
    time: LogTime,
    /// Whether no command was written so far.
    is_empty: bool,
    /// Whether the header of a partial export was written.
    is_part: bool,
    /// Whether to include password and token hashes.
    with_secrets: bool,
}

impl LineWriter<'_> {
    /// Writes the header of a partial export, unless it was written already.
    fn begin_part(&mut self, before: Index) -> Result<(), ToolError> {
        if !self.is_part {
            (self.last, self.is_part) = (before, true);
            self.write(&RecordedPart { part: Part { from: before.next() } })?;
        }
        Ok(())
    }

    /// Writes the commands of a batch that are inside a span. `before` is the position before the
    /// first command, with the batch's time. Returns the number of indexes in the batch before the
    /// end of the span.
    fn part_of(&mut self, span: &Span, before: Position, batch: &Batch) -> Result<u64, ToolError> {
        let Position { index, time, .. } = before;
        let skipped = match span.from {
            Some(Bound::Index(from)) => from.0.saturating_sub(index.next().0),
            Some(Bound::Time(from)) if time < from => u64::MAX,
            Some(Bound::Time(_)) | None => 0,
        };
        let limit = match span.to {
            Some(Bound::Index(to)) => to.0.saturating_sub(index.0),
            Some(Bound::Time(_)) | None => u64::MAX,
        };
        let (skipped, taken) = if batch.is_skip() && skipped < batch.indexes() {
            // Each of its indexes stands for the whole command.
            (0, batch.indexes())
        } else {
            (skipped, limit.min(batch.indexes()))
        };
        if skipped < taken.max(1) {
            self.begin_part(Index(index.0 + skipped))?;
            let count = |count| usize::try_from(count).unwrap_or(usize::MAX);
            self.batch(&batch.part(count(skipped), count(taken - skipped)))?;
        }
        Ok(taken)
    }

    fn batch(&mut self, batch: &Batch) -> Result<(), ToolError> {
        let without = (!self.with_secrets).then(|| without_secrets(batch));
        let batch = without.as_ref().unwrap_or(batch);
        self.write(&RecordedBatch::new(self.last.next(), batch))?;
        self.last = Index(self.last.0 + batch.indexes());
        self.time = self.time.max(batch.time);
        self.is_empty &= batch.commands.is_empty();
        Ok(())
    }

    fn end(&mut self, digest: Option<Digest>) -> Result<(), ToolError> {
        let end = End { index: self.last, time: self.time, digest };
        self.write(&RecordedEnd { end })
    }

    fn write(&mut self, line: &impl Serialize) -> Result<(), ToolError> {
        serde_json::to_writer(&mut *self.out, line).map_err(std::io::Error::from)?;
        Ok(writeln!(self.out)?)
    }
}
