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

use etcd_log::{KeyPath, pack, unpack};
use etcd_projections::{CheckpointItem, KeyRevisions};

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
    /// Appends an item.
    pub(super) fn write(self, out: &mut Vec<u8>, item: &CheckpointItem) -> io::Result<()> {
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

/// The error of a parser.
pub(super) type ParseError = Box<dyn std::error::Error + Send + Sync>;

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
        source: ParseError,
    },
}

/// Whole items, encoded.
type Part = Result<Vec<u8>, ItemError>;

/// The items of a part.
type ParsedPart = Result<Vec<CheckpointItem>, ItemError>;

/// Reads all items, and passes them to `build`.
///
/// # Errors
///
/// If an item cannot be read. `build` then gets only the items before it, and its result is lost.
pub(super) fn read<T>(
    text: impl BufRead + Send,
    encoding: Encoding,
    build: impl FnOnce(&mut dyn Iterator<Item = CheckpointItem>) -> T,
) -> Result<T, ItemError> {
    thread::scope(|scope| {
        let parsers = (0..PARSERS).map(|_| start_parser(scope, encoding));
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
fn start_parser<'scope>(
    scope: &'scope Scope<'scope, '_>,
    encoding: Encoding,
) -> io::Result<(SyncSender<Part>, Receiver<ParsedPart>)> {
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

fn parse_packed(mut part: &[u8]) -> ParsedPart {
    let mut items = Vec::new();
    while let Some((length, rest)) = part.split_first_chunk() {
        let (item, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
        let line = items.len() + 1;
        items.push(unpack(item).map_err(|error| ItemError::Line { line, source: error.into() })?);
        part = rest;
    }
    Ok(items)
}

fn parse_lines(part: &[u8]) -> ParsedPart {
    let part = part.strip_suffix(b"\n").unwrap_or(part);
    let (mut items, mut start) = (Vec::new(), 0);
    for end in memchr::memchr_iter(b'\n', part).chain([part.len()]) {
        let failed = |error: serde_json::Error| ItemError::Line {
            line: items.len() + 1,
            source: error.into(),
        };
        items.push(parse_line(&part[start..end]).map_err(failed)?);
        start = end + 1;
    }
    Ok(items)
}

fn parse_line(line: &[u8]) -> serde_json::Result<CheckpointItem> {
    let plain = str::from_utf8(line).ok().and_then(plain_file);
    plain.map_or_else(|| serde_json::from_slice(line), Ok)
}

/// Parses the line of a key without escapes and without a deadline, as most are. serde takes longer
/// for it. It defines the format, and reads all other lines.
fn plain_file(line: &str) -> Option<CheckpointItem> {
    if line.bytes().fold(u8::MAX, u8::min) < b' ' {
        return None;
    }
    let (key, rest) = plain_text(line.strip_prefix(r#"{"file":{"key":""#)?)?;
    let (value, rest) = plain_text(rest.strip_prefix(r#","value":""#)?)?;
    let revisions = match rest.strip_suffix("}}")? {
        "" => KeyRevisions::default(),
        rest => serde_json::from_str(rest.strip_prefix(r#","revisions":"#)?).ok()?,
    };
    let key = KeyPath::exact(key).ok()?;
    Some(CheckpointItem::File { key, value: value.into(), deadline: None, revisions })
}

/// Splits a text at the quote that ends a string without escapes.
fn plain_text(text: &str) -> Option<(&str, &str)> {
    let (plain, rest) = text.split_at(memchr::memchr2(b'"', b'\\', text.as_bytes())?);
    Some((plain, rest.strip_prefix('"')?))
}

#[cfg(test)]
mod tests {
    use etcd_log::LogTime;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn files_are_read_as_they_were_written(
            key in r#"[a/."\\\n ä]{1,6}"#,
            value in r#"[a}"\\\n ä]{0,6}"#,
            deadline in any::<Option<u32>>(),
            revisions in any::<Option<(u64, u64, u64)>>(),
        ) {
            let is_plain = deadline.is_none() && !format!("{key}{value}").contains(['"', '\\', '\n']);
            let file = CheckpointItem::File {
                key: KeyPath::exact(&key)?,
                value: value.into(),
                deadline: deadline.map(|deadline| LogTime(deadline.into())),
                revisions: revisions.map(KeyRevisions::from).unwrap_or_default(),
            };
            let line = serde_json::to_string(&file)?;
            prop_assert_eq!(plain_file(&line).is_some(), is_plain);
            prop_assert_eq!(parse_line(line.as_bytes())?, file);
        }
    }

    #[test]
    fn control_character_without_an_escape_is_refused() {
        let line = |value| format!(r#"{{"file":{{"key":"/a","value":"{value}"}}}}"#);
        assert!(
            parse_line(line("b").as_bytes()).is_ok() && parse_line(line("\t").as_bytes()).is_err()
        );
    }

    fn text(lines: usize) -> String {
        let line = |line| format!("{{\"directory\":{{\"key\":\"/{line}\"}}}}\n");
        (0..lines).map(line).collect()
    }

    fn names(text: &[u8]) -> Result<Vec<KeyPath>, ItemError> {
        read(text, Encoding::Lines, |items| {
            let keys = items.map(|item| match item {
                CheckpointItem::Directory { key } => key,
                other => panic!("{other:?}"),
            });
            keys.collect()
        })
    }

    #[test]
    fn items_keep_their_order() {
        for lines in [0, 1, 2, 50_000] {
            let names = names(text(lines).as_bytes()).unwrap();
            let expected = (0..lines).map(|line| KeyPath::clean(&format!("/{line}")).unwrap());
            assert!(names.into_iter().eq(expected), "{lines}");
        }
    }

    #[test]
    fn packed_items_are_read_back_unless_they_are_cut_short() {
        let file = |number: usize| CheckpointItem::File {
            key: KeyPath::from_bytes(&number.to_be_bytes()).unwrap(),
            value: etcd_log::Value::binary(vec![
                0xff;
                if number == 700 { 300_000 } else { number }
            ]),
            deadline: None,
            revisions: KeyRevisions::default(),
        };
        let (items, mut bytes): (Vec<_>, _) = ((0..1500).map(file).collect(), Vec::new());
        for item in &items {
            Encoding::Packed.write(&mut bytes, item).unwrap();
        }
        let all = |bytes| read(bytes, Encoding::Packed, |items| items.collect::<Vec<_>>());
        assert_eq!(all(&bytes[..]).unwrap(), items);
        assert!(matches!(all(&bytes[..bytes.len() - 1]), Err(ItemError::Io(_))));
    }

    #[test]
    fn error_has_the_number_of_the_line() {
        for (before, after) in [(0, 0), (1, 3), (40_000, 40_000)] {
            let text = format!("{}{{}}\n{}", text(before), text(after));
            let Err(ItemError::Line { line, .. }) = names(text.as_bytes()) else {
                panic!("line {before} is malformed")
            };
            assert_eq!(line, before + 1);
        }
    }
}
