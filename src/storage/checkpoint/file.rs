//! A state as a checkpoint file, and back. `log/src/checkpoint/mod.rs` has the format of the file.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use etcd_log::checkpoint::{
    CheckpointEncoder, CheckpointError, CheckpointReader, FORMAT, Meta, read_meta,
};
use etcd_log::{LogId, Membership, RaftIndex};
use etcd_projections::{CheckpointItem, Position, Redaction, RestoreError, SnapshotHeader, State};

use super::pace::Pace;
use crate::directory::disk_space::DiskSpace;

/// The bytes between two syncs. Syncing a whole checkpoint at once would stall the log's writes.
const SYNC_BYTES: usize = 2 << 20;

/// The size of the events of the watch ring that are written. The event store has the older ones.
pub(super) const RING_BYTES: usize = 8 << 20;

/// A state, and the Raft metadata needed to continue from it.
#[derive(Clone, Debug)]
pub struct Checkpoint<S = State> {
    /// The last entry that the state contains.
    pub applied: Option<LogId>,
    /// The membership at that entry, and the entry that set it.
    pub membership: (Option<LogId>, Membership),
    /// The state.
    pub state: S,
}

impl Checkpoint {
    /// Returns the state before the first entry.
    pub fn empty(state: State) -> Self {
        Self { applied: None, membership: (None, Membership::default()), state }
    }
}

impl<S> Checkpoint<S> {
    /// Returns the same metadata with another form of the state.
    pub fn with<T>(&self, state: T) -> Checkpoint<T> {
        Checkpoint { applied: self.applied, membership: self.membership.clone(), state }
    }
}

/// The contents of a checkpoint that is being read.
pub struct Contents<'c> {
    /// The last entry that the state contains.
    pub entry: Option<RaftIndex>,
    /// The totals of the items.
    pub header: &'c SnapshotHeader,
    /// The items.
    pub items: &'c mut dyn Iterator<Item = CheckpointItem>,
}

/// Writes a checkpoint, and frees its keys on the way.
pub(super) fn write(
    file: &File,
    mut checkpoint: Checkpoint,
    disk: &DiskSpace,
    pace: Pace,
) -> io::Result<()> {
    // A small checkpoint is exempt, since a tiny volume may never have that room.
    if pace.gives_way() && checkpoint.state.footprint() > SYNC_BYTES as u64 {
        check_room_for_writes(disk)?;
    }
    checkpoint.state.shorten_ring(RING_BYTES);
    let (membership_at, membership) = checkpoint.membership;
    let summary = checkpoint.state.snapshot_header();
    let applied = checkpoint.applied;
    let auth_disabled = checkpoint.state.access().last_disabled();
    let meta = Meta { format: FORMAT, applied, membership, membership_at, summary, auth_disabled };
    write_items(file, &meta, disk, pace, |sink| checkpoint.state.drain_checkpoint_items(sink))
}

/// Writes what an erasure leaves of a checkpoint, item by item.
pub(super) fn write_redacted(
    file: &File,
    (old, path): (File, &Path),
    redaction: &Redaction,
    disk: &DiskSpace,
) -> io::Result<()> {
    let (mut meta, reader) = CheckpointReader::open(old, path).map_err(io::Error::other)?;
    let header = redaction.header(&meta.summary);
    assert_eq!(header.position, meta.summary.position, "a redacted checkpoint keeps its position");
    meta.summary = header;
    write_items(file, &meta, disk, Pace::default(), |sink| {
        let copied =
            reader.items(|items| items.filter_map(|item| redaction.item(item)).try_for_each(sink));
        copied.map_err(io::Error::other)?
    })
}

fn write_items(
    file: &File,
    meta: &Meta<SnapshotHeader>,
    disk: &DiskSpace,
    mut pace: Pace,
    items: impl FnOnce(&mut dyn FnMut(CheckpointItem) -> io::Result<()>) -> io::Result<()>,
) -> io::Result<()> {
    let out = Syncing { file, disk, gives_way: pace.gives_way(), unsynced: 0 };
    out.check_reserve()?;
    let mut encoder = CheckpointEncoder::new(out, meta)?;
    items(&mut |item| {
        // That one is in the preamble.
        if !matches!(item, CheckpointItem::AuthDisabled(_)) {
            pace.after_item(encoder.item(&item)?);
        }
        Ok(())
    })?;
    encoder.finish()
}

/// Reads a checkpoint, whose state `build` makes.
pub(super) fn read<S>(
    file: File,
    path: &Path,
    build: impl FnOnce(Contents<'_>) -> Result<S, RestoreError>,
) -> Result<Checkpoint<S>, CheckpointError> {
    let (meta, reader) = CheckpointReader::open(file, path)?;
    let entry = meta.applied.map(|id| id.index);
    let state = reader.items(|items| {
        let items =
            &mut meta.auth_disabled.map(CheckpointItem::AuthDisabled).into_iter().chain(items);
        build(Contents { entry, header: &meta.summary, items })
    })?;
    let state = state.map_err(|error| CheckpointError::Incomplete {
        path: path.to_owned(),
        source: error.into(),
    })?;
    let membership = (meta.membership_at, meta.membership);
    Ok(Checkpoint { applied: meta.applied, membership, state })
}

/// Returns the last entry and the position of a checkpoint, without verifying it.
pub fn read_position(path: &Path) -> Result<(RaftIndex, Position), CheckpointError> {
    let meta: Meta<SnapshotHeader> = read_meta(path)?;
    Ok((meta.applied.unwrap_or_default().index, meta.summary.position))
}

/// Returns the id of the last entry of a checkpoint, without verifying it.
pub fn read_last_entry(path: &Path) -> Result<Option<LogId>, CheckpointError> {
    let meta: Meta<SnapshotHeader> = read_meta(path)?;
    Ok(meta.applied)
}

/// A writer that syncs at regular intervals and stops when only the log's reserve is free.
struct Syncing<'a> {
    file: &'a File,
    disk: &'a DiskSpace,
    /// Whether it stops earlier, so that a checkpoint that does not fit gets no write refused on its way.
    gives_way: bool,
    unsynced: usize,
}

impl Syncing<'_> {
    /// Fails if only the log's reserve is left on the disk.
    fn check_reserve(&self) -> io::Result<()> {
        if self.disk.has_reserve() { Ok(()) } else { Err(no_space()) }
    }
}

/// Fails if the bytes up to the next sync could get a write refused.
fn check_room_for_writes(disk: &DiskSpace) -> io::Result<()> {
    if disk.would_endanger_writes(SYNC_BYTES as u64) { Err(no_space()) } else { Ok(()) }
}

fn no_space() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the remaining disk space is reserved for the log")
}

impl Write for Syncing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
            self.check_reserve()?;
            if self.gives_way {
                check_room_for_writes(self.disk)?;
            }
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
