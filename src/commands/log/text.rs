//! Commands and results as text, and JSON that is safe to print on a terminal.

use std::fmt;
use std::io::Write;
use std::net::IpAddr;

use etcd_base::util::printable::{Printable, is_printable};
use etcd_log::{
    AddressedCommand, AuthenticatedCommand, Command, IdempotentCommand, KeyRange, LeaseChange,
    LeaseId, LeaseShift, Machine, MemberChange, MirrorStep, NodeId, Restore, Stage, StagedRestore,
    TestAndSet, Tested, TestedChange, Ttl, escape_key,
};
use etcd_projections::{Refusal, Success, TreeChange, TreeEvent, unknown_variant};
use etcd_server::api::v1::json::EventDetail;
use etcd_storage::events::Origin;
use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::Formatter;

use super::ToolError;
use super::accounts::{RoleText, TokenText, UserText};
use super::style::OutputStyle;
use super::value_change::ValueChange;

/// A JSON formatter that also escapes what terminals interpret. JSON itself requires less.
pub(super) struct PrintableJson;

impl Formatter for PrintableJson {
    fn write_string_fragment<W>(&mut self, out: &mut W, fragment: &str) -> std::io::Result<()>
    where
        W: ?Sized + Write,
    {
        let mut rest = fragment;
        while let Some((at, found)) = rest.char_indices().find(|(_, found)| !is_printable(*found)) {
            out.write_all(&rest.as_bytes()[..at])?;
            for unit in found.encode_utf16(&mut [0; 2]) {
                write!(out, "\\u{unit:04x}")?;
            }
            rest = &rest[at + found.len_utf8()..];
        }
        out.write_all(rest.as_bytes())
    }
}

/// The text of a command.
pub(super) struct CommandText<'a>(pub(super) &'a Command);

impl fmt::Display for CommandText<'_> {
    #[expect(clippy::too_many_lines, reason = "one short arm for each command")]
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ttl = |f: &mut fmt::Formatter<'_>, ttl: &Option<Ttl>| match ttl {
            Some(ttl) => write!(f, " for {ttl} s"),
            None => Ok(()),
        };
        let scope = |key: &Option<_>| {
            key.as_ref().map_or("all keys".to_owned(), |it| Printable(it).to_string())
        };
        match self.0 {
            Command::Set { key, value, ttl: seconds } => {
                write!(f, "set {} = {value:?}", Printable(key))?;
                ttl(f, seconds)
            }
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl: seconds }) => {
                write!(f, "testAndSet {} = {value:?} if it is {prev_value:?}", Printable(key))?;
                ttl(f, seconds)
            }
            Command::Create { key, value, ttl: seconds } => {
                write!(f, "set {} = {value:?}", Printable(key))?;
                ttl(f, seconds)?;
                f.write_str(" if it does not exist")
            }
            Command::TestAndDelete { key, prev_value } => {
                write!(f, "delete {} if it is {prev_value:?}", Printable(key))
            }
            Command::Restore(all) if all.scope().is_top() => {
                write!(f, "restore all keys to {}, {} changes", all.at, all.changes.len())
            }
            Command::Restore(Restore { key, at, changes, .. }) => {
                write!(f, "restore {} to {at}, {} changes", Printable(key), changes.len())
            }
            Command::Revert(it) => write!(f, "revert to {}, {} changes", it.at, it.changes.len()),
            Command::Stage(Stage { key, changes, .. }) => {
                write!(f, "stage {} changes to restore {}", changes.len(), scope(key))
            }
            Command::RestoreStaged(StagedRestore { key, at, after, .. }) => {
                write!(f, "restore {} to {at}, the changes staged up to {after}", scope(key))
            }
            Command::As(IdempotentCommand { id, command, .. }) => {
                write!(f, "{}, request {id}", CommandText(command))
            }
            Command::SetBytes(set) if set.value.is_erased() => {
                write!(f, "set {} = {}", Printable(&set.key), set.value)?;
                ttl(f, &set.ttl)
            }
            Command::Tested(Tested { key, then, .. }) => {
                match then {
                    TestedChange::Set(value, _) => {
                        write!(f, "testAndSet {} = {value:?}", Printable(key))
                    }
                    TestedChange::Delete => write!(f, "delete {}", Printable(key)),
                    TestedChange::Refresh(ttl) => {
                        write!(f, "refresh {} for {ttl} s", Printable(key))
                    }
                }?;
                f.write_str(" if it is (erased)")
            }
            Command::Refused {} => f.write_str("(erased)"),
            Command::Erase(erase) => {
                write!(f, "erase {}", keys_text(&erase.range))?;
                erase.upto.map_or(Ok(()), |upto| write!(f, " up to {}", upto.index))?;
                f.write_str(if erase.retention { ", for its retention" } else { "" })
            }
            Command::Retain { range, seconds: Some(seconds) } => {
                write!(f, "retain {} for {seconds} s", keys_text(range))
            }
            Command::Retain { range, .. } => {
                write!(f, "retain {} forever", keys_text(range))
            }
            Command::SetBytes(set) => CommandText(&set.to_text()).fmt(f),
            Command::Txn(_) => f.write_str("transaction"),
            Command::TakeOver(taken) => write!(f, "take over {}", taken.revision),
            Command::Mirror(step) => MirrorText(step).fmt(f),
            Command::Alarm { alarm, raised: true } => write!(f, "raise alarm {alarm}"),
            Command::Alarm { alarm, .. } => write!(f, "clear alarm {alarm}"),
            Command::Skip {} => write!(f, "skip {} numbers", Command::SKIPPED),
            Command::Compact { revision } => write!(f, "compact up to {revision}"),
            Command::Lease { id, change, .. } => LeaseText(*id, *change).fmt(f),
            Command::ExtendLeases { .. } => f.write_str("extend all leases"),
            Command::ShiftLeases(LeaseShift { from, to, .. }) => {
                let nanos = i128::from(to.0) - i128::from(from.0);
                write!(f, "shift all leases by {} ms", nanos / 1_000_000)
            }
            Command::Upgrade { format } => write!(f, "upgrade to log format {format}"),
            Command::Delete { key } => write!(f, "delete {}", Printable(key)),
            Command::DeleteTree { key } => {
                write!(f, "delete {} and everything below it", Printable(key))
            }
            Command::Refresh { key, prev_value, ttl } => {
                write!(f, "refresh {} for {ttl} s", Printable(key))?;
                match prev_value {
                    Some(value) => write!(f, " if it is {value:?}"),
                    None => Ok(()),
                }
            }
            Command::DeleteDir { key } => write!(f, "delete directory {}", Printable(key)),
            Command::Sync { cluster, format } => {
                write!(f, "sync cluster {cluster}, log format {format}")
            }
            Command::Join(Machine { name, node, peer_url, client_url }) => {
                let [name, peers, clients] = [name, peer_url, client_url].map(Printable);
                write!(f, "join {name} ({node}) at {peers} and {clients}")
            }
            Command::Leave { name } => write!(f, "leave {}", Printable(name)),
            Command::RestrictJoins { enabled } => write!(f, "restrict joins: {enabled}"),
            Command::OpenMetrics {} => f.write_str("open metrics"),
            Command::Member { node, change } => MemberText(*node, change).fmt(f),
            Command::By(AuthenticatedCommand { user, command }) => {
                write!(f, "{}, by {user}", CommandText(command))
            }
            Command::From(AddressedCommand { address, command }) => {
                write!(f, "{}{}", CommandText(command), AddressText(*address))
            }
            Command::User { name, change } => UserText(name, change).fmt(f),
            Command::Role { name, change } => RoleText(name, change).fmt(f),
            Command::Token { id, change } => TokenText(*id, change).fmt(f),
            Command::Quota { prefix, bytes: Some(bytes) } => {
                write!(f, "quota of {bytes} bytes under {}", Printable(prefix))
            }
            Command::Quota { prefix, .. } => {
                write!(f, "no quota under {}", Printable(prefix))
            }
            Command::Auth { enabled: true } => f.write_str("auth enable"),
            Command::Auth { .. } => f.write_str("auth disable"),
            command => unknown_variant(command),
        }
    }
}

/// Returns the text of the range of one key, or of a prefix.
fn keys_text(range: &KeyRange) -> String {
    format!("{}{}", Printable(escape_key(range.start())), if range.is_one_key() { "" } else { "*" })
}

/// A step of a mirror, for people.
struct MirrorText<'s>(&'s MirrorStep);

impl fmt::Display for MirrorText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            MirrorStep::Source(source) => write!(f, "mirror {}", Printable(&source.urls)),
            MirrorStep::Revision { revision, .. } => write!(f, "mirror {revision}"),
            MirrorStep::OpenGap { cause, after, .. } => {
                write!(f, "begin a gap after {after}: {cause}")
            }
            MirrorStep::Listed { revision, .. } => write!(f, "list keys at {revision}"),
            MirrorStep::CloseGap { revision, .. } => write!(f, "end the gap at {revision}"),
            MirrorStep::Current(_) => f.write_str("the mirror is current"),
            MirrorStep::Lifetimes(_) => f.write_str("record the lifetimes of leases"),
            MirrorStep::Verified { revision, .. } => {
                write!(f, "the mirror is verified at {revision}")
            }
            MirrorStep::Diverged(why) => write!(f, "stop the mirror: {}", Printable(why)),
        }
    }
}

/// The text of a change of a lease.
struct LeaseText(LeaseId, LeaseChange);

impl fmt::Display for LeaseText {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(id, change) = self;
        match change {
            LeaseChange::Grant(ttl) => write!(f, "grant lease {id} for {ttl} s"),
            LeaseChange::KeepAlive => write!(f, "keep lease {id} alive"),
            LeaseChange::Revoke => write!(f, "revoke lease {id}"),
            change => unknown_variant(change),
        }
    }
}

/// The text of a change of a member.
struct MemberText<'a>(NodeId, &'a MemberChange);

impl fmt::Display for MemberText<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(node, change) = self;
        let urls = Printable(change.peer_urls().join(", "));
        match change {
            MemberChange::Add { role, .. } => write!(f, "add member {node} as a {role} at {urls}"),
            MemberChange::Update { .. } => write!(f, "update member {node} to {urls}"),
            MemberChange::Promote => write!(f, "promote member {node}"),
            MemberChange::Cancel => write!(f, "remove member {node} before its start"),
            MemberChange::Advertise { client_urls, .. } => {
                let clients = Printable(client_urls.join(", "));
                write!(f, "advertise member {node} to peers at [{urls}], to clients at [{clients}]")
            }
            change => unknown_variant(change),
        }
    }
}

/// The text of an event that is shown without a command.
pub(super) struct EventText<'a>(pub(super) &'a TreeEvent);

impl fmt::Display for EventText<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = Printable(&self.0.key);
        match &self.0.change {
            TreeChange::Set { value, .. } => write!(f, "set {key} = {value:?}"),
            TreeChange::Delete { .. } => write!(f, "delete {key}"),
            TreeChange::DeleteDir => write!(f, "delete directory {key}"),
            TreeChange::Expire { .. } => write!(f, "expire {key}"),
            TreeChange::Refresh { .. } => write!(f, "refresh {key}"),
            change => unknown_variant(change),
        }
    }
}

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

/// The text of a client's address, to append to a command or an event; none for a loopback address,
/// which does not tell the machine.
struct AddressText(IpAddr);

impl fmt::Display for AddressText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_loopback() { Ok(()) } else { write!(f, ", from {}", self.0) }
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

/// Writes a value as a line of JSON.
pub(super) fn write_json(out: &mut dyn Write, line: &impl Serialize) -> Result<(), ToolError> {
    let mut json = Serializer::with_formatter(&mut *out, PrintableJson);
    line.serialize(&mut json).map_err(std::io::Error::from)?;
    Ok(writeln!(out)?)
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
    let by = event.by.as_ref().map(|user| format!(", by {user}")).unwrap_or_default();
    let origin = OriginText(origin);
    let text = format_args!("{what}{by}{origin}{previous}");
    Ok(style.line(out, index, event.time, &text)?)
}

/// Writes JSON lines of the API, with terminal control characters escaped. They can occur only in
/// strings, where `\u` escapes are valid.
pub(crate) fn write_lines(out: &mut dyn Write, json: &[u8]) -> Result<(), ToolError> {
    let text = String::from_utf8_lossy(json);
    for line in text.lines() {
        PrintableJson.write_string_fragment(out, line)?;
        writeln!(out)?;
    }
    Ok(())
}
