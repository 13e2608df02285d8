//! Reading of a recorded log, one batch at a time.
//!
//! A batch is returned once its line has been verified to follow the one before it. Digests are not
//! verified here, because that requires the state (`etcd-projections`).

use std::io::{self, BufRead};
use std::sync::Arc;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::text::Text;
use super::{
    End, LINE_BYTES, Part, RecordedBatch, RecordedEnd, RecordedPart, RecordingError,
    UNPACKED_LINE_BYTES,
};
use crate::types::{Batch, Command, Index, IndexedBatch, LaterWord, LogFormat};

/// The byte-order mark, in UTF-8.
const MARK: &[u8] = "\u{feff}".as_bytes();

/// An iterator over the batches of a recorded log. It ends after the first error.
#[derive(Debug)]
pub struct RecordingReader<R> {
    lines: Text<R>,
    text: Vec<u8>,
    /// The number of lines read.
    line: usize,
    last: Index,
    end: Option<End>,
    is_over: bool,
}

/// The content of a line.
enum Line {
    Batch(RecordedBatch),
    End(End),
    Part(Part),
}

impl<R: BufRead> RecordingReader<R> {
    /// Creates a reader. `lines` must be at the beginning of the recording, which may be compressed
    /// with gzip.
    pub fn new(lines: R) -> Self {
        let lines = Text::new(lines);
        Self { lines, text: Vec::new(), line: 0, last: Index(0), end: None, is_over: false }
    }

    /// Returns the index of the last command read; zero before the first.
    pub fn last_command(&self) -> Index {
        self.last
    }

    /// Returns the end marker once it has been read; `None` if there is none.
    pub fn end(&self) -> Option<End> {
        self.end
    }

    /// Reads lines up to the next batch; returns `None` at the end of the file.
    fn read(&mut self) -> Result<Option<IndexedBatch>, RecordingError> {
        loop {
            self.text.clear();
            self.line += 1;
            // The line break, and one more byte to detect a line that is too long.
            let max = UNPACKED_LINE_BYTES + 2;
            if self.lines.read_line(&mut self.text, max)? == 0 {
                return Ok(None);
            }
            if self.line == 1 {
                self.check_encoding()?;
            }
            if self.text.last() != Some(&b'\n') {
                let rest = (max_length(&self.text) + 2).saturating_sub(self.text.len());
                self.lines.read_line(&mut self.text, rest)?;
            }
            if let Some(batch) = self.take()? {
                return Ok(Some(batch));
            }
        }
    }

    /// Removes a byte-order mark and rejects UTF-16, which editors and shells on Windows write.
    fn check_encoding(&mut self) -> io::Result<()> {
        if self.text.starts_with(MARK) {
            self.text.drain(..MARK.len());
        }
        match self.text[..] {
            // The byte-order mark of UTF-16, or an ASCII character next to a zero byte.
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=0x7f, 0, ..] | [0, 1..=0x7f, ..] => {
                let why = "the file is UTF-16; save it as UTF-8";
                Err(io::Error::new(io::ErrorKind::InvalidData, why))
            }
            _ => Ok(()),
        }
    }

    /// Processes the current line. Returns `None` for an empty line and for the end marker.
    fn take(&mut self) -> Result<Option<IndexedBatch>, RecordingError> {
        let (line, last) = (self.line, self.last);
        let text = self.text.strip_suffix(b"\n").unwrap_or(&self.text);
        if text.trim_ascii().is_empty() {
            return Ok(None);
        }
        if self.end.is_some() {
            return Err(RecordingError::BehindEnd { line });
        }
        if text.len() > max_length(text) {
            return Err(RecordingError::TooLong { line, length: text.len() });
        }
        let read = Line::read(text).map_err(|source| match later_word(text, &source) {
            Some(word) => RecordingError::LaterWord { line, last, word },
            None => RecordingError::Unreadable { line, last, source },
        });
        match read? {
            Line::Batch(batch) if batch.index != last.next() => {
                let (found, expected) = (batch.index, last.next());
                Err(RecordingError::Gap { line, found, expected })
            }
            Line::Batch(batch) => {
                let (index, batch) = (batch.index, Arc::new(batch.into_batch()));
                if text.len() > UNPACKED_LINE_BYTES && !fits_packed(&batch) {
                    return Err(RecordingError::TooLong { line, length: text.len() });
                }
                self.last = Index(last.0 + batch.indexes());
                Ok(Some(IndexedBatch { index, entry: None, batch }))
            }
            Line::Part(Part { from }) => Err(RecordingError::Part { line, from }),
            Line::End(end) if end.index != last => {
                Err(RecordingError::OtherEnd { line, found: end.index, last })
            }
            Line::End(end) => {
                self.end = Some(end);
                Ok(None)
            }
        }
    }
}

impl<R: BufRead> Iterator for RecordingReader<R> {
    type Item = Result<IndexedBatch, RecordingError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_over {
            return None;
        }
        let read = self.read().transpose();
        self.is_over = !matches!(read, Some(Ok(_)));
        read
    }
}

/// Returns how long a line with this beginning may be. A file that is no recording is refused early.
fn max_length(start: &[u8]) -> usize {
    if start.starts_with(b"{") { LINE_BYTES } else { UNPACKED_LINE_BYTES }
}

/// Returns whether a batch is packed in the log, and no larger than one with the largest command.
fn fits_packed(batch: &Batch) -> bool {
    batch.format() >= LogFormat::BYTES
        && batch.commands.iter().map(Command::size).sum::<usize>() <= Command::MAX_BYTES
}

/// Returns the unknown word of a later version that made a line unreadable; `None` if the text is
/// not a line of a recorded log.
fn later_word(text: &[u8], error: &serde_json::Error) -> Option<LaterWord> {
    #[derive(Deserialize)]
    struct Outline {
        commands: Option<IgnoredAny>,
        end: Option<IgnoredAny>,
        part: Option<IgnoredAny>,
    }
    match serde_json::from_slice(text).ok()? {
        Outline { commands: Some(_), .. } => LaterWord::of(text, error),
        Outline { end: Some(_), .. } => {
            LaterWord::of(text, &serde_json::from_slice::<RecordedEnd>(text).err()?)
        }
        Outline { part: Some(_), .. } => {
            LaterWord::of(text, &serde_json::from_slice::<RecordedPart>(text).err()?)
        }
        Outline { .. } => None,
    }
}

impl Line {
    fn read(text: &[u8]) -> Result<Self, serde_json::Error> {
        // Parsing as an end marker fails at the first field of a batch, so trying it first is
        // cheap.
        match serde_json::from_slice::<RecordedEnd>(text) {
            Ok(RecordedEnd { end }) => Ok(Self::End(end)),
            Err(_) => serde_json::from_slice(text).map(Self::Batch).or_else(|error| {
                let part = serde_json::from_slice(text);
                part.map_or(Err(error), |RecordedPart { part }| Ok(Self::Part(part)))
            }),
        }
    }
}
