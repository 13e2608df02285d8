//! Reads YAML into a tree, and prints a tree as YAML in the layout of kubectl.
//!
//! Documents with anchors or tags are not read: expanding aliases can take exponential space, and the
//! tree has no place for tags.

use std::fmt::Write as _;
use std::str::Chars;

use yaml_rust2::Yaml;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use super::json::quote;
use super::lines::{Full, Output, Sign};
use super::tree::{Budget, MASK, Node};
use crate::util::printable::is_printable;

/// The maximum size of a text. The parser may buffer a token of 100 bytes for each of its bytes.
const MAX_BYTES: usize = 256 << 10;

/// Words that YAML 1.1 does not read as text.
const RESERVED: [&str; 9] = ["true", "false", "null", "yes", "no", "y", "n", "on", "off"];

/// Returns the tree of a text, with several documents as a list; `None` unless each has fields or items.
pub(super) fn parse(text: &str, budget: Budget<'_>) -> Option<Node> {
    // The parser takes a zero byte for the end.
    if text.len() > MAX_BYTES || text.contains('\0') {
        return None;
    }
    let (mut parser, mut documents) = (Parser::new_from_str(text), Vec::new());
    loop {
        match next(&mut parser)? {
            Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
            Event::StreamEnd if documents.len() > 1 => return Some(Node::List(documents)),
            Event::StreamEnd => return documents.pop(),
            first => documents.push(node(first, &mut parser, budget).filter(Node::has_children)?),
        }
    }
}

fn next(parser: &mut Parser<Chars<'_>>) -> Option<Event> {
    parser.next_token().ok().map(|(event, _)| event)
}

fn node(first: Event, parser: &mut Parser<Chars<'_>>, budget: Budget<'_>) -> Option<Node> {
    budget.count()?;
    match first {
        Event::Scalar(text, TScalarStyle::Plain, 0, None) => Some(match Yaml::from_str(&text) {
            Yaml::String(_) => Node::Text(text),
            Yaml::Null => Node::null(),
            _ => Node::Literal(text),
        }),
        Event::Scalar(text, _, 0, None) => Some(Node::Text(text)),
        Event::SequenceStart(0, None) => {
            let (mut items, budget) = (Vec::new(), budget.nested()?);
            loop {
                match next(parser)? {
                    Event::SequenceEnd => return Some(Node::List(items)),
                    first => items.push(node(first, parser, budget)?),
                }
            }
        }
        Event::MappingStart(0, None) => {
            let (mut fields, budget) = (Vec::new(), budget.nested()?);
            loop {
                match next(parser)? {
                    Event::MappingEnd => return Node::map(fields),
                    Event::Scalar(name, _, 0, None) => {
                        fields.push((name, node(next(parser)?, parser, budget)?));
                    }
                    _ => return None,
                }
            }
        }
        _ => None,
    }
}

/// Prints trees, with one sign on all lines.
pub(super) struct Printer<'a>(pub(super) &'a mut Output, pub(super) Sign);

impl Printer<'_> {
    /// Prints a tree, after a label unless that is empty.
    pub(super) fn print(&mut self, label: &str, node: &Node) -> Result<(), Full> {
        if label.is_empty() { self.node("", 0, node) } else { self.field(label, 0, node) }
    }

    /// Prints a node. Its first line begins with `start`, and the others with `indent` spaces.
    fn node(&mut self, start: &str, indent: usize, node: &Node) -> Result<(), Full> {
        let spaces = " ".repeat(indent);
        let starts = std::iter::once(start).chain(std::iter::repeat(&*spaces));
        match node {
            Node::Literal(text) => self.line(start, text),
            Node::Masked(_) => self.line(start, MASK),
            Node::Text(text) if is_block(text) => {
                self.line(start, if text.ends_with('\n') { "|" } else { "|-" })?;
                self.0.push_all(self.1, indent, text)
            }
            Node::Text(text) => self.line(start, &string(text)),
            Node::List(items) if items.is_empty() => self.line(start, "[]"),
            Node::Map(fields) if fields.is_empty() => self.line(start, "{}"),
            Node::List(items) => starts
                .zip(items)
                .try_for_each(|(start, item)| self.node(&format!("{start}- "), indent + 2, item)),
            Node::Map(fields) => starts.zip(fields).try_for_each(|(start, (name, value))| {
                self.field(&format!("{start}{}", string(name)), indent, value)
            }),
        }
    }

    fn field(&mut self, label: &str, indent: usize, value: &Node) -> Result<(), Full> {
        if !value.has_children() {
            return self.node(&format!("{label}: "), indent + 2, value);
        }
        self.line(label, ":")?;
        let indent = if matches!(value, Node::List(_)) { indent } else { indent + 2 };
        self.node(&" ".repeat(indent), indent, value)
    }

    fn line(&mut self, start: &str, rest: &str) -> Result<(), Full> {
        self.0.push(self.1, 0, &[start, rest].concat())
    }
}

/// Returns whether a text has lines that a literal block keeps exactly.
fn is_block(text: &str) -> bool {
    let body = text.strip_suffix('\n').unwrap_or(text);
    text.contains('\n')
        && !body.is_empty()
        && body.trim() == body
        && body.chars().all(|it| matches!(it, '\n' | '\t') || is_printable(it))
}

/// Returns text on one line, in quotes unless every parser reads it as this text without them.
pub(super) fn string(text: &str) -> String {
    let is_quantity = text.starts_with(|it: char| it.is_ascii_digit())
        && text.ends_with(['m', 'i', 'k', 'M', 'G', 's', 'h', '%']);
    let is_plain = (is_quantity || text.starts_with(|it: char| it.is_alphabetic() || it == '/'))
        && text.chars().all(is_printable)
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
        && !RESERVED.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_plain { text.to_owned() } else { quoted(text) }
}

/// Returns text in quotes.
pub(super) fn quoted(text: &str) -> String {
    quote(text, |out, character| match u32::from(character) {
        code @ ..=0xffff => write!(out, "\\u{code:04x}"),
        code => write!(out, "\\U{code:08x}"),
    })
}
