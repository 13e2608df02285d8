//! The history of a log as one stream of batches, opened by path.
//!
//! ```text
//! a machine's directory   archive/ │ wal/     all of it; only while no machine runs there
//! an archive/, or a copy  archive/            settled history, also while a machine runs
//! an exported log         log.jsonl           checked line by line: see `recording`
//! ```
//!
//! From a directory, the stream returns only entries that are certain to be committed.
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
use std::fs::{File, TryLockError};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_stream::wrappers::ReceiverStream;

use crate::error::LogError;
use crate::files::IoError;
use crate::reader::LogReader;
use crate::recording::{End, RecordingError, RecordingReader};
use crate::types::{Entry, Index, IndexedBatch};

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
    log: LogReader,
    settled: Box<dyn Iterator<Item = Result<Arc<Entry>, LogError>> + Send>,
    /// The last command that was returned.
    last: Index,
    /// The lock that keeps a machine from starting in the directory.
    _lock: Option<File>,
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
        let source = if path.is_dir() {
            Source::Entries(open_directory(path)?)
        } else {
            let file = File::open(path).map_err(IoError::at("open", path)).map_err(LogError::from);
            let reader = RecordingReader::new(BufReader::new(file?));
            Source::Recorded { path: path.to_owned(), reader, needs_end: true }
        };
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

    fn read(&mut self) -> Result<Option<IndexedBatch>, HistoryError> {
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

impl Entries {
    /// Opens the files. Also returns whether there are segments of a machine.
    fn open(wal: &Path, archive: &Path, lock: Option<File>) -> Result<(Self, bool), LogError> {
        let (log, recovered, settled) = LogReader::open_settled(wal, archive)?;
        let last = log.state().oldest.1;
        let settled = Box::new(log.iter(settled));
        Ok((Self { log, settled, last, _lock: lock }, recovered.node.is_some()))
    }

    /// Returns the next batch.
    fn read(&mut self) -> Result<Option<IndexedBatch>, HistoryError> {
        for entry in self.settled.by_ref() {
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
fn open_directory(path: &Path) -> Result<Entries, HistoryError> {
    let (wal, archive) = (path.join("wal"), path.join("archive"));
    if wal.exists() || archive.exists() {
        let (entries, has_segments) = Entries::open(&wal, &archive, lock(path)?)?;
        if !has_segments && path.join("node.json").exists() {
            // This is not a copy of an archive, but a machine that lost its segments.
            return Err(LogError::Missing(wal).into());
        }
        return if has_segments { Ok(entries) } else { something(entries, path) };
    }
    for _ in 1..LOOKS {
        match Entries::open(&wal, path, None) {
            Err(error) if is_gone(&error).is_some() => {}
            opened => return something(opened?.0, path),
        }
    }
    something(Entries::open(&wal, path, None).map_err(dropped)?.0, path)
}

/// Fails if the directory contains no entries.
fn something(entries: Entries, path: &Path) -> Result<Entries, HistoryError> {
    let is_empty = entries.log.archived().0 == 0;
    if is_empty { Err(HistoryError::Nothing(path.to_owned())) } else { Ok(entries) }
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
            Self::Entries(Entries { log, last, .. }) => {
                f.debug_struct("Entries").field("log", log).field("last", last).finish()
            }
            Self::Recorded { path, .. } => f.debug_tuple("Recorded").field(path).finish(),
        }
    }
}
