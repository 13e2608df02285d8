//! Reads JSON into a tree, and prints a tree as indented JSON. Both keep the order of fields and the
//! digits of numbers, which `serde_json::Value` does not.

use std::fmt::{self, Write as _};

use serde::de::{Deserializer as _, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::lines::{Full, Output, Sign};
use super::tree::{Budget, MASK, Node};
use crate::util::printable::is_printable;

/// Returns the tree of a text; `None` if it is not JSON, or exceeds the budget.
pub(super) fn parse(text: &str, budget: Budget<'_>) -> Option<Node> {
    node(serde_json::from_str(text).ok()?, budget)
}

fn node(raw: &RawValue, budget: Budget<'_>) -> Option<Node> {
    budget.count()?;
    let text = raw.get();
    match text.bytes().next()? {
        b'{' | b'[' => {
            Deserializer::from_str(text).deserialize_any(Children(budget.nested()?)).ok()
        }
        b'"' => serde_json::from_str(text).ok().map(Node::Text),
        _ => Some(Node::Literal(text.to_owned())),
    }
}

/// Reads an object or an array.
struct Children<'a>(Budget<'a>);

impl Children<'_> {
    fn child<E: Error>(&self, raw: &RawValue) -> Result<Node, E> {
        node(raw, self.0).ok_or_else(|| E::custom("invalid or too large"))
    }
}

impl<'de> Visitor<'de> for Children<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(raw) = array.next_element()? {
            items.push(self.child(raw)?);
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Node, A::Error> {
        let mut fields = Vec::new();
        while let Some((name, raw)) = object.next_entry()? {
            fields.push((name, self.child(raw)?));
        }
        Node::map(fields).ok_or_else(|| Error::custom("repeated field"))
    }
}

/// Prints a tree.
pub(super) fn print(out: &mut Output, sign: Sign, node: &Node) -> Result<(), Full> {
    print_between(out, sign, 0, ("", ""), node)
}

fn print_between(
    out: &mut Output,
    sign: Sign,
    indent: usize,
    (label, comma): (&str, &str),
    node: &Node,
) -> Result<(), Full> {
    let mut line = |text: &str| out.push(sign, indent, &format!("{label}{text}{comma}"));
    let (open, close, children): (_, _, Vec<_>) = match node {
        Node::Literal(text) => return line(text),
        Node::Text(text) => return line(&string(text)),
        Node::Masked(_) => return line(&string(MASK)),
        Node::List(items) => ("[", "]", items.iter().map(|item| (None, item)).collect()),
        Node::Map(fields) => ("{", "}", fields.iter().map(|(name, it)| (Some(name), it)).collect()),
    };
    if children.is_empty() {
        return line(&[open, close].concat());
    }
    out.push(sign, indent, &[label, open].concat())?;
    for (at, (name, child)) in children.iter().enumerate() {
        let label = name.map_or_default(|name| string(name) + ": ");
        let comma = if at + 1 < children.len() { "," } else { "" };
        print_between(out, sign, indent + 2, (&label, comma), child)?;
    }
    out.push(sign, indent, &[close, comma].concat())
}

fn string(text: &str) -> String {
    quote(text, |out, character| {
        character.encode_utf16(&mut [0; 2]).iter().try_for_each(|unit| write!(out, "\\u{unit:04x}"))
    })
}

/// Quotes text with the escapes that JSON and YAML share. `escape` writes other unprintable characters.
pub(super) fn quote(text: &str, escape: fn(&mut String, char) -> fmt::Result) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => out.extend(character.escape_default()),
            _ if is_printable(character) => out.push(character),
            _ => escape(&mut out, character).expect("writing to a string cannot fail"),
        }
    }
    out + "\""
}
