//! The write-ahead log: a Raft log in okaywal segments, with an archive.
//!
//! ```text
//! write(…) ─▶ tail, in memory ─▶ writer's thread ─▶ segments ─▶ fsync ─▶ done(…)
//!                  ▲                                   │ full, committed, in a checkpoint
//! entries(…) ──────┴ or the segments, or the archive ◀─┘ the archiver's thread
//! ```
//!
//! Opening verifies all segments (`scan`) before okaywal may modify any, and the footers of all
//! sealed files (`archive`).

mod archiver;
pub(crate) mod backfill;
mod group;
pub(crate) mod options;
mod presence;
mod pruner;
mod rewriter;
mod watchdog;
mod wiper;
mod writer;

use std::fmt;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use self::archiver::Archiver;
use self::backfill::Backfill;
use self::options::WalOptions;
use self::presence::Presence;
use self::pruner::{EvenClock, Pruner};
use self::writer::{Request, Submitter, Writer};
use crate::archive::opening::LostFooter;
use crate::disk::Disk;
use crate::disk::real::RealDisk;
use crate::error::LogError;
use crate::files::IoError;
use crate::reader::LogReader;
use crate::recovery::repair::repair;
use crate::recovery::scan;
use crate::recovery::scanned::{Recovered, Scanned};
use crate::segments::full_segments::{Covered, FullSegments};
use crate::storage::{Done, Fetched, LogFile, LogState, LogStorage, Redact, Write};
use crate::types::{Entry, Index, LogId, RaftIndex};
use crate::wal::rewriter::Rewriter;
use crate::wal::wiper::{SegmentEnds, Wiper};

/// A durable Raft log: okaywal segments and an archive of sealed files.
///
/// Clones share the same log. It is closed by [`Wal::close`], or when the last clone is dropped.
#[derive(Clone)]
pub struct Wal {
    reader: LogReader,
    full_segments: FullSegments,
    submitter: Submitter,
    pruner: Pruner,
    threads: Arc<Threads>,
    is_hanging: Arc<AtomicBool>,
    presence: Presence,
    ends: SegmentEnds,
    /// The last segment that was ended on request.
    ended: Arc<AtomicU64>,
    segment_bytes: u32,
}

/// The threads of a log.
struct Threads {
    full_segments: FullSegments,
    submitter: Submitter,
    writer: Mutex<Option<JoinHandle<()>>>,
    archiver: Mutex<Option<JoinHandle<()>>>,
}

impl Wal {
    /// Opens a log, or creates it. Verifies all segments and the footers of the archive, cuts off
    /// an interrupted last write, and starts the threads of the log.
    ///
    /// # Errors
    ///
    /// If the log is damaged or missing, written by another machine or a later version, or if the
    /// operating system reports an error.
    pub fn open(options: &WalOptions) -> Result<(Self, Recovered), LogError> {
        Self::open_on(&Arc::new(RealDisk), options)
    }

    /// Like [`Self::open`], but a sealed file whose footer is damaged or cut off only counts as a
    /// [damaged file](LogStorage::damaged_file), which can be [repaired](LogStorage::repair).
    ///
    /// # Errors
    ///
    /// As [`Self::open`]; also if nothing tells which entries it had, as when the next file is
    /// damaged too, or if the segments still have all of them.
    pub fn open_despite_damage(options: &WalOptions) -> Result<(Self, Recovered), LogError> {
        Self::open_with(&Arc::new(RealDisk), options, LostFooter::Infer)
    }

    pub(crate) fn open_on<D: Disk + 'static>(
        disk: &Arc<D>,
        options: &WalOptions,
    ) -> Result<(Self, Recovered), LogError> {
        Self::open_with(disk, options, LostFooter::Refuse)
    }

    fn open_with<D: Disk + 'static>(
        disk: &Arc<D>,
        options: &WalOptions,
        lost_footer: LostFooter,
    ) -> Result<(Self, Recovered), LogError> {
        let dir = &options.dir;
        let mut scanned = scan::scan(dir, options.cache_bytes, None)?;
        if options.must_exist && scanned.recovered.node.is_none() {
            return Err(LogError::Missing(dir.clone()));
        }
        if let Some(found) = scanned.recovered.node.filter(|node| *node != options.node) {
            return Err(LogError::Foreign { dir: dir.clone(), found, expected: options.node });
        }
        let archive = scanned.join(&options.archive, lost_footer)?;
        make_dir(&**disk, dir)?;
        make_dir(&**disk, &options.archive)?;
        repair(&**disk, dir, &scanned, options.segment_size())?;
        archive.clear_up(&**disk)?;
        let recovered = scanned.recovered.clone();
        let tail = std::mem::take(&mut scanned.tail);
        let reader = LogReader::new(dir, archive, tail);
        for file in reader.archive().sealed().iter().filter(|file| file.is_inferred()) {
            reader.damaged().suspect(file);
        }
        let disk: Arc<dyn Disk> = Arc::<D>::clone(disk);
        Ok((Self::start(options, &disk, &scanned, reader)?, recovered))
    }

    fn start(
        options: &WalOptions,
        disk: &Arc<dyn Disk>,
        scanned: &Scanned,
        reader: LogReader,
    ) -> Result<Self, LogError> {
        let full_segments = FullSegments::default();
        scanned.full().for_each(|segment| full_segments.push(segment));
        let (submitter, receiver) = Submitter::new(&reader);
        let pruner = Pruner {
            disk: Arc::clone(disk),
            reader: reader.clone(),
            submitter: submitter.clone(),
            retain: options.retain,
            clock: EvenClock::start(),
            on_notice: Arc::clone(&options.on_notice),
        };
        let mut writer = Writer::new(options, disk, scanned, &reader, &full_segments, receiver)?;
        let presence = writer.presence.clone();
        let archiver = Archiver {
            disk: Arc::clone(disk),
            reader: reader.clone(),
            full_segments: full_segments.clone(),
            pruner: pruner.clone(),
            presence: presence.clone(),
            on_fatal: Arc::clone(&options.on_fatal),
            on_notice: Arc::clone(&options.on_notice),
        };
        writer.begin().inspect_err(|_| full_segments.close())?;
        let (is_hanging, ends, ended) = (writer.is_hanging(), writer.ends.clone(), Arc::default());
        let threads = Threads {
            full_segments: full_segments.clone(),
            submitter: submitter.clone(),
            writer: spawn("log-writer", options, &full_segments, move || writer.run())?,
            archiver: spawn("log-archiver", options, &full_segments, move || archiver.run())?,
        };
        let threads = Arc::new(threads);
        Ok(Self {
            reader,
            full_segments,
            submitter,
            pruner,
            threads,
            is_hanging,
            presence,
            ends,
            ended,
            segment_bytes: options.segment_size().allocated,
        })
    }

    /// From now on, acknowledges a write only while its segment is at its path, and checks once a second that the
    /// other segments and these paths exist. Once one [has vanished](LogStorage::vanished_file), all writes wait
    /// until the log is closed. Only the first call has an effect.
    pub fn require_files(&self, paths: Vec<PathBuf>) {
        self.presence.require(paths);
    }

    /// Returns a reader of this log.
    pub fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    /// Starts fetching the missing history before an installed checkpoint; returns `None` if none
    /// is missing.
    pub fn backfill(&self) -> Option<Backfill> {
        Backfill::new(self.pruner.clone(), self.submitter.clone(), self.segment_bytes)
    }

    /// Returns how often the archiver became idle.
    #[cfg(test)]
    pub(crate) fn archiver_rounds(&self) -> u64 {
        self.full_segments.rounds()
    }

    /// Returns the last commit in a released segment, once all full segments are released.
    #[cfg(test)]
    pub(crate) fn released(&self) -> Option<u64> {
        self.full_segments.all().is_empty().then(|| self.full_segments.released())
    }

    /// Completes pending writes and closes the log. Later writes fail.
    ///
    /// # Errors
    ///
    /// If the writer has stopped because of an earlier error.
    pub fn close(&self) -> Result<(), LogError> {
        self.threads.close()
    }
}

fn make_dir(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    if dir.exists() {
        return Ok(());
    }
    fs::create_dir_all(dir).map_err(IoError::at("create", dir))?;
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    Ok(disk.sync_dir(parent).map_err(IoError::at("sync", parent))?)
}

fn spawn(
    name: &str,
    options: &WalOptions,
    full_segments: &FullSegments,
    work: impl FnOnce() + Send + 'static,
) -> Result<Mutex<Option<JoinHandle<()>>>, LogError> {
    let thread = thread::Builder::new().name(name.to_owned()).spawn(work);
    // Otherwise okaywal's thread would wait forever.
    let thread = thread.inspect_err(|_| full_segments.close());
    Ok(Mutex::new(Some(thread.map_err(IoError::at("start a thread for", &options.dir))?)))
}

impl Threads {
    fn close(&self) -> Result<(), LogError> {
        self.full_segments.stop();
        // The archiver may wait for the writer, but not vice versa, so it must stop first.
        if let Some(archiver) = take(&self.archiver) {
            archiver.join().map_err(|_| LogError::Closed)?;
        }
        let Some(writer) = take(&self.writer) else { return Ok(()) };
        let (sender, closed) = mpsc::channel();
        let done = Box::new(move |result| drop(sender.send(result)));
        self.submitter.send(Request::Close(done))?;
        let result = closed.recv().unwrap_or(Err(LogError::Closed));
        writer.join().map_err(|_| LogError::Closed)?;
        result
    }
}

fn take(thread: &Mutex<Option<JoinHandle<()>>>) -> Option<JoinHandle<()>> {
    thread.lock().unwrap_or_else(PoisonError::into_inner).take()
}

impl Drop for Threads {
    fn drop(&mut self) {
        // No caller is left to receive the error.
        let _closed = self.close();
    }
}

impl LogStorage for Wal {
    fn state(&self) -> LogState {
        self.reader.state()
    }

    fn entries(
        &self,
        range: Range<RaftIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Arc<Entry>>, LogError> {
        self.reader.entries(range, max_bytes)
    }

    fn reads_disk(&self, index: RaftIndex) -> bool {
        self.reader.reads_disk(index)
    }

    fn write(&self, write: Write, done: Done) {
        self.submitter.write(write, done);
    }

    fn first(&self) -> RaftIndex {
        self.reader.first()
    }

    fn damaged_file(&self) -> Option<PathBuf> {
        self.reader.damaged_file()
    }

    fn intact_since(&self) -> (RaftIndex, Index) {
        self.reader.intact_since()
    }

    fn sealed_upto(&self, index: RaftIndex) -> Option<RaftIndex> {
        self.reader.sealed_upto(index)
    }

    fn is_hanging(&self) -> bool {
        self.is_hanging.load(Ordering::Relaxed)
    }

    fn vanished_file(&self) -> Option<PathBuf> {
        self.presence.vanished().cloned()
    }

    fn sealed_bytes(&self) -> Option<u64> {
        Some(self.reader.archived().1)
    }

    fn written_bytes(&self) -> u64 {
        self.reader.tail().written_bytes
    }

    fn segment_bytes(&self) -> u64 {
        let files = fs::read_dir(self.reader.dir()).into_iter().flatten().flatten();
        files.flat_map(|file| file.metadata()).map(|file| file.len().min(file.blocks() * 512)).sum()
    }

    fn limit_spare_segments(&self, bytes: u64) {
        let count = usize::try_from(bytes / u64::from(self.segment_bytes));
        self.full_segments.limit_spare(count.unwrap_or(usize::MAX));
    }

    fn files(&self) -> Vec<LogFile> {
        // In this order, entries that are sealed meanwhile are not missed.
        let segments = self.reader.tail().files();
        let sealed = self.reader.archive().sealed();
        let last = sealed.last().map(|file| file.footer.last.index);
        let sealed = sealed.iter().map(|file| LogFile {
            entries: file.footer.first..file.footer.last.index.next(),
            before: file.footer.before,
            bytes: file.bytes,
            sealed: Some(file.path.clone()),
        });
        sealed.chain(segments.into_iter().filter(|it| Some(it.entries.start) > last)).collect()
    }

    fn delete_before(&self, entry: RaftIndex) -> Result<(), LogError> {
        let _sealing = self.reader.archive().sealing();
        self.pruner.drop_oldest(usize::MAX, entry)
    }

    fn prepend(&self, before: Index, entries: Fetched<'_>) -> Result<(), LogError> {
        Rewriter(&self.pruner).prepend(before, entries)
    }

    fn repair(&self, first: RaftIndex, entries: Fetched<'_>) -> Result<(), LogError> {
        Rewriter(&self.pruner).repair(first, entries)
    }

    fn note_checkpoints(&self, newest: Option<RaftIndex>, all: Option<RaftIndex>) {
        self.full_segments.cover(Covered { newest, all });
    }

    fn allow_sealing(&self, upto: RaftIndex) {
        self.full_segments.allow_sealing(upto);
    }

    fn note_committed(&self, upto: LogId) {
        self.reader.tail().set_committed(upto);
    }

    /// okaywal can end a segment early, but loses writes that way. So this fills it.
    fn end_segment(&self) -> Result<(), LogError> {
        self.reader.archive().set_erasing(true);
        let current = self.ends.newest();
        while self.ends.newest() == current {
            let (sender, written) = mpsc::channel();
            self.submitter.send(Request::Pad(Box::new(move |result| drop(sender.send(result)))))?;
            written.recv().unwrap_or(Err(LogError::Closed))?;
        }
        self.ended.store(current, Ordering::Relaxed);
        Ok(())
    }

    fn rewrite_last(
        &self,
        range: Range<RaftIndex>,
        redact: Redact<'_>,
    ) -> Result<RaftIndex, LogError> {
        Rewriter(&self.pruner).rewrite_last(range, redact)
    }

    fn trim(&self, upto: RaftIndex) -> Result<(), LogError> {
        Rewriter(&self.pruner).trim(upto)
    }

    fn wipe(&self) -> Result<bool, LogError> {
        self.reader.archive().set_erasing(false);
        let Self { ends, full_segments, .. } = self;
        let wiper = Wiper { disk: &*self.pruner.disk, dir: self.reader.dir(), ends, full_segments };
        wiper.run(self.ended.load(Ordering::Relaxed))
    }
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal").field("reader", &self.reader).finish_non_exhaustive()
    }
}
