//! The compact encoding of records.
//!
//! ```text
//! tag │ time since the previous record │ key │ set: value, previous value, deadlines, made
//!  1         if the time has advanced    its length and bytes …
//!
//! tag = kind, in three bits │ 8: takes an index │ 16: the time has advanced
//!       │ 32: had a value before │ 64: has a deadline │ 128: the previous value had a deadline
//! ```
//!
//! If an authenticated user sent the command, a byte of 6 and the user's name precede the tag. Before
//! that, each part of the [`Origin`] has a byte of 7, its kind and its value. No tag has the value 6
//! or 7, since a refresh, whose kind is 7, takes an index.
//!
//! Versions before log format 6 treat a record with the kind 7 as damaged, and replace it from the
//! log.
//!
//! From log format 7 on, an event also has a byte of 7, the kind 4, and these numbers: by how much its
//! revision is smaller than its event number; the previous version of the key, or 0 if it did not
//! exist; and if it did, by how much its last and its first revision were smaller than the revision and
//! the last one. If the key had or has a lease, a byte of 7, the kind 5, and both leases follow, with 0 for
//! none.
//!
//! The event of a skip (log format 8) has a byte of 7 and the kind 6. If the skip has lengths of its own (log
//! format 11), the kind is 18, and the three lengths follow.
//!
//! Format 1 of the files adds five parts, each after a byte of 7. The kinds 13 and 14 tell that the value
//! and the previous value are raw bytes; otherwise they are the text of the v1 API. The kind 15 has the
//! hash of a previous value that is left out (`value_ref.rs`). The kinds 16 and 17 have the packed
//! placeholder of an erased value and previous value.
//!
//! Numbers are varints: seven bits per byte, lowest first. Positions are not stored: each follows
//! from the previous one, and gives the event's number, index and time. Deadlines are relative to
//! the event's time.

use std::net::IpAddr;

use etcd_log::{LogTime, SkipLengths, Value, pack};
use etcd_projections::{EventRevisions, Position, TreeChange, Undo, unknown_variant};

use super::origin::Origin;
use super::record::{Record, RecordKind};
use super::stored_revisions::encode_revisions;
use super::value_ref::ValueRef;

pub(super) const SET: u8 = 0;
pub(super) const DELETE: u8 = 1;
pub(super) const DELETE_DIR: u8 = 2;
pub(super) const EXPIRE: u8 = 3;
pub(super) const COMMAND: u8 = 4;
pub(super) const TICK: u8 = 5;
pub(super) const BY: u8 = 6;
pub(super) const REFRESH: u8 = 7;
pub(super) const ORIGIN: u8 = 7;
pub(super) const KIND: u8 = 7;

/// The parts of an origin.
pub(super) const CLIENT: u8 = 1;
pub(super) const RESTORED: u8 = 2;
pub(super) const MACHINE: u8 = 3;

/// Marks the event of a skip. It has no value.
pub(super) const SKIP: u8 = 6;

/// Marks the event of a skip with lengths of its own, which follow.
pub(super) const SKIP_BY: u8 = 18;

/// Mark a value and a previous value that are raw bytes. They have no value of their own.
pub(super) const RAW_VALUE: u8 = 13;
pub(super) const RAW_PREV: u8 = 14;

/// Marks the hash of a previous value that is left out.
pub(super) const PREVIOUS: u8 = 15;

/// Mark the placeholders of a value and a previous value.
pub(super) const ERASED_VALUE: u8 = 16;
pub(super) const ERASED_PREV: u8 = 17;

pub(super) const TAKES_INDEX: u8 = 8;
pub(super) const IS_LATER: u8 = 16;
pub(super) const HAD_VALUE: u8 = 32;
pub(super) const HAS_DEADLINE: u8 = 64;
pub(super) const HAD_DEADLINE: u8 = 128;

/// Returns an upper estimate of the length of an encoded record, without origin and revisions.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn weight(record: &Record) -> usize {
    let Some(event) = record.event() else { return 8 };
    let values = match &event.change {
        TreeChange::Set { value, prev, .. } => value.len() + prev.as_ref().map_or(0, Value::len),
        TreeChange::Delete { prev, .. } | TreeChange::Expire { prev, .. } => prev.len(),
        TreeChange::DeleteDir | TreeChange::Refresh { .. } => 0,
        change => unknown_variant(change),
    };
    let user = event.by.as_ref().map_or(0, |user| 2 + user.as_str().len());
    16 + event.key.as_bytes().len() + values + user
}

/// Appends a record that follows the position `before`. A reference replaces its previous value.
pub(super) fn encode(
    out: &mut Vec<u8>,
    before: Position,
    record: &Record,
    previous: Option<&ValueRef>,
) {
    let undo = match &record.kind {
        RecordKind::Change(change) => change.undo(),
        RecordKind::Refresh(refresh) => refresh.undo(),
        RecordKind::Command | RecordKind::Tick => Undo::default(),
    };
    let Position { index, event, time } = record.position;
    let elapsed = time.0 - before.time.0;
    if (index > before.index.next() || event > before.event.next())
        && let Some(lengths) = record.event().and_then(|event| event.skip())
    {
        encode_skip(out, lengths);
    }
    encode_origin(out, &record.origin);
    if let Some(previous) = previous {
        bytes(out, PREVIOUS, &previous.hash.to_le_bytes());
    } else if let Some(previous) = record.previous() {
        encode_form(out, previous, [RAW_PREV, ERASED_PREV]);
    }
    if let Some(value) = record.event().and_then(|event| event.change.value()) {
        encode_form(out, value, [RAW_VALUE, ERASED_VALUE]);
    }
    if let Some(change) = record.change().filter(|it| it.revisions() != EventRevisions::default()) {
        encode_revisions(out, change);
    }
    if let Some(user) = record.event().and_then(|event| event.by.as_ref()) {
        out.push(BY);
        text(out, user.as_str());
    }
    let clock = flag(index > before.index, TAKES_INDEX) | flag(elapsed > 0, IS_LATER);
    out.push(clock | tag(record, undo));
    if elapsed > 0 {
        number(out, elapsed);
    }
    let Some(event) = record.event() else { return };
    raw(out, event.key.as_bytes());
    change(out, &event.change, time, previous.is_some());
    if let Some(deadline) = undo.deadline {
        since(out, deadline, time);
    }
    if matches!(event.change, TreeChange::Set { prev: None, .. }) {
        number(out, u64::from(undo.made));
    }
}

fn encode_skip(out: &mut Vec<u8>, lengths: SkipLengths) {
    if lengths == SkipLengths::default() {
        return out.extend([ORIGIN, SKIP]);
    }
    out.extend([ORIGIN, SKIP_BY]);
    for length in [lengths.indexes, lengths.events, lengths.revisions] {
        number(out, length.get());
    }
}

/// Appends the part that tells that a value is no text, if so.
fn encode_form(out: &mut Vec<u8>, value: &Value, [raw, erased]: [u8; 2]) {
    if value.is_erased() {
        let mut placeholder = Vec::new();
        pack(&mut placeholder, value);
        bytes(out, erased, &placeholder);
    } else if !value.is_text() {
        out.extend([ORIGIN, raw]);
    }
}

fn encode_origin(out: &mut Vec<u8>, Origin { client, restored, machine }: &Origin) {
    match client {
        Some(IpAddr::V4(address)) => bytes(out, CLIENT, &address.octets()),
        Some(IpAddr::V6(address)) => bytes(out, CLIENT, &address.octets()),
        None => {}
    }
    if let Some(index) = restored {
        bytes(out, RESTORED, &index.0.to_le_bytes());
    }
    if let Some(name) = machine {
        bytes(out, MACHINE, name.as_bytes());
    }
}

/// Appends a part of an origin.
fn bytes(out: &mut Vec<u8>, part: u8, bytes: &[u8]) {
    out.extend([ORIGIN, part]);
    number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Returns the tag: the kind of a record, and which optional parts it has.
#[deny(clippy::wildcard_enum_match_arm)]
fn tag(record: &Record, undo: Undo) -> u8 {
    let Some(event) = record.event() else {
        return if record.kind == RecordKind::Tick { TICK } else { COMMAND };
    };
    let had_deadline = flag(undo.deadline.is_some(), HAD_DEADLINE);
    match &event.change {
        TreeChange::Set { prev, deadline, .. } => {
            let had_value = flag(prev.is_some(), HAD_VALUE);
            SET | had_value | had_deadline | flag(deadline.is_some(), HAS_DEADLINE)
        }
        TreeChange::Delete { deadline, .. } => DELETE | flag(deadline.is_some(), HAS_DEADLINE),
        TreeChange::DeleteDir => DELETE_DIR,
        TreeChange::Expire { .. } => EXPIRE | HAS_DEADLINE,
        TreeChange::Refresh { .. } => REFRESH | HAS_DEADLINE | had_deadline,
        change => unknown_variant(change),
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn change(out: &mut Vec<u8>, change: &TreeChange, time: LogTime, omits_prev: bool) {
    let previous =
        |out: &mut Vec<u8>, prev: &Value| raw(out, if omits_prev { &[] } else { prev.as_bytes() });
    match change {
        TreeChange::Set { value, prev, .. } => {
            raw(out, value.as_bytes());
            if let Some(prev) = prev {
                previous(out, prev);
            }
        }
        TreeChange::Delete { prev, .. } | TreeChange::Expire { prev, .. } => previous(out, prev),
        TreeChange::DeleteDir | TreeChange::Refresh { .. } => {}
        _ => unknown_variant(change),
    }
    if let Some(deadline) = change.deadline() {
        since(out, deadline, time);
    }
}

fn flag(is_set: bool, bit: u8) -> u8 {
    if is_set { bit } else { 0 }
}

pub(super) fn number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(low_byte(number) | 0x80);
        number >>= 7;
    }
    out.push(low_byte(number));
}

/// Returns how many bytes [`number`] writes.
pub(super) fn number_length(number: u64) -> usize {
    number.checked_ilog2().unwrap_or(0) as usize / 7 + 1
}

fn low_byte(number: u64) -> u8 {
    number.to_le_bytes()[0]
}

fn text(out: &mut Vec<u8>, text: &str) {
    raw(out, text.as_bytes());
}

fn raw(out: &mut Vec<u8>, bytes: &[u8]) {
    number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends the signed distance from a time to a deadline, which may have passed. The sign is the
/// lowest bit.
fn since(out: &mut Vec<u8>, deadline: LogTime, time: LogTime) {
    let since = deadline.0.wrapping_sub(time.0).cast_signed();
    number(out, ((since << 1) ^ (since >> 63)).cast_unsigned());
}
