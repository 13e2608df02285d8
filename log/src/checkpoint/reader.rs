//! Reading a checkpoint. A first pass over the file verifies its hash, so that nothing of a damaged checkpoint is used,
//! not even its format.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use super::items::{self, Encoding, ItemError};
use super::writer::Hashing;
use super::{BUFFER_BYTES, CheckpointError, FORMAT, Meta, TRAILER, TRAILER_BYTES, preamble};
use crate::files::IoError;
use crate::segments::frame::format_of;
use crate::types::Digest;

/// The decompressed content of a checkpoint.
type Text = BufReader<zstd::Decoder<'static, BufReader<io::Take<File>>>>;

/// The items of a verified checkpoint, before they are read.
pub struct CheckpointReader {
    path: PathBuf,
    encoding: Encoding,
    text: Text,
}

impl CheckpointReader {
    /// Verifies a checkpoint, and reads its first line.
    pub fn open<S: DeserializeOwned>(
        mut file: File,
        path: &Path,
    ) -> Result<(Meta<S>, Self), CheckpointError> {
        file.rewind().map_err(IoError::at("read", path))?;
        let length = check(&mut file, path)?;
        file.rewind().map_err(IoError::at("read", path))?;
        let auth_disabled = preamble::read(&file).map_err(IoError::at("read", path))?;

        let (meta, text) = first_line::<S>(file.take(length), path)?;
        let reader = Self { path: path.to_owned(), encoding: Encoding::of(meta.format), text };
        Ok((Meta { auth_disabled, ..meta }, reader))
    }

    /// Passes the items to `build`. If one cannot be read, `build` gets those before it, and its result is lost.
    pub fn items<I: DeserializeOwned + Send, T>(
        self,
        build: impl FnOnce(&mut dyn Iterator<Item = I>) -> T,
    ) -> Result<T, CheckpointError> {
        items::read(self.text, self.encoding, build).map_err(|error| item_error(&self.path, error))
    }
}

/// Reads the first line of a checkpoint, without verifying the file.
pub fn read_meta<S: DeserializeOwned>(path: &Path) -> Result<Meta<S>, CheckpointError> {
    let file = File::open(path).map_err(IoError::at("open", path))?;
    let (meta, _) = first_line(file.take(2 * BUFFER_BYTES as u64), path)?;
    Ok(meta)
}

fn first_line<S: DeserializeOwned>(
    file: io::Take<File>,
    path: &Path,
) -> Result<(Meta<S>, Text), CheckpointError> {
    let failed = |source| compression_error(path, source);
    let text = zstd::Decoder::new(file).map_err(failed)?;
    let mut text = BufReader::with_capacity(BUFFER_BYTES, text);
    let mut first = Vec::new();
    text.by_ref().take(BUFFER_BYTES as u64).read_until(b'\n', &mut first).map_err(failed)?;
    if let Some(found) = format_of(&first).filter(|format| *format > FORMAT) {
        return Err(CheckpointError::NewerFormat { path: path.to_owned(), found });
    }
    match serde_json::from_slice(&first) {
        Ok(meta) => Ok((meta, text)),
        Err(error) => Err(item_error(path, ItemError::Line { line: 0, source: error.into() })),
    }
}

fn item_error(path: &Path, error: ItemError) -> CheckpointError {
    match error {
        ItemError::Io(source) => compression_error(path, source),
        ItemError::Line { line, source } => {
            CheckpointError::Unreadable { path: path.to_owned(), line: 1 + line, source }
        }
    }
}

/// Verifies the hash of a checkpoint.
pub fn check_hash(path: &Path) -> Result<(), CheckpointError> {
    check(&mut File::open(path).map_err(IoError::at("open", path))?, path).map(drop)
}

/// Verifies the file's hash. Returns the length of the compressed lines.
fn check(file: &mut File, path: &Path) -> Result<u64, CheckpointError> {
    let bytes = file.metadata().map_err(IoError::at("read", path))?.len();
    let cut_short = || CheckpointError::CutShort(path.to_owned());
    let length = bytes.checked_sub(TRAILER_BYTES as u64).ok_or_else(cut_short)?;
    let mut end = [0; TRAILER_BYTES];
    file.read_exact_at(&mut end, length).map_err(IoError::at("read", path))?;
    let (trailer, hash) =
        end.split_first_chunk::<16>().expect("the trailer is longer than 16 bytes");
    if *trailer != TRAILER {
        return Err(cut_short());
    }
    let expected = Digest(u128::from_le_bytes(hash.try_into().expect("sixteen bytes are left")));
    let mut hashing = Hashing::new(io::sink());
    let mut lines = BufReader::with_capacity(BUFFER_BYTES, file.take(length));
    io::copy(&mut lines, &mut hashing).map_err(IoError::at("read", path))?;
    let found = hashing.digest();
    if found != expected {
        return Err(CheckpointError::Hash { path: path.to_owned(), found, expected });
    }
    Ok(length)
}

fn compression_error(path: &Path, source: io::Error) -> CheckpointError {
    CheckpointError::Compression { path: path.to_owned(), source }
}
