//! The escaped form, in which text APIs show any key.

use std::borrow::Cow;
use std::fmt::Write as _;

/// The symbol for escape, U+241B. Unlike `\` and `%`, it is in hardly any key that is text.
const MARK: &str = "␛";

/// Returns a text from which [`unescape_key`] gets the bytes back.
///
/// Each byte that is not UTF-8 becomes `␛` and two hexadecimal digits in upper case: `/a/␛FF`. Where the
/// bytes themselves look like that, the three bytes of their `␛` are escaped. All else stays as it is.
pub fn escape_key(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| Cow::Owned(escape_with(bytes, escape_text)), escape_text)
}

/// Returns the bytes that a text stands for: see [`escape_key`].
pub fn unescape_key(text: &str) -> Cow<'_, [u8]> {
    let mut escapes = escapes(text).peekable();
    if escapes.peek().is_none() {
        return Cow::Borrowed(text.as_bytes());
    }
    let (mut bytes, mut done) = (Vec::new(), 0);
    for (at, byte) in escapes {
        bytes.extend(text[done..at].bytes().chain([byte]));
        done = at + MARK.len() + 2;
    }
    bytes.extend(text[done..].bytes());
    Cow::Owned(bytes)
}

/// Escapes what looks like an escape.
pub(super) fn escape_text(text: &str) -> Cow<'_, str> {
    let (mut escaped, mut done) = (String::new(), 0);
    for (at, _) in escapes(text) {
        escaped.push_str(&text[done..at]);
        push_bytes(&mut escaped, MARK.as_bytes());
        done = at + MARK.len();
    }
    if done == 0 { Cow::Borrowed(text) } else { Cow::Owned(escaped + &text[done..]) }
}

/// Escapes only the bytes that are not UTF-8.
pub(super) fn escape_invalid(bytes: &[u8]) -> String {
    escape_with(bytes, Cow::Borrowed)
}

fn escape_with<'b>(bytes: &'b [u8], valid: impl Fn(&'b str) -> Cow<'b, str>) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(&valid(chunk.valid()));
        push_bytes(&mut text, chunk.invalid());
    }
    text
}

fn push_bytes(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        write!(text, "{MARK}{byte:02X}").expect("writing to a string cannot fail");
    }
}

/// Returns the position and the byte of each escape. ASCII is never escaped, so no escape is a slash.
fn escapes(text: &str) -> impl Iterator<Item = (usize, u8)> {
    let searched = if text.is_ascii() { "" } else { text };
    searched.match_indices('␛').filter_map(|(at, _)| {
        let digits = text[at + MARK.len()..].get(..2)?;
        let is_escape =
            matches!(digits.as_bytes(), [b'8' | b'9' | b'A'..=b'F', b'0'..=b'9' | b'A'..=b'F']);
        Some((at, u8::from_str_radix(digits, 16).ok().filter(|_| is_escape)?))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_invalid_bytes_and_what_looks_like_them_are_escaped() {
        for (bytes, text) in [
            (&b"/a/\xff\0\xc3"[..], "/a/␛FF\0␛C3"),
            (r"/ä/%FF\xff ␛ ␛41 ␛ff".as_bytes(), r"/ä/%FF\xff ␛ ␛41 ␛ff"),
            ("␛FF".as_bytes(), "␛E2␛90␛9BFF"),
        ] {
            assert_eq!((&*escape_key(bytes), &*unescape_key(text)), (text, bytes));
        }
    }

    proptest! {
        #[test]
        fn every_key_survives(
            pieces in prop::collection::vec(
                prop::sample::select(vec![MARK.as_bytes(), b"F", b"8", b"/", b"\xff", b"\xe2", b"\x90"]),
                0..12,
            ),
        ) {
            let bytes = pieces.concat();
            let text = escape_key(&bytes);
            prop_assert_eq!(unescape_key(&text), &bytes[..]);
        }
    }
}
