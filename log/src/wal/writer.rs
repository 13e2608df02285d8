//! The writer: a thread that combines all pending writes into one commit with a single fsync.
//!
//! ```text
//! requests ─▶ group ─▶ frames, one chunk ─▶ okaywal entry, fsync ─▶ high-water mark ─▶ callbacks
//! ```
//!
//! * A commit is encoded completely before okaywal gets it, so nothing is ever rolled back. okaywal
//!   can lose data in a rollback.
//! * After a failed write or fsync, the log stops: the content of the disk is unknown, and
//!   okaywal's later commits would wait forever. No later write is acknowledged.
//! * After a file has vanished, nothing is acknowledged either, but the log stays open (`presence`).
//! * The first commit of a segment begins with a base frame and a new salt. okaywal starts a new
//!   segment when a commit reaches the length of a full one. The writer predicts this, and verifies
//!   the position afterwards.

use std::mem;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::disk::{Disk, SegmentSize, Segments};
use crate::error::LogError;
use crate::files::IoError;
use crate::notice::{OnCommit, OnFatal};
use crate::reader::LogReader;
use crate::recovery::high_water::HighWaterFile;
use crate::recovery::scanned::Scanned;
use crate::segments::frame::{Base, Chain, Encoder, FORMAT, Record};
use crate::segments::full_segments::{FullSegment, FullSegments};
use crate::segments::segment::{self, AFTER_FRAMES, BEFORE_FRAMES, FILE_HEADER};
use crate::segments::tail::Place;
use crate::storage::{Done, LogState, Write};
use crate::types::NodeId;
use crate::wal::group::{COMMIT_BYTES, Group, Item, Written};
use crate::wal::options::WalOptions;
use crate::wal::presence::{OpenSegment, Presence};
use crate::wal::watchdog::Watchdog;
use crate::wal::wiper::SegmentEnds;

/// The maximum time that the commit index waits for another write to be stored with.
const IDLE: Duration = Duration::from_secs(1);

/// The interval at which the presence of all files is checked.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(1);

/// The number of commits with which an empty segment is filled. Each delays other writes only briefly.
const PADDINGS: usize = 32;

/// A request to the writer's thread.
pub(crate) enum Request {
    Write {
        write: Write,
        /// The state of the log after the write.
        after: Box<Written>,
        done: Done,
    },
    /// Fills a part of the current segment.
    Pad(Done),
    Close(Done),
}

/// Sends writes to the writer's thread. Clones share the same log.
#[derive(Clone)]
pub(crate) struct Submitter {
    reader: LogReader,
    requests: Arc<Mutex<Sender<Request>>>,
}

/// The state of the writer's thread.
pub(crate) struct Writer {
    disk: Arc<dyn Disk>,
    segments: Box<dyn Segments>,
    size: SegmentSize,
    pub(super) ends: SegmentEnds,
    high_water: HighWaterFile,
    full_segments: FullSegments,
    requests: Receiver<Request>,
    reader: LogReader,
    dir: PathBuf,
    node: NodeId,
    chain: Chain,
    salt: u64,
    /// The number of the last commit.
    commit: u64,
    /// The number in the segment's name and its length so far; `None` if the next commit begins a
    /// segment.
    segment: Option<(u64, u64)>,
    /// The previous segment, if the next commit begins one.
    full: Option<FullSegment>,
    /// The state of the log on disk, for base frames.
    written: Written,
    buffer: Vec<u8>,
    pub(super) presence: Presence,
    /// The segment of the last commit.
    last_segment: Option<OpenSegment>,
    /// When the presence of all files was last checked.
    checked: Instant,
    watchdog: Watchdog,
    on_fatal: OnFatal,
    on_commit: OnCommit,
}

impl Submitter {
    /// Creates a submitter, and the receiver for the writer.
    pub(crate) fn new(reader: &LogReader) -> (Self, Receiver<Request>) {
        let (requests, receiver) = mpsc::channel();
        let requests = Arc::new(Mutex::new(requests));
        (Self { reader: reader.clone(), requests }, receiver)
    }

    /// Applies a write to the tail immediately, and queues it for the disk; see
    /// [`LogStorage::write`](crate::storage::LogStorage::write).
    pub(crate) fn write(&self, write: Write, done: Done) {
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let mut tail = self.reader.tail();
        tail.apply(&write);
        let after = Box::new(Written::of(&tail));
        // The writer needs the tail as soon as it wakes. The other lock keeps the writes in order.
        drop(tail);
        let sent = requests.send(Request::Write { write, after, done });
        if let Err(mpsc::SendError(Request::Write { done, .. })) = sent {
            done(Err(LogError::Closed));
        }
    }

    /// Writes, and blocks until the change is durable.
    ///
    /// # Errors
    ///
    /// If the log is closed or fails.
    pub(crate) fn write_and_wait(&self, write: Write) -> Result<(), LogError> {
        let (sender, written) = mpsc::channel();
        self.write(write, Box::new(move |result| drop(sender.send(result))));
        written.recv().unwrap_or(Err(LogError::Closed))
    }

    /// Queues a request.
    pub(crate) fn send(&self, request: Request) -> Result<(), LogError> {
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        requests.send(request).map_err(|_| LogError::Closed)
    }
}

impl Writer {
    /// Creates the writer. It continues where the scan ended.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error.
    pub(crate) fn new(
        options: &WalOptions,
        disk: &Arc<dyn Disk>,
        scanned: &Scanned,
        reader: &LogReader,
        full_segments: &FullSegments,
        requests: Receiver<Request>,
    ) -> Result<Self, LogError> {
        let (dir, size) = (&options.dir, options.segment_size());
        let segments = disk.segments(dir, size, full_segments.clone());
        let (active, ends) = (scanned.active(), SegmentEnds::default());
        ends.lock().extend(scanned.whole.iter().map(|it| (it.file.first_commit, it.length as u64)));
        let (on_fatal, on_notice) = (&options.on_fatal, &options.on_notice);
        let presence = Presence::new(dir, full_segments);
        Ok(Self {
            segments: segments.map_err(IoError::at("open the segments of", dir))?,
            size,
            ends,
            high_water: HighWaterFile::open(&**disk, dir)?,
            disk: Arc::clone(disk),
            full_segments: full_segments.clone(),
            requests,
            written: Written::of(&reader.tail()),
            reader: reader.clone(),
            dir: dir.clone(),
            node: options.node,
            chain: scanned.chain,
            salt: scanned.salt,
            commit: scanned.commit,
            segment: active.map(|active| (active.file.first_commit, active.length as u64)),
            full: None,
            buffer: Vec::new(),
            last_segment: active.map(|active| presence.open_segment(active.file.first_commit)),
            presence,
            checked: Instant::now(),
            watchdog: Watchdog::start(dir.clone(), Arc::clone(on_fatal), Arc::clone(on_notice))?,
            on_fatal: Arc::clone(on_fatal),
            on_commit: Arc::clone(&options.on_commit),
        })
    }

    /// Writes a base frame to an empty log. So a log that has ever been opened is not empty, and an
    /// empty one is known to be lost.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub(crate) fn begin(&mut self) -> Result<(), LogError> {
        if self.segment.is_some() {
            return Ok(());
        }
        self.watchdog.begin();
        self.write(&mut Group { begins: true, ..Group::after(self.written) })?;
        self.watchdog.end();
        Ok(())
    }

    /// Returns the flag that is set while the disk is considered hanging.
    pub(crate) fn is_hanging(&self) -> Arc<AtomicBool> {
        self.watchdog.is_hanging()
    }

    /// Processes requests until the log is closed or the disk fails.
    pub(crate) fn run(mut self) {
        loop {
            let first = match self.requests.recv_timeout(IDLE) {
                Ok(request) => Some(request),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return self.close(None),
            };
            let mut group = self.collect(first);
            // An idle log leaves the watchdog asleep.
            if !group.items.is_empty() {
                self.watchdog.begin();
                let written = self.write(&mut group);
                self.watchdog.end();
                // okaywal cannot begin a segment in a directory that has vanished.
                if let Err(error) = written
                    && !self.presence.check_others()
                {
                    return (self.on_fatal)(error);
                }
            }
            if self.has_lost_files() {
                return self.withhold(group);
            }
            group.callbacks.into_iter().for_each(|done| done(Ok(())));
            if group.close.is_some() {
                return self.close(group.close);
            }
        }
    }

    /// Returns whether a start would no longer find what was written.
    fn has_lost_files(&mut self) -> bool {
        if self.checked.elapsed() >= PRESENCE_INTERVAL {
            self.checked = Instant::now();
            self.presence.check_others();
        }
        if let Some(segment) = &self.last_segment {
            self.presence.check_segment(segment);
        }
        self.presence.vanished().is_some()
    }

    /// Lets a group and all later writes wait until the log is closed. Then they fail.
    fn withhold(self, group: Group) {
        let mut waiting = group.callbacks;
        waiting.extend(group.close);
        while !self.full_segments.is_stopped() {
            match self.requests.recv_timeout(IDLE) {
                Ok(Request::Write { done, .. } | Request::Pad(done) | Request::Close(done)) => {
                    waiting.push(done);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        self.close(None);
        for done in waiting {
            done(Err(LogError::Closed));
        }
    }

    /// Collects pending writes up to the size limits of a commit. The last one may exceed them.
    fn collect(&self, mut next: Option<Request>) -> Group {
        let mut group = Group::after(self.written);
        while let Some(request) = next {
            match request {
                Request::Write { write, after, done } => group.push(write, *after, done),
                Request::Pad(done) => {
                    group.items.push(Item::Padding(group.after.state.vote.unwrap_or_default()));
                    group.callbacks.push(done);
                }
                Request::Close(done) => {
                    group.close = Some(done);
                    break;
                }
            }
            next = if group.is_full() { None } else { self.requests.try_recv().ok() };
        }
        self.note_committed(&mut group);
        group
    }

    /// Adds the commit index at the end of the group, if the log on disk then contains that entry.
    /// Otherwise pending writes could still replace the last entries on disk.
    fn note_committed(&self, group: &mut Group) {
        let state = &mut group.after.state;
        let committed = self.reader.state().committed;
        // A log that contains a later entry contains all entries committed before it (Raft, section
        // 5.4, leader completeness).
        let is_held = committed <= state.last;
        if let Some(upto) = committed.filter(|_| is_held && committed > state.committed) {
            group.items.push(Item::Record(Record::Committed { upto }));
            state.committed = committed;
        }
    }

    /// Writes a group as one commit and syncs it.
    fn write(&mut self, group: &mut Group) -> Result<(), LogError> {
        if group.items.is_empty() && !group.begins {
            return Ok(());
        }
        let opens_segment = self.segment.is_none();
        if opens_segment {
            self.salt = random_salt();
            group.items.insert(0, Item::Record(Record::Base(self.base())));
        }
        self.commit += 1;
        let places = self.encode(&group.items);
        let (mut ends, begun) = (self.ends.lock(), Instant::now());
        let committed = self.segments.commit(self.commit, &self.buffer);
        let (segment, offset) = committed.map_err(|error| {
            let first = self.segment.map_or(self.commit, |(first, _)| first);
            IoError::at("write and sync", &segment::path(&self.dir, first))(error)
        })?;
        (self.on_commit)(begun.elapsed());
        self.check_position(segment, offset);
        if opens_segment {
            self.last_segment = Some(self.presence.open_segment(segment));
            *ends = ends.split_off(&self.full_segments.released());
            // okaywal syncs the directory after creating a file, but not after renaming one.
            self.disk.sync_dir(&self.dir).map_err(IoError::at("sync", &self.dir))?;
        }
        self.high_water.write(self.commit, self.chain)?;
        let end = offset + (BEFORE_FRAMES + self.buffer.len() + AFTER_FRAMES) as u64;
        ends.insert(segment, end);
        drop(ends);
        self.segment = Some((segment, end));
        self.note_places(&group.items, &places, segment, offset);
        self.written = group.after;
        if let Some(full) = self.full.take() {
            // The previous segment can be released only now that this commit's base frame is
            // durable, which replaces everything in it except its entries.
            self.full_segments.push(full);
        }
        if end >= self.size.full() {
            self.segment = None;
            self.full = Some(FullSegment { first_commit: segment, last_commit: self.commit });
        }
        Ok(())
    }

    /// Encodes the frames of a commit. Returns the offset and length of each.
    fn encode(&mut self, items: &[Item]) -> Vec<(usize, usize)> {
        let mut out = mem::take(&mut self.buffer);
        out.clear();
        // The memory of a very large commit is not kept.
        out.shrink_to(2 * COMMIT_BYTES);
        let mut encoder =
            Encoder { out: &mut out, chain: &mut self.chain, salt: self.salt, commit: self.commit };
        let mut places = Vec::with_capacity(items.len());
        for (at, item) in items.iter().enumerate() {
            let left =
                u16::try_from(items.len() - 1 - at).expect("a request has at most 50,000 entries");
            let start = match item {
                Item::Record(record) => encoder.write(record, left),
                Item::Entry(entry) => encoder.write_entry(entry, left),
                Item::Padding(vote) => {
                    encoder.write_padding(*vote, self.size.allocated as usize / PADDINGS, left)
                }
            };
            places.push((start, encoder.out.len() - start));
        }
        self.buffer = out;
        places
    }

    fn base(&self) -> Base {
        let LogState { vote, purged, forgotten, missing, committed, last, .. } = self.written.state;
        let (node, index) = (self.node, self.written.index);
        Base { format: FORMAT, node, vote, purged, last, committed, index, forgotten, missing }
    }

    /// Checks that okaywal wrote the commit where the writer expected it.
    fn check_position(&self, segment: u64, offset: u64) {
        let expected = self.segment.unwrap_or((self.commit, FILE_HEADER as u64));
        assert_eq!((segment, offset), expected, "okaywal put commit {} elsewhere", self.commit);
    }

    fn note_places(&self, items: &[Item], places: &[(usize, usize)], segment: u64, at: u64) {
        let segment = NonZeroU64::new(segment).expect("okaywal counts from 1");
        let frames = usize::try_from(at).expect("segments are small") + BEFORE_FRAMES;
        let mut tail = self.reader.tail();
        tail.written_bytes += (BEFORE_FRAMES + self.buffer.len() + AFTER_FRAMES) as u64;
        for (item, (start, length)) in items.iter().zip(places) {
            if let Item::Entry(entry) = item {
                let offset = u32::try_from(frames + start).expect("segments are small");
                let length = u32::try_from(*length).expect("frames are bounded");
                tail.set_place(entry, Place { segment, offset, length });
            }
        }
    }

    fn close(self, done: Option<Done>) {
        self.full_segments.close();
        self.segments.close();
        if let Some(done) = done {
            done(Ok(()));
        }
    }
}

fn random_salt() -> u64 {
    getrandom::u64().expect("the operating system gives random numbers")
}
