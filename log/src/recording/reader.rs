//! Reading of a recorded log, one batch at a time.
//!
//! A batch is returned once its line has been verified to follow the one before it. Digests are not
//! verified here, because that requires the state (`etcd-projections`).

use std::io::{self, BufRead};
use std::ops::Range;
use std::sync::Arc;

use memchr::memmem;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::first_state::{EndLine, FirstState, HeaderLine, LineHash};
use super::text::Text;
use super::{
    End, LINE_BYTES, Part, RecordedBatch, RecordedEnd, RecordedPart, RecordingError,
    UNPACKED_LINE_BYTES,
};
use crate::types::{
    Batch, Command, Index, IndexedBatch, LaterWord, LogFormat, SkipLengths, from_json,
};

/// The numbers that all skips of a recording may take. It is far above what any cluster has.
const MAX_SKIPPED: u64 = 1 << 62;

/// An iterator over the batches of a recorded log. It ends after the first error.
#[derive(Debug)]
pub struct RecordingReader<R> {
    lines: Text<R>,
    text: Vec<u8>,
    /// The number of lines read.
    line: usize,
    last: Index,
    /// The sum of the skips so far, each with its greatest length.
    skipped: u64,
    end: Option<End>,
    progress: Progress,
    is_edited: bool,
    /// The commands that the first state already contains.
    in_state: Range<Index>,
}

/// Where a reader is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// It needs the next line.
    AfterLine,
    /// It has looked at a line for a first state, and has found none.
    BeforeLine,
    /// It has reached the end, or an error.
    Over,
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
        Self {
            lines: Text::new(lines),
            text: Vec::new(),
            line: 0,
            last: Index(0),
            skipped: 0,
            end: None,
            progress: Progress::AfterLine,
            is_edited: false,
            in_state: Index(0)..Index(0),
        }
    }

    /// Accepts a recording whose batches were edited: numbers them again, and ignores its checks, its end marker, and the
    /// commands before its first state.
    pub fn edited(self) -> Self {
        Self { is_edited: true, ..self }
    }

    /// Reads the state with which the recording begins; `None` if it begins with command 1. Call this before the first
    /// batch. Without it, a recording that begins later is refused.
    ///
    /// # Errors
    ///
    /// If the recording begins later and has no state, or the state was edited.
    pub fn first_state(&mut self) -> Result<Option<FirstState>, RecordingError> {
        if self.line > 0 {
            return Ok(None);
        }
        self.read_start().inspect_err(|_| self.progress = Progress::Over)
    }

    /// Returns the index of the last command read; zero before the first.
    pub fn last_command(&self) -> Index {
        self.last
    }

    /// Returns the end marker once it has been read; `None` if there is none.
    pub fn end(&self) -> Option<End> {
        self.end
    }

    /// Returns whether any line names the command `erase`. It parses none, so this takes a fraction of the time of a replay.
    #[doc(hidden)]
    pub fn may_have_erasure(mut self) -> bool {
        let name = memmem::Finder::new(r#""erase""#);
        while self.next_line().unwrap_or(false) {
            // Such a line ends each replay, and may never end itself.
            if self.text.trim_ascii_end().len() > max_length(&self.text) {
                break;
            }
            if name.find(&self.text).is_some() {
                return true;
            }
        }
        false
    }

    fn read_start(&mut self) -> Result<Option<FirstState>, RecordingError> {
        if !self.next_line()? {
            return Ok(None);
        }
        let Ok(RecordedPart { part: Part { from } }) = serde_json::from_slice(&self.text) else {
            self.progress = Progress::BeforeLine;
            return Ok(None);
        };
        let line = self.line;
        if !self.next_line()? || !is_state_header(&self.text) {
            return Err(RecordingError::Part { line, from });
        }

        let state = self.read_state()?;
        let expected = Index(state.header.index.0.saturating_add(1));
        if from == Index(0) || from > expected {
            return Err(RecordingError::Gap { line, found: from, expected });
        }
        self.in_state = from..expected;
        self.last = if self.is_edited { state.header.index } else { Index(from.0 - 1) };
        Ok(Some(state))
    }

    /// Reads a state, whose header is the current line.
    fn read_state(&mut self) -> Result<FirstState, RecordingError> {
        let HeaderLine { state: header } = self.state_line()?;
        let mut items = Vec::new();
        let mut found = LineHash::default();
        loop {
            found.add(&self.text);
            if !self.next_line()? {
                return Err(RecordingError::TruncatedState { line: self.line });
            }
            match serde_json::from_slice(&self.text) {
                Ok(EndLine::StateEnd { hash }) if hash == found.digest() => {
                    return Ok(FirstState { header, items });
                }
                Ok(_) => return Err(RecordingError::EditedState { line: self.line }),
                Err(_) => items.push(self.state_line()?),
            }
        }
    }

    fn state_line<T: DeserializeOwned>(&self) -> Result<T, RecordingError> {
        serde_json::from_slice(&self.text)
            .map_err(|source| RecordingError::UnreadableState { line: self.line, source })
    }

    /// Reads lines up to the next batch; returns `None` at the end of the file.
    fn read(&mut self) -> Result<Option<IndexedBatch>, RecordingError> {
        while self.next_line()? {
            if let Some(batch) = self.take()? {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Moves to the next line that is not empty. Returns `false` at the end of the file.
    fn next_line(&mut self) -> io::Result<bool> {
        if self.progress == Progress::BeforeLine {
            self.progress = Progress::AfterLine;
            return Ok(true);
        }
        loop {
            self.text.clear();
            self.line += 1;
            // The line break, and one more byte to detect a line that is too long.
            let max = UNPACKED_LINE_BYTES + 2;
            if self.lines.read_line(&mut self.text, max)? == 0 {
                return Ok(false);
            }
            if self.text.last() != Some(&b'\n') {
                let rest = (max_length(&self.text) + 2).saturating_sub(self.text.len());
                self.lines.read_line(&mut self.text, rest)?;
            }
            if !self.text.trim_ascii().is_empty() {
                return Ok(true);
            }
        }
    }

    /// Fails once skips have taken more numbers than any real log has, before a counter overflows.
    fn count_skip(&mut self, batch: &Batch) -> Result<(), RecordingError> {
        let Some(SkipLengths { indexes, events, revisions }) = batch.skip() else { return Ok(()) };
        self.skipped += indexes.max(events).max(revisions).get();
        if self.skipped > MAX_SKIPPED {
            return Err(RecordingError::TooManySkipped { line: self.line });
        }
        Ok(())
    }

    /// Processes the current line. Returns `None` if it has no batch to return.
    fn take(&mut self) -> Result<Option<IndexedBatch>, RecordingError> {
        let (line, last) = (self.line, self.last);
        let text = self.text.strip_suffix(b"\n").unwrap_or(&self.text);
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
            Line::Batch(batch) if batch.index != last.next() && !self.is_edited => {
                let (found, expected) = (batch.index, last.next());
                Err(RecordingError::Gap { line, found, expected })
            }
            Line::Batch(batch) if self.is_edited && self.in_state.contains(&batch.index) => {
                Ok(None)
            }
            Line::Batch(mut batch) => {
                if self.is_edited {
                    self.in_state = Index(0)..Index(0);
                    batch.check = None;
                }
                let batch = Arc::new(batch.into_batch());
                if text.len() > UNPACKED_LINE_BYTES
                    && !fits_packed(&batch)
                    && !fits_unpacked(&batch)
                {
                    return Err(RecordingError::TooLong { line, length: text.len() });
                }
                self.count_skip(&batch)?;
                self.last = Index(last.0 + batch.indexes());
                Ok(Some(IndexedBatch { index: last.next(), entry: None, batch }))
            }
            Line::Part(Part { from }) => Err(RecordingError::Part { line, from }),
            Line::End(_) if self.is_edited => Ok(None),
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
        if self.progress == Progress::Over {
            return None;
        }
        let read = self.read().transpose();
        if !matches!(read, Some(Ok(_))) {
            self.progress = Progress::Over;
        }
        read
    }
}

fn is_state_header(text: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Outline {
        state: Option<IgnoredAny>,
    }
    matches!(serde_json::from_slice(text), Ok(Outline { state: Some(_) }))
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

/// Returns whether the log can store a batch as JSON. That JSON may be shorter than the line, since it lacks the
/// escapes of [`crate::json_line`].
fn fits_unpacked(batch: &Batch) -> bool {
    serde_json::to_vec(batch).is_ok_and(|json| json.len() <= UNPACKED_LINE_BYTES)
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
        let error = match from_json(text) {
            Ok(batch) => return Ok(Self::Batch(batch)),
            Err(error) => error,
        };
        if let Ok(RecordedEnd { end }) = serde_json::from_slice(text) {
            return Ok(Self::End(end));
        }
        match serde_json::from_slice(text) {
            Ok(RecordedPart { part }) => Ok(Self::Part(part)),
            Err(_) => Err(error),
        }
    }
}
