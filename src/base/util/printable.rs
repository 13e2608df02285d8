//! Escaping untrusted text for terminals and logs: keys, names, addresses, and errors that quote
//! them.
//!
//! ```text
//! /a⏎       9  2026-11-22…  set /b = "x"    a single key, which looks like two lines
//! /a\n       9  2026-11-22…  set /b = "x"   the same key, escaped
//! ```
//!
//! Escaped are control characters, line and paragraph separators, marks that change the direction
//! of text, and invisible or combining characters. Anything else is unchanged.

use std::fmt::{self, Write};

/// Formats a value with terminal control characters escaped.
#[derive(Clone, Copy, Debug)]
pub struct Printable<T>(pub T);

impl<T: fmt::Display> fmt::Display for Printable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escaping(f), "{}", self.0)
    }
}

/// A writer that escapes terminal control characters.
pub(crate) struct Escaping<W>(pub(crate) W);

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut rest = text;
        while let Some((at, found)) = rest.char_indices().find(|(_, found)| !is_printable(*found)) {
            self.0.write_str(&rest[..at])?;
            write!(self.0, "{}", found.escape_debug())?;
            rest = &rest[at + found.len_utf8()..];
        }
        self.0.write_str(rest)
    }
}

/// Returns whether a character is printed as it is.
#[inline]
pub fn is_printable(character: char) -> bool {
    match character {
        ' '..='~' => true,
        // The standard library's tables of printable characters are accessible only through
        // `escape_debug`.
        other => other.escape_debug().len() == 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        for (text, shown) in [
            ("a\nb\r\t\0", r"a\nb\r\t\0"),
            ("\u{1b}[2J", r"\u{1b}[2J"),
            ("\u{7f}\u{85}\u{9b}31m", r"\u{7f}\u{85}\u{9b}31m"),
            (
                "\u{2028}\u{2029}\u{202e}\u{2066}\u{200b}",
                r"\u{2028}\u{2029}\u{202e}\u{2066}\u{200b}",
            ),
            ("\u{feff}\u{e0001}\u{301}", r"\u{feff}\u{e0001}\u{301}"),
        ] {
            assert_eq!(Printable(text).to_string(), shown);
        }
    }

    #[test]
    fn printable_text_is_unchanged() {
        for text in ["", "it's \"a\" \\ b", "Grüße, мир, 世界, 🦀"] {
            assert_eq!(Printable(text).to_string(), text);
        }
    }
}
