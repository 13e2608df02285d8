//! The text of JSON: how it is parsed, and how long a string becomes in it.

use serde::Deserialize;

/// Parses JSON as [`serde_json::from_slice`] does, but validates UTF-8 once instead of in each string.
pub(crate) fn from_json<'j, T: Deserialize<'j>>(json: &'j [u8]) -> serde_json::Result<T> {
    match str::from_utf8(json) {
        Ok(text) => serde_json::from_str(text),
        // The parser's error names the position.
        Err(_) => serde_json::from_slice(json),
    }
}

/// Returns the maximum length of a text as JSON, in bytes. The result is part of the log format: see
/// `RestoreChange::written_size`.
pub(super) fn written(text: &str) -> usize {
    if needs_no_escape(text) {
        return text.len();
    }
    // The sum of one portion fits in a byte, so the compiler can vectorize the loop.
    let more = text.as_bytes().chunks(PORTION).map(|portion| usize::from(more(portion)));
    text.len() + more.sum::<usize>()
}

/// As [`written`], if the characters that are unsafe in HTML are escaped too, as in the v1 API.
pub(super) fn written_for_html(text: &str) -> usize {
    let markup = text.bytes().filter(|byte| matches!(byte, b'<' | b'>' | b'&')).count();
    let separators =
        if text.is_ascii() { 0 } else { text.matches(['\u{2028}', '\u{2029}']).count() };
    written(text) + 5 * markup + 3 * separators
}

/// Returns whether JSON needs no escapes for a text. Reads all of it, so that the compiler can
/// vectorize the loop.
fn needs_no_escape(text: &str) -> bool {
    // Without full optimisation, `Ord::min` is a call for each byte.
    let lower = |one: u8, other: u8| if one < other { one } else { other };
    // Zero for the bytes to escape. Flipping one bit puts `"` directly after the control characters.
    let distance = |byte: u8| lower((byte ^ 2).saturating_sub(b' '), byte ^ b'\\');
    text.bytes().fold(u8::MAX, |min, byte| lower(min, distance(byte))) != 0
}

/// The largest portion for which [`more`] cannot overflow.
const PORTION: usize = u8::MAX as usize / 5;

/// Returns how many bytes JSON escaping adds to a portion.
fn more(bytes: &[u8]) -> u8 {
    // Five control characters have shorter escapes. Counting them as long ones is close enough.
    let more =
        |byte: u8| 5 * u8::from(byte < b' ') + u8::from(byte == b'"') + u8::from(byte == b'\\');
    bytes.iter().map(|byte| more(*byte)).sum()
}
