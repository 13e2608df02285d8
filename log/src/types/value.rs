//! Values: any bytes, stored as text.
//!
//! ```text
//! bytes                    text in the log
//! hello                    hello
//! 00 ff                    data:;base64,AP8=
//! data:;base64,AP8=        data:;base64,ZGF0YTo7YmFzZTY0LEFQOD0=
//! ```
//!
//! Commands, events and responses hold a value as text. Bytes that are not UTF-8 become a data URL
//! (RFC 2397) without a media type. So does text that looks like one, since it would be decoded
//! otherwise. Every byte string is read back as it was written.
//!
//! Clients can also write the text itself. So a text with this prefix may be no valid data URL, and
//! then counts as what it is.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The beginning of an encoded value.
const PREFIX: &str = "data:;base64,";

/// Returns the text that stores a value.
pub fn encode_value(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.starts_with(PREFIX) => Cow::Borrowed(text),
        _ => {
            let length = PREFIX.len() + bytes.len().div_ceil(3) * 4;
            let mut text = String::with_capacity(length);
            text.push_str(PREFIX);
            STANDARD.encode_string(bytes, &mut text);
            Cow::Owned(text)
        }
    }
}

/// Returns the value that a text stores.
pub fn decode_value(text: &str) -> Cow<'_, [u8]> {
    let encoded = text.strip_prefix(PREFIX);
    let decoded = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
    decoded.map_or(Cow::Borrowed(text.as_bytes()), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_is_stored_as_it_is() {
        for text in ["", "hello", "ä\0\n", "data:", "data:;base64", " data:;base64,AP8="] {
            assert_eq!(encode_value(text.as_bytes()), text);
            assert_eq!(decode_value(text), text.as_bytes());
        }
    }

    #[test]
    fn other_bytes_are_stored_as_a_data_url() {
        for (bytes, text) in [
            (&b"\0\xff"[..], "data:;base64,AP8="),
            (b"data:;base64,AP8=", "data:;base64,ZGF0YTo7YmFzZTY0LEFQOD0="),
            (b"data:;base64,", "data:;base64,ZGF0YTo7YmFzZTY0LA=="),
        ] {
            assert_eq!(encode_value(bytes), text);
            assert_eq!(decode_value(text), bytes);
        }
    }

    /// Clients may have written it before values were encoded.
    #[test]
    fn invalid_data_url_is_text() {
        for text in
            ["data:;base64,AP8", "data:;base64,AP9=", "data:;base64,AP8=\n", "data:;base64,ä"]
        {
            assert_eq!(decode_value(text), text.as_bytes(), "{text}");
        }
    }

    /// Any bytes, half of them after the prefix.
    fn values() -> impl Strategy<Value = Vec<u8>> {
        let bytes = prop::collection::vec(any::<u8>(), 0..64);
        let text = ".{0,32}".prop_map(String::into_bytes);
        (any::<bool>(), prop_oneof![bytes, text]).prop_map(|(has_prefix, rest)| {
            let prefix = if has_prefix { PREFIX.as_bytes() } else { b"" };
            [prefix, &rest].concat()
        })
    }

    proptest! {
        #[test]
        fn every_value_survives(value in values()) {
            let text = encode_value(&value);
            prop_assert_eq!(decode_value(&text), &value[..]);
        }

        /// An encoded value is encoded again when a client writes its text as bytes.
        #[test]
        fn every_encoded_value_survives(value in values()) {
            let text = encode_value(&value).into_owned();
            let twice = encode_value(text.as_bytes()).into_owned();
            prop_assert_eq!(decode_value(&twice), text.as_bytes());
        }
    }
}
