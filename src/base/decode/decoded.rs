//! Recognizes what a value is, and turns it into text: a summary, all its lines, or those that differ
//! from another value.

use std::fmt;
use std::time::{Duration, Instant};

use etcd_log::Value;

use super::lines::{Full, Line, Output, Sign};
use super::secrets::{self, Secrets};
use super::tree::{Budget, Node};
use super::{align, compare, json, kubernetes, yaml};

/// The size up to which a binary value is shown as its data URL.
const SHORT_BYTES: usize = 64;

/// How long a comparison searches for the smallest difference.
const SEARCH_TIME: Duration = Duration::from_millis(500);

/// A value whose format is recognized. It displays as one line without control characters: a simple
/// value in quotes, or else a summary like `(Pod shop/web)`.
pub struct Decoded<'a> {
    value: &'a Value,
    content: Content<'a>,
    is_masked: bool,
}

enum Content<'a> {
    Text(&'a str),
    ShortBinary,
    Tree(Format, Node),
    /// The description of a value whose content is not shown.
    Opaque(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Json,
    Yaml,
    Protobuf,
}

impl<'a> Decoded<'a> {
    /// Decodes a value.
    pub fn new(value: &'a Value, secrets: Secrets) -> Self {
        let mut content = Content::of(value);
        let is_masked = secrets == Secrets::Masked && content.mask();
        Self { value, content, is_masked }
    }

    /// Returns whether any part of the value is masked.
    pub fn is_masked(&self) -> bool {
        self.is_masked
    }

    /// Returns whether the lines of the value tell more than its summary.
    pub fn has_details(&self) -> bool {
        match self.content {
            Content::Text(text) => has_lines(text),
            Content::Tree(_, ref tree) => tree.has_children(),
            Content::ShortBinary | Content::Opaque(_) => false,
        }
    }

    /// Returns whether the value is an object of Kubernetes, which its summary names.
    pub fn is_object(&self) -> bool {
        self.tree().and_then(kubernetes::title).is_some()
    }

    /// Returns whether both are one object of Kubernetes, apart from what its controllers keep writing.
    pub fn is_same_object(&self, other: &Self) -> bool {
        self.is_object() && self.intent() == other.intent()
    }

    /// Returns the fields of an object, without its status and most of its metadata.
    fn intent(&self) -> Vec<Option<&Node>> {
        let Some(tree @ Node::Map(fields)) = self.tree() else { return Vec::new() };
        let metadata =
            ["uid", "labels", "deletionTimestamp"].map(|name| tree.field("metadata")?.field(name));
        let others = fields.iter().filter(|(name, _)| name != "metadata" && name != "status");
        others.map(|(_, node)| Some(node)).chain(metadata).collect()
    }

    /// Returns the lines of the value, within `max_bytes`.
    pub fn lines(&self, max_bytes: usize) -> Vec<Line> {
        Output::collect(max_bytes, |out| self.print(out, Sign::Context))
    }

    fn print(&self, out: &mut Output, sign: Sign) -> Result<(), Full> {
        match (&self.content, self.text()) {
            (Content::Tree(Format::Json, tree), _) => json::print(out, sign, tree),
            // Also YAML, whose tree lacks the comments.
            (_, Some(text)) => out.push_all(sign, 0, text),
            (Content::Tree(_, tree), None) => yaml::Printer(out, sign).print("", tree),
            (Content::ShortBinary, None) => out.push(sign, 0, &self.value.encoded()),
            (_, None) => out.push(sign, 0, &self.to_string()),
        }
    }

    fn tree(&self) -> Option<&Node> {
        if let Content::Tree(_, tree) = &self.content { Some(tree) } else { None }
    }

    /// Returns the text as it was written, if all of it may be shown.
    fn text(&self) -> Option<&'a str> {
        match self.content {
            Content::Text(text) => Some(text),
            Content::Tree(Format::Json | Format::Yaml, _) if !self.is_masked => self.value.as_str(),
            _ => None,
        }
    }
}

impl fmt::Display for Decoded<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Content::Opaque(description) => write!(f, "({description})"),
            Content::Text(text) if self.has_details() => {
                write!(f, "({} lines)", text.lines().count())
            }
            Content::Tree(format, tree) if self.has_details() => {
                let format = match format {
                    Format::Json => "JSON",
                    Format::Yaml => "YAML",
                    Format::Protobuf => "protobuf",
                };
                write!(f, "({})", kubernetes::title(tree).as_deref().unwrap_or(format))
            }
            _ => write!(f, "{:?}", self.value),
        }
    }
}

impl<'a> Content<'a> {
    fn of(value: &'a Value) -> Self {
        if let Some(erased) = value.erased() {
            return Self::Opaque(erased.to_string());
        }
        let bytes = value.as_bytes();
        let opaque = |what: &str| Self::Opaque(format!("{what}, {} bytes", bytes.len()));
        if let Some((provider, key)) = kubernetes::encryption(bytes) {
            return opaque(&format!("encrypted with {provider} key {key}"));
        }
        if bytes.starts_with(kubernetes::MAGIC) {
            let tree = kubernetes::parse(bytes).map(|tree| Self::Tree(Format::Protobuf, tree));
            return tree.unwrap_or_else(|| opaque("unreadable Kubernetes object"));
        }
        match value.as_str() {
            Some(text) => Self::structure_of(text).unwrap_or(Self::Text(text)),
            None if bytes.len() <= SHORT_BYTES => Self::ShortBinary,
            None => opaque("binary"),
        }
    }

    fn structure_of(text: &str) -> Option<Self> {
        // Invalid JSON is often valid YAML, and so is a single line like `error: disk full`.
        if text.trim_start().starts_with(['{', '[']) {
            Some(Self::Tree(Format::Json, Budget::with(|budget| json::parse(text, budget))?))
        } else if has_lines(text) {
            Some(Self::Tree(Format::Yaml, Budget::with(|budget| yaml::parse(text, budget))?))
        } else {
            None
        }
    }

    /// Masks Secrets. Returns whether there are any.
    fn mask(&mut self) -> bool {
        match self {
            Self::Tree(_, tree) => secrets::mask(tree),
            Self::Text(text) if secrets::is_declared_in(text) => {
                *self = Self::Opaque("text with a Secret, masked".to_owned());
                true
            }
            _ => false,
        }
    }
}

fn has_lines(text: &str) -> bool {
    text.lines().nth(1).is_some()
}

/// Returns the lines that differ between two values, within `max_bytes`. `None` is a missing value.
pub fn difference(
    old: Option<&Decoded<'_>>,
    new: Option<&Decoded<'_>>,
    max_bytes: usize,
) -> Vec<Line> {
    Output::collect(max_bytes, |out| match (old, new) {
        (Some(old), Some(new)) if old.value == new.value => Ok(()),
        (Some(old), Some(new)) => print_change(out, old, new),
        (Some(old), None) => old.print(out, Sign::Removed),
        (None, Some(new)) => new.print(out, Sign::Added),
        (None, None) => Ok(()),
    })
}

fn print_change(out: &mut Output, old: &Decoded<'_>, new: &Decoded<'_>) -> Result<(), Full> {
    let deadline = Instant::now() + SEARCH_TIME;
    let (trees, texts) = (old.tree().zip(new.tree()), old.text().zip(new.text()));
    if let Some(trees) = trees {
        compare::by_field(out, trees, deadline)?;
        if out.len() > 0 {
            return Ok(());
        }
    }
    match texts {
        // If the fields are equal, the lines show a changed comment.
        Some(texts) if trees.is_none() || (has_lines(texts.0) && has_lines(texts.1)) => {
            align::by_line(out, 0, texts, deadline)
        }
        _ if trees.is_some() => out.push(Sign::Context, 0, "(the same fields in another form)"),
        _ => old.print(out, Sign::Removed).and_then(|()| new.print(out, Sign::Added)),
    }
}
