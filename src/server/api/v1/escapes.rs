//! JSON escaping as in Go's `encoding/json` of 2013.
//!
//! The exact bytes of the first etcd's responses are part of the API. Go escapes `<`, `>` and `&`,
//! which browsers could take for markup, and U+2028 and U+2029, which end a line in JavaScript, as
//! `\uXXXX`. Of the control characters, only `\n` and `\r` have short forms, where serde has more.
//! Any JSON parser reads the same text from both.
//!
//! Go leaves U+0085 as it is, at which some readers cut a line. All responses but those of 2013 escape it too.

use std::io::{self, Write};

use etcd_log::json_line::Escapes;
use serde::Serialize;
use serde_json::ser::{CharEscape, Formatter, Serializer};

/// Serializes a value as one line of JSON.
///
/// # Panics
///
/// If the value cannot be represented in JSON. Plain data always can.
pub(in crate::api) fn to_vec(value: &impl Serialize) -> Vec<u8> {
    let mut line = Vec::with_capacity(128);
    append(&mut line, value);
    line
}

/// Appends what [`to_vec`] returns.
pub(super) fn append(out: &mut Vec<u8>, value: &impl Serialize) {
    let mut serializer = Serializer::with_formatter(out, GoFormatter(Escapes::LineBreaksAndMarkup));
    value.serialize(&mut serializer).expect("a line is plain data");
}

/// Appends a value with exactly the escapes of the etcd of 2013.
pub(super) fn append_as_in_2013(out: &mut Vec<u8>, value: &impl Serialize) {
    let mut serializer = Serializer::with_formatter(out, GoFormatter(Escapes::OfGo));
    value.serialize(&mut serializer).expect("a body is plain data");
}

const HEX: [u8; 16] = *b"0123456789abcdef";

/// Escapes text as Go did.
struct GoFormatter(Escapes);

impl Formatter for GoFormatter {
    #[inline]
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        self.0.write(writer, fragment)
    }

    fn write_char_escape<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        match escape {
            CharEscape::Quote => writer.write_all(br#"\""#),
            CharEscape::ReverseSolidus => writer.write_all(br"\\"),
            CharEscape::Solidus => writer.write_all(b"/"),
            CharEscape::LineFeed => writer.write_all(br"\n"),
            CharEscape::CarriageReturn => writer.write_all(br"\r"),
            CharEscape::Backspace => writer.write_all(br"\u0008"),
            CharEscape::Tab => writer.write_all(br"\u0009"),
            CharEscape::FormFeed => writer.write_all(br"\u000c"),
            // A value may contain many of them, and `write!` takes ten times as long.
            CharEscape::AsciiControl(byte) => {
                let digit = |half: u8| HEX[usize::from(half & 15)];
                writer.write_all(&[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte)])
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> String {
        String::from_utf8(to_vec(&text)).unwrap()
    }

    #[test]
    fn markup_and_line_separators_are_escaped() {
        assert_eq!(json("<a&b>"), r#""\u003ca\u0026b\u003e""#);
        assert_eq!(json("x\u{2028}y\u{2029}"), r#""x\u2028y\u2029""#);
        // These begin with the same byte as the separators.
        assert_eq!(json("\u{2027}\u{202a} – €"), "\"\u{2027}\u{202a} – €\"");
    }

    #[test]
    fn only_newlines_have_short_escapes() {
        assert_eq!(json("\n\r"), r#""\n\r""#);
        assert_eq!(json("\t\u{8}\u{c}\0\u{1f}"), r#""\u0009\u0008\u000c\u0000\u001f""#);
    }

    #[test]
    fn other_characters_are_not_escaped() {
        assert_eq!(json("a/'ä🗝\u{7f}"), "\"a/'ä🗝\u{7f}\"");
        assert_eq!(json(r#"say "a\b""#), r#""say \"a\\b\"""#);
    }

    #[test]
    fn next_line_is_escaped_except_in_bodies_of_2013() {
        let text = "<\u{85}\t\u{2028}";
        assert_eq!(json(text), r#""\u003c\u0085\u0009\u2028""#);
        let mut body = Vec::new();
        append_as_in_2013(&mut body, &text);
        assert_eq!(String::from_utf8(body).unwrap(), "\"\\u003c\u{85}\\u0009\\u2028\"");
    }

    #[test]
    fn every_character_round_trips() {
        let text: String = ('\0'..'\u{3000}').collect();
        assert_eq!(serde_json::from_slice::<String>(&to_vec(&text)).unwrap(), text);
    }
}
