//! The input of an import, which can be read several times.
//!
//! A pipe is first copied to a temporary file. So the whole export is checked before the first key
//! is written, and an export that breaks off changes nothing.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _};
use std::path::Path;

use etcd_log::decoded_text;
use indicatif::{ProgressBar, ProgressBarIter};

/// The name of standard input.
pub(super) const STDIN: &str = "-";

/// The size of the read buffer.
const BUFFER_BYTES: usize = 64 << 10;

/// A file, or a copy of a pipe.
#[derive(Debug)]
pub(super) struct Input {
    file: File,
    bytes: u64,
}

impl Input {
    /// Opens a file, or standard input.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        if path == Path::new(STDIN) {
            return Self::copy(&mut io::stdin().lock());
        }
        let mut file = File::open(path)?;
        let metadata = file.metadata()?;
        // The size of a pipe or a device is unknown.
        if metadata.is_file() {
            Ok(Self { file, bytes: metadata.len() })
        } else {
            Self::copy(&mut file)
        }
    }

    fn copy(from: &mut impl Read) -> io::Result<Self> {
        let mut file = tempfile::tempfile()?;
        let bytes = io::copy(from, &mut file)?;
        Ok(Self { file, bytes })
    }

    /// Returns the size.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns whether the input has only white space, after a byte-order mark.
    pub(super) fn is_blank(&mut self) -> io::Result<bool> {
        self.file.rewind()?;
        let mut start = Vec::new();
        decoded_text(&mut self.file)?.take(BUFFER_BYTES as u64).read_to_end(&mut start)?;
        Ok(start.len() < BUFFER_BYTES && start.trim_ascii().is_empty())
    }

    /// Returns a reader of the whole input, which moves a progress bar.
    pub(super) fn reader(
        &mut self,
        progress: &ProgressBar,
    ) -> io::Result<BufReader<ProgressBarIter<&mut File>>> {
        self.file.rewind()?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, progress.wrap_read(&mut self.file)))
    }
}
