//! Splits tab-separated text into rows and cells, as spreadsheets write it.
//!
//! ```text
//! a<TAB>"say ""hi""<LF>twice"<CR>     one row; its second cell is `say "hi"<LF>twice`
//! a<TAB>"x" or "y"<LF>                no quoted cell: the quotes are text
//! ```
//!
//! A row ends with LF, CR LF or CR. Unlike the usual readers of CSV, this one tells which cells had
//! quotes, and whether those were closed, and its memory is bounded.

use std::io::{self, BufRead};

use super::MAX_VALUE_BYTES;

/// How much of a cell is kept: a value of quotes only, each written twice, and a few bytes that make
/// a longer one invalid.
const CELL_BYTES: usize = 2 * MAX_VALUE_BYTES + 4;

/// A row: its first two cells, and what follows them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Row {
    /// The line in which it begins, from 1.
    pub(super) line: u64,
    pub(super) first: Cell,
    /// `None` if the row has no tab.
    pub(super) second: Option<Cell>,
    /// Whether there are further cells.
    pub(super) has_more_cells: bool,
    /// Whether one of these is not empty.
    pub(super) has_more_text: bool,
    /// Whether it ends with CR alone; `None` without a newline.
    pub(super) ends_with_cr: Option<bool>,
}

/// The text between two tabs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) text: Vec<u8>,
    pub(super) quotes: Quotes,
}

/// The quotes around a cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Quotes {
    /// There are none. Other quotes are part of the text.
    #[default]
    None,
    /// They enclose the cell, and were removed.
    Removed,
    /// The first one is never closed, or only in the middle of a later cell.
    Unclosed,
}

/// A reader of rows.
pub(super) struct Rows<R> {
    input: R,
    /// The number of newlines so far.
    lines: u64,
}

impl<R: BufRead> Rows<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, lines: 0 }
    }

    /// Reads the next row; `None` at the end.
    pub(super) fn next(&mut self) -> io::Result<Option<Row>> {
        if self.peek()?.is_none() {
            return Ok(None);
        }
        let mut row = Row { line: self.lines + 1, first: self.cell()?, ..Row::default() };
        while self.skip(b'\t')? {
            let cell = self.cell()?;
            if row.second.is_none() {
                row.second = Some(cell);
            } else {
                row.has_more_cells = true;
                row.has_more_text |= !cell.text.is_empty();
            }
        }
        let (has_cr, has_lf) = (self.skip(b'\r')?, self.skip(b'\n')?);
        row.ends_with_cr = (has_cr || has_lf).then_some(!has_lf);
        self.lines += 1;
        Ok(Some(row))
    }

    /// Reads a cell, without the tab or the newline after it.
    fn cell(&mut self) -> io::Result<Cell> {
        let mut text = Vec::new();
        if self.skip(b'"')? {
            if !self.read_quoted(&mut text)? {
                return Ok(Cell { text, quotes: Quotes::Unclosed });
            }
            if self.peek()?.is_none_or(is_separator) {
                return Ok(Cell { text: without_doubled_quotes(&text), quotes: Quotes::Removed });
            }
            if text.iter().copied().any(is_separator) {
                return Ok(Cell { text, quotes: Quotes::Unclosed });
            }
            text.insert(0, b'"');
            text.push(b'"');
        }
        while let Some(byte) = self.peek()?.filter(|byte| !is_separator(*byte)) {
            self.take(byte, &mut text);
        }
        Ok(Cell { text, quotes: Quotes::None })
    }

    /// Reads up to the closing quote, and skips it. Returns false if there is none.
    fn read_quoted(&mut self, text: &mut Vec<u8>) -> io::Result<bool> {
        loop {
            if self.skip(b'"')? {
                if self.peek()? != Some(b'"') {
                    return Ok(true);
                }
                keep(b'"', text);
            }
            let Some(byte) = self.peek()? else { return Ok(false) };
            self.lines += u64::from(byte == b'\n');
            self.take(byte, text);
        }
    }

    /// Moves the next byte of the input to a cell.
    fn take(&mut self, byte: u8, text: &mut Vec<u8>) {
        self.input.consume(1);
        keep(byte, text);
    }

    /// Skips the next byte if it is this one.
    fn skip(&mut self, byte: u8) -> io::Result<bool> {
        let is_next = self.peek()? == Some(byte);
        self.input.consume(usize::from(is_next));
        Ok(is_next)
    }

    fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.input.fill_buf()?.first().copied())
    }
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b'\t' | b'\r' | b'\n')
}

fn keep(byte: u8, text: &mut Vec<u8>) {
    if text.len() < CELL_BYTES {
        text.push(byte);
    }
}

fn without_doubled_quotes(text: &[u8]) -> Vec<u8> {
    let mut is_first = false;
    let is_kept = |byte: &u8| {
        is_first = *byte == b'"' && !is_first;
        *byte != b'"' || is_first
    };
    text.iter().copied().filter(is_kept).collect()
}
