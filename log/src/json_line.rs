//! The writer of JSON lines: recordings, and the responses and streams of the API.
//!
//! JSON requires escapes only for the characters below U+0020. Common readers, such as Python's `splitlines()`, also
//! cut a line at U+0085, U+2028 and U+2029. So these are written as `\uXXXX`, which any parser reads as the same text.
//!
//! Not here: entries and checkpoints. Nothing splits them into lines, and their bytes must not change. For
//! terminals, the commands escape further characters.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

/// The characters that end a line for some readers, and that JSON does not escape.
const LINE_BREAKS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];

/// The characters that the API escapes too, since browsers could take them for markup.
const MARKUP: [char; 3] = ['<', '>', '&'];

/// Writes a value as a line, with its newline.
///
/// # Errors
///
/// If the output fails, or JSON cannot represent the value.
pub fn write(mut out: impl Write, value: &impl Serialize) -> io::Result<()> {
    write_without_newline(&mut out, value)?;
    out.write_all(b"\n")
}

/// Appends a value as a line, with its newline.
///
/// # Panics
///
/// If JSON cannot represent the value. It can represent all plain data.
pub fn append(out: &mut Vec<u8>, value: &impl Serialize) {
    write(out, value).expect("a line is plain data");
}

/// Returns a value as a line, without its newline.
///
/// # Panics
///
/// As [`append`].
pub fn to_vec(value: &impl Serialize) -> Vec<u8> {
    let mut line = Vec::new();
    write_without_newline(&mut line, value).expect("a line is plain data");
    line
}

fn write_without_newline(out: impl Write, value: &impl Serialize) -> io::Result<()> {
    Ok(value.serialize(&mut Serializer::with_formatter(out, OneLine))?)
}

/// Which characters are escaped beyond those that JSON requires.
#[derive(Clone, Copy, Debug)]
pub enum Escapes {
    /// The line breaks.
    LineBreaks,
    /// The line breaks, and markup.
    LineBreaksAndMarkup,
    /// As Go did in 2013: the same, but not U+0085.
    OfGo,
}

impl Escapes {
    /// Writes a part of a string in which JSON itself requires no escape.
    ///
    /// # Errors
    ///
    /// If the output fails.
    #[inline]
    pub fn write<W: ?Sized + Write>(self, out: &mut W, text: &str) -> io::Result<()> {
        let is_plain = matches!(self, Self::LineBreaks) && text.is_ascii();
        if is_plain || !may_need_escape(text) {
            return out.write_all(text.as_bytes());
        }
        let mut written = 0;
        for (at, character) in text.char_indices().filter(|(_, it)| self.includes(*it)) {
            out.write_all(&text.as_bytes()[written..at])?;
            write!(out, "\\u{:04x}", u32::from(character))?;
            written = at + character.len_utf8();
        }
        out.write_all(&text.as_bytes()[written..])
    }

    fn includes(self, character: char) -> bool {
        let is_line_break = LINE_BREAKS.contains(&character);
        let is_markup = MARKUP.contains(&character);
        match self {
            Self::LineBreaks => is_line_break,
            Self::LineBreaksAndMarkup => is_line_break || is_markup,
            Self::OfGo => (is_line_break || is_markup) && character != '\u{85}',
        }
    }
}

/// Returns whether a text has markup, or the first byte of a line break. Without an early exit, the loop is vectorized.
#[expect(clippy::needless_bitwise_bool, reason = "a branch would prevent that")]
fn may_need_escape(text: &str) -> bool {
    // One bit tells `<` from `>`, and another the first byte of U+0085 from that of U+2028.
    let is_special = |byte: u8| (byte | 2 == b'>') | (byte == b'&') | (byte | 0x20 == 0xE2);
    text.bytes().fold(0, |found, byte| found | u8::from(is_special(byte))) != 0
}

/// A compact formatter that escapes all line breaks.
struct OneLine;

impl Formatter for OneLine {
    #[inline]
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        Escapes::LineBreaks.write(out, fragment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(value: &impl Serialize) -> String {
        let mut line = Vec::new();
        append(&mut line, value);
        String::from_utf8(line).unwrap()
    }

    #[test]
    fn line_breaks_are_escaped_in_names_and_values() {
        let object = serde_json::json!({"a\u{2028}": "\u{85}b\u{2029}\u{2029}ä\n\u{b}\u{1c}"});
        let expected = r#"{"a\u2028":"\u0085b\u2029\u2029ä\n\u000b\u001c"}"#;
        assert_eq!(line(&object), format!("{expected}\n"));
    }

    #[test]
    fn other_characters_are_written_as_by_serde_json() {
        let text: String = ('\0'..'\u{3000}').filter(|it| !LINE_BREAKS.contains(it)).collect();
        assert_eq!(line(&text), serde_json::to_string(&text).unwrap() + "\n");
    }

    #[test]
    fn every_character_round_trips() {
        let text: String = ('\0'..'\u{3000}').collect();
        assert_eq!(serde_json::from_str::<String>(&line(&text)).unwrap(), text);
    }
}
