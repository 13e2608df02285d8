//! Declares the messages of the API: one line for each field, which gives it both forms, protobuf for
//! gRPC and JSON for the gateway.
//!
//! ```text
//! PutRequest {                       {"key":"L2E=","value":"Yg==","lease":"225"}
//!     "1" key: bytes,                  bytes: Base64
//!     "3" lease: int64,                64-bit numbers: text
//! }                                    zeros are left out
//! ```
//!
//! The names in JSON are those of etcd's definition, which `as` gives where they are not in snake case.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Deserializer};
use serde_json::{Map, Value};

/// Base64 whose padding may be missing.
const BASE64: GeneralPurpose = {
    let config = GeneralPurposeConfig::new();
    GeneralPurpose::new(&STANDARD, config.with_decode_padding_mode(DecodePaddingMode::Indifferent))
};

/// Decodes Base64 in the standard alphabet, or in that for URLs.
fn from_base64<E: serde::de::Error>(text: &str) -> Result<Vec<u8>, E> {
    let decoded =
        BASE64.decode(text).or_else(|_| BASE64.decode(text.replace('-', "+").replace('_', "/")));
    decoded.map_err(|error| E::custom(format_args!("not Base64: {error}")))
}

/// Declares messages.
macro_rules! messages {
    ($($(#[$meta:meta])* $name:ident { $($fields:tt)* })*) => {
        $(messages! { @ [$(#[$meta])* $name] [] $($fields)* })*
    };
    (@ [$(#[$meta:meta])* $name:ident] [$($fields:tt)*]) => {
        #[derive(Clone, PartialEq, prost::Message, serde::Serialize, serde::Deserialize)]
        $(#[$meta])*
        #[serde(default)]
        pub struct $name { $($fields)* }
    };
    (@ $head:tt $done:tt $tag:tt $field:ident as $name:tt : $($rest:tt)*) => {
        messages! { @field $head $done [#[serde(rename = $name)]] $tag $field $($rest)* }
    };
    (@ $head:tt $done:tt $tag:tt $field:ident : $($rest:tt)*) => {
        messages! { @field $head $done [] $tag $field $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident int64, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(int64, tag = $tag)]
            #[serde(with = "message::number", skip_serializing_if = "message::is_zero")]
        ] [$field: i64] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident uint64, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(uint64, tag = $tag)]
            #[serde(with = "message::number", skip_serializing_if = "message::is_zero")]
        ] [$field: u64] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident uint32, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(uint32, tag = $tag)]
            #[serde(skip_serializing_if = "message::is_zero")]
        ] [$field: u32] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident bool, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(bool, tag = $tag)]
            #[serde(skip_serializing_if = "message::is_zero")]
        ] [$field: bool] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident string, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(string, tag = $tag)]
            #[serde(skip_serializing_if = "message::is_zero")]
        ] [$field: String] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident bytes, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(bytes = "vec", tag = $tag)]
            #[serde(with = "message::bytes", skip_serializing_if = "message::is_zero")]
        ] [$field: Vec<u8>] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident shared bytes, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(bytes = "bytes", tag = $tag)]
            #[serde(with = "message::bytes", skip_serializing_if = "message::is_zero")]
        ] [$field: ::bytes::Bytes] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident enumeration $of:tt, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(enumeration = $of, tag = $tag)]
            #[serde(with = $of, skip_serializing_if = "message::is_zero")]
        ] [$field: i32] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident repeated enumeration $of:tt, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(enumeration = $of, repeated, tag = $tag)]
            #[serde(with = $of, skip_serializing_if = "message::is_zero")]
        ] [$field: Vec<i32>] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident repeated string, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(string, repeated, tag = $tag)]
            #[serde(skip_serializing_if = "message::is_zero")]
        ] [$field: Vec<String>] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident repeated bytes, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(bytes = "vec", repeated, tag = $tag)]
            #[serde(with = "message::byte_list", skip_serializing_if = "message::is_zero")]
        ] [$field: Vec<Vec<u8>>] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident repeated unchecked string, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(bytes = "vec", repeated, tag = $tag)]
            #[serde(with = "message::unchecked_strings", skip_serializing_if = "message::is_zero")]
        ] [$field: Vec<Vec<u8>>] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident repeated $of:ident, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(message, repeated, tag = $tag)]
            #[serde(skip_serializing_if = "message::is_zero")]
        ] [$field: Vec<$of>] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tags:tt $field:ident oneof $text:tt $of:ident, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(oneof = $text, tags = $tags)]
            #[serde(flatten, deserialize_with = "message::oneof")]
        ] [$field: Option<$of>] $($rest)* }
    };
    (@field $head:tt $done:tt $name:tt $tag:tt $field:ident $of:ident, $($rest:tt)*) => {
        messages! { @add $head $done $name [
            #[prost(message, optional, tag = $tag)]
            #[serde(skip_serializing_if = "Option::is_none")]
        ] [$field: Option<$of>] $($rest)* }
    };
    (@add $head:tt [$($done:tt)*] [$($name:tt)*] [$($attributes:tt)*] [$($field:tt)*] $($rest:tt)*) => {
        messages! { @ $head [$($done)* $($attributes)* $($name)* pub $($field)*,] $($rest)* }
    };
}

/// Declares enumerations, with their names in JSON.
macro_rules! enumerations {
    ($($name:ident { $($variant:ident = $number:literal $text:literal,)* })*) => { $(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
        #[repr(i32)]
        pub enum $name { $($variant = $number,)* }

        impl $name {
            const NAMES: &[(i32, &str)] = &[$(($number, $text),)*];

            fn serialize<T: message::Enumerated, S: serde::Serializer>(
                value: &T,
                serializer: S,
            ) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&value.to_json(Self::NAMES), serializer)
            }

            fn deserialize<'de, T: message::Enumerated, D: serde::Deserializer<'de>>(
                deserializer: D,
            ) -> Result<T, D::Error> {
                let value = <serde_json::Value as serde::Deserialize>::deserialize(deserializer)?;
                T::from_json(&value, Self::NAMES).ok_or_else(|| {
                    serde::de::Error::custom(format_args!("unknown {}: {value}", stringify!($name)))
                })
            }
        }
    )* };
}

pub(super) use {enumerations, messages};

/// The number of an enumeration, or several.
pub(super) trait Enumerated: Sized {
    fn to_json(&self, names: &[(i32, &str)]) -> Value;
    fn from_json(value: &Value, names: &[(i32, &str)]) -> Option<Self>;
}

impl Enumerated for i32 {
    fn to_json(&self, names: &[(i32, &str)]) -> Value {
        let name = names.iter().find(|(number, _)| number == self);
        name.map_or_else(|| Value::from(*self), |(_, name)| Value::from(*name))
    }

    fn from_json(value: &Value, names: &[(i32, &str)]) -> Option<Self> {
        match value {
            Value::String(text) => {
                names.iter().find(|(_, name)| name == text).map(|(number, _)| *number)
            }
            value => value.as_i64()?.try_into().ok(),
        }
    }
}

impl Enumerated for Vec<i32> {
    fn to_json(&self, names: &[(i32, &str)]) -> Value {
        self.iter().map(|value| value.to_json(names)).collect()
    }

    fn from_json(value: &Value, names: &[(i32, &str)]) -> Option<Self> {
        value.as_array()?.iter().map(|value| i32::from_json(value, names)).collect()
    }
}

/// One of several fields.
pub(super) trait Oneof: DeserializeOwned {
    /// Their names in JSON.
    const NAMES: &[&str];
    /// Whether its message refuses unknown fields. `deny_unknown_fields` does not work beside `flatten`.
    const DENIES_UNKNOWN_FIELDS: bool;
}

/// Reads the one field that is there. serde alone would ignore an invalid one.
pub(super) fn oneof<'de, T: Oneof, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    oneof_in(Map::deserialize(deserializer)?)
}

/// As [`oneof`], in the fields that the rest of its message has left.
pub(super) fn oneof_in<T: Oneof, E: serde::de::Error>(
    mut fields: Map<String, Value>,
) -> Result<Option<T>, E> {
    let found = T::NAMES.iter().find_map(|name| Some((*name, fields.remove(*name)?)));
    if T::DENIES_UNKNOWN_FIELDS
        && let Some(other) = fields.keys().next()
    {
        return Err(match found {
            Some((name, _)) if T::NAMES.contains(&other.as_str()) => {
                E::custom(format_args!("`{name}` and `{other}` cannot be in one object"))
            }
            _ => E::custom(format_args!("unknown field `{other}`")),
        });
    }

    let Some((name, value)) = found else { return Ok(None) };
    let found = serde_json::from_value(Map::from_iter([(name.to_owned(), value)]).into());
    found.map(Some).map_err(|error| E::custom(format_args!("{name}: {error}")))
}

/// Returns whether a value is left out of JSON.
pub(super) fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// 64-bit numbers: text, as JavaScript's numbers have fewer digits. Numbers are read as well.
pub(super) mod number {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};
    use serde_json::Value;

    pub(crate) fn serialize<T: Display, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(crate) fn deserialize<'de, T: FromStr, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let number = text.parse().ok().or_else(|| integral(&text)?.parse().ok());
        number.ok_or_else(|| D::Error::custom(format_args!("not an integer: {value}")))
    }

    /// Returns the digits of a number such as `100.0` or `1e2`, if it is an integer that a float holds exactly.
    fn integral(text: &str) -> Option<String> {
        const MAX_EXACT: f64 = 9_007_199_254_740_991.0;
        let number: f64 = text.parse().ok()?;
        (number.fract() == 0.0 && number.abs() <= MAX_EXACT).then(|| format!("{number:.0}"))
    }
}

/// Bytes: Base64.
pub mod bytes {
    use base64::display::Base64Display;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::{BASE64, from_base64};

    /// Writes them piece by piece, so that a large value is not copied for each reader.
    pub(crate) fn serialize<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(value, &BASE64))
    }

    pub fn deserialize<'de, T: From<Vec<u8>>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        from_base64(&String::deserialize(deserializer)?).map(T::from)
    }
}

/// Lists of bytes.
pub(super) mod byte_list {
    use base64::Engine as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::{BASE64, from_base64};

    pub(crate) fn serialize<S: Serializer>(
        values: &[Vec<u8>],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(values.iter().map(|value| BASE64.encode(value)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Vec<u8>>, D::Error> {
        let texts = Vec::<String>::deserialize(deserializer)?;
        texts.iter().map(|text| from_base64(text)).collect()
    }
}

/// Strings that are kept as bytes, since etcd 3.4 accepts and returns names that are not UTF-8.
pub(super) mod unchecked_strings {
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        values: &[Vec<u8>],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(values.iter().map(|value| String::from_utf8_lossy(value)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Vec<u8>>, D::Error> {
        let texts = Vec::<String>::deserialize(deserializer)?;
        Ok(texts.into_iter().map(String::into_bytes).collect())
    }
}
