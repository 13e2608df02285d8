//! `etcd log history`: the events at a key, or in its subtree.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;

use etcd_base::util::key_pattern::KeyPattern;
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::scope::Scope;
use etcd_log::{Payload, UserName};
use etcd_projections::{KeyChange, TreeEvent};
use etcd_server::api::v1::json::{self, EventDetail};
use etcd_storage::events::{Origin, Record};

use super::ToolError;
use super::log_path::LogPath;
use super::progress::Progress;
use super::source::OpenedLog;
use super::span::Span;
use super::style::OutputStyle;
use super::text::{write_decoded_event, write_event};
use crate::shared::printable_json::write_json_lines;

/// The arguments of `history`.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
pub(crate) struct HistoryQuery {
    /// The key or the prefix.
    pub(crate) scope: Scope,
    /// Whether to include all keys of the scope, and not only its own.
    pub recursive: bool,
    /// Patterns of the keys to print; none for all.
    pub(crate) patterns: Vec<KeyPattern>,
    /// Whether a machine is asked for revisions and field managers.
    pub(crate) detail: bool,
    /// The start of the range.
    pub from: Option<PointInTime>,
    /// The end of the range. An index includes the expiries that follow its command.
    pub to: Option<PointInTime>,
    /// The user whose changes to print; `None` for all.
    pub by: Option<UserName>,
    /// Whether to print the newest events first.
    pub reverse: bool,
    /// The maximum number of events.
    pub limit: Option<usize>,
    /// Whether to print JSON lines, in the format of the API, instead of text.
    pub json: bool,
    /// The style of text.
    pub style: OutputStyle,
}

impl HistoryQuery {
    /// Returns whether an event has the key and the user of the query.
    pub(super) fn matches(&self, TreeEvent { key, by, .. }: &TreeEvent) -> bool {
        let has_key = if self.recursive { self.scope.covers(key) } else { self.scope.key() == key };
        has_key && KeyPattern::admit(&self.patterns, key) && (self.by.is_none() || self.by == *by)
    }

    /// Writes an event in the requested format; as text, with its values decoded.
    pub(super) fn write_decoded(
        &self,
        event: &TreeEvent,
        origin: &Origin,
        detail: &EventDetail,
        out: &mut dyn Write,
    ) -> Result<(), ToolError> {
        if self.json {
            return Ok(write_json_lines(out, &json::past_event(event, origin, Some(detail)))?);
        }
        write_decoded_event(out, event, origin, detail, self.style, *self.scope.key() == event.key)
    }

    /// Writes an event in the requested format, on one line.
    pub(super) fn write(
        &self,
        event: &TreeEvent,
        origin: &Origin,
        out: &mut dyn Write,
    ) -> Result<(), ToolError> {
        if self.json {
            return Ok(write_json_lines(out, &json::past_event(event, origin, None))?);
        }
        write_event(out, event, origin, self.style)
    }
}

/// Prints the events at a key. Returns whether there are any.
///
/// # Errors
///
/// If the log cannot be read, if it does not contain the points in time in this order, or if the
/// output cannot be written.
pub(crate) fn history(
    from: &LogPath,
    query: &HistoryQuery,
    out: &mut dyn Write,
) -> Result<bool, ToolError> {
    let source = OpenedLog::open(from)?;
    let span = Span::of(&source, query.from, query.to)?;
    let walk = source.walk(1)?.shown(Progress::of("history", &source));
    let mut walk = span.walk(walk)?;
    let mut left = query.limit.unwrap_or(usize::MAX);
    let mut newest = Newest { max: left, events: VecDeque::new() };
    let mut has_events = false;
    while let Some(step) = walk.next()? {
        walk.check_user(query.by.as_ref())?;
        let Payload::Batch(batch) = &step.payload else { continue };
        let node = step.id.map_or_default(|id| id.node);
        let records = Record::of_batch(&step.commits, batch, node, walk.state());
        for record in records.iter().filter(|record| span.has_begun(record.position)) {
            let event = record.change().map(KeyChange::event);
            let Some(event) = event.filter(|event| query.matches(event)) else { continue };
            has_events = true;
            let origin = record.origin.clone();
            if query.reverse {
                newest.keep(event, origin);
            } else if left > 0 {
                left -= 1;
                query.write_decoded(event, &origin, &EventDetail::default(), out)?;
            }
        }
        if left == 0 {
            walk.warn_of_gaps();
            return Ok(has_events);
        }
    }
    walk.check_end()?;
    walk.warn_of_gaps();
    let mut events = newest.events.iter().rev();
    events.try_for_each(|(event, origin)| {
        query.write_decoded(event, origin, &EventDetail::default(), out)
    })?;
    Ok(has_events)
}

/// The newest events so far, up to a maximum number.
struct Newest {
    max: usize,
    events: VecDeque<(Arc<TreeEvent>, Origin)>,
}

impl Newest {
    fn keep(&mut self, event: &Arc<TreeEvent>, origin: Origin) {
        self.events.push_back((Arc::clone(event), origin));
        if self.events.len() > self.max {
            self.events.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{EventNumber, Index, KeyPath, LogTime};
    use etcd_projections::TreeChange;

    use super::*;

    #[test]
    fn newest_events_are_limited() {
        for (max, numbers) in [(0, &[][..]), (2, &[9, 10]), (20, &[1, 2, 3, 4, 5, 6, 7, 8, 9, 10])]
        {
            let mut newest = Newest { max, events: VecDeque::new() };
            for number in 1..=10 {
                let event = TreeEvent {
                    number: EventNumber(number),
                    index: Index(number),
                    time: LogTime(number),
                    key: KeyPath::root(),
                    change: TreeChange::DeleteDir,
                    by: None,
                };
                newest.keep(&Arc::new(event), Origin::default());
                assert!(newest.events.len() <= max);
            }
            assert!(newest.events.iter().map(|(event, _)| &event.number.0).eq(numbers));
        }
    }
}
