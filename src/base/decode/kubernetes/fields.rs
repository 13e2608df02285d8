//! Decodes a message by its schema, into the fields that the API of Kubernetes shows for it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, SecondsFormat};

use super::schema::{self, Field, Shape, Type};
use crate::decode::json;
use crate::decode::protobuf::{Message, Wire, by_number, text};
use crate::decode::tree::{Budget, Fields, Node};

/// Returns the fields of a message; `None` if one has another type than in the schema. Those that are
/// not `known`, as from a later version, keep their numbers.
pub(super) fn decode(bytes: &[u8], known: &[Field], budget: Budget<'_>) -> Option<Fields> {
    let (mut fields, budget) = (Vec::new(), budget.nested()?);
    for (number, all) in Message::parse(bytes, budget)?.0 {
        let Some(field) = known.iter().find(|field| field.number == number) else {
            fields.push(by_number(number, &all, budget));
            continue;
        };
        let node = match field.shape {
            Shape::List => list(&all, field.of, budget)?,
            Shape::Map => map(&all, field.of, budget)?,
            Shape::One | Shape::UnlessZero | Shape::Inline => {
                value(*all.last()?, field.of, budget)?
            }
        };
        match (field.shape, node) {
            (Shape::Inline, Node::Map(inner)) => fields.extend(inner),
            (Shape::UnlessZero, node) if is_zero(&node) => {}
            (_, node) => fields.push((field.name.to_owned(), node)),
        }
    }
    Some(fields)
}

fn is_zero(node: &Node) -> bool {
    match node {
        Node::Literal(text) => matches!(&**text, "0" | "false" | "null"),
        Node::Text(text) => text.is_empty(),
        _ => !node.has_children(),
    }
}

fn list(items: &[Wire<'_>], of: Type, budget: Budget<'_>) -> Option<Node> {
    items.iter().map(|item| value(*item, of, budget)).collect::<Option<_>>().map(Node::List)
}

fn map(entries: &[Wire<'_>], of: Type, budget: Budget<'_>) -> Option<Node> {
    let field = |entry: &Wire<'_>| {
        let entry = Message::parse(entry.bytes()?, budget)?;
        let node = entry.all(2).last().map_or(Some(Node::null()), |it| value(*it, of, budget));
        Some((entry.text(1)?.to_owned(), node?))
    };
    Node::map(entries.iter().map(field).collect::<Option<_>>()?)
}

fn value(wire: Wire<'_>, of: Type, budget: Budget<'_>) -> Option<Node> {
    let message = || Message::parse(wire.bytes()?, budget);
    Some(match of {
        Type::String => text(wire.bytes()?),
        Type::Bytes => Node::Text(STANDARD.encode(wire.bytes()?)),
        Type::Bool => Node::Literal((wire.int()? != 0).to_string()),
        Type::Int => Node::Literal(wire.int()?.to_string()),
        Type::Time => time(&message()?, SecondsFormat::Secs)?,
        Type::MicroTime => time(&message()?, SecondsFormat::Micros)?,
        Type::Quantity => text(message()?.bytes(1)?),
        Type::IntOrString => int_or_string(&message()?)?,
        Type::Json => embedded_json(message()?.bytes(1)?, budget),
        Type::Strings => list(message()?.all(1), Type::String, budget)?,
        Type::Message(name) => {
            Node::map(decode(wire.bytes()?, schema::of_message(name)?, budget)?)?
        }
    })
}

fn time(message: &Message<'_>, precision: SecondsFormat) -> Option<Node> {
    if message.0.is_empty() {
        return Some(Node::null());
    }
    let time = DateTime::from_timestamp(message.int(1)?, message.int(2)?.try_into().ok()?)?;
    Some(Node::Text(time.to_rfc3339_opts(precision, true)))
}

fn int_or_string(message: &Message<'_>) -> Option<Node> {
    let is_int = message.int(1)? == 0;
    Some(if is_int { Node::Literal(message.int(2)?.to_string()) } else { text(message.bytes(3)?) })
}

fn embedded_json(bytes: &[u8], budget: Budget<'_>) -> Node {
    if bytes.is_empty() {
        return Node::null();
    }
    let tree = str::from_utf8(bytes).ok().and_then(|text| json::parse(text, budget));
    tree.unwrap_or_else(|| text(bytes))
}
