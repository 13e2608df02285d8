//! Keys in the log, in checkpoints and in messages.
//!
//! A path is a string. Any other key is `{"escaped":"/a/␛FF"}` in formats for people, and bytes in the
//! others. So a string in a log means the same in every format, whatever it looks like.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use smol_str::SmolStr;

use super::KeyPath;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Escaped {
    escaped: String,
}

impl Serialize for KeyPath {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.is_path() {
            serializer.serialize_str(self.as_str())
        } else if serializer.is_human_readable() {
            Escaped { escaped: self.escaped().into_owned() }.serialize(serializer)
        } else {
            serializer.serialize_bytes(self.as_bytes())
        }
    }
}

impl<'de> Deserialize<'de> for KeyPath {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(KeyVisitor)
        } else {
            // Some of these formats do not record types.
            deserializer.deserialize_str(KeyVisitor)
        }
    }
}

impl KeyPath {
    /// Reads a key from a response of the v1 API, for serde's `deserialize_with`.
    ///
    /// # Errors
    ///
    /// If it is not a string with the [escaped form](Self::escaped) of a key.
    pub fn deserialize_escaped<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Self, D::Error> {
        let text = SmolStr::deserialize(deserializer)?;
        Self::from_escaped(&text).ok_or_else(|| de::Error::invalid_length(text.len(), &"a key"))
    }
}

struct KeyVisitor;

impl<'de> de::Visitor<'de> for KeyVisitor {
    type Value = KeyPath;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<KeyPath, E> {
        KeyPath::exact(text).map_err(E::custom)
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<KeyPath, E> {
        KeyPath::from_bytes(bytes).ok_or_else(|| E::invalid_length(bytes.len(), &"a key"))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<KeyPath, A::Error> {
        let Escaped { escaped } = Escaped::deserialize(MapAccessDeserializer::new(map))?;
        self.visit_bytes(&super::unescape_key(&escaped))
    }
}
