//! Lines of `key<TAB>value`, taken literally: `--format lines`.
//!
//! ```text
//! /app/port<TAB>80<LF>
//! /app/name<TAB>a<TAB>b<CR><LF>     the value is `a<TAB>b`
//! /app/empty<TAB><LF>               an empty value
//! ```
//!
//! The key ends at the first tab. A value can contain any byte but LF, and a CR before the LF is
//! part of the newline. Empty lines are skipped.
//!
//! If a key is not UTF-8 or has control characters, the file is damaged or has another format, such
//! as an archive. Then it is refused as a whole.

use std::io::{self, BufRead, Read as _};

use etcd_log::KeyPath;
use memchr::memchr;

use super::MAX_VALUE_BYTES;
use super::entry::{Content, Entry, Format, InputPosition, SkipReason};
use super::export::{Each, ReadError};

/// How much of a line is read: the longest valid key and value, a tab, CR LF, and one byte that
/// makes a longer line invalid.
const LINE_BYTES: usize = KeyPath::MAX_BYTES + MAX_VALUE_BYTES + 4;

/// Passes each line to `each`.
pub(super) fn read(mut input: impl BufRead, each: Each<'_>) -> Result<(), ReadError> {
    let start = input.fill_buf()?;
    let after_cr = memchr(b'\r', start).map_or(&[][..], |at| &start[at..]);
    if after_cr.contains(&b'\t') && !start.trim_ascii_end().contains(&b'\n') {
        let why = "lines end with CR alone; save the file with LF, or use --format tsv".to_owned();
        return Err(ReadError::Line { line: 1, why });
    }
    let (mut line, mut number) = (Vec::new(), 0);
    while next_line(&mut input, &mut line, LINE_BYTES)? {
        number += 1;
        if !line.is_empty() {
            let entry = entry(&line, number);
            if let Some(why) = why_not_text(&entry.key) {
                return Err(ReadError::Line { line: number, why: why.to_owned() });
            }
            each(entry)?;
        }
    }
    Ok(())
}

fn entry(line: &[u8], number: u64) -> Entry {
    let (key, content) = match memchr(b'\t', line) {
        Some(tab) => (&line[..tab], Ok(Content::lasting(&line[tab + 1..]))),
        None => (line, Err(SkipReason::NoTab)),
    };
    Entry { format: Format::Lines, place: InputPosition::Line(number), key: key.to_vec(), content }
}

/// Returns why a key cannot come from a file of lines.
pub(super) fn why_not_text(key: &[u8]) -> Option<&'static str> {
    match str::from_utf8(key) {
        Err(_) => Some("the key is not UTF-8; expected lines of key<TAB>value"),
        Ok(key) if key.contains(char::is_control) => {
            Some("the key has control characters; expected lines of key<TAB>value")
        }
        Ok(_) => None,
    }
}

/// Reads the next line without its end, and skips what exceeds `max` bytes. Returns false at the
/// end of the input.
pub(super) fn next_line(
    input: &mut impl BufRead,
    line: &mut Vec<u8>,
    max: usize,
) -> io::Result<bool> {
    line.clear();
    let read = input.by_ref().take(max as u64).read_until(b'\n', line)?;
    if line.pop_if(|last| *last == b'\n').is_some() {
        line.pop_if(|last| *last == b'\r');
    } else if read == max {
        input.skip_until(b'\n')?;
    }
    Ok(read > 0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The number of a line, its key, and its value.
    type Line = (u64, Vec<u8>, Result<Vec<u8>, SkipReason>);

    fn entries(text: &[u8]) -> Vec<Line> {
        let mut all = Vec::new();
        let mut each = |entry: Entry| {
            let InputPosition::Line(line) = entry.place else { panic!("{entry:?}") };
            all.push((line, entry.key, entry.content.map(|content| content.value)));
            Ok(())
        };
        read(text, &mut each).unwrap();
        all
    }

    fn entry(line: u64, key: &str, value: &[u8]) -> Line {
        (line, key.into(), Ok(value.to_vec()))
    }

    #[test]
    fn value_follows_the_first_tab() {
        let text = b"/a\t1\n\n b \ttwo\twords \r\n/empty\t\n/bin\t\0\xff\r\r\n/last\tx";
        let expected = [
            entry(1, "/a", b"1"),
            entry(3, " b ", b"two\twords "),
            entry(4, "/empty", b""),
            entry(5, "/bin", b"\0\xff\r"),
            entry(6, "/last", b"x"),
        ];
        assert_eq!(entries(text), expected);
        assert_eq!(entries(b""), []);
    }

    #[test]
    fn line_without_a_tab_has_no_value() {
        let no_tab = |line, key: &str| (line, key.into(), Err(SkipReason::NoTab));
        assert_eq!(
            entries(b"a=1\nb\t2\nc"),
            [no_tab(1, "a=1"), entry(2, "b", b"2"), no_tab(3, "c")]
        );
    }

    #[test]
    fn file_with_binary_keys_is_refused() {
        for (text, expected) in [
            (&b"a\t1\n\x1f\x8b\t2"[..], "line 2: the key is not UTF-8"),
            (b"a\t1\n\nb\0c\t2", "line 3: the key has control characters"),
            (b"a\t1\rb\t2\r", "line 1: lines end with CR alone"),
        ] {
            let error = read(text, &mut |_| Ok(())).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    /// The rest of a line that is too long is not taken for the next line.
    #[test]
    fn long_line_is_read_in_part() {
        let (key, longest) = ("k".repeat(KeyPath::MAX_BYTES), vec![b'x'; MAX_VALUE_BYTES]);
        let text = [key.as_bytes(), b"\t", &longest, b"\r\na\t", &longest, &longest, b"\nb\t2"];
        let found = entries(&text.concat());
        assert_eq!(found[0], entry(1, &key, &longest));
        let (line, _, Ok(value)) = &found[1] else { panic!("the line has a tab") };
        assert!(*line == 2 && (MAX_VALUE_BYTES + 1..LINE_BYTES).contains(&value.len()));
        assert_eq!(found[2..], [entry(3, "b", b"2")]);
    }

    proptest! {
        /// What is written as lines is read back, with either newline.
        #[test]
        fn written_lines_are_read_back(
            pairs in prop::collection::vec(("\\PC{1,9}", "[^\r\n]{0,9}"), 0..9),
            end in "\r?\n",
        ) {
            let lines: Vec<_> =
                pairs.iter().map(|(key, value)| format!("{key}\t{value}{end}")).collect();
            let text = lines.concat();
            let entry = |((key, value), at): (&(String, String), _)| entry(at, key, value.as_bytes());
            let expected: Vec<_> = pairs.iter().zip(1..).map(entry).collect();
            prop_assert_eq!(entries(text.as_bytes()), expected);
        }
    }
}
