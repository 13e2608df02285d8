//! `etcd log diff`: the differences between two points in time.
//!
//! ```text
//! + /a = "1"               added
//! - /b, was "2"            removed
//! ~ /c = "3", was "2"      changed
//! ~ /d = (JSON)            changed, with the fields or lines that differ
//!     - port: 80
//!     + port: 443
//! ```

use std::cmp::Ordering;
use std::collections::HashSet;
use std::io::Write;

use etcd_log::{KeyPath, Value};
use etcd_projections::{KeyChange, KeyTree};

use super::ToolError;
use super::progress::Progress;
use super::source::{LogPath, Source};
use super::span;
use super::style::OutputStyle;
use super::text::write_lines;
use super::value_change::ValueChange;
use super::walk::Walk;
use crate::api::v1::json;
use crate::util::point_in_time::{Bound, PointInTime};
use crate::util::printable::Printable;

/// The arguments of `diff`.
#[derive(Clone, Debug)]
pub struct DiffQuery {
    /// The earlier point in time.
    pub from: PointInTime,
    /// The later point in time; `None` for the end of the log.
    pub to: Option<PointInTime>,
    /// The subtree to compare.
    pub key: KeyPath,
    /// Whether to print JSON lines, in the format of the API, instead of text.
    pub json: bool,
    /// The style of text.
    pub style: OutputStyle,
}

/// Prints the keys that differ between two points in time.
///
/// # Errors
///
/// If the log cannot be read, if it does not contain both points in time in this order, or if the
/// output cannot be written.
pub fn diff(log: &LogPath, query: &DiffQuery, out: &mut dyn Write) -> Result<(), ToolError> {
    let source = Source::open(log)?;
    let (from, to) = (source.bound(query.from)?, span::up_to(&source, query.to)?);
    let mut walk = source.walk(1)?.shown(Progress::of("diff", &source));
    walk.check_start(Some(query.from), Some(from))?;
    walk.go(Some(from))?;
    walk.check_end(Some(query.from), Some(from))?;
    check_order(&walk, query, to)?;
    let then = walk.state().tree().clone();
    let mut rewritten = HashSet::new();
    while let Some(entry) = walk.next(to)? {
        let events = entry.commits.iter().flat_map(|it| &it.changes).map(KeyChange::event);
        let erased = events.filter(|it| then.value(&it.key).is_some_and(Value::is_erased));
        rewritten.extend(erased.map(|event| event.key.clone()));
    }
    walk.check_end(query.to, to)?;
    let changes = ChangedKeys {
        then: files(&then, &query.key),
        now: files(walk.state().tree(), &query.key),
        rewritten,
    };
    changes.write(query, out)
}

fn check_order(walk: &Walk, query: &DiffQuery, to: Option<Bound>) -> Result<(), ToolError> {
    let position = walk.position();
    let is_before = match to {
        Some(Bound::Index(index)) => {
            index < position.index || index == position.index && walk.has_ticked()
        }
        Some(Bound::Time(time)) => time < position.time,
        None => false,
    };
    match query.to.filter(|_| is_before) {
        Some(to) => Err(ToolError::Backwards { from: query.from, to }),
        None => Ok(()),
    }
}

/// A key and its value.
type File<'a> = (&'a KeyPath, &'a Value);

/// Returns the keys of a subtree with their values, in lexical order.
fn files<'a>(tree: &'a KeyTree, key: &'a KeyPath) -> Vec<File<'a>> {
    let at = tree.entry(key).map(|node| (key, node)).into_iter();
    let all = at.chain(tree.files_below(key));
    all.filter_map(|(key, entry)| Some((key, entry.value()?))).collect()
}

/// The keys at both points in time.
struct ChangedKeys<'a> {
    then: Vec<File<'a>>,
    now: Vec<File<'a>>,
    /// The keys whose erased value was replaced in between. Placeholders of one length are equal.
    rewritten: HashSet<KeyPath>,
}

impl ChangedKeys<'_> {
    fn write(&self, query: &DiffQuery, out: &mut dyn Write) -> Result<(), ToolError> {
        let (mut then, mut now) = (self.then.iter().peekable(), self.now.iter().peekable());
        loop {
            let order = match (then.peek(), now.peek()) {
                (None, None) => return Ok(()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((left, _)), Some((right, _))) => left.as_bytes().cmp(right.as_bytes()),
            };
            let from = if order.is_le() { then.next() } else { None };
            let to = if order.is_ge() { now.next() } else { None };
            if let Some((key, _)) =
                from.or(to).filter(|(key, _)| from != to || self.rewritten.contains(*key))
            {
                let [from, to] = [from, to].map(|file| file.map(|(_, value)| *value));
                write_change(key, (from, to), query, out)?;
            }
        }
    }
}

/// Writes the change of a key, if its value differs.
pub(super) fn write_change(
    key: &KeyPath,
    (from, to): (Option<&Value>, Option<&Value>),
    query: &DiffQuery,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    if from == to && !to.is_some_and(Value::is_erased) {
        return Ok(());
    }
    if query.json {
        return write_lines(out, &json::net_change(key, from, to));
    }
    let (sign, style) = match (from, to) {
        (None, _) => ('+', query.style.added()),
        (_, None) => ('-', query.style.removed()),
        _ => ('~', query.style.changed()),
    };
    let change = ValueChange::new(from, to, query.style);
    let (new, old) = (change.new_text(), change.old_text());
    writeln!(out, "{style}{sign} {}{new}{old}{style:#}", Printable(key))?;
    Ok(change.write_details(4, *key == query.key, out)?)
}
