//! A disk that records all operations, so that tests can simulate a crash after any of them.
//!
//! ```text
//! log ─▶ RecordingDisk ─▶ a real directory, and the list of operations
//!                                              │ crash after the n-th operation
//!        a directory as it may be found ◀──────┘ unsynced data kept, torn or lost
//! ```
//!
//! `crash_image` computes the state after a crash.
//!
//! okaywal writes its files directly. Its operations are derived from the directory after each
//! commit, and listed in the order of okaywal's source code: the commit, the next segment if this
//! one is full, the fsync. To save time, only the range of the commit and the files whose name or
//! length changed are read. okaywal's own syncs of the directory are omitted, except those after
//! the release of a segment, so the log must not rely on them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk::real::RealDisk;
use crate::disk::{Disk, DiskFile, SegmentSize, Segments};
use crate::segments::full_segments::FullSegments;
use crate::segments::segment::{self, AFTER_FRAMES, BEFORE_FRAMES, FILE_HEADER};

/// An operation on a disk.
#[derive(Clone, Debug)]
pub(crate) enum DiskOp {
    Create(PathBuf),
    Write(PathBuf, u64, Vec<u8>),
    SetLen(PathBuf, u64),
    Sync(PathBuf),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    SyncDir(PathBuf),
    /// The acknowledgement of a write, with its number.
    Acknowledged(usize),
}

/// The files of a directory: the inode and content for each name.
type Files = BTreeMap<PathBuf, (u64, Vec<u8>)>;

/// The files of a directory: the inode and length for each name.
type Listing = BTreeMap<PathBuf, (u64, usize)>;

/// The position of a commit: the file, and the range in it.
type Committed = (PathBuf, Range<usize>);

/// A disk that records all operations. Clones share the same record.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordingDisk {
    steps: Arc<Mutex<Vec<DiskOp>>>,
    segments: Arc<Mutex<Files>>,
}

impl RecordingDisk {
    /// Returns all recorded operations.
    pub(crate) fn steps(&self) -> Vec<DiskOp> {
        self.lock().clone()
    }

    /// Returns and removes all recorded operations.
    #[cfg(feature = "simulated-disk")]
    pub(crate) fn take_steps(&self) -> Vec<DiskOp> {
        std::mem::take(&mut self.lock())
    }

    /// Records an acknowledgement.
    pub(crate) fn acknowledge(&self, number: usize) {
        self.lock().push(DiskOp::Acknowledged(number));
    }

    /// Records what okaywal's own thread did to released segments.
    pub(crate) fn observe(&self, dir: &Path) {
        self.note_segments(dir, None, &mut self.lock());
    }

    fn lock(&self) -> MutexGuard<'_, Vec<DiskOp>> {
        self.steps.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Executes and records an operation, exclusively.
    fn record<T>(&self, step: DiskOp, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut steps = self.lock();
        let result = work()?;
        steps.push(step);
        Ok(result)
    }

    /// Keeps the known content of a segment current when the log itself writes to it.
    fn note_overwritten(&self, path: &Path, bytes: &[u8], offset: u64) {
        let mut known = self.segments.lock().unwrap_or_else(PoisonError::into_inner);
        if let (Some((_, content)), Ok(offset)) = (known.get_mut(path), usize::try_from(offset)) {
            content.iter_mut().skip(offset).zip(bytes).for_each(|(old, new)| *old = *new);
        }
    }

    /// Derives okaywal's operations from the directory. When a commit is complete, its segment is
    /// synced; its changes come first.
    fn note_segments(&self, dir: &Path, committed: Option<&Committed>, steps: &mut Vec<DiskOp>) {
        let mut known = self.segments.lock().unwrap_or_else(PoisonError::into_inner);
        let (now, mut changes) = look(dir, &known, committed);
        note_released(&mut known, &now, dir, steps);
        let committed_to = committed.map(|(path, _)| path.as_path());
        changes.sort_by_key(|change| Some(change.path.as_path()) != committed_to);
        for Changed { path, inode, length, at, bytes } in changes {
            let before = known.iter().find(|(_, (known, _))| *known == inode);
            let before = before.map(|(before, _)| before.clone());
            match &before {
                Some(old) if *old != path => steps.push(DiskOp::Rename(old.clone(), path.clone())),
                Some(_) => {}
                None => steps.push(DiskOp::Create(path.clone())),
            }
            let file = before.and_then(|before| known.remove(&before));
            let (_, content) = known.entry(path.clone()).or_insert(file.unwrap_or((inode, vec![])));
            if length < content.len() {
                steps.push(DiskOp::SetLen(path.clone(), length as u64));
                content.truncate(length);
            }
            steps.extend(written(&path, at, &content[at.min(content.len())..], &bytes));
            content.resize(length, 0);
            content[at..at + bytes.len()].copy_from_slice(&bytes);
        }
        known.retain(|path, _| now.contains_key(path));
        steps.extend(committed_to.map(|path| DiskOp::Sync(path.to_owned())));
    }
}

/// Records the segments that okaywal's own thread has released, oldest first, with a sync of the
/// directory after each. They may already be reused.
fn note_released(known: &mut Files, now: &Listing, dir: &Path, steps: &mut Vec<DiskOp>) {
    let mut gone: Vec<PathBuf> =
        known.keys().filter(|path| !is_spare(path) && !now.contains_key(*path)).cloned().collect();
    gone.sort_by_key(|path| number_of(path));
    for path in gone {
        let spare = PathBuf::from(format!("{}-cp", path.display()));
        let file = known.remove(&path).expect("listed above");
        known.insert(spare.clone(), file);
        steps.extend([DiskOp::Rename(path, spare), DiskOp::SyncDir(dir.to_owned())]);
    }
}

impl Disk for RecordingDisk {
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.record(DiskOp::Create(path.to_owned()), || RealDisk.create(path))?;
        Ok(Box::new(RecordingFile { disk: self.clone(), path: path.to_owned(), file }))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = RealDisk.open(path)?;
        let is_open = !self.segments.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
        if let Some(dir) = path.parent().filter(|_| is_open && is_spare(path)) {
            // okaywal may have given it this name after the last commit.
            self.observe(dir);
        }
        Ok(Box::new(RecordingFile { disk: self.clone(), path: path.to_owned(), file }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let step = DiskOp::Rename(from.to_owned(), to.to_owned());
        self.record(step, || RealDisk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.record(DiskOp::Remove(path.to_owned()), || RealDisk.remove(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.record(DiskOp::SyncDir(dir.to_owned()), || RealDisk.sync_dir(dir))
    }

    fn segments(
        &self,
        dir: &Path,
        size: SegmentSize,
        full_segments: FullSegments,
    ) -> io::Result<Box<dyn Segments>> {
        let mut steps = self.lock();
        *self.segments.lock().unwrap_or_else(PoisonError::into_inner) = read_segments(dir);
        let segments = RealDisk.segments(dir, size, full_segments)?;
        self.note_segments(dir, None, &mut steps);
        Ok(Box::new(RecordingSegments { disk: self.clone(), dir: dir.to_owned(), segments }))
    }
}

struct RecordingFile {
    disk: RecordingDisk,
    path: PathBuf,
    file: Box<dyn DiskFile>,
}

impl DiskFile for RecordingFile {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let step = DiskOp::Write(self.path.clone(), offset, bytes.to_vec());
        self.disk.record(step, || {
            self.disk.note_overwritten(&self.path, bytes, offset);
            self.file.write_at(bytes, offset)
        })
    }

    fn set_len(&mut self, length: u64) -> io::Result<()> {
        self.disk.record(DiskOp::SetLen(self.path.clone(), length), || self.file.set_len(length))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.disk.record(DiskOp::Sync(self.path.clone()), || self.file.sync())
    }
}

struct RecordingSegments {
    disk: RecordingDisk,
    dir: PathBuf,
    segments: Box<dyn Segments>,
}

impl Segments for RecordingSegments {
    fn commit(&mut self, number: u64, frames: &[u8]) -> io::Result<(u64, u64)> {
        let mut steps = self.disk.lock();
        let place = self.segments.commit(number, frames)?;
        let at = usize::try_from(place.1).map_err(io::Error::other)?;
        // The file header of a reused segment is rewritten with its first commit.
        let from = if at == FILE_HEADER { 0 } else { at };
        let upto = at + BEFORE_FRAMES + frames.len() + AFTER_FRAMES;
        let committed = (segment::path(&self.dir, place.0), from..upto);
        self.disk.note_segments(&self.dir, Some(&committed), &mut steps);
        Ok(place)
    }

    fn close(self: Box<Self>) {
        self.segments.close();
    }
}

fn is_spare(path: &Path) -> bool {
    path.to_string_lossy().ends_with("-cp")
}

/// Returns the number in a segment's name.
fn number_of(path: &Path) -> u64 {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.split('-').nth(1).and_then(|number| number.parse().ok()).unwrap_or_default()
}

/// Lists the segments.
fn list(dir: &Path) -> Listing {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|file| file.unwrap().path());
    let segments = paths.filter(|path| path.to_string_lossy().contains("/wal-"));
    let described = segments.filter_map(|path| {
        let file = fs::metadata(&path).ok()?;
        Some((path, (file.ino(), usize::try_from(file.len()).ok()?)))
    });
    described.collect()
}

/// A possibly changed range of a file.
struct Changed {
    path: PathBuf,
    inode: u64,
    length: usize,
    at: usize,
    bytes: Vec<u8>,
}

impl Changed {
    fn read(path: &Path, inode: u64, length: usize, part: Range<usize>) -> io::Result<Self> {
        let mut bytes = vec![0; part.len()];
        File::open(path)?.read_exact_at(&mut bytes, part.start as u64)?;
        Ok(Self { path: path.to_owned(), inode, length, at: part.start, bytes })
    }
}

/// Reads the ranges that may have changed. Repeats this if okaywal's own thread renames a file
/// meanwhile.
fn look(dir: &Path, known: &Files, committed: Option<&Committed>) -> (Listing, Vec<Changed>) {
    let read = |(path, &(inode, length)): (&PathBuf, &(u64, usize))| {
        let is_as_before = known
            .get(path)
            .is_some_and(|(known, content)| *known == inode && content.len() == length);
        let part = match committed {
            _ if !is_as_before => 0..length,
            Some((committed_to, part)) if committed_to == path => part.clone(),
            Some(_) => return None,
            // The position of the change is unknown.
            None => 0..length,
        };
        Some(Changed::read(path, inode, length, part))
    };
    loop {
        let now = list(dir);
        let changes: io::Result<Vec<_>> = now.iter().filter_map(read).collect();
        if let Ok(changes) = changes
            && list(dir) == now
        {
            return (now, changes);
        }
    }
}

/// Reads all segments.
fn read_segments(dir: &Path) -> Files {
    let (_, files) = look(dir, &Files::new(), None);
    files.into_iter().map(|file| (file.path, (file.inode, file.bytes))).collect()
}

/// Derives a write from the content before and after it, starting at an offset.
fn written(path: &Path, from: usize, before: &[u8], after: &[u8]) -> Option<DiskOp> {
    let is_other = |at: &usize| before.get(*at) != Some(&after[*at]);
    let first = (0..after.len()).find(is_other)?;
    let last = (0..after.len()).rfind(is_other)?;
    Some(DiskOp::Write(path.to_owned(), (from + first) as u64, after[first..=last].to_vec()))
}
