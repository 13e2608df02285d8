//! The history of a log as one stream of batches, opened by path.
//!
//! ```text
//! a machine's directory   archive/ │ wal/     all of it; only while no machine runs there
//! an archive/, or a copy  archive/            settled history, also while a machine runs
//! an exported log         log.jsonl           checked line by line: see `recording`
//! ```
//!
//! The stream begins with the oldest batch that is kept, which need not be the first of the history. `feed` in
//! `etcd-projections` then takes the state before it from a checkpoint, or from the recording.
//!
//! From a directory, the stream returns only entries that are certain to be committed. They are as the files have them: only a
//! replay can tell which values an erasure covers, so `feed` hides those.
//!
//! How reading stays consistent while a machine uses the files:
//!
//! * **Segments** are written, truncated and reused by a running machine. So opening its data
//!   directory takes the directory's lock, and fails while the machine runs. The machine cannot
//!   start while the reader holds the lock.
//! * **Sealed files** are immutable and get their names when they are complete. So the archive of a
//!   running machine is readable. Files sealed after opening are not included.
//! * **Retention** deletes the oldest sealed files. If a file disappears before the reader opens
//!   it, the stream ends with an error. It never skips entries.
//!
//! Not here: the state that results from the batches (`etcd-projections`), and the newest entries
//! of a running machine (`etcd-follow` requests them).

use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use tokio_stream::wrappers::ReceiverStream;

use crate::checkpoint::{
    CheckpointError, CheckpointFile, CheckpointReader, Meta, leads_into, parse_name,
};
use crate::error::LogError;
use crate::files::IoError;
use crate::reader::LogReader;
use crate::recording::first_state::FirstState;
use crate::recording::{End, RecordingError, RecordingReader};
use crate::types::{Entry, Index, IndexedBatch, RaftIndex};

/// The number of batches that a stream reads ahead. Most batches have a few KiB, up to 4 MiB under
/// load; a line of a recording can have 32 MiB.
const AHEAD: usize = 4;

/// How often opening the archive of a running machine is tried if retention deletes a file
/// meanwhile.
const LOOKS: usize = 5;

/// A log, opened for reading from the first batch that still exists to the last.
#[derive(Debug)]
pub struct History {
    batches: Batches,
}

/// The error of opening or reading a log by path.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// A machine is running on the directory.
    #[error("{} is in use by a running machine: stop it, follow it, or read the output of etcd log export", .0.display())]
    InUse(PathBuf),
    /// The path contains no log.
    #[error("{} holds no log: wal/, archive/ and sealed files are missing", .0.display())]
    Nothing(PathBuf),
    /// Retention deleted a sealed file before it was read.
    #[error("{} was dropped while it was read", .0.display())]
    Dropped(PathBuf),
    /// The segments or the sealed files cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The checkpoint with the oldest kept state cannot be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The recorded log cannot be read.
    #[error("{}", path.display())]
    Recording {
        /// The file.
        path: PathBuf,
        /// The error in it.
        source: RecordingError,
    },
    /// The recorded log has no end marker, so it may be truncated.
    #[error("{}: truncated: no end marker after command {last}", path.display())]
    NoEnd {
        /// The file.
        path: PathBuf,
        /// Its last command.
        last: Index,
    },
}

/// A blocking iterator over the batches of a log. It ends after the first error.
#[derive(Debug)]
pub struct Batches {
    source: Source,
    is_over: bool,
}

enum Source {
    Entries(Entries),
    Recorded { path: PathBuf, reader: RecordingReader<BufReader<File>>, needs_end: bool },
}

/// The batches of a directory.
struct Entries {
    directory: Arc<Directory>,
    unread: Box<dyn Iterator<Item = Result<Arc<Entry>, LogError>> + Send>,
    /// The last command that was returned.
    last: Index,
}

/// An opened directory.
#[derive(Debug)]
struct Directory {
    log: LogReader,
    /// The entries that are certain to be committed.
    settled: Range<RaftIndex>,
    /// The folder of its checkpoints, which may not exist.
    checkpoints: PathBuf,
    /// The lock that keeps a machine from starting in the directory.
    _lock: Option<File>,
}

/// Where a history is, for another pass over it.
#[doc(hidden)]
#[derive(Debug)]
pub struct HistoryPlace(Place);

#[derive(Debug)]
enum Place {
    Directory(Arc<Directory>),
    File { path: PathBuf, needs_end: bool },
}

impl History {
    /// Opens a log for reading: a machine's data directory, an `archive` directory, a copy of
    /// either, or an exported log, plain or in gzip. Does not modify any file.
    ///
    /// Verifies all segments immediately, and sealed files and recordings while they are read.
    ///
    /// ```
    /// # let line = r#"{"index":1,"time":"2013-07-11T20:31:07Z","commands":[{"delete":{"key":"/a"}}]}
    /// # {"end":{"index":1,"time":"2013-07-11T20:31:07Z"}}"#;
    /// # let dir = tempfile::tempdir()?;
    /// # let path = dir.path().join("log.jsonl");
    /// # std::fs::write(&path, line)?;
    /// # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
    /// use etcd_log::History;
    /// use tokio_stream::StreamExt as _;
    ///
    /// let mut batches = History::open(&path)?.stream();
    /// while let Some(read) = batches.next().await.transpose()? {
    ///     println!("{} at {}: {:?}", read.index, read.batch.time, read.batch.commands);
    /// #   assert_eq!(read.batch.commands.len(), 1);
    /// }
    /// # Ok::<(), etcd_log::HistoryError>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// If a machine runs in the directory, if the path contains no log, or if the log cannot be
    /// read.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, HistoryError> {
        let path = path.as_ref();
        if path.is_dir() {
            return Ok(Self::of_directory(Arc::new(open_directory(path)?)));
        }
        Self::of_file(path, true)
    }

    fn of_directory(directory: Arc<Directory>) -> Self {
        let first = directory.settled.start;
        let (_, last) = directory.log.state().oldest;
        Self { batches: Batches::of_directory(directory, first, last) }
    }

    fn of_file(path: &Path, needs_end: bool) -> Result<Self, HistoryError> {
        let file = File::open(path).map_err(IoError::at("open", path)).map_err(LogError::from)?;
        let reader = RecordingReader::new(BufReader::new(file));
        let source = Source::Recorded { path: path.to_owned(), reader, needs_end };
        Ok(Self { batches: Batches { source, is_over: false } })
    }

    /// Accepts a recorded log without an end marker, which may be truncated. By default such a log
    /// ends with [`HistoryError::NoEnd`].
    pub fn without_end(mut self) -> Self {
        if let Source::Recorded { needs_end, .. } = &mut self.batches.source {
            *needs_end = false;
        }
        self
    }

    /// Reads the state with which a recording begins, if it has one. The batches up to its index are already in it.
    /// Returns `None` for a directory, and when it is called again.
    ///
    /// # Errors
    ///
    /// If the recording begins later than with command 1 and has no state, or that was edited.
    pub fn first_state(&mut self) -> Result<Option<FirstState>, HistoryError> {
        self.batches.first_state()
    }

    /// Streams the batches. A blocking thread of the runtime reads them.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn stream(self) -> ReceiverStream<Result<IndexedBatch, HistoryError>> {
        let (sender, receiver) = tokio::sync::mpsc::channel(AHEAD);
        tokio::task::spawn_blocking(move || {
            for batch in self.batches {
                if sender.blocking_send(batch).is_err() {
                    return;
                }
            }
        });
        ReceiverStream::new(receiver)
    }
}

/// What a replay needs to begin later than with the first command. It is for `etcd-projections`, and may change.
#[doc(hidden)]
impl History {
    pub fn place(&self) -> HistoryPlace {
        HistoryPlace(match &self.batches.source {
            Source::Entries(entries) => Place::Directory(Arc::clone(&entries.directory)),
            Source::Recorded { path, needs_end, .. } => {
                Place::File { path: path.clone(), needs_end: *needs_end }
            }
        })
    }

    /// Returns the oldest command of a directory that lacks its beginning.
    pub fn trimmed_before(&self) -> Option<Index> {
        let Source::Entries(entries) = &self.batches.source else { return None };
        (entries.directory.settled.start > RaftIndex(0)).then_some(entries.last.next())
    }

    /// Lists the checkpoints of a directory from which its log can be replayed, the oldest first.
    pub fn checkpoints(&self) -> Result<Vec<CheckpointFile>, HistoryError> {
        let Source::Entries(entries) = &self.batches.source else { return Ok(Vec::new()) };
        let Directory { settled, checkpoints, .. } = &*entries.directory;
        let mut files = list_checkpoints(checkpoints).map_err(CheckpointError::from)?;
        files.retain(|file| leads_into(file, settled.start) && file.raft_index < settled.end);
        files.sort_by_key(|file| file.raft_index);
        Ok(files)
    }

    /// Verifies one of them, and reads its first line.
    pub fn open_checkpoint<S: DeserializeOwned>(
        file: &CheckpointFile,
    ) -> Result<(Meta<S>, CheckpointReader), CheckpointError> {
        let opened = File::open(&file.path).map_err(IoError::at("open", &file.path))?;
        CheckpointReader::open(opened, &file.path)
    }

    /// Returns the batches after one of them.
    pub fn after(self, file: &CheckpointFile) -> Batches {
        let Source::Entries(entries) = self.batches.source else { return self.batches };
        Batches::of_directory(entries.directory, file.raft_index.next(), file.index)
    }
}

impl HistoryPlace {
    /// Returns whether it can be opened again, unlike a pipe.
    pub fn is_rereadable(&self) -> bool {
        match &self.0 {
            Place::Directory(_) => true,
            Place::File { path, .. } => path.is_file(),
        }
    }

    /// Returns false if it certainly has no erasure, which a recording tells without a replay.
    pub fn may_have_erasure(&self) -> Result<bool, HistoryError> {
        Ok(match self.open()?.batches.source {
            Source::Entries(_) => true,
            Source::Recorded { reader, .. } => reader.may_have_erasure(),
        })
    }

    /// Opens the history again.
    pub fn open(&self) -> Result<History, HistoryError> {
        match &self.0 {
            Place::Directory(directory) => Ok(History::of_directory(Arc::clone(directory))),
            Place::File { path, needs_end } if path.is_file() => History::of_file(path, *needs_end),
            Place::File { path, .. } => {
                let error = io::Error::other("it is not a regular file; save it to one");
                Err(LogError::from(IoError::at("read again", path)(error)).into())
            }
        }
    }
}

impl IntoIterator for History {
    type Item = Result<IndexedBatch, HistoryError>;
    type IntoIter = Batches;

    fn into_iter(self) -> Batches {
        self.batches
    }
}

impl Batches {
    /// Returns the end marker of a recorded log once it has been read; `None` for a directory, and
    /// for a recording without one.
    pub fn end(&self) -> Option<End> {
        match &self.source {
            Source::Recorded { reader, .. } => reader.end(),
            Source::Entries(_) => None,
        }
    }

    /// Goes on with the entries that are not known to be committed. It is for `etcd-projections`, and may change.
    #[doc(hidden)]
    pub fn with_unsettled(self) -> Self {
        let Source::Entries(Entries { directory, unread, last }) = self.source else { return self };
        let log = &directory.log;
        let unsettled = log.iter(directory.settled.end..log.end(log.state().last));
        let unread = Box::new(unread.chain(unsettled));
        Self { source: Source::Entries(Entries { directory, unread, last }), ..self }
    }

    /// Begins with an entry, which follows the command `last`.
    fn of_directory(directory: Arc<Directory>, first: RaftIndex, last: Index) -> Self {
        let unread = Box::new(directory.log.iter(first..directory.settled.end));
        Self { source: Source::Entries(Entries { directory, unread, last }), is_over: false }
    }

    /// Reads the first state of a recording, unless that is done.
    fn first_state(&mut self) -> Result<Option<FirstState>, HistoryError> {
        let Source::Recorded { path, reader, .. } = &mut self.source else { return Ok(None) };
        reader
            .first_state()
            .map_err(|source| HistoryError::Recording { path: path.clone(), source })
    }

    fn read(&mut self) -> Result<Option<IndexedBatch>, HistoryError> {
        self.first_state()?;
        match &mut self.source {
            Source::Entries(entries) => entries.read(),
            Source::Recorded { path, reader, needs_end } => {
                let failed = |source| HistoryError::Recording { path: path.clone(), source };
                let batch = reader.next().transpose().map_err(failed)?;
                if batch.is_none() && *needs_end && reader.end().is_none() {
                    let last = reader.last_command();
                    return Err(HistoryError::NoEnd { path: path.clone(), last });
                }
                Ok(batch)
            }
        }
    }
}

impl Iterator for Batches {
    type Item = Result<IndexedBatch, HistoryError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_over {
            return None;
        }
        let read = self.read().transpose();
        self.is_over = !matches!(read, Some(Ok(_)));
        read
    }
}

impl Directory {
    /// Opens the files of a directory. Also returns whether there are segments of a machine.
    fn open(path: &Path, archive: &Path, lock: Option<File>) -> Result<(Self, bool), LogError> {
        let (log, recovered, settled) = LogReader::open_settled(&path.join("wal"), archive)?;
        let directory = Self { log, settled, checkpoints: path.join("checkpoints"), _lock: lock };
        Ok((directory, recovered.node.is_some()))
    }
}

impl Entries {
    /// Returns the next batch.
    fn read(&mut self) -> Result<Option<IndexedBatch>, HistoryError> {
        for entry in self.unread.by_ref() {
            let entry = entry.map_err(dropped)?;
            if let Some(batch) = entry.batch() {
                let index = self.last.next();
                self.last = Index(self.last.0 + entry.commands());
                let (entry, batch) = (Some(entry.id.index), Arc::clone(batch));
                return Ok(Some(IndexedBatch { index, entry, batch }));
            }
        }
        Ok(None)
    }
}

/// Opens a machine's data directory or an archive directory.
fn open_directory(path: &Path) -> Result<Directory, HistoryError> {
    let (wal, archive) = (path.join("wal"), path.join("archive"));
    if wal.exists() || archive.exists() {
        let (directory, has_segments) = Directory::open(path, &archive, lock(path)?)?;
        if !has_segments && path.join("node.json").exists() {
            // This is not a copy of an archive, but a machine that lost its segments.
            return Err(LogError::Missing(wal).into());
        }
        return if has_segments { Ok(directory) } else { something(directory, path) };
    }
    for _ in 1..LOOKS {
        match Directory::open(path, path, None) {
            Err(error) if is_gone(&error).is_some() => {}
            opened => return something(opened?.0, path),
        }
    }
    something(Directory::open(path, path, None).map_err(dropped)?.0, path)
}

/// Fails if the directory contains no entries.
fn something(directory: Directory, path: &Path) -> Result<Directory, HistoryError> {
    let is_empty = directory.log.archived().0 == 0;
    if is_empty { Err(HistoryError::Nothing(path.to_owned())) } else { Ok(directory) }
}

fn list_checkpoints(folder: &Path) -> Result<Vec<CheckpointFile>, IoError> {
    let listed = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed.map_err(IoError::at("list", folder))?,
    };
    let mut files = Vec::new();
    for entry in listed {
        files.extend(parse_name(&entry.map_err(IoError::at("list", folder))?.path()));
    }
    Ok(files)
}

/// Takes the shared lock of a data directory, which keeps a machine from starting there. Fails if
/// one is running.
fn lock(dir: &Path) -> Result<Option<File>, HistoryError> {
    let path = dir.join("LOCK");
    let file = match File::open(&path) {
        Ok(file) => file,
        // A copy may lack the lock file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LogError::from(IoError::at("read", &path)(error)).into()),
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(HistoryError::InUse(dir.to_owned())),
        Err(TryLockError::Error(error)) => {
            Err(LogError::from(IoError::at("lock", &path)(error)).into())
        }
    }
}

/// Returns the path of the missing file, if that is the error.
fn is_gone(error: &LogError) -> Option<&Path> {
    match error {
        LogError::Io(IoError { path, source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            Some(path)
        }
        _ => None,
    }
}

fn dropped(error: LogError) -> HistoryError {
    match is_gone(&error).map(Path::to_owned) {
        Some(path) => HistoryError::Dropped(path),
        None => error.into(),
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entries(Entries { directory, last, .. }) => {
                f.debug_struct("Entries").field("log", &directory.log).field("last", last).finish()
            }
            Self::Recorded { path, .. } => f.debug_tuple("Recorded").field(path).finish(),
        }
    }
}
