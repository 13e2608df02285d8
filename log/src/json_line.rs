//! The writer of JSON lines: recordings, and the responses and streams of the API.
//!
//! JSON requires escapes only for the characters below U+0020. Common readers, such as Python's `splitlines()`, also
//! cut a line at U+0085, U+2028 and U+2029. So these are written as `\uXXXX`, which any parser reads as the same text.
//!
//! Not here: entries and checkpoints. Nothing splits them into lines, and their bytes must not change. For
//! terminals, the commands escape further characters.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, Serializer};

/// The characters that end a line for some readers, and that JSON does not escape.
const LINE_BREAKS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];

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
    Ok(value.serialize(&mut Serializer::with_formatter(out, OneLine(CompactFormatter)))?)
}

/// A compact formatter that escapes all line breaks. It leaves the rest of each string to another formatter.
#[derive(Debug)]
pub struct OneLine<F>(pub F);

impl<F: Formatter> Formatter for OneLine<F> {
    #[inline]
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        if !may_have_line_break(fragment) {
            return self.0.write_string_fragment(out, fragment);
        }
        self.write_with_escapes(out, fragment)
    }

    fn write_char_escape<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        self.0.write_char_escape(out, escape)
    }
}

impl<F: Formatter> OneLine<F> {
    fn write_with_escapes<W: ?Sized + Write>(&mut self, out: &mut W, text: &str) -> io::Result<()> {
        let mut written = 0;
        for (at, line_break) in text.char_indices().filter(|(_, it)| LINE_BREAKS.contains(it)) {
            self.0.write_string_fragment(out, &text[written..at])?;
            write!(out, "\\u{:04x}", u32::from(line_break))?;
            written = at + line_break.len_utf8();
        }
        self.0.write_string_fragment(out, &text[written..])
    }
}

/// Returns whether a text has the first byte of one of the [`LINE_BREAKS`].
fn may_have_line_break(text: &str) -> bool {
    !text.is_ascii() && memchr::memchr2(0xC2, 0xE2, text.as_bytes()).is_some()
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
