//! The names and types of the fields of built-in kinds, from `schema.txt`. The table is read at its first
//! use, so it adds nothing to the time of a build.
//!
//! ```text
//! apiVersion batch/v1 CronJob Job             the messages that are the kinds of a version
//! Volume 1:name:string 2::VolumeSource        a message: number, name and type of each field
//! ```
//!
//! A field without a name is inline. A type may end with a [`Shape`]. Where messages of one name differ,
//! their group is put before it, and if necessary their version: `events.Event`.

use std::collections::HashMap;
use std::sync::LazyLock;

static SCHEMA: LazyLock<Schema> =
    LazyLock::new(|| Schema::parse(include_str!("schema.txt")).expect("a test reads the table"));

/// A field of a message.
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    pub(super) of: Type,
}

/// How the values of a field appear in its message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    One,
    /// `?`: one value, unless it is zero or empty. Kubernetes stores such fields also if they are unset.
    UnlessZero,
    /// The fields of the value take its place.
    Inline,
    /// `[]`
    List,
    /// `{}`, with text as keys.
    Map,
}

/// The type of a value.
#[derive(Clone, Copy)]
pub(super) enum Type {
    String,
    Bytes,
    Bool,
    Int,
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    /// A message around JSON: `FieldsV1` or `RawExtension`.
    Json,
    /// A message around a list of strings.
    Strings,
    Message(&'static str),
}

/// Returns the fields of a kind.
pub(super) fn of_kind(api_version: &str, kind: &str) -> Option<&'static [Field]> {
    let messages = SCHEMA.kinds.get(api_version)?;
    of_message(messages.iter().find(|name| name.rsplit('.').next() == Some(kind))?)
}

/// Returns the fields of a message.
pub(super) fn of_message(name: &str) -> Option<&'static [Field]> {
    SCHEMA.messages.get(name).map(Vec::as_slice)
}

#[derive(Default)]
struct Schema {
    kinds: HashMap<&'static str, Vec<&'static str>>,
    messages: HashMap<&'static str, Vec<Field>>,
}

impl Schema {
    fn parse(table: &'static str) -> Option<Self> {
        let mut schema = Self::default();
        for mut words in table.lines().map(|line| line.split(' ')) {
            match words.next()? {
                "" | "#" => {}
                "apiVersion" => {
                    schema.kinds.insert(words.next()?, words.collect());
                }
                name => {
                    schema.messages.insert(name, words.map(field).collect::<Option<_>>()?);
                }
            }
        }
        Some(schema)
    }
}

fn field(word: &'static str) -> Option<Field> {
    let (number, rest) = word.split_once(':')?;
    let (name, rest) = rest.split_once(':')?;
    let (of, suffix) = rest.split_at(rest.find(['?', '[', '{']).unwrap_or(rest.len()));
    let shape = match suffix {
        "" if name.is_empty() => Shape::Inline,
        "" => Shape::One,
        "?" => Shape::UnlessZero,
        "[]" => Shape::List,
        "{}" => Shape::Map,
        _ => return None,
    };
    let of = match of {
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "time" => Type::Time,
        "microtime" => Type::MicroTime,
        "quantity" => Type::Quantity,
        "intstr" => Type::IntOrString,
        "json" => Type::Json,
        "strings" => Type::Strings,
        name => Type::Message(name),
    };
    Some(Field { number: number.parse().ok()?, name, shape, of })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_named_message_is_in_the_table() {
        let fields = SCHEMA.messages.values().flatten();
        let used = fields
            .filter_map(|it| if let Type::Message(name) = &it.of { Some(name) } else { None });
        for name in used.chain(SCHEMA.kinds.values().flatten()) {
            assert!(of_message(name).is_some(), "{name}");
        }
        assert!(of_kind("events.k8s.io/v1", "Event").is_some());
    }
}
