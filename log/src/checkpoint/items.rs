//! The items of a checkpoint, decompressed and parsed on other threads than the one that builds the
//! state.
//!
//! ```text
//!                            ┌─▶ parse ─▶ items ─┐
//! file ─▶ decompress ─▶ text ┤                   ├─▶ in their order ─▶ state
//!                            └─▶ parse ─▶ items ─┘
//! ```
//!
//! Each part of the text consists of whole items. The parsers get the parts in turn, and the items
//! are taken from them in turn, so the order is that of the file.

use std::io::{self, BufRead, Read as _};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, Scope};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Cause, FIRST_FORMAT};
use crate::types::{pack, unpack};

/// The number of threads that parse.
const PARSERS: usize = 2;

/// The number of parts that wait for each thread.
const WAITING: usize = 2;

/// The minimum size of a part, unless it is the last one.
const PART_BYTES: u64 = 128 << 10;

/// How items are written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Encoding {
    /// Each is a line of JSON.
    Lines,
    /// Each is packed, after its length.
    Packed,
}

impl Encoding {
    /// Returns the encoding in a format of checkpoints.
    pub(super) fn of(format: u32) -> Self {
        if format > FIRST_FORMAT { Self::Packed } else { Self::Lines }
    }

    /// Appends an item.
    pub(super) fn write(self, out: &mut Vec<u8>, item: &impl Serialize) -> io::Result<()> {
        if let Self::Lines = self {
            serde_json::to_writer(&mut *out, item)?;
            out.push(b'\n');
            return Ok(());
        }
        let start = out.len() + 4;
        out.resize(start, 0);
        pack(out, item);
        let length = u32::try_from(out.len() - start).map_err(io::Error::other)?;
        out[start - 4..start].copy_from_slice(&length.to_le_bytes());
        Ok(())
    }
}

/// Why an item cannot be read.
#[derive(Debug)]
pub(super) enum ItemError {
    /// Decompression failed, or a thread for it cannot be started.
    Io(io::Error),
    /// A line is malformed.
    Line {
        /// The line's number among the items, from 1.
        line: usize,
        /// The parse error.
        source: Cause,
    },
}

/// Whole items, encoded.
type Part = Result<Vec<u8>, ItemError>;

/// The items of a part.
type ParsedPart<I> = Result<Vec<I>, ItemError>;

/// Reads all items, and passes them to `build`.
///
/// # Errors
///
/// If an item cannot be read. `build` then gets only the items before it, and its result is lost.
pub(super) fn read<I: DeserializeOwned + Send, T>(
    text: impl BufRead + Send,
    encoding: Encoding,
    build: impl FnOnce(&mut dyn Iterator<Item = I>) -> T,
) -> Result<T, ItemError> {
    thread::scope(|scope| {
        let parsers = (0..PARSERS).map(|_| start_parser::<I>(scope, encoding));
        let parsers = parsers.collect::<io::Result<Vec<_>>>().map_err(ItemError::Io)?;
        let (parts, parsed): (Vec<_>, Vec<_>) = parsers.into_iter().unzip();
        let divider =
            thread::Builder::new().spawn_scoped(scope, move || divide(text, encoding, &parts));
        divider.map_err(ItemError::Io)?;
        let (mut failure, mut lines) = (None, 0);
        let parsed = parsed.iter().cycle().map_while(|parsed| parsed.recv().ok());
        let items = parsed.map_while(|part| match part {
            Ok(items) => {
                lines += items.len();
                Some(items)
            }
            Err(error) => {
                failure = Some(error.after(lines));
                None
            }
        });
        let result = build(&mut items.flatten());
        failure.map_or(Ok(result), Err)
    })
}

impl ItemError {
    /// Adds the number of earlier lines.
    fn after(self, lines: usize) -> Self {
        match self {
            Self::Line { line, source } => Self::Line { line: lines + line, source },
            Self::Io(_) => self,
        }
    }
}

/// Divides a text into parts. Ends early if the parts are no longer needed.
fn divide(mut text: impl BufRead, encoding: Encoding, parsers: &[SyncSender<Part>]) {
    for parser in parsers.iter().cycle() {
        let part = match encoding {
            Encoding::Lines => next_lines(&mut text),
            Encoding::Packed => next_packed(&mut text),
        };
        let part = part.map_err(ItemError::Io);
        if part.as_ref().is_ok_and(Vec::is_empty) {
            return;
        }
        let has_failed = part.is_err();
        if parser.send(part).is_err() || has_failed {
            return;
        }
    }
}

/// Returns the next lines; none at the end of the text.
fn next_lines(text: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut part = Vec::new();
    text.by_ref().take(PART_BYTES).read_to_end(&mut part)?;
    if part.last().is_some_and(|last| *last != b'\n') {
        text.read_until(b'\n', &mut part)?;
    }
    Ok(part)
}

/// Returns the next packed items with their lengths; none at the end of the text.
fn next_packed(text: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut part = Vec::new();
    text.by_ref().take(PART_BYTES).read_to_end(&mut part)?;
    let mut end = 0;
    while end < part.len() {
        fill(text, &mut part, end + 4)?;
        let length = part[end..].first_chunk().copied().map_or(0, u32::from_le_bytes);
        end += 4 + length as usize;
        fill(text, &mut part, end)?;
    }
    Ok(part)
}

/// Reads until a part has at least this length. Its memory grows only with what is there.
fn fill(text: &mut impl BufRead, part: &mut Vec<u8>, length: usize) -> io::Result<()> {
    if let Some(missing) = length.checked_sub(part.len()) {
        text.take(missing as u64).read_to_end(part)?;
    }
    if part.len() < length { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
}

/// Starts a thread that parses the parts that it is sent.
fn start_parser<'scope, I: DeserializeOwned + Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    encoding: Encoding,
) -> io::Result<(SyncSender<Part>, Receiver<ParsedPart<I>>)> {
    let (parts, waiting) = sync_channel::<Part>(WAITING);
    let (items, parsed) = sync_channel(WAITING);
    thread::Builder::new().spawn_scoped(scope, move || {
        for part in waiting {
            let parsed = part.and_then(|part| match encoding {
                Encoding::Lines => parse_lines(&part),
                Encoding::Packed => parse_packed(&part),
            });
            if items.send(parsed).is_err() {
                return;
            }
        }
    })?;
    Ok((parts, parsed))
}

fn parse_packed<I: DeserializeOwned>(mut part: &[u8]) -> ParsedPart<I> {
    let mut items = Vec::new();
    while let Some((length, rest)) = part.split_first_chunk() {
        let (item, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
        let line = items.len() + 1;
        items.push(unpack(item).map_err(|error| ItemError::Line { line, source: error.into() })?);
        part = rest;
    }
    Ok(items)
}

fn parse_lines<I: DeserializeOwned>(part: &[u8]) -> ParsedPart<I> {
    let part = part.strip_suffix(b"\n").unwrap_or(part);
    let mut items = Vec::new();
    for text in part.split(|byte| *byte == b'\n') {
        let line = items.len() + 1;
        let item = serde_json::from_slice(text);
        items.push(item.map_err(|error| ItemError::Line { line, source: error.into() })?);
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Value;

    fn text(lines: usize) -> String {
        (0..lines).map(|line| line.to_string() + "\n").collect()
    }

    fn numbers(text: &[u8]) -> Result<Vec<usize>, ItemError> {
        read(text, Encoding::Lines, |items| items.collect())
    }

    #[test]
    fn items_keep_their_order() {
        for lines in [0, 1, 2, 200_000] {
            assert!(numbers(text(lines).as_bytes()).unwrap().into_iter().eq(0..lines), "{lines}");
        }
    }

    #[test]
    fn packed_items_are_read_back_unless_they_are_cut_short() {
        let value =
            |number| Value::binary(vec![0xff; if number == 700 { 300_000 } else { number }]);
        let items: Vec<_> = (0..1500).map(value).collect();
        let mut bytes = Vec::new();
        for item in &items {
            Encoding::Packed.write(&mut bytes, item).unwrap();
        }
        let all = |bytes| read(bytes, Encoding::Packed, |items| items.collect::<Vec<Value>>());
        assert_eq!(all(&bytes[..]).unwrap(), items);
        assert!(matches!(all(&bytes[..bytes.len() - 1]), Err(ItemError::Io(_))));
    }

    #[test]
    fn error_has_the_number_of_the_line() {
        for (before, after) in [(0, 0), (1, 3), (100_000, 100_000)] {
            let text = format!("{}{{}}\n{}", text(before), text(after));
            let Err(ItemError::Line { line, .. }) = numbers(text.as_bytes()) else {
                panic!("line {before} is malformed")
            };
            assert_eq!(line, before + 1);
        }
    }
}
