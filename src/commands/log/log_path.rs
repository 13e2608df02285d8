//! The path of a log, and the bytes of an exported one.
//!
//! Most tools read a log more than once: to find a point in time, a key, or the gaps of a mirror. A pipe can
//! be read only once, so it is copied to a temporary file without a name, which ends with the process.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once, OnceLock};

use etcd_log::{Index, IoError, RecordedEnd, RecordingError, RecordingReader};
use flate2::bufread::MultiGzDecoder;

use super::opened::is_archive;

/// The name of standard input.
const STDIN: &str = "-";

/// The first bytes of gzip.
const GZIP: [u8; 2] = [0x1f, 0x8b];

/// The end marker of an exported log is within this many bytes of the end.
const TAIL_BYTES: usize = 512;

/// How much is decompressed at once in the search for the end marker.
const PIECE_BYTES: u64 = 64 << 10;

/// The path of a log. Clones share the opened file.
#[derive(Clone, Debug)]
pub struct LogPath {
    /// A data directory, a copy of one, an archive, or an exported log; `-` for standard input.
    pub path: PathBuf,
    /// Whether to accept an exported log without an end marker.
    pub without_end: bool,
    /// Whether to accept an exported log whose batches were edited.
    pub(super) is_edited: bool,
    exported: Arc<OnceLock<ExportedFile>>,
}

/// A regular file with an exported log.
#[derive(Debug)]
pub(super) struct ExportedFile {
    file: Arc<File>,
    /// The index in its end marker; 0 without one.
    pub(super) marked_end: Index,
    /// The warning that it lacks the beginning of the history, which is given once.
    pub(super) warning: Once,
}

impl LogPath {
    /// Names a log, which must have its end marker if it is an exported one.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), without_end: false, is_edited: false, exported: Arc::default() }
    }

    /// Sets whether an exported log may lack its end marker.
    pub fn without_end(self, without_end: bool) -> Self {
        Self { without_end, ..self }
    }

    /// Sets whether the batches of an exported log may have been edited.
    pub(crate) fn edited(self, is_edited: bool) -> Self {
        Self { is_edited, ..self }
    }

    /// Returns whether there seems to be a log, by the names in a directory or the first line of a file.
    pub(crate) fn seems_to_exist(&self) -> bool {
        if self.is_pipe() {
            // A look would consume it. These are the names that shells give to pipes.
            return [STDIN, "/dev/stdin", "/dev/fd", "/proc/self/fd"]
                .iter()
                .any(|name| self.path.starts_with(name));
        }
        if self.path.is_dir() {
            let has_log = ["wal", "archive"].iter().any(|name| self.path.join(name).is_dir());
            return has_log || is_archive(&self.path).unwrap_or(false);
        }
        let Ok(file) = File::open(&self.path) else { return false };
        let first_line = RecordingReader::new(BufReader::new(file)).next();
        matches!(first_line, Some(Ok(_) | Err(RecordingError::Part { .. })))
    }

    /// Returns whether this is an exported log: anything that exists, but a directory.
    pub(super) fn is_exported(&self) -> bool {
        self.is_pipe() || self.path.is_file()
    }

    /// Returns whether it can be read only once.
    pub(super) fn is_pipe(&self) -> bool {
        self.path == Path::new(STDIN)
            || self.path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir())
    }

    /// Opens an exported log for a single pass, without a copy.
    pub(super) fn read_once(&self) -> Result<Box<dyn Read + Send>, IoError> {
        if self.path == Path::new(STDIN) {
            return Ok(Box::new(io::stdin()));
        }
        Ok(Box::new(File::open(&self.path).map_err(IoError::at("read", &self.path))?))
    }

    /// Opens an exported log for any number of passes.
    pub(super) fn file(&self) -> Result<&ExportedFile, IoError> {
        self.file_with_copy_in(&std::env::temp_dir())
    }

    /// As [`Self::file`], with the directory to which the first call copies a pipe.
    pub(super) fn file_with_copy_in(&self, dir: &Path) -> Result<&ExportedFile, IoError> {
        if let Some(opened) = self.exported.get() {
            return Ok(opened);
        }
        let file = if self.is_pipe() {
            copy(&mut self.read_once()?, dir).map_err(IoError::at("copy the piped log to", dir))?
        } else {
            File::open(&self.path).map_err(IoError::at("open", &self.path))?
        };
        let file = Arc::new(file);
        // The replay reports a file that cannot be read, with the place of the fault.
        let marked_end = marked_end(&file).unwrap_or_default();
        Ok(self.exported.get_or_init(|| ExportedFile { file, marked_end, warning: Once::new() }))
    }
}

impl ExportedFile {
    /// Begins a pass over its bytes.
    pub(super) fn bytes(&self) -> impl Read + Send + use<> {
        Pass { file: Arc::clone(&self.file), offset: 0 }
    }
}

/// Reads a file without moving the offset of any other pass.
struct Pass {
    file: Arc<File>,
    offset: u64,
}

impl Read for Pass {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}

fn copy(pipe: &mut dyn Read, dir: &Path) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(dir)?;
    io::copy(pipe, &mut file)?;
    Ok(file)
}

/// Returns the index in the end marker of a file, without parsing the other lines.
fn marked_end(file: &Arc<File>) -> io::Result<Index> {
    let from = |offset| Pass { file: Arc::clone(file), offset };
    let mut start = [0; GZIP.len()];
    file.read_exact_at(&mut start, 0)?;
    let tail = if start == GZIP {
        tail_of(MultiGzDecoder::new(BufReader::new(from(0))))?
    } else {
        tail_of(from(file.metadata()?.len().saturating_sub(TAIL_BYTES as u64)))?
    };

    let line = tail.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    Ok(serde_json::from_slice::<RecordedEnd>(line)?.end.index)
}

/// Returns the last [`TAIL_BYTES`] of a text.
fn tail_of(mut text: impl Read) -> io::Result<Vec<u8>> {
    let mut tail = Vec::new();
    while text.by_ref().take(PIECE_BYTES).read_to_end(&mut tail)? > 0 {
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
    }
    Ok(tail)
}
