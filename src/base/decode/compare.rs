//! Compares two trees by field.
//!
//! ```text
//! - spec.containers[name=web].image: shop:1      an item of a list, by its name or position
//! + spec.containers[name=web].image: shop:2
//!   data["shop.conf"]:                           text in a field, by line
//! -   workers = 4
//! +   workers = 8
//! ```

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use super::align::{align, by_line};
use super::lines::{Full, Output, Sign};
use super::tree::{Budget, Fields, Node};
use super::{json, yaml};

/// The fields that can identify the items of a list, in the order of preference.
const IDENTIFIERS: [&str; 3] = ["name", "id", "type"];

/// Where Kubernetes records which client has set which field. It repeats most changes at length.
const MANAGED_FIELDS: &str = "metadata.managedFields";

/// Prints the fields that differ; [`MANAGED_FIELDS`] only if no others do.
pub(super) fn by_field(
    out: &mut Output,
    (old, new): (&Node, &Node),
    deadline: Instant,
) -> Result<(), Full> {
    Budget::with(|budget| {
        let (path, skipped, embedded) = (String::new(), Some(MANAGED_FIELDS), Some(budget));
        let mut comparison = Comparison { out, path, skipped, embedded, deadline };
        comparison.nodes(Some(old), Some(new))?;
        if comparison.out.len() == 0 {
            comparison.skipped = None;
            comparison.nodes(Some(old), Some(new))?;
        }
        Ok(())
    })
}

struct Comparison<'a, 'b> {
    out: &'a mut Output,
    /// The path of the nodes that are being compared.
    path: String,
    /// A path that is not compared.
    skipped: Option<&'static str>,
    /// The budget for JSON in strings; `None` within such JSON, which bounds the depth.
    embedded: Option<Budget<'b>>,
    deadline: Instant,
}

impl Comparison<'_, '_> {
    fn nodes(&mut self, old: Option<&Node>, new: Option<&Node>) -> Result<(), Full> {
        if old == new || self.skipped == Some(&self.path) {
            return Ok(());
        }
        let printed = self.out.len();
        match old.zip(new) {
            Some((Node::Map(old), Node::Map(new))) => return self.maps(old, new),
            Some((Node::List(old), Node::List(new))) => return self.lists(old, new),
            Some((Node::Text(old), Node::Text(new))) => self.parts_of_texts(old, new)?,
            _ => {}
        }
        if self.out.len() == printed {
            self.whole(Sign::Removed, old)?;
            self.whole(Sign::Added, new)?;
        }
        Ok(())
    }

    fn whole(&mut self, sign: Sign, node: Option<&Node>) -> Result<(), Full> {
        node.map_or(Ok(()), |node| yaml::Printer(self.out, sign).print(&self.path, node))
    }

    fn children(&mut self, step: &str, old: Option<&Node>, new: Option<&Node>) -> Result<(), Full> {
        let length = self.path.len();
        self.path.push_str(if length == 0 { step.trim_start_matches('.') } else { step });
        self.nodes(old, new)?;
        self.path.truncate(length);
        Ok(())
    }

    fn maps(&mut self, old: &Fields, new: &Fields) -> Result<(), Full> {
        let mut unmatched: HashMap<_, _> = new.iter().map(|(name, node)| (name, node)).collect();
        for (name, node) in old {
            self.children(&step_to(name), Some(node), unmatched.remove(name))?;
        }
        let mut added = new.iter().filter(|(name, _)| unmatched.contains_key(name));
        added.try_for_each(|(name, node)| self.children(&step_to(name), None, Some(node)))
    }

    /// Aligns the items first, so that an inserted one does not change all after it.
    fn lists(&mut self, old: &[Node], new: &[Node]) -> Result<(), Full> {
        for field in IDENTIFIERS {
            let Some(names) = names(old, field).zip(names(new, field)) else { continue };
            let step = |name| format!("[{field}={}]", yaml::string(name));
            for span in align(&names.0, &names.1, self.deadline) {
                let is_kept = span.tag() == similar::DiffTag::Equal;
                let mut added = span.new_range();
                for at in span.old_range() {
                    let kept = if is_kept { added.next().map(|to| &new[to]) } else { None };
                    self.children(&step(names.0[at]), Some(&old[at]), kept)?;
                }
                added.try_for_each(|at| self.children(&step(names.1[at]), None, Some(&new[at])))?;
            }
            return Ok(());
        }
        self.lists_by_position(old, new)
    }

    fn lists_by_position(&mut self, old: &[Node], new: &[Node]) -> Result<(), Full> {
        for span in align(old, new, self.deadline) {
            let (mut removed, mut added) = (span.old_range(), span.new_range());
            while let (from, to) = (removed.next(), added.next())
                && let Some(at) = to.or(from)
            {
                self.children(&format!("[{at}]"), from.map(|at| &old[at]), to.map(|at| &new[at]))?;
            }
        }
        Ok(())
    }

    /// Prints the fields or lines that differ, if the texts have any.
    fn parts_of_texts(&mut self, old: &str, new: &str) -> Result<(), Full> {
        let tree = |text| json::parse(text, self.embedded?).filter(Node::has_children);
        if let Some((old, new)) = tree(old).zip(tree(new)) {
            let budget = self.embedded.take();
            self.nodes(Some(&old), Some(&new))?;
            self.embedded = budget;
        } else if old.contains('\n') && new.contains('\n') {
            self.out.push(Sign::Context, 0, &format!("{}:", self.path))?;
            by_line(self.out, 2, (old, new), self.deadline)?;
        }
        Ok(())
    }
}

/// Returns a field of each item, if all have it and no two agree in it.
fn names<'a>(items: &'a [Node], field: &str) -> Option<Vec<&'a str>> {
    let mut seen = HashSet::new();
    items.iter().map(|item| item.text_field(field).filter(|name| seen.insert(*name))).collect()
}

/// Returns the part of a path that selects a field.
fn step_to(name: &str) -> String {
    let is_word = |it: u8| it.is_ascii_alphanumeric() || matches!(it, b'_' | b'-');
    if !name.is_empty() && name.bytes().all(is_word) {
        format!(".{name}")
    } else {
        format!("[{}]", yaml::quoted(name))
    }
}
