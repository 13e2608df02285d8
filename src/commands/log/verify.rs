//! `etcd log verify`: verifies every byte of a log, replays it, and compares the state with each
//! checkpoint.
//!
//! If the log lacks its beginning, the replay starts from a checkpoint. That checkpoint, and
//! anything older, is read and verified, but cannot be compared with the log.
//!
//! The log of a running machine is verified up to its last write before the command started.

use std::io::Write;
use std::ops::Range;

use etcd_log::{Digest, Index, LogTime, RaftIndex};
use etcd_projections::{Position, RequestRecord, Skipped, State, TreeEntry, WatchRing};
use etcd_storage::checkpoint::{Checkpoint, CheckpointFile};
use serde::Serialize;

use super::ToolError;
use super::log_path::LogPath;
use super::opened::{Opened, id_of_entry};
use super::progress::Progress;
use super::source::OpenedLog;
use super::walk::Walk;
use crate::shared::printable_json::write_json;

/// The result of a successful verification.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Verification {
    /// Whether a machine may be running, so that the log may have grown since.
    live: bool,
    /// The number of log entries; zero for an exported log.
    entries: u64,
    commands: u64,
    events: u64,
    /// The last command.
    index: Index,
    time: LogTime,
    digest: String,
    sealed_files: usize,
    sealed_bytes: u64,
    segments: usize,
    segment_bytes: u64,
    frames: u64,
    #[serde(flatten)]
    checkpoints: CheckpointCount,
}

/// The number of valid checkpoints.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct CheckpointCount {
    /// Checkpoints that were compared with the log.
    #[serde(rename = "checkpoints")]
    pub compared: usize,
    /// Checkpoints at or before the beginning of the replay, which cannot be compared.
    #[serde(rename = "checkpointsBefore")]
    pub before: usize,
    /// Checkpoints after the end of the replay, which cannot be compared.
    #[serde(rename = "checkpointsBehind")]
    pub behind: usize,
}

/// Verifies frames, checksums and continuity, replays the log, and compares the state with each
/// checkpoint. With `live`, never locks the directory, so that a machine can start meanwhile.
///
/// # Errors
///
/// If there is a fault. The error names its location, and the actual and expected values.
pub(crate) fn verify(
    from: &LogPath,
    (live, json): (bool, bool),
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let source = if live && from.path.is_dir() {
        OpenedLog::open_directory(&from.path, Opened::open_live)?
    } else {
        OpenedLog::open(from)?
    };
    let report = verify_source(&source)?;
    if report.index == Index(0) && report.checkpoints.behind == 0 {
        return Err(ToolError::Nothing(from.path.clone()));
    }
    if json { Ok(write_json(out, &report)?) } else { report.write(out) }
}

fn verify_source(source: &OpenedLog) -> Result<Verification, ToolError> {
    let walk = source.oldest(WatchRing::DEFAULT_CAPACITY)?.walk_as_stored();
    let mut walk = walk.shown(Progress::of("verify", source));
    if let Some(opened) = source.directory() {
        return verify_opened(opened, walk);
    }
    walk.go(None)?;
    Ok(Verification::of(walk.state()))
}

fn verify_opened(opened: &Opened, mut walk: Walk) -> Result<Verification, ToolError> {
    opened.log.verify_archive()?;
    let checkpoints = verify_checkpoints(opened, &mut walk)?;
    let recovered = &opened.recovered;
    let (sealed_files, sealed_bytes) = opened.log.archived();
    Ok(Verification {
        live: opened.is_live,
        entries: opened.settled.end.0 - opened.settled.start.0,
        sealed_files,
        sealed_bytes,
        segments: recovered.segments,
        segment_bytes: recovered.bytes,
        frames: recovered.frames,
        checkpoints,
        ..Verification::of(walk.state())
    })
}

/// Replays the log to its end, and verifies every checkpoint on the way.
fn verify_checkpoints(opened: &Opened, walk: &mut Walk) -> Result<CheckpointCount, ToolError> {
    let store = opened.checkpoints(WatchRing::DEFAULT_CAPACITY);
    let files = store.list()?;
    let (mut ahead, mut found) = (files.iter().peekable(), CheckpointCount::default());
    while let Some(step) = walk.next(None)? {
        let entry = step.id.map(|id| id.index);
        while let Some(file) = ahead.next_if(|file| Some(file.raft_index) <= entry) {
            let checkpoint = store.read(&file.path)?;
            if Some(file.raft_index) == entry {
                compare_checkpoint(file, &checkpoint, walk.state(), !opened.has_segments())?;
                found.compared += 1;
            } else {
                found.before += 1;
            }
        }
    }
    for file in ahead {
        let is_before = file.raft_index < opened.settled.end;
        if !is_before && opened.has_segments() && !opened.is_live {
            if let Some(expected) = id_of_entry(&opened.log, file.raft_index) {
                let found = store.read(&file.path)?.applied.unwrap_or_default();
                return Err(differs(file, "entry", found.to_string(), expected.to_string()));
            }
            let (path, raft_index) = (file.path.clone(), file.raft_index);
            let end = opened.log.end(opened.log.state().last);
            return Err(ToolError::Ahead { path, raft_index, end });
        }
        store.read(&file.path)?;
        *(if is_before { &mut found.before } else { &mut found.behind }) += 1;
    }
    Ok(found)
}

impl Verification {
    /// Describes a log that has only sealed files, of these sizes.
    pub(crate) fn of_sealed(
        state: &State,
        entries: Range<RaftIndex>,
        sizes: &[u64],
        checkpoints: CheckpointCount,
    ) -> Self {
        Self {
            entries: entries.end.0 - entries.start.0,
            sealed_files: sizes.len(),
            sealed_bytes: sizes.iter().sum(),
            checkpoints,
            ..Self::of(state)
        }
    }

    fn of(state: &State) -> Self {
        let Position { index, event, time } = state.position();
        let skipped = Skipped::of(state.tree());
        let commands = index.0 - skipped.unused_indexes;
        let events = event.0 - skipped.unused_events;
        let digest = state.digest().to_string();
        Self { commands, events, index, time, digest, ..Self::default() }
    }

    pub(crate) fn write(&self, out: &mut dyn Write) -> Result<(), ToolError> {
        let Self { entries, commands, events, index, time, .. } = self;
        let CheckpointCount { compared, before, behind } = self.checkpoints;
        let last = format_args!(
            "{commands} commands, {events} events; the last command is {index} at {time}"
        );
        if self.sealed_files + self.segments + compared + before + behind == 0 {
            writeln!(out, "good: {last}")?;
        } else {
            let (sealed, files) = (self.sealed_bytes, self.sealed_files);
            write!(
                out,
                "good: {entries} entries, {last}; {sealed} bytes in {files} sealed files, "
            )?;
            let (bytes, segments, frames) = (self.segment_bytes, self.segments, self.frames);
            write!(out, "{bytes} bytes in {segments} segments, {frames} frames; ")?;
            writeln!(out, "{compared} checkpoints")?;
        }
        writeln!(out, "digest: {}", self.digest)?;
        if before > 0 {
            writeln!(
                out,
                "intact, but not compared: {before} checkpoints at the beginning of the log, or before"
            )?;
        }
        if behind > 0 {
            let part = if self.live { "checked" } else { "sealed" };
            writeln!(
                out,
                "intact, but not compared: {behind} checkpoints after the {part} part of the log"
            )?;
        }
        if self.live {
            writeln!(out, "not checked: what a running machine has written after {index}")?;
        }
        Ok(())
    }
}

/// Fails if a checkpoint differs from the state that the log gives.
pub(crate) fn compare_checkpoint(
    file: &CheckpointFile,
    found: &Checkpoint,
    expected: &State,
    is_backup: bool,
) -> Result<(), ToolError> {
    let (summary, truth) = (found.state.snapshot_header(), expected.snapshot_header());
    if summary.position != truth.position {
        let (found, expected) = (shown(summary.position), shown(truth.position));
        return Err(differs(file, "position", found, expected));
    }
    if !summary.digest.agrees_with(truth.digest) {
        let (found, expected) = (summary.digest.to_string(), truth.digest.to_string());
        return Err(differs(file, "digest", found, expected));
    }
    // An erasure leaves less of the requests in a checkpoint than in the log.
    let is_redacted = [summary.digest, truth.digest].contains(&Digest::ERASED);
    let (mut requests, mut truth) =
        (found.state.requests().records(), expected.requests().records());
    loop {
        let (found, expected) = (requests.next(), truth.next());
        if found != expected && !(is_redacted && described(found) == described(expected)) {
            return Err(differs(file, "request", described(found), described(expected)));
        }
        if expected.is_none() {
            break;
        }
    }
    // Rings are not compared: their capacity is a setting of each machine.
    let mut truth = expected.tree().entries();
    for (key, node) in found.state.tree().entries() {
        let expected = truth.next();
        // In a backup, an erasure replaces all sealed files before the checkpoints.
        let agrees = |other| agree(node, other) || (is_backup && agree(other, node));
        if !expected.as_ref().is_some_and(|it| it.0 == key && agrees(it.1)) {
            let expected =
                expected.map_or("nothing".to_owned(), |(key, _)| format!("another key, {key}"));
            return Err(differs(file, "node", format!("at {key}"), expected));
        }
    }
    match truth.next() {
        None => Ok(()),
        Some((key, _)) => Err(differs(file, "node", "missing".to_owned(), format!("{key}"))),
    }
}

/// Returns whether two entries are equal, but for an erased value: a checkpoint loses it before the log does.
fn agree(found: &TreeEntry, expected: &TreeEntry) -> bool {
    match found.value().zip(expected.value()) {
        Some((value, other)) if value.is_erased() => {
            (value.original_lengths(), found.deadline())
                == (other.original_lengths(), expected.deadline())
        }
        _ => found == expected,
    }
}

fn described(first: Option<&RequestRecord>) -> String {
    first.map_or("none".to_owned(), |first| format!("{} by {}", first.request.id, first.index))
}

fn shown(position: Position) -> String {
    format!("{}, {}, {}", position.index, position.event, position.time)
}

fn differs(
    file: &CheckpointFile,
    what: &'static str,
    found: String,
    expected: String,
) -> ToolError {
    let (path, index) = (file.path.clone(), file.index);
    ToolError::Differs { path, index, what, found, expected }
}
