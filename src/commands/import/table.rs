//! A table of keys and values, separated by tabs, as people and spreadsheets save it.
//!
//! ```text
//! key<TAB>value                  a header row: skipped
//! /app/port<TAB>80
//! /app/name<TAB>"a ""b"""        `a "b"` from a spreadsheet, but all of it from a script
//! /app/size<TAB>1<TAB>note       a third column, or a value with a tab
//! /app/text<TAB>a\nb             two lines from `etcd list --values`, or a backslash
//! ```
//!
//! What has two meanings is refused, with the `--format` for each of them.

use std::io::BufRead;

use super::MAX_VALUE_BYTES;
use super::entry::{Content, Entry, Format, InputPosition, SkipReason};
use super::export::{Each, ReadError};
use super::lines::why_not_text;
use super::rows::{Cell, Quotes, Row, Rows};

/// The names of the two columns in a header row, in lower case.
const KEY_NAMES: [&str; 6] = ["key", "keys", "key name", "name", "path", "setting"];
const VALUE_NAMES: [&str; 3] = ["value", "values", "val"];

/// Words that may name the second column, but may be a value too.
const LIKELY_VALUE_NAMES: [&str; 6] = ["data", "content", "contents", "text", "string", "setting"];

/// How the escapes of `etcd list --values` begin, and what it shows for bytes that are not UTF-8.
const ESCAPES: [&str; 6] = [r"\n", r"\r", r"\t", r"\0", r"\u{", "\u{fffd}"];

const QUOTED: &str = "the value is in quotes; use --format tsv to remove them, as for a spreadsheet, or --format lines to keep them";
const UNCLOSED: &str = "a quote is not closed; use --format lines if quotes are part of the values";
const THIRD_COLUMN: &str =
    "there is a third column; remove it, or use --format lines if the value contains a tab";
const TRAILING_TAB: &str = "a tab follows the value; use --format tsv to ignore empty columns, or --format lines to keep it in the value";
const MIXED_NEWLINES: &str =
    "lines end with both CR and LF; use one of them, or --format lines if a value contains CR";
const PADDED_KEY: &str =
    "the key begins or ends with white space; remove it, or use --format lines to keep it";
const NOT_UTF8: &str =
    "the value is not UTF-8; save the file as UTF-8, or use --format lines to store these bytes";
const ESCAPED: &str = "the line has an escape such as \\n, or a replaced character; export the keys with etcd list --json, or use --format lines to keep this text";
const SWAPPED: &str = "the header row names the value first; put the keys in the first column";
const LATE_HEADER: &str = "a header row follows other rows; remove it and any title above it, or write a slash before it if it is a key";
const TITLE: &str =
    "this looks like a header row or a title; remove it, or use --format lines if it is a key";

/// What the rows so far show about the table.
#[derive(Default)]
struct Table {
    /// Whether quotes and empty columns are known to come from a spreadsheet.
    is_spreadsheet: bool,
    /// Whether rows end with CR alone; `None` before the first newline.
    ends_with_cr: Option<bool>,
    /// The number of rows with two cells.
    rows: u64,
    /// The line of the first row, while it has only words, and all later keys have a slash.
    title: Option<u64>,
}

/// Passes each row to `each`. Unless `is_spreadsheet`, quotes are removed only if the first key has
/// them, too.
pub(super) fn read(
    input: impl BufRead,
    is_spreadsheet: bool,
    each: Each<'_>,
) -> Result<(), ReadError> {
    let (mut rows, mut table) = (Rows::new(input), Table { is_spreadsheet, ..Table::default() });
    while let Some(row) = rows.next()? {
        let line = row.line;
        let entry = table.entry(row).map_err(|why| ReadError::Line { line, why: why.to_owned() });
        if let Some(entry) = entry? {
            each(entry)?;
        }
    }
    match table.title.filter(|_| table.rows > 1) {
        Some(line) => Err(ReadError::Line { line, why: TITLE.to_owned() }),
        None => Ok(()),
    }
}

impl Table {
    /// Returns the entry of a row; `None` if it is blank. The error is why the file is refused.
    fn entry(&mut self, row: Row) -> Result<Option<Entry>, &'static str> {
        let is_blank = |cell: &Cell| cell.text.trim_ascii().is_empty();
        if is_blank(&row.first) && row.second.iter().all(is_blank) && !row.has_more_text {
            return Ok(None);
        }
        self.is_spreadsheet |= self.rows == 0 && row.first.quotes == Quotes::Removed;
        self.check(&row)?;
        let Row { line, first: Cell { text: key, .. }, second, .. } = row;
        let content = match second {
            None => Err(SkipReason::NoTab),
            Some(value) if self.is_header(line, &key, &value.text)? => Err(SkipReason::Header),
            Some(value) => Ok(Content::lasting(value.text)),
        };
        Ok(Some(Entry { format: Format::Tsv, place: InputPosition::Line(line), key, content }))
    }

    /// Refuses a row that has two meanings.
    fn check(&mut self, row: &Row) -> Result<(), &'static str> {
        let has = |quotes| row.second.iter().chain([&row.first]).any(|it| it.quotes == quotes);
        if has(Quotes::Unclosed) {
            return Err(UNCLOSED);
        }
        why_not_text(&row.first.text).map_or(Ok(()), Err)?;
        if row.ends_with_cr.is_some_and(|is_cr| *self.ends_with_cr.get_or_insert(is_cr) != is_cr) {
            return Err(MIXED_NEWLINES);
        }
        let Some(value) = &row.second else { return Ok(()) };
        let key = String::from_utf8_lossy(&row.first.text);
        let text = str::from_utf8(&value.text).unwrap_or_default();
        let has_escape = ESCAPES.iter().any(|escape| text.contains(escape) || key.contains(escape));
        let faults = [
            (row.has_more_text, THIRD_COLUMN),
            (has(Quotes::Removed) && !self.is_spreadsheet, QUOTED),
            (row.has_more_cells && !self.is_spreadsheet, TRAILING_TAB),
            (has_escape && !self.is_spreadsheet, ESCAPED),
            (key.trim_matches(is_invisible) != key, PADDED_KEY),
            // A longer value may be cut in a character. It is reported anyway.
            (value.text.len() <= MAX_VALUE_BYTES && str::from_utf8(&value.text).is_err(), NOT_UTF8),
        ];
        faults.into_iter().find(|(is_found, _)| *is_found).map_or(Ok(()), |(_, why)| Err(why))
    }

    /// Counts a row, and returns whether it names the columns.
    fn is_header(&mut self, line: u64, key: &[u8], value: &[u8]) -> Result<bool, &'static str> {
        let is_in = |names: &[&str], cell: &[u8]| {
            names.iter().any(|name| cell.trim_ascii().eq_ignore_ascii_case(name.as_bytes()))
        };
        self.rows += 1;
        let is_first = self.rows == 1;
        if is_first && is_in(&VALUE_NAMES, key) && is_in(&KEY_NAMES, value) {
            return Err(SWAPPED);
        }
        if is_in(&KEY_NAMES, key) && is_in(&VALUE_NAMES, value) {
            return if is_first { Ok(true) } else { Err(LATE_HEADER) };
        }
        if !key.contains(&b'/') {
            let is_like_header = matches!(key, b"Key" | b"KEY")
                || matches!(value, b"Value" | b"VALUE")
                || (is_in(&KEY_NAMES, key) && is_in(&LIKELY_VALUE_NAMES, value));
            if is_first && is_like_header {
                return Err(TITLE);
            }
            let is_in_word = |it: char| it.is_alphabetic() || " _-()".contains(it);
            let has_words = || String::from_utf8_lossy(value).chars().all(is_in_word);
            self.title = (is_first && has_words()).then_some(line);
        }
        Ok(false)
    }
}

/// Returns whether a character cannot be seen at the end of a key.
fn is_invisible(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\u{200b}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::super::export::tests::shown;
    use super::*;

    #[test]
    fn tables_with_one_meaning_are_read() {
        let both = "line 1 /a=1\nline 2 /b=2\n";
        for (text, expected) in [
            ("/a\t1\r/b\t2\r", both),
            ("/a\t1\r\n/b\t2\r\n\t\r\n \r\n", both),
            ("\"/a\"\t\"1\"\n\"/b\"\t\"2\"", both),
            ("Key\tValue\n/a\t1\n", "line 1 Key: a header row\nline 2 /a=1\n"),
            ("/a\t\"x\" or {\"y\"}\n", "line 1 /a=\\\"x\\\" or {\\\"y\\\"}\n"),
            ("name\tshop\nport\t80\n", "line 1 name=shop\nline 2 port=80\n"),
        ] {
            assert_eq!(shown(text.as_bytes(), None).as_deref(), Ok(expected), "{text:?}");
        }
    }

    #[test]
    fn tables_with_two_meanings_are_refused() {
        for (text, line, why) in [
            (&b"/a\t1\n/b\t\"2\"\n"[..], 2, QUOTED),
            (b"/a\t\"1\n/b\t2\n", 1, UNCLOSED),
            (b"/a\t\"1\n/b\t\"2\n", 1, UNCLOSED),
            (b"/a\t1\tnote\n", 1, THIRD_COLUMN),
            (b"/a\t1\t\n", 1, TRAILING_TAB),
            (b"/a\t1\n/b\t2\r3\n", 2, MIXED_NEWLINES),
            (b"/a\t1\n/b\tone\\ntwo\n", 2, ESCAPED),
            (b"/a\t\\u{1b}[2J\n", 1, ESCAPED),
            (b"/cafe\\u{301}\t1\n", 1, ESCAPED),
            (b"/a\t\xef\xbf\xbd\n", 1, ESCAPED),
            (b"/a \t1\n", 1, PADDED_KEY),
            (b"/a\t1\n\xef\xbb\xbf/b\t2\n", 2, PADDED_KEY),
            (b"/a\tgr\xfcn\n", 1, NOT_UTF8),
            (b"/a\tcaf\xe9\n", 1, NOT_UTF8),
            (b"value\tkey\n1\t/a\n", 1, SWAPPED),
            (b"Settings\t\nkey\tvalue\n/a\t1\n", 2, LATE_HEADER),
            (b"key\tdata\nport\t1\n", 1, TITLE),
            (b"Name\tSetting\nport\t1\n", 1, TITLE),
            (b"Variable\tValue\nport\t1\n", 1, TITLE),
            (b"Parameter\tCurrent value\n/a\t1\n", 1, TITLE),
        ] {
            assert_eq!(shown(text, None), Err(format!("line {line}: {why}")));
        }
    }

    #[test]
    fn format_decides_what_quotes_and_tabs_mean() {
        let text = b"/a\t\"say \"\"hi\"\"\"\t\n";
        assert_eq!(shown(text, Some(Format::Tsv)).unwrap(), "line 1 /a=say \\\"hi\\\"\n");
        let kept = format!("line 1 /a={}\n", text[3..text.len() - 1].escape_ascii());
        assert_eq!(shown(text, Some(Format::Lines)).unwrap(), kept);
        let text = b"/a\t\"1\n\t2\"\n/b\t\"\"\n";
        assert_eq!(shown(text, Some(Format::Tsv)).unwrap(), "line 1 /a=1\\n\\t2\nline 3 /b=\n");
    }

    /// It stays too long, so that it is reported, and the next row is found.
    #[test]
    fn long_value_is_read_in_part() {
        let text = format!("/a\tx{}\n/b\t2\n", "ü".repeat(2 * MAX_VALUE_BYTES));
        let mut lengths = Vec::new();
        let mut each = |entry: Entry| {
            lengths.push(entry.content.unwrap().value.len());
            Ok(())
        };
        read(text.as_bytes(), false, &mut each).unwrap();
        assert!(
            matches!(lengths[..], [long, 1] if long > MAX_VALUE_BYTES && long < text.len() - 9)
        );
    }
}
