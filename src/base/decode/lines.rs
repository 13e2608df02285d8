//! Lines of output, with a limit on their size: indentation and paths can multiply that of a value.

use std::fmt;

use serde::Serialize;

/// The limit for one value in the output of a command: ten times the size of the largest value.
pub const MAX_OUTPUT_BYTES: usize = 16 << 20;

/// A line of a value, or of the difference between two.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Line {
    /// Which of two values has the line.
    pub sign: Sign,
    /// The text, which may contain control characters.
    pub text: String,
}

/// Which of two values has a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Sign {
    /// Only the earlier one.
    #[serde(rename = "-")]
    Removed,
    /// Only the later one.
    #[serde(rename = "+")]
    Added,
    /// The line is no change.
    #[serde(rename = " ")]
    Context,
}

impl fmt::Display for Sign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Removed => "-",
            Self::Added => "+",
            Self::Context => " ",
        })
    }
}

/// The output has reached its limit.
pub(super) struct Full;

/// The lines so far.
pub(super) struct Output {
    lines: Vec<Line>,
    bytes_left: usize,
}

impl Output {
    /// Returns what `write` adds within `max_bytes` of memory. A last line says if that is not all.
    pub(super) fn collect(
        max_bytes: usize,
        write: impl FnOnce(&mut Self) -> Result<(), Full>,
    ) -> Vec<Line> {
        let mut out = Self { lines: Vec::new(), bytes_left: max_bytes };
        if write(&mut out).is_err() {
            let text = "(the rest is too long to show)".to_owned();
            out.lines.push(Line { sign: Sign::Context, text });
        }
        out.lines
    }

    /// Adds a line, or as much of it as fits.
    pub(super) fn push(&mut self, sign: Sign, indent: usize, text: &str) -> Result<(), Full> {
        let room = self.bytes_left.checked_sub(size_of::<Line>() + indent).ok_or(Full)?;
        let part = &text[..text.floor_char_boundary(room)];
        self.lines.push(Line { sign, text: [&" ".repeat(indent), part].concat() });
        self.bytes_left = room.checked_sub(text.len()).ok_or(Full)?;
        Ok(())
    }

    /// Adds each line of a text.
    pub(super) fn push_all(&mut self, sign: Sign, indent: usize, text: &str) -> Result<(), Full> {
        text.split_terminator('\n').try_for_each(|line| self.push(sign, indent, line))
    }

    pub(super) fn len(&self) -> usize {
        self.lines.len()
    }
}
