//! The fields of a value, whatever its format, and the limits on their number and depth.

use std::cell::Cell;
use std::collections::HashSet;

/// The maximum nesting, which bounds each recursion. Large schemas of custom resources reach about 40.
const MAX_DEPTH: usize = 64;

/// The maximum number of fields and items. Each takes up to 200 bytes while it is decoded.
const MAX_NODES: usize = 200_000;

/// What is printed instead of a secret.
pub(super) const MASK: &str = "(masked)";

/// Named nodes, in the order in which they are printed.
pub(super) type Fields = Vec<(String, Node)>;

/// A part of a structured value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Node {
    /// A number, a boolean or `null`, as it was written: no digit is lost.
    Literal(String),
    Text(String),
    List(Vec<Node>),
    Map(Fields),
    /// A node that is compared, and never printed.
    Masked(Box<Node>),
}

impl Node {
    pub(super) fn null() -> Self {
        Self::Literal("null".to_owned())
    }

    /// Returns a map; `None` if a name is repeated, since a comparison would miss one of its values.
    pub(super) fn map(fields: Fields) -> Option<Self> {
        let names: HashSet<_> = fields.iter().map(|(name, _)| name).collect();
        (names.len() == fields.len()).then_some(Self::Map(fields))
    }

    /// Returns a field of a map.
    pub(super) fn field(&self, name: &str) -> Option<&Self> {
        let Self::Map(fields) = self else { return None };
        fields.iter().find(|(found, _)| found == name).map(|(_, node)| node)
    }

    /// Returns a field of a map, if it is text.
    pub(super) fn text_field(&self, name: &str) -> Option<&str> {
        if let Self::Text(text) = self.field(name)? { Some(text) } else { None }
    }

    /// Returns whether this is a list or a map, and not empty.
    pub(super) fn has_children(&self) -> bool {
        match self {
            Self::List(items) => !items.is_empty(),
            Self::Map(fields) => !fields.is_empty(),
            _ => false,
        }
    }
}

/// What a decoder may still use. Copies share the count of nodes.
#[derive(Clone, Copy)]
pub(super) struct Budget<'a> {
    nodes: &'a Cell<usize>,
    depth: usize,
}

impl Budget<'_> {
    /// Runs a decoder with the budget of one value.
    pub(super) fn with<T>(decode: impl FnOnce(Budget<'_>) -> T) -> T {
        decode(Budget { nodes: &Cell::new(MAX_NODES), depth: MAX_DEPTH })
    }

    /// Counts a node; `None` if there are too many.
    pub(super) fn count(self) -> Option<()> {
        self.nodes.set(self.nodes.get().checked_sub(1)?);
        Some(())
    }

    /// Returns the budget of the children of a node; `None` if they are too deep.
    pub(super) fn nested(self) -> Option<Self> {
        Some(Self { depth: self.depth.checked_sub(1)?, ..self })
    }
}
