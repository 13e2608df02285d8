//! The text of a recording, whose bytes may be compressed with gzip.

use std::io::{self, BufRead};

use flate2::bufread::MultiGzDecoder;

use crate::decoded_text::{DecodedText, decoded_text};

/// The first byte of gzip (RFC 1952). No JSON begins with it.
const GZIP: u8 = 0x1f;

/// The first bytes of other kinds of compression.
const UNSUPPORTED: [(&[u8], &str); 4] =
    [(b"\x28\xb5\x2f\xfd", "zstd"), (b"\xfd7zXZ", "xz"), (b"BZh", "bzip2"), (b"PK\x03\x04", "zip")];

/// The text in some bytes. The first read finds out whether they are compressed.
#[derive(Debug)]
pub(super) enum Text<R> {
    /// `None` if the first read has failed.
    Unread(Option<R>),
    Plain(Box<DecodedText<R>>),
    Gzip(Box<DecodedText<Unpacked<R>>>),
}

impl<R: BufRead> Text<R> {
    pub(super) fn new(bytes: R) -> Self {
        Self::Unread(Some(bytes))
    }

    /// Appends the text up to the next newline, but at most `max` bytes. Returns their number.
    pub(super) fn read_line(&mut self, line: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        match self {
            Self::Plain(text) => read_line(text, line, max),
            Self::Gzip(text) => read_line(text, line, max),
            Self::Unread(unread) => {
                let Some(bytes) = unread.take() else { return Ok(0) };
                *self = Self::detect(bytes)?;
                self.read_line(line, max)
            }
        }
    }

    fn detect(mut bytes: R) -> io::Result<Self> {
        let start = loop {
            match bytes.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                start => break start?,
            }
        };
        if let Some((_, name)) = UNSUPPORTED.iter().find(|(magic, _)| start.starts_with(magic)) {
            let why = format!("the file is compressed with {name}; unpack it, or use gzip");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        if start.first() == Some(&GZIP) {
            let unpacked = Unpacked(MultiGzDecoder::new(bytes));
            return Ok(Self::Gzip(Box::new(decoded_text(unpacked)?)));
        }
        Ok(Self::Plain(Box::new(decoded_text(bytes)?)))
    }
}

/// The content of gzip, whose errors name it.
#[derive(Debug)]
pub(super) struct Unpacked<R>(MultiGzDecoder<R>);

impl<R: BufRead> io::Read for Unpacked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer);
        read.map_err(|error| io::Error::new(error.kind(), format!("damaged gzip: {error}")))
    }
}

fn read_line(text: impl BufRead, line: &mut Vec<u8>, max: usize) -> io::Result<usize> {
    text.take(max as u64).read_until(b'\n', line)
}
