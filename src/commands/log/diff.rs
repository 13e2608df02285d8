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

use std::collections::HashSet;
use std::io::Write;

use etcd_base::util::point_in_time::{Bound, PointInTime};
use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_machine::past::NetChange;
use etcd_projections::{KeyChange, TreeChange};
use etcd_server::api::v1::json;

use super::ToolError;
use super::log_path::LogPath;
use super::mirror_gaps::MirrorGaps;
use super::progress::Progress;
use super::source::OpenedLog;
use super::span;
use super::style::OutputStyle;
use super::value_change::ValueChange;
use super::walk::Walk;
use crate::shared::printable_json::write_json_lines;

/// The arguments of `diff`.
#[derive(Clone, Debug)]
pub(crate) struct DiffQuery {
    /// The earlier point in time.
    pub from: PointInTime,
    /// The later point in time; `None` for the end of the log.
    pub to: Option<PointInTime>,
    /// The keys to compare.
    pub(crate) scope: Scope,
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
pub(crate) fn diff(log: &LogPath, query: &DiffQuery, out: &mut dyn Write) -> Result<(), ToolError> {
    let source = OpenedLog::open(log)?;
    let (from, to) = (source.bound(query.from)?, span::up_to(&source, query.to)?);
    let mut walk = source.walk(1)?.shown(Progress::of("diff", &source));
    walk.check_start(Some(query.from), Some(from))?;
    walk.go(Some(from))?;
    walk.check_end(Some(query.from), Some(from))?;
    check_order(&walk, query, to)?;
    let (then, begin) = (walk.state().tree().clone(), walk.position());
    let mut written = HashSet::new();
    while let Some(entry) = walk.next(to)? {
        let events = entry.commits.iter().flat_map(|it| &it.changes).map(KeyChange::event);
        for event in
            events.filter(|it| it.change != TreeChange::DeleteDir && query.scope.covers(&it.key))
        {
            if event.change.value().or(then.value(&event.key)).is_some() {
                written.insert(event.key.clone());
            } else {
                // A long log may have more short-lived keys than fit in memory.
                written.remove(&event.key);
            }
        }
    }
    walk.check_end(query.to, to)?;
    let gaps = MirrorGaps::of(&source, walk.state());
    gaps.check("from", Some(query.from), begin)?;
    gaps.check("to", query.to, walk.position())?;
    let changes = written.into_iter().map(|key| NetChange {
        from: then.value(&key).cloned(),
        to: walk.state().tree().value(&key).cloned(),
        key,
    });
    let mut changes: Vec<_> = changes.filter(NetChange::differs).collect();
    changes.sort_by(|left, right| left.key.as_bytes().cmp(right.key.as_bytes()));
    changes.iter().try_for_each(|change| write_change(change, query, out))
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

/// Writes the change of a key.
pub(super) fn write_change(
    NetChange { key, from, to }: &NetChange,
    query: &DiffQuery,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    if query.json {
        return Ok(write_json_lines(out, &json::net_change(key, from.as_ref(), to.as_ref()))?);
    }
    let (sign, style) = match (from, to) {
        (None, _) => ('+', query.style.added()),
        (_, None) => ('-', query.style.removed()),
        _ => ('~', query.style.changed()),
    };
    let change = ValueChange::new(from.as_ref(), to.as_ref(), query.style);
    let (new, old) = (change.new_text(), change.old_text());
    writeln!(out, "{style}{sign} {}{new}{old}{style:#}", Printable(key))?;
    Ok(change.write_details(4, key == query.scope.key(), out)?)
}
