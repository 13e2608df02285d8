//! The JSON lines of the v1 API. The order of the fields is part of the API; zero and absent
//! fields are omitted, but an empty value is shown. An erased one is omitted.
//!
//! Times are in UTC, except `expiration` in the responses of the first etcd, which is in the local
//! time zone as it was there.

use std::borrow::Cow;

use chrono::{Local, SecondsFormat};
use etcd_base::util::blocking::{LONG_BYTES, busy};
use etcd_log::{Erased, Index, KeyPath, LogTime, MemberRole, UserName, Value};
use etcd_machine::operations::{Client, Details, Member, MemberStatus, Seen, is_removed};
use etcd_projections::{Position, Quota, TreeChange, TreeEntry, TreeEvent, unknown_variant};
use etcd_storage::events::Origin;
use serde::Serialize;

use super::escapes::{append_as_in_2013, to_vec};

pub use super::event_line::EventDetail;
use super::event_line::{EventLine, is_zero, text_of};
use super::pulse::Summary;

/// A machine of the cluster with its status.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MachineLine<'a> {
    name: &'a str,
    id: String,
    role: &'a str,
    peer_url: &'a str,
    client_url: &'a str,
    /// The index of the last applied command; absent if the machine does not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    /// How many commands the machine is behind the most advanced one.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag: Option<u64>,
    /// What the machine reports about itself, on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Details>,
}

/// Serializes a machine; `newest` is the highest applied index of all machines.
pub(crate) fn machine(listed: &MemberStatus, newest: Index, details: Option<Details>) -> Vec<u8> {
    let MemberStatus { machine, votes, role, status } = listed;
    let role = match status {
        None => "unreachable",
        Some(status) if status.leads => "leader",
        Some(_) if *votes => "follower",
        Some(_) if *role == MemberRole::Replica => "replica",
        Some(_) => "learner",
    };
    let index = status.as_ref().map(|status| status.applied.0);
    to_vec(&MachineLine {
        name: &machine.name,
        id: machine.node.to_string(),
        role,
        peer_url: &machine.peer_url,
        client_url: &machine.client_url,
        index,
        lag: index.map(|index| newest.0.saturating_sub(index)),
        status: details,
    })
}

/// Serializes a member that was added and has not started yet.
pub(crate) fn unstarted_machine(member: &Member) -> Vec<u8> {
    to_vec(&MachineLine {
        name: &member.name_or_id(),
        id: member.node.to_string(),
        role: "unstarted",
        peer_url: &member.peer_urls.join(","),
        client_url: "",
        index: None,
        lag: None,
        status: None,
    })
}

/// Serializes an event in the format of the first etcd, where an expiry is a delete. The same event
/// always gives the same bytes.
pub(crate) fn event(event: &TreeEvent) -> Vec<u8> {
    busy(event.size() > LONG_BYTES, || event_line(event, local).to_body_of_2013())
}

/// Serializes an event for streams: with its number and time, and with expiry as an action of its
/// own.
pub fn streamed_event(event: &TreeEvent) -> Vec<u8> {
    streamed_line(event).to_vec()
}

/// Serializes an event for histories: as for streams, and with what made the change.
pub fn past_event(event: &TreeEvent, origin: &Origin, detail: Option<&EventDetail>) -> Vec<u8> {
    let Origin { client, restored, machine } = origin;
    let (restored, machine) = (restored.map(|index| index.0), machine.as_deref());
    let revision = detail.and_then(|detail| detail.revision);
    let manager = detail.and_then(|detail| detail.manager.as_deref());
    EventLine { client: *client, restored, machine, revision, manager, ..streamed_line(event) }
        .to_vec()
}

pub(super) fn streamed_line(event: &TreeEvent) -> EventLine<'_> {
    let mut line = event_line(event, utc);
    line.event = Some(event.number.0);
    line.time = Some(utc(event.time));
    line.by = event.by.as_ref().map(UserName::as_str);
    if matches!(event.change, TreeChange::Expire { .. }) {
        line.action = "EXPIRE";
    }
    line
}

#[deny(clippy::wildcard_enum_match_arm)]
fn event_line(event: &TreeEvent, written: fn(LogTime) -> String) -> EventLine<'_> {
    let deadline = shown_deadline(&event.key, event.change.deadline());
    let expiration = deadline.map(written);
    match &event.change {
        TreeChange::Set { value, prev, .. } => EventLine {
            new_key: prev.is_none(),
            expiration,
            ttl: deadline.map_or(0, |deadline| remaining(deadline, event.time)),
            ..EventLine::new("SET", &event.key, event.index)
        }
        .with_value(value)
        .with_previous(prev.as_ref().and_then(shown)),
        TreeChange::Delete { prev, .. } | TreeChange::Expire { prev, .. } => {
            EventLine { expiration, ..EventLine::new("DELETE", &event.key, event.index) }
                .with_previous(shown(prev))
        }
        TreeChange::DeleteDir => {
            EventLine { dir: true, ..EventLine::new("DELETE", &event.key, event.index) }
        }
        TreeChange::Refresh { deadline } => EventLine {
            expiration,
            ttl: remaining(*deadline, event.time),
            ..EventLine::new("REFRESH", &event.key, event.index)
        },
        change => unknown_variant(change),
    }
}

/// Returns the deadline of a key, unless that is a lease that never ends, as those of a mirror.
fn shown_deadline(key: &KeyPath, deadline: Option<LogTime>) -> Option<LogTime> {
    deadline.filter(|it| *it != LogTime::MAX || !key.as_bytes().starts_with(b"/_etcd/leases/"))
}

/// Returns a previous value, unless it was removed because the client may not read it.
fn shown(previous: &Value) -> Option<&Value> {
    (!is_removed(previous)).then_some(previous)
}

/// Serializes a node at an index and a time, in the format of the first etcd.
pub(crate) fn node(key: &KeyPath, node: &TreeEntry, index: Index, now: LogTime) -> Vec<u8> {
    node_line(key, node, (index, now), local).to_body_of_2013()
}

/// Serializes a node at an index and a time, as a line of a listing.
pub fn listed_node(key: &KeyPath, node: &TreeEntry, index: Index, now: LogTime) -> Vec<u8> {
    node_line(key, node, (index, now), utc).to_vec()
}

fn node_line<'a>(
    key: &'a KeyPath,
    node: &'a TreeEntry,
    (index, now): (Index, LogTime),
    written: fn(LogTime) -> String,
) -> EventLine<'a> {
    let line = EventLine::new("GET", key, index);
    match node {
        TreeEntry::File { value, deadline } => {
            let deadline = shown_deadline(key, *deadline);
            EventLine {
                expiration: deadline.map(written),
                ttl: deadline.map_or(0, |deadline| remaining(deadline, now)),
                ..line.with_value(value)
            }
        }
        TreeEntry::Directory => EventLine { dir: true, ..line },
    }
}

/// Serializes a child of a directory for a listing of names.
pub(crate) fn child(name: &str, node: &TreeEntry) -> Vec<u8> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Child<'a> {
        key: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        value: Option<Cow<'a, str>>,
        r#type: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        erased: Option<&'a Erased>,
    }
    let (value, r#type) = match node {
        TreeEntry::File { value, .. } => (text_of(value), "f"),
        TreeEntry::Directory => (Some(".".into()), "d"),
    };
    let erased = node.value().and_then(Value::erased);
    let mut body = Vec::with_capacity(128);
    append_as_in_2013(&mut body, &Child { key: name, value, r#type, erased });
    body
}

/// A position in a stream, from which a client can continue.
#[derive(Default, Serialize)]
struct PositionLine<'a> {
    action: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "is_zero")]
    index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
}

impl<'a> PositionLine<'a> {
    fn at(action: &'a str, key: Option<&'a KeyPath>, position: Position) -> Self {
        let time = (position.time > LogTime(0)).then(|| utc(position.time));
        let (index, event) = (position.index.0, Some(position.event.0));
        Self { action, key: key.map(KeyPath::escaped), index, event, time }
    }
}

/// Serializes a bookmark: a watch that starts after its event sees everything that follows. Without
/// an event, the watch has skipped all commands up to the index.
pub fn bookmark(seen: Seen) -> Vec<u8> {
    seen_line("BOOKMARK", seen)
}

/// Serializes the line that ends the past in a stream. Its position is that of a bookmark.
pub(super) fn caught_up(seen: Seen) -> Vec<u8> {
    seen_line("CAUGHT_UP", seen)
}

fn seen_line(action: &'static str, seen: Seen) -> Vec<u8> {
    to_vec(&match seen {
        Seen::Upto(position) => PositionLine::at(action, None, position),
        Seen::NothingBefore(Index(index)) => {
            PositionLine { action, index: index.saturating_sub(1), ..PositionLine::default() }
        }
    })
}

/// Serializes the line after the state of a subtree, with the position of that state.
pub(crate) fn state(key: &KeyPath, position: Position) -> Vec<u8> {
    to_vec(&PositionLine::at("STATE", Some(key), position))
}

/// Serializes the difference of a key between two points in time.
pub fn net_change(key: &KeyPath, from: Option<&Value>, to: Option<&Value>) -> Vec<u8> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct NetChange<'a> {
        key: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        from: Option<Cow<'a, str>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        to: Option<Cow<'a, str>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        from_erased: Option<&'a Erased>,
        #[serde(skip_serializing_if = "Option::is_none")]
        to_erased: Option<&'a Erased>,
    }
    let [from_erased, to_erased] = [from, to].map(|value| value.and_then(Value::erased));
    let [from, to] = [from, to].map(|value| value.and_then(text_of));
    to_vec(&NetChange { key: &key.escaped(), from, to, from_erased, to_erased })
}

/// Serializes the deletion of a directory with everything below it: the number of deleted keys, and
/// the index of the command.
pub(crate) fn deleted_tree(key: &KeyPath, changed: Option<u32>, index: Index) -> Vec<u8> {
    #[derive(Serialize)]
    struct Deleted<'a> {
        action: &'a str,
        key: &'a str,
        dir: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        changed: Option<u32>,
        index: u64,
    }
    let (action, key) = ("DELETE", &*key.escaped());
    to_vec(&Deleted { action, key, dir: true, changed, index: index.0 })
}

/// Serializes a quota and its usage.
pub(crate) fn quota(quota: &Quota) -> Vec<u8> {
    #[derive(Serialize)]
    struct Line<'a> {
        prefix: &'a str,
        bytes: u64,
        used: u64,
    }
    to_vec(&Line { prefix: &quota.prefix.escaped(), bytes: quota.most, used: quota.used })
}

/// Serializes the end of a part of the timeline, and the number of changes in it.
pub(crate) fn timeline_part(end: Position, changes: Option<u64>) -> Vec<u8> {
    #[derive(Serialize)]
    struct Line {
        index: u64,
        event: u64,
        time: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        changes: Option<u64>,
    }
    let Position { index, event, time } = end;
    to_vec(&Line { index: index.0, event: event.0, time: time.to_string(), changes })
}

/// Serializes a line of the activity stream: the changes since the last line, and the current
/// position.
pub(super) fn summary(client: &Client, summary: &Summary) -> Vec<u8> {
    #[derive(Serialize)]
    struct Line<'a> {
        index: u64,
        event: u64,
        time: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        leader: Option<&'a str>,
        events: u64,
        keys: Vec<Cow<'a, str>>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        more: bool,
    }
    let Position { index, event, time } = client.position();
    let leader = client.leader().ok().flatten();
    to_vec(&Line {
        index: index.0,
        event: event.0,
        time: time.to_string(),
        leader: leader.as_ref().map(|leader| &*leader.name),
        events: summary.events,
        keys: summary.keys.iter().map(KeyPath::escaped).collect(),
        more: summary.has_more,
    })
}

/// Serializes a new token. It cannot be retrieved later.
pub(crate) fn token(token: &str, event: &TreeEvent) -> Vec<u8> {
    #[derive(Serialize)]
    struct Added<'a> {
        token: &'a str,
        key: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        expiration: Option<String>,
        index: u64,
    }
    let expiration = event.change.deadline().map(utc);
    to_vec(&Added { token, key: event.key.as_str(), expiration, index: event.index.0 })
}

/// Serializes the reason why a stream ends early.
pub(crate) fn error(why: &str) -> Vec<u8> {
    #[derive(Serialize)]
    struct Error<'a> {
        error: &'a str,
    }
    to_vec(&Error { error: why })
}

/// Returns the remaining whole seconds, as seen shortly after `now`: directly after a set with a
/// TTL of 5, it is 4.
fn remaining(deadline: LogTime, now: LogTime) -> u64 {
    deadline.0.saturating_sub(now.0).saturating_sub(1) / 1_000_000_000
}

/// Formats a time as RFC 3339 with nanoseconds, in UTC.
fn utc(time: LogTime) -> String {
    time.to_utc().to_rfc3339_opts(SecondsFormat::Nanos, false)
}

/// Formats a time as RFC 3339 with nanoseconds, in the local time zone.
fn local(time: LogTime) -> String {
    time.to_utc().with_timezone(&Local).to_rfc3339_opts(SecondsFormat::Nanos, false)
}

#[cfg(test)]
mod tests {
    use etcd_log::EventNumber;

    use super::*;

    fn text(bytes: Vec<u8>) -> String {
        String::from_utf8(bytes).unwrap()
    }

    fn event_of(change: TreeChange) -> TreeEvent {
        let key = KeyPath::clean("/foo").unwrap();
        let (number, index) = (EventNumber(9), Index(6));
        TreeEvent { number, index, time: LogTime(1_000_000_000), key, change, by: None }
    }

    #[test]
    fn fields_are_in_the_order_of_the_first_etcd() {
        let deadline = Some(LogTime(6_000_000_000));
        let (value, prev) = (Value::from("bar"), Some(Value::from("old")));
        let line = text(event(&event_of(TreeChange::Set { value, prev, deadline })));
        let names: Vec<_> = line.split(',').map(|field| field.split(':').next().unwrap()).collect();
        let expected = [
            "{\"action\"",
            "\"key\"",
            "\"prevValue\"",
            "\"value\"",
            "\"expiration\"",
            "\"ttl\"",
            "\"index\"",
        ];
        assert_eq!(names, expected);
        assert!(line.contains(r#""ttl":4,"#), "{line}");
    }

    #[test]
    fn empty_value_is_not_absent() {
        let (value, prev) = (Value::from(""), Some(Value::from("")));
        let line = text(event(&event_of(TreeChange::Set { value, prev, deadline: None })));
        assert_eq!(line, r#"{"action":"SET","key":"/foo","prevValue":"","value":"","index":6}"#);
        let deleted = event_of(TreeChange::Delete { prev: Value::from(""), deadline: None });
        assert_eq!(
            text(event(&deleted)),
            r#"{"action":"DELETE","key":"/foo","prevValue":"","index":6}"#
        );
    }

    #[test]
    fn history_names_what_made_a_change() {
        let deleted = event_of(TreeChange::DeleteDir);
        let origin = Origin {
            client: Some([10, 0, 0, 7].into()),
            restored: Some(Index(5)),
            machine: Some("node1".into()),
        };
        let line = text(past_event(&deleted, &origin, None));
        let end = r#","client":"10.0.0.7","restored":5,"machine":"node1"}"#;
        assert_eq!(line.strip_suffix(end), text(streamed_event(&deleted)).strip_suffix('}'));
    }

    #[test]
    fn zero_ttl_is_omitted() {
        let deadline = Some(LogTime(2_000_000_000));
        let (value, prev) = (Value::from("bar"), None);
        let line = text(event(&event_of(TreeChange::Set { value, prev, deadline })));
        assert!(
            line.contains(r#""newKey":true,"expiration":""#) && !line.contains("ttl"),
            "{line}"
        );
    }

    #[test]
    fn expiry_is_delete_outside_streams() {
        let deadline = LogTime(1_000_000_000);
        let expired = event_of(TreeChange::Expire { prev: Value::from("bar"), deadline });
        assert!(
            text(event(&expired))
                .starts_with(r#"{"action":"DELETE","key":"/foo","prevValue":"bar""#)
        );
        let streamed = text(streamed_event(&expired));
        assert!(
            streamed.starts_with(r#"{"action":"EXPIRE""#) && streamed.contains(r#""event":9,"#)
        );
    }
}
