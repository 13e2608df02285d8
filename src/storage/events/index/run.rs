//! A run: a file with the changes of consecutive events, as a B-tree that never changes.
//!
//! ```text
//! events/keys-3f1a94c07be2d581.index
//!
//! node │ node │ … │ root │ cluster │ span │ entries │ offset and length of the root │ sum │ etcdkey2
//!                            8        16       8                  16                   8       8
//! ```
//!
//! Children precede their parents. A run without entries has a root of length 0. Runs of format 1 lack
//! directories and the keys of the system. They are removed like damaged ones, and made again.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
#[cfg(any(test, feature = "test-kits"))]
use std::sync::atomic::{AtomicUsize, Ordering};

use etcd_log::{ClusterId, EventNumber};
use xxhash_rust::xxh3::xxh3_64;

use super::EventSpan;
use super::keys::Bounds;
use super::node::{Item, NodePlace, NodeReader};
use crate::events::block::u64_at;
use crate::events::open_files::Naming;

/// The extension of the files.
pub(super) const EXTENSION: &str = "index";

const END: &[u8; 8] = b"etcdkey2";

/// The length of the part after the root.
const TRAILER: usize = 64;

/// An open run. It stays readable after its file is deleted.
#[derive(Debug)]
pub(super) struct Run {
    path: PathBuf,
    file: File,
    pub(super) span: EventSpan,
    pub(super) entries: u64,
    root: NodePlace,
    #[cfg(any(test, feature = "test-kits"))]
    pub(super) nodes_read: AtomicUsize,
}

/// A run cannot be read, or is not what was written.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{} is damaged or cannot be read", path.display())]
pub(super) struct DamagedRun {
    pub(super) path: PathBuf,
}

/// Returns the part after the root.
pub(super) fn trailer(
    cluster: ClusterId,
    span: EventSpan,
    entries: u64,
    root: NodePlace,
) -> Vec<u8> {
    let numbers = [cluster.0, span.after.0, span.upto.0, entries, root.offset, root.length];
    let mut bytes: Vec<u8> = numbers.into_iter().flat_map(u64::to_le_bytes).collect();
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes.extend(END);
    bytes
}

impl Run {
    /// Opens a run; `None` if it is incomplete or damaged, or belongs to another cluster.
    pub(super) fn open(path: &Path, cluster: ClusterId) -> Option<Self> {
        Self::in_file(File::open(path).ok()?, path, cluster)
    }

    /// As [`Self::open`], for a file that is open.
    pub(super) fn in_file(file: File, path: &Path, cluster: ClusterId) -> Option<Self> {
        let end = file.metadata().ok()?.len().checked_sub(TRAILER as u64)?;
        let mut bytes = [0; TRAILER];
        file.read_exact_at(&mut bytes, end).ok()?;
        let [after, upto, entries, offset, length] =
            [8, 16, 24, 32, 40].map(|at| u64_at(&bytes, at));
        let span = EventSpan { after: EventNumber(after), upto: EventNumber(upto) };
        let root = NodePlace { offset, length };
        let is_valid = trailer(cluster, span, entries, root) == bytes
            && offset.checked_add(length) == Some(end);
        is_valid.then(|| Self {
            path: path.to_owned(),
            file,
            span,
            entries,
            root,
            #[cfg(any(test, feature = "test-kits"))]
            nodes_read: AtomicUsize::new(0),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the approximate size of the file.
    pub(super) fn bytes(&self) -> u64 {
        self.root.offset + self.root.length
    }

    /// Reads the root; `None` if there are no entries.
    pub(super) fn root(&self) -> Result<Option<NodeReader>, DamagedRun> {
        (self.entries > 0).then(|| self.node(self.root)).transpose()
    }

    /// Reads and verifies a node.
    pub(super) fn node(&self, place: NodePlace) -> Result<NodeReader, DamagedRun> {
        #[cfg(any(test, feature = "test-kits"))]
        self.nodes_read.fetch_add(1, Ordering::Relaxed);
        let length = usize::try_from(place.length.min(self.bytes())).map_err(|_| self.damaged())?;
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, place.offset).map_err(|_| self.damaged())?;
        NodeReader::new(bytes, place.offset).map_err(|_| self.damaged())
    }

    /// Returns by how much some events have increased the number of keys in a range. Reads only the
    /// nodes that a bound of the range or of the span divides, and none that only update keys.
    pub(super) fn growth(&self, range: &Bounds, span: EventSpan) -> Result<i64, DamagedRun> {
        self.root()?.map_or(Ok(0), |root| self.growth_below(root, false, range, span))
    }

    /// `has_begun` tells whether the key before the node is within the range.
    fn growth_below(
        &self,
        mut node: NodeReader,
        mut has_begun: bool,
        range: &Bounds,
        span: EventSpan,
    ) -> Result<i64, DamagedRun> {
        let mut growth = 0;
        while let Some(item) = node.next().map_err(|_| self.damaged())? {
            if !has_begun && *node.key() < *range.start {
                continue;
            }
            let is_beyond = *range.end <= *node.key();
            growth += match item {
                Item::Entry(event, effect) if !is_beyond && span.contains(event) => effect.growth(),
                Item::Entry(..) => 0,
                Item::Child(_, all) if all.created + all.deleted == 0 => 0,
                Item::Child(_, all) if !span.overlaps(all.span) => 0,
                Item::Child(_, all) if has_begun && !is_beyond && span.covers(all.span) => {
                    all.created.cast_signed() - all.deleted.cast_signed()
                }
                Item::Child(place, _) => {
                    self.growth_below(self.node(place)?, has_begun, range, span)?
                }
            };
            if is_beyond {
                break;
            }
            has_begun = true;
        }
        Ok(growth)
    }

    pub(super) fn damaged(&self) -> DamagedRun {
        DamagedRun { path: self.path.clone() }
    }
}

/// Deletes the file of a run.
pub(super) fn remove(path: &Path, naming: Naming) {
    if let Err(error) = naming.remove(path) {
        // The next start tries again.
        tracing::debug!("cannot remove {}: {error}", path.display());
    }
}
