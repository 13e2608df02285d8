//! The short parts at the end of a series, and when they are joined.
//!
//! ```text
//! 1-4711   4712-4713  4714-4714  4715-4720  …   each round uploads only what is new
//! 1-4711   4712-5230                            and once more when the pieces are joined
//! ```
//!
//! The joined part is written from the machine's log, which needs no private key. So a part with an erasure is
//! never joined again, nor any before it: that would bring back what was erased in the series. Pieces also stay as
//! they are if one of them cannot be read, since such a file is not replaced.

use etcd_log::RaftIndex;

use super::Boundary;
use crate::backup::BackupError;
use crate::backup::listing::Part;
use crate::backup::part::PartSizes;
use crate::backup::series::StoredSeries;
use crate::backup::source::NewPart;
use crate::backup::task::BackupTask;

/// The number at which pieces are joined. A restore makes a request for each.
const MAX_PIECES: usize = 256;

/// A short part.
pub(super) struct Piece {
    pub(super) name: String,
    pub(super) start: Boundary,
    bytes: u64,
    entry_bytes: u64,
}

/// The pieces, oldest first.
pub(super) struct Tail {
    pieces: Vec<Piece>,
    max_pieces: usize,
    sizes: PartSizes,
}

impl Tail {
    pub(super) fn new(task: &BackupTask) -> Self {
        // A backup on demand is rare, so it leaves no pieces.
        let joins_many = task.continuous.is_some();
        Self {
            pieces: Vec::new(),
            max_pieces: if joins_many { MAX_PIECES } else { 1 },
            sizes: task.sizes,
        }
    }

    /// Finds the pieces among the parts of a series, which reach up to its `end`.
    pub(super) fn resume(
        task: &BackupTask,
        series: &StoredSeries,
        parts: &[Part],
        mut end: Boundary,
    ) -> Result<Self, BackupError> {
        let mut tail = Self::new(task);
        for part in parts.iter().rev().take(tail.max_pieces) {
            let fits = part.last == end.last
                && part.file.bytes < task.sizes.joined
                && !tail.is_long_with(0, 0);
            let piece = if fits { Piece::of(task, part, end.next) } else { None };
            let Some(piece) = piece else { break };
            end = piece.start;
            tail.pieces.insert(0, piece);
        }

        // The first part of a series, or one of a release before 0.8.0, may begin at any entry.
        while let Some(first) = parts.get(parts.len() - tail.pieces.len()) {
            if let Some(extent) = series.extent(first)? {
                tail.pieces[0].start.next = extent.entries.start;
                break;
            }
            tail.pieces.remove(0);
        }
        Ok(tail)
    }

    /// Returns the pieces if they are to be joined with a new part, and otherwise none.
    pub(super) fn take_if_due(
        &mut self,
        series: &StoredSeries,
        new: &NewPart,
    ) -> Result<Vec<Piece>, BackupError> {
        let is_due = new.last_erasure.is_some()
            || self.pieces.len() >= self.max_pieces
            || self.is_long_with(new.part.file.bytes(), new.entry_bytes);
        if !is_due {
            return Ok(Vec::new());
        }

        let pieces = std::mem::take(&mut self.pieces);
        for piece in &pieces {
            if series.is_unreadable(&piece.name)? {
                return Ok(Vec::new());
            }
        }
        Ok(pieces)
    }

    /// Notes a part that is stored.
    pub(super) fn add(&mut self, new: &NewPart, is_joined: bool) {
        let NewPart { part, entry_bytes, last_erasure } = new;
        let bytes = part.file.bytes();
        let is_final =
            self.is_long_with(bytes, *entry_bytes) || (is_joined && bytes >= self.sizes.joined);
        if !is_final && last_erasure.is_none() {
            let start = Boundary { last: part.file.before(), next: part.file.entries().start };
            self.pieces.push(Piece {
                name: part.name.clone(),
                start,
                bytes,
                entry_bytes: *entry_bytes,
            });
        }
    }

    /// Returns whether the pieces and a part of these sizes are enough for a final part.
    fn is_long_with(&self, bytes: u64, entry_bytes: u64) -> bool {
        let all_bytes: u64 = self.pieces.iter().map(|piece| piece.bytes).sum();
        let all_entry_bytes: u64 = self.pieces.iter().map(|piece| piece.entry_bytes).sum();
        all_bytes + bytes >= self.sizes.long
            || all_entry_bytes + entry_bytes >= self.sizes.max_entries
    }
}

impl Piece {
    /// Describes a part that ends before an entry; `None` if it has an erasure, or the log cannot tell.
    fn of(task: &BackupTask, part: &Part, end: RaftIndex) -> Option<Self> {
        let next = task.source.entry_after(part.before).ok()??;
        let mut entry_bytes = 0;
        for entry in task.source.log.iter(next..end) {
            let entry = entry.ok()?;
            entry_bytes += entry.size() as u64;
            if entry_bytes >= task.sizes.max_entries
                || entry.batch().is_some_and(|it| it.has_erasure())
            {
                return None;
            }
        }
        let start = Boundary { last: part.before, next };
        Some(Self { name: part.file.name.clone(), start, bytes: part.file.bytes, entry_bytes })
    }
}
