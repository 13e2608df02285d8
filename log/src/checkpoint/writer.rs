//! Writing the bytes of a checkpoint.

use std::io::{self, BufWriter, IntoInnerError, Write};

use serde::Serialize;
use xxhash_rust::xxh3::Xxh3;

use super::items::Encoding;
use super::{BUFFER_BYTES, Meta, TRAILER, preamble};
use crate::types::Digest;

/// The compression level of zstd.
const LEVEL: i32 = 1;

/// A checkpoint that is being written.
pub struct CheckpointEncoder<W: Write> {
    out: BufWriter<zstd::Encoder<'static, BufWriter<Hashing<W>>>>,
    encoding: Encoding,
    /// The last item, kept to avoid allocations.
    bytes: Vec<u8>,
}

impl<W: Write> CheckpointEncoder<W> {
    /// Writes all that precedes the items.
    pub fn new(out: W, meta: &Meta<impl Serialize>) -> io::Result<Self> {
        let mut hashing = Hashing::new(out);
        preamble::write(&mut hashing, meta.auth_disabled)?;
        let compressed =
            zstd::Encoder::new(BufWriter::with_capacity(BUFFER_BYTES, hashing), LEVEL)?;
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, compressed);
        serde_json::to_writer(&mut out, meta)?;
        out.write_all(b"\n")?;
        Ok(Self { out, encoding: Encoding::of(meta.format), bytes: Vec::new() })
    }

    /// Writes the next item. Returns its size before compression.
    pub fn item(&mut self, item: &impl Serialize) -> io::Result<usize> {
        self.bytes.clear();
        self.encoding.write(&mut self.bytes, item)?;
        self.out.write_all(&self.bytes)?;
        Ok(self.bytes.len())
    }

    /// Writes the rest, and the hash.
    pub fn finish(self) -> io::Result<()> {
        let compressed = self.out.into_inner().map_err(IntoInnerError::into_error)?;
        let mut hashing = compressed.finish()?.into_inner().map_err(IntoInnerError::into_error)?;
        let hash = hashing.digest().0.to_le_bytes();
        hashing.out.write_all(&[TRAILER, hash].concat())
    }
}

/// A writer that hashes the bytes written.
pub(super) struct Hashing<W> {
    out: W,
    hash: Xxh3,
}

impl<W> Hashing<W> {
    pub(super) fn new(out: W) -> Self {
        Self { out, hash: Xxh3::new() }
    }

    pub(super) fn digest(&self) -> Digest {
        Digest(self.hash.digest128())
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.hash.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
