//! A small volume: real files, and a free space that is computed from their lengths.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use memchr::memmem;
use tempfile::TempDir;

use super::host::SEGMENT;
use crate::machine_storage::memory_dir;

/// Sparse files beside the data directory. Their lengths are the size of the volume, and what another
/// program takes of it.
const SIZE: &str = "size";
const FOREIGN: &str = "foreign";

/// How a value begins that may be erased. Its number follows.
pub(super) const SECRET: &[u8; 8] = b"a secret";

/// How compressed data begins.
const ZSTD_MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();

pub(super) struct Volume {
    home: TempDir,
    /// For how long the directory has been larger than its share.
    pub(super) time_over: Duration,
}

impl Volume {
    pub(super) fn new() -> Self {
        let volume = Self { home: memory_dir(), time_over: Duration::ZERO };
        volume.set_foreign(0);
        volume
    }

    pub(super) fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    /// The destination of the continuous backup, which takes no space of the volume.
    pub(super) fn backup(&self) -> PathBuf {
        self.home.path().join("backup")
    }

    pub(super) fn set_size(&self, bytes: u64) {
        File::create(self.home.path().join(SIZE)).unwrap().set_len(bytes).unwrap();
    }

    /// Lets another program take so many bytes.
    pub(super) fn set_foreign(&self, bytes: u64) {
        File::create(self.home.path().join(FOREIGN)).unwrap().set_len(bytes).unwrap();
    }

    /// Gives the simulated time to new sealed files. The real time is later than any simulated one.
    pub(super) fn date_files(&self, now: Duration) {
        for file in files_in(&self.data().join("archive")).iter().flat_map(File::open) {
            if file.metadata().unwrap().modified().unwrap() > UNIX_EPOCH + now {
                file.set_modified(UNIX_EPOCH + now).unwrap();
            }
        }
    }

    /// Cuts the unused end off the segment of a restore, which has the default size.
    pub(super) fn shrink_segments(&self) {
        for path in files_in(&self.data().join("wal")) {
            let file = File::options().write(true).open(path).unwrap();
            file.set_len(file.metadata().unwrap().len().min(SEGMENT)).unwrap();
        }
    }

    pub(super) fn describe(&self) -> String {
        let part = |name| format!("{name} {}", bytes_in(&self.data().join(name)) >> 10);
        ["wal", "archive", "checkpoints", "events"].map(part).join(", ") + " KiB"
    }
}

/// Returns the free bytes and the size of the volume with a data directory.
pub(super) fn measure(data: &Path) -> io::Result<(u64, u64)> {
    let size = fs::metadata(data.with_file_name(SIZE))?.len();
    let foreign = fs::metadata(data.with_file_name(FOREIGN))?.len();
    Ok((size.saturating_sub(foreign + bytes_in(data)), size))
}

pub(super) fn bytes_in(dir: &Path) -> u64 {
    let bytes = |entry: fs::DirEntry| {
        entry.metadata().map_or(0, |it| {
            if it.is_dir() { bytes_in(&entry.path()) } else { it.len().min(it.blocks() * 512) }
        })
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(bytes).sum()
}

pub(super) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

/// Returns the numbers of the secrets in a file of any format, also in its compressed parts.
pub(super) fn secrets_in(file: &Path) -> BTreeSet<u64> {
    let bytes = fs::read(file).unwrap_or_default();
    let mut plain = bytes.clone();
    for start in memmem::find_iter(&bytes, &ZSTD_MAGIC) {
        let mut frame = zstd::Decoder::with_buffer(&bytes[start..]).unwrap().single_frame();
        let _is_frame = frame.read_to_end(&mut plain);
    }
    let numbers = memmem::find_iter(&plain, SECRET).filter_map(|at| number_of(&plain[at..]));
    numbers.collect()
}

/// Returns the number of a secret: its first random bytes.
pub(super) fn number_of(value: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*value.strip_prefix(SECRET)?.first_chunk()?))
}
