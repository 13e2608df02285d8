//! `etcd log export`: writes a log as JSON lines, one batch per line, followed by an end marker.
//!
//! | the export | begins with | can be replayed |
//! |---|---|---|
//! | of a whole history | command 1 | yes |
//! | of a log that lacks its beginning, or `--with-state` | a line that names its first command, and a first state | yes |
//! | `--from` | only that line | no |
//!
//! An export up to a command ends directly after it, without the expiries that follow. It has no value that an erasure covers,
//! and no hash of a password or token unless that is asked for (`secrets.rs`).

use std::borrow::Cow;
use std::io::Write;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::point_in_time::{Bound, PointInTime};
use etcd_log::recording::first_state::{StateItem, write_state};
use etcd_log::{
    Batch, Digest, End, Index, LogTime, Part, Payload, RecordedBatch, RecordedEnd, RecordedPart,
    SecretHash, json_line,
};
use etcd_projections::{Position, State};
use serde::Serialize;

use super::ToolError;
use super::log_path::LogPath;
use super::progress::Progress;
use super::secrets;
use super::source::OpenedLog;
use super::span::{self, Span};
use super::walk::{Read, Walk};
use crate::shared::clock_gap::EarlyTimes;

/// The arguments of `export`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Export {
    /// The start of the part; `None` for the oldest command.
    pub from: Option<PointInTime>,
    /// Its end; `None` for the end of the log.
    pub to: Option<PointInTime>,
    /// Whether a part that has a start begins with the state before it.
    pub(crate) with_state: bool,
    /// Whether to include the hashes of passwords and tokens.
    pub(crate) with_secrets: bool,
}

/// Exports a log, or the part between two points in time.
///
/// # Errors
///
/// If the log cannot be read, contains no command in this range or contradicts itself, if it does
/// not contain both points in time in this order, or if the output cannot be written. The output
/// then lacks the end marker.
pub(crate) fn export(log: &LogPath, export: Export, out: &mut dyn Write) -> Result<(), ToolError> {
    let Export { from, to, with_state, with_secrets } = export;
    let source = OpenedLog::open(log)?;
    let has_beginning = source.has_beginning()?;
    let from =
        from.filter(|from| !has_beginning || !matches!(from, PointInTime::Index(Index(0 | 1))));

    let mut lines = LineWriter::new(out, with_secrets);
    let digest = match from {
        None if has_beginning => Some(whole(&source, to, &mut lines)?),
        None => trimmed(&source, to, &mut lines)?,
        Some(_) if with_state => Some(part_with_state(&source, (from, to), &mut lines)?),
        Some(_) => {
            part(&source, (from, to), &mut lines)?;
            None
        }
    };
    if lines.is_empty {
        return Err(ToolError::Nothing(source.path().to_owned()));
    }
    lines.end(digest)
}

/// Exports a log from its beginning. Returns the digest at the end.
fn whole(
    source: &OpenedLog,
    to: Option<PointInTime>,
    lines: &mut LineWriter<'_>,
) -> Result<Digest, ToolError> {
    let bound = span::up_to(source, to)?;
    let mut walk = source.walk(1)?.shown(Progress::of("export", source));
    lines.batches(&mut walk, bound)?;
    walk.check_end(to, bound)?;
    Ok(walk.state().digest())
}

/// Exports all that a log without its beginning has. Returns the digest at the end, if there is a state to compute it from.
fn trimmed(
    source: &OpenedLog,
    to: Option<PointInTime>,
    lines: &mut LineWriter<'_>,
) -> Result<Option<Digest>, ToolError> {
    let bound = span::up_to(source, to)?;
    let walk = source.walk(1);
    let walk = match walk.and_then(|walk| walk.check_start(to, bound).map(|()| walk)) {
        Ok(walk) => walk,
        Err(error) if source.directory().is_none() => return Err(error),
        // The commands are of use without a state, above all those of a damaged directory.
        Err(error) => {
            part(source, (None, to), lines)?;
            let error = ErrorChain(&error);
            tracing::warn!("the export has no first state, so it cannot be replayed: {error}");
            return Ok(None);
        }
    };

    let (before, reads) = source.entries()?;
    lines.begin_with_state(before, walk.state())?;
    // A machine may keep commands from before its oldest state.
    for read in reads {
        if lines.last >= walk.position().index {
            break;
        }
        if let Read::Entry { payload: Payload::Batch(batch), .. } = read? {
            lines.batch(&batch)?;
        }
    }

    let mut walk = walk.shown(Progress::of("export", source));
    lines.batches(&mut walk, bound)?;
    walk.check_end(to, bound)?;
    Ok(Some(walk.state().digest()))
}

/// Exports a part of a log after the state before it. Returns the digest at the end.
fn part_with_state(
    source: &OpenedLog,
    (from, to): (Option<PointInTime>, Option<PointInTime>),
    lines: &mut LineWriter<'_>,
) -> Result<Digest, ToolError> {
    let span = Span::of(source, from, to)?;
    let first = span.from.unwrap_or(Bound::Index(Index(1)));
    let before = match first {
        Bound::Index(index) => Bound::Index(Index(index.0.saturating_sub(1))),
        Bound::Time(time) => Bound::Time(LogTime(time.0.saturating_sub(1))),
    };
    let mut walk = source.walk_before(first)?;
    span.check_start(walk.position())?;
    walk.go(Some(before))?;

    lines.begin_with_state(walk.position().index, walk.state())?;
    let mut walk = walk.shown(Progress::of("export", source));
    lines.batches(&mut walk, span.to)?;
    walk.warn_of_early_time(from);
    walk.warn_of_early_time(to);
    span.check_end(walk.position(), walk.continues())?;
    Ok(walk.state().digest())
}

/// Exports a part of a log without a state.
fn part(
    source: &OpenedLog,
    (from, to): (Option<PointInTime>, Option<PointInTime>),
    lines: &mut LineWriter<'_>,
) -> Result<(), ToolError> {
    let span = Span::of(source, from, to)?;
    let (before, reads) = source.entries()?;
    let mut reached = Position { index: before, ..Position::default() };
    let (mut has_begun, mut continues) = (false, false);
    let mut early_times = EarlyTimes::default();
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
        early_times.note_batch(&batch);
        let taken = lines.part_of(&span, next, &batch)?;
        reached = Position { index: Index(next.index.0 + taken), ..next };
    }
    early_times.warn_of(from);
    early_times.warn_of(to);
    span.check_end(reached, continues)
}

/// The writer of the output.
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts about the lines")]
struct LineWriter<'a> {
    out: &'a mut dyn Write,
    /// The buffer for the line of a batch.
    line: Vec<u8>,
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
    /// Whether one was omitted. No replay can compute the later digests.
    has_omitted: bool,
}

impl<'a> LineWriter<'a> {
    fn new(out: &'a mut dyn Write, with_secrets: bool) -> Self {
        Self {
            out,
            line: Vec::new(),
            last: Index(0),
            time: LogTime(0),
            is_empty: true,
            is_part: false,
            with_secrets,
            has_omitted: false,
        }
    }

    /// Writes the first lines of an export whose batches follow the command `before`.
    fn begin_with_state(&mut self, before: Index, state: &State) -> Result<(), ToolError> {
        // The empty state needs no lines, so the export is one of a whole history.
        if state.position() == Position::default() {
            return Ok(());
        }
        self.begin_part(before)?;
        self.time = state.position().time;
        self.is_empty = false;

        // A state from an export has locked hashes in place of the omitted ones.
        let with_secrets = self.with_secrets;
        let omits = |hash: &SecretHash| {
            if hash.is_locked() { state.lacks_secrets() } else { !with_secrets }
        };
        let access = state.access();
        let passwords = access.users().filter_map(|(_, user)| user.password.as_ref());
        let tokens = access.tokens().map(|(_, token)| &token.secret);
        self.has_omitted = passwords.chain(tokens).any(omits);

        let mut header = state.first_state_header();
        header.digest = header.digest.filter(|_| !self.has_omitted);
        let mut items = state.first_state_items().map(|item| match item {
            StateItem::Secret { key, hash } if omits(&hash) => {
                StateItem::Secret { key, hash: SecretHash::omitted() }
            }
            item => item,
        });
        Ok(write_state(self.out, header, &mut items)?)
    }

    /// Writes the batches of a replay, up to a bound.
    fn batches(&mut self, walk: &mut Walk, bound: Option<Bound>) -> Result<(), ToolError> {
        while let Some(step) = walk.next(bound)? {
            if let Payload::Batch(batch) = &step.payload {
                self.batch(batch)?;
            }
        }
        Ok(())
    }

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
        let mut batch = Cow::Borrowed(batch);
        if self.has_omitted && batch.check.is_some() {
            batch.to_mut().check = None;
        }
        if !self.with_secrets
            && let Some(without) = secrets::omit(&batch)
        {
            batch = Cow::Owned(without);
            self.has_omitted = true;
        }

        self.line.clear();
        RecordedBatch::write_line(&mut self.line, self.last.next(), &batch);
        self.out.write_all(&self.line)?;
        self.last = Index(self.last.0 + batch.indexes());
        self.time = self.time.max(batch.time);
        self.is_empty &= batch.commands.is_empty();
        Ok(())
    }

    fn end(&mut self, digest: Option<Digest>) -> Result<(), ToolError> {
        let digest = digest.filter(|digest| !self.has_omitted && *digest != Digest::ERASED);
        let end = End { index: self.last, time: self.time, digest };
        self.write(&RecordedEnd { end })
    }

    fn write(&mut self, line: &impl Serialize) -> Result<(), ToolError> {
        Ok(json_line::write(&mut *self.out, line)?)
    }
}
