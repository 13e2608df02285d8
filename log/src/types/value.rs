//! Values: any bytes, and the text that stands for them.
//!
//! ```text
//! bytes                    text
//! hello                    hello
//! 00 ff                    data:;base64,AP8=
//! data:;base64,AP8=        data:;base64,ZGF0YTo7YmFzZTY0LEFQOD0=
//! ```
//!
//! JSON and the v1 API have only text. Bytes that are not UTF-8 become a data URL (RFC 2397) without a
//! media type there. So does text that looks like one, since it would be decoded otherwise.
//!
//! Clients can also write the text itself. A valid data URL is stored as its bytes, and reads back as
//! that URL, even if the bytes are UTF-8. Any other text is stored as it is. So every byte string and
//! every text is read back as it was written.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::json_text::written_for_html;
use super::name::UserName;
use super::numbers::Index;

/// The beginning of an encoded value.
const PREFIX: &str = "data:;base64,";

/// The value of a key. Clones share its bytes. It displays as its [text](Self::encoded), and values are
/// equal if their texts are. An earlier value may be [erased](Self::erased): then it has no bytes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Value(Content);

#[derive(Clone, PartialEq, Eq, Hash)]
enum Content {
    /// Text that is no valid data URL.
    Text(Arc<str>),
    /// With a thin pointer, a value takes two words, as text alone does.
    Other(Arc<Other>),
}

#[derive(PartialEq, Eq, Hash)]
enum Other {
    Binary(Box<[u8]>),
    Erased(Box<Placeholder>),
}

/// What history keeps of an erased value. Quotas have counted its size, so a replay needs that.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Placeholder {
    erased: Erased,
    bytes: u32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    binary: bool,
}

impl Placeholder {
    /// A longer name of a user is left out. Each value of an entry may become a placeholder, and the entry
    /// must still fit the log.
    const MAX_NAME_BYTES: usize = 64;

    fn into_value(self) -> Value {
        Value(Content::Other(Arc::new(Other::Erased(Box::new(self)))))
    }
}

/// Which command has erased a value.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Erased {
    /// Its index.
    pub index: Index,
    /// Its user; absent if it has none, or enforces retention. A placeholder omits a name over 64 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<UserName>,
    /// Whether it enforces retention.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retention: bool,
}

impl fmt::Display for Erased {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.by {
            Some(user) => write!(f, "erased by {user} in {}", self.index),
            None if self.retention => write!(f, "erased by retention in {}", self.index),
            None => write!(f, "erased in {}", self.index),
        }
    }
}

// Each key holds a value.
const _: () = assert!(size_of::<Value>() == size_of::<Arc<str>>());

impl Value {
    /// Returns the value with these bytes.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        plain_text(bytes)
            .map_or_else(|| Self::binary(bytes), |text| Self(Content::Text(text.into())))
    }

    /// As [`Self::from_bytes`], but a text over 2 MiB is binary if JSON would make it half as long again.
    /// So no large value is much larger in JSON.
    pub fn compact_from_bytes(bytes: &[u8]) -> Self {
        let is_compact =
            |text: &&str| text.len() <= 2 << 20 || written_for_html(text) <= text.len() / 2 * 3;
        let text = plain_text(bytes).filter(is_compact);
        text.map_or_else(|| Self::binary(bytes), |text| Self(Content::Text(text.into())))
    }

    /// Returns the value with these bytes whose text is a data URL, even if they are UTF-8.
    pub fn binary(bytes: impl Into<Box<[u8]>>) -> Self {
        Self(Content::Other(Arc::new(Other::Binary(bytes.into()))))
    }

    /// Returns the placeholder that replaces this value when it is erased.
    pub fn erase(&self, erased: &Erased) -> Self {
        if self.is_erased() {
            return self.clone();
        }
        let bytes = u32::try_from(self.len()).unwrap_or(u32::MAX);
        let by = erased.by.clone().filter(|by| by.as_str().len() <= Placeholder::MAX_NAME_BYTES);
        Placeholder { erased: Erased { by, ..*erased }, bytes, binary: !self.is_text() }
            .into_value()
    }

    /// Returns which command has erased the value, if it is a placeholder.
    pub fn erased(&self) -> Option<&Erased> {
        self.placeholder().map(|placeholder| &placeholder.erased)
    }

    /// Returns whether this is the placeholder of an erased value.
    pub fn is_erased(&self) -> bool {
        self.placeholder().is_some()
    }

    /// Returns [`Self::len`] and [`Self::encoded_len`] as they were before any erasure.
    pub fn original_lengths(&self) -> (usize, usize) {
        match self.placeholder() {
            Some(&Placeholder { bytes, binary: true, .. }) => {
                (bytes as usize, url_len(bytes as usize))
            }
            Some(&Placeholder { bytes, .. }) => (bytes as usize, bytes as usize),
            None => (self.len(), self.encoded_len()),
        }
    }

    fn placeholder(&self) -> Option<&Placeholder> {
        let Content::Other(other) = &self.0 else { return None };
        if let Other::Erased(placeholder) = &**other { Some(placeholder) } else { None }
    }

    /// Returns the value that a text of the log or of the v1 API stands for.
    pub fn from_encoded(text: impl AsRef<str> + Into<Arc<str>>) -> Self {
        decode_url(text.as_ref()).map_or_else(|| Self(Content::Text(text.into())), Self::binary)
    }

    /// Returns the bytes of the value.
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Content::Text(text) => text.as_bytes(),
            Content::Other(other) => match &**other {
                Other::Binary(bytes) => bytes,
                Other::Erased(_) => &[],
            },
        }
    }

    /// Returns the bytes of the value as text; `None` if they are not UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        match &self.0 {
            Content::Text(text) => Some(text),
            Content::Other(_) => str::from_utf8(self.as_bytes()).ok(),
        }
    }

    /// Returns whether the value is its own text, and not a data URL.
    pub fn is_text(&self) -> bool {
        matches!(self.0, Content::Text(_))
    }

    /// Returns the number of bytes.
    pub fn len(&self) -> usize {
        self.as_bytes().len()
    }

    /// Returns whether the value has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the text that stands for the value in JSON and in the v1 API.
    pub fn encoded(&self) -> Cow<'_, str> {
        match &self.0 {
            Content::Text(text) => Cow::Borrowed(text),
            Content::Other(_) if self.is_erased() => Cow::Borrowed(""),
            Content::Other(_) => Cow::Owned(encode_url(self.as_bytes())),
        }
    }

    /// Returns the length of [`Self::encoded`], without making it.
    pub fn encoded_len(&self) -> usize {
        if self.is_text() || self.is_erased() { self.len() } else { url_len(self.len()) }
    }
}

/// Takes a text as [`Value::from_encoded`] does.
impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::from_encoded(text)
    }
}

/// Takes a text as [`Value::from_encoded`] does.
impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::from_encoded(text)
    }
}

/// Takes a text as [`Value::from_encoded`] does, and shares it if it is no data URL.
impl From<&Arc<str>> for Value {
    fn from(text: &Arc<str>) -> Self {
        Self::from_encoded(Arc::clone(text))
    }
}

/// Returns the [text](Value::encoded) of a value.
impl From<&Value> for Arc<str> {
    fn from(value: &Value) -> Self {
        match &value.0 {
            Content::Text(text) => Arc::clone(text),
            Content::Other(_) => value.encoded().into(),
        }
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.erased() {
            Some(erased) => write!(f, "({erased})"),
            None => f.pad(&self.encoded()),
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_erased() {
            fmt::Display::fmt(self, f)
        } else {
            fmt::Debug::fmt(&self.encoded(), f)
        }
    }
}

/// Formats for people get the text; the others get binary values as bytes. A placeholder is an object.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some(placeholder) = self.placeholder() {
            placeholder.serialize(serializer)
        } else if self.is_text() || serializer.is_human_readable() {
            serializer.serialize_str(&self.encoded())
        } else {
            serializer.serialize_bytes(self.as_bytes())
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> de::Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::from_encoded(text))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Value, E> {
        Ok(Value::binary(bytes))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<Value, A::Error> {
        Placeholder::deserialize(de::value::MapAccessDeserializer::new(map))
            .map(Placeholder::into_value)
    }
}

/// Returns the text that stands for the bytes of a value.
pub fn encode_value(bytes: &[u8]) -> Cow<'_, str> {
    plain_text(bytes).map_or_else(|| Cow::Owned(encode_url(bytes)), Cow::Borrowed)
}

/// Returns the bytes of the value that a text stands for.
pub fn decode_value(text: &str) -> Cow<'_, [u8]> {
    decode_url(text).map_or(Cow::Borrowed(text.as_bytes()), Cow::Owned)
}

/// Returns whether a text begins as a data URL does.
pub(super) fn may_be_url(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// Returns bytes as text, if they can stand for themselves.
fn plain_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.starts_with(PREFIX))
}

fn url_len(bytes: usize) -> usize {
    PREFIX.len() + bytes.div_ceil(3) * 4
}

fn encode_url(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(url_len(bytes.len()));
    text.push_str(PREFIX);
    STANDARD.encode_string(bytes, &mut text);
    text
}

/// Accepts only what [`encode_url`] returns, so that the text can be made again.
fn decode_url(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.strip_prefix(PREFIX)?).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn large_text_with_many_escapes_is_binary() {
        let is_text = |text: &str, bytes: usize| {
            Value::compact_from_bytes(text.repeat(bytes / text.len()).as_bytes()).is_text()
        };
        assert!(is_text("\0", 2 << 20) && is_text("a line of some length\n", 3 << 20));
        assert!(["\0", "<", "\u{2028}"].iter().all(|text| !is_text(text, 3 << 20)));
    }

    #[test]
    fn text_is_stored_as_it_is() {
        for text in ["", "hello", "ä\0\n", "data:", "data:;base64", " data:;base64,AP8="] {
            assert_eq!(encode_value(text.as_bytes()), text);
            assert_eq!(decode_value(text), text.as_bytes());
        }
    }

    #[test]
    fn text_of_other_bytes_is_a_data_url() {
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
            let stored = Value::from_bytes(&value);
            prop_assert_eq!((stored.as_bytes(), stored.encoded()), (&value[..], text));
        }

        #[test]
        fn every_text_survives(text in "(data:;base64,)?([aQ=]{4}){0,3}[aQ=\n]?") {
            let stored = Value::from_encoded(&*text);
            prop_assert_eq!((&*stored.encoded(), stored.encoded_len()), (&*text, text.len()));
            prop_assert_eq!(stored.as_bytes(), &*decode_value(&text));
            prop_assert_eq!(&serde_json::from_slice::<Value>(&serde_json::to_vec(&stored)?)?, &stored);
            prop_assert_eq!(rmp_serde::from_slice::<Value>(&rmp_serde::to_vec(&stored)?)?, stored);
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
