//! Results and events as text.

use std::fmt;
use std::io::Write;

use etcd_base::util::printable::Printable;
use etcd_machine::command_text::{AddressText, EventText};
use etcd_projections::{Refusal, Success, TreeChange, TreeEvent, unknown_variant};
use etcd_server::api::v1::json::EventDetail;
use etcd_storage::events::Origin;

use super::ToolError;
use super::style::OutputStyle;
use super::value_change::ValueChange;

/// The text of a command's result or of one of its events, to append to the command.
pub(super) struct ResultText<'a>(
    pub(super) &'a Result<Success, Refusal>,
    pub(super) Option<&'a TreeEvent>,
);

impl fmt::Display for ResultText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0, self.1) {
            (_, Some(event)) => PreviousText(event).fmt(f),
            (Ok(Success::Txn(txn)), None) if !txn.succeeded => f.write_str(", conditions failed"),
            (Ok(_), None) => Ok(()),
            (Err(refusal), None) => write!(f, ", refused: {}", Printable(refusal)),
        }
    }
}

/// The text of the value before an event, to append to the event.
pub(super) struct PreviousText<'a>(pub(super) &'a TreeEvent);

impl fmt::Display for PreviousText<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.change {
            TreeChange::DeleteDir | TreeChange::Refresh { .. } => Ok(()),
            TreeChange::Set { prev: Some(prev), .. }
            | TreeChange::Delete { prev, .. }
            | TreeChange::Expire { prev, .. } => write!(f, ", was {prev:?}"),
            TreeChange::Set { .. } => f.write_str(", new"),
            change => unknown_variant(change),
        }
    }
}

/// The text of an origin, to append to an event.
struct OriginText<'a>(&'a Origin);

impl fmt::Display for OriginText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Origin { client, restored, machine } = self.0;
        if let Some(address) = client {
            AddressText(*address).fmt(f)?;
        }
        if let Some(index) = restored {
            write!(f, ", by an undo to {index}")?;
        }
        match machine {
            Some(name) => write!(f, ", by machine {}", Printable(name)),
            None => Ok(()),
        }
    }
}

/// Writes an event whose command is unknown.
pub(super) fn write_event(
    out: &mut dyn Write,
    event: &TreeEvent,
    origin: &Origin,
    style: OutputStyle,
) -> Result<(), ToolError> {
    write_event_line(out, event, origin, style, (&EventText(event), &PreviousText(event)))
}

/// The same with decoded values, and below it what differs. See [`ValueChange::write_details`].
pub(super) fn write_decoded_event(
    out: &mut dyn Write,
    event: &TreeEvent,
    origin: &Origin,
    detail: &EventDetail,
    style: OutputStyle,
    names_key: bool,
) -> Result<(), ToolError> {
    let (from, to) = (event.change.prev(), event.change.value());
    let change = ValueChange::new(from, to, style);
    let what = match to {
        Some(_) => format!("set {}{}", Printable(&event.key), change.new_text()),
        None => EventText(event).to_string(),
    };
    let previous = if from.is_some() { change.old_text() } else { PreviousText(event).to_string() };
    let revision = detail.revision.map(|revision| format!("rev:{}", revision.0));
    let manager = detail.manager.as_ref().map(|name| format!("manager {}", Printable(name)));
    let previous = itertools::join([previous].into_iter().chain(revision).chain(manager), ", ");
    write_event_line(out, event, origin, style, (&what, &previous))?;
    // The details begin in the column of the time.
    Ok(change.write_details(10, names_key, out)?)
}

/// The index is omitted for an expiry, which has none of its own.
fn write_event_line(
    out: &mut dyn Write,
    event: &TreeEvent,
    origin: &Origin,
    style: OutputStyle,
    (what, previous): (&dyn fmt::Display, &dyn fmt::Display),
) -> Result<(), ToolError> {
    let is_expiry = matches!(event.change, TreeChange::Expire { .. });
    let index = (!is_expiry).then_some(event.index);
    let by = event.by.as_ref().map_or_default(|user| format!(", by {user}"));
    let origin = OriginText(origin);
    let text = format_args!("{what}{by}{origin}{previous}");
    Ok(style.line(out, index, event.time, &text)?)
}
