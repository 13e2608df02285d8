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
//! The event of a skip (log format 8) has a byte of 7 and the kind 6.
//!
//! Numbers are varints: seven bits per byte, lowest first. Positions are not stored: each follows
//! from the previous one, and gives the event's number, index and time. Deadlines are relative to
//! the event's time.

use std::net::IpAddr;
use std::sync::Arc;

use etcd_log::{Index, KeyPath, LogTime, Value};
use etcd_projections::{
    EventRevisions, KeyChange, Position, Refresh, TreeChange, TreeEvent, Undo, unknown_variant,
};

use super::origin::Origin;
use super::record::{Interest, Record, RecordKind};
use super::stored_revisions::{
    LEASES, REVISIONS, StoredRevisions, decode_leases, encode_revisions,
};

const SET: u8 = 0;
const DELETE: u8 = 1;
const DELETE_DIR: u8 = 2;
const EXPIRE: u8 = 3;
const COMMAND: u8 = 4;
const TICK: u8 = 5;
const BY: u8 = 6;
const REFRESH: u8 = 7;
pub(super) const ORIGIN: u8 = 7;
const KIND: u8 = 7;

/// The parts of an origin.
const CLIENT: u8 = 1;
const RESTORED: u8 = 2;
const MACHINE: u8 = 3;

/// Marks the event of a skip. It has no value.
const SKIP: u8 = 6;

const TAKES_INDEX: u8 = 8;
const IS_LATER: u8 = 16;
const HAD_VALUE: u8 = 32;
const HAS_DEADLINE: u8 = 64;
const HAD_DEADLINE: u8 = 128;

/// Returns an upper estimate of the length of an encoded record, without origin and revisions.
pub(super) fn weight(record: &Record) -> usize {
    let Some(event) = record.event() else { return 8 };
    let values = match &event.change {
        TreeChange::Set { value, prev, .. } => {
            value.len() + prev.as_ref().map_or(0, |prev| prev.len())
        }
        TreeChange::Delete { prev, .. } | TreeChange::Expire { prev, .. } => prev.len(),
        TreeChange::DeleteDir | TreeChange::Refresh { .. } => 0,
        change => unknown_variant(change),
    };
    let user = event.by.as_ref().map_or(0, |user| 2 + user.as_str().len());
    16 + event.key.as_bytes().len() + values + user
}

/// Appends a record that follows the position `before`.
pub(super) fn encode(out: &mut Vec<u8>, before: Position, record: &Record) {
    let undo = match &record.kind {
        RecordKind::Change(change) => change.undo(),
        RecordKind::Refresh(refresh) => refresh.undo(),
        RecordKind::Command | RecordKind::Tick => Undo::default(),
    };
    let Position { index, time, .. } = record.position;
    let elapsed = time.0 - before.time.0;
    if index > before.index.next() {
        out.extend([ORIGIN, SKIP]);
    }
    encode_origin(out, &record.origin);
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
    change(out, &event.change, time);
    if let Some(deadline) = undo.deadline {
        since(out, deadline, time);
    }
    if matches!(event.change, TreeChange::Set { prev: None, .. }) {
        number(out, u64::from(undo.made));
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

fn change(out: &mut Vec<u8>, change: &TreeChange, time: LogTime) {
    match change {
        TreeChange::Set { value, prev, .. } => {
            text(out, &value.encoded());
            if let Some(prev) = prev {
                text(out, &prev.encoded());
            }
        }
        TreeChange::Delete { prev, .. } | TreeChange::Expire { prev, .. } => {
            text(out, &prev.encoded())
        }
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

/// A decoder of the records in a block.
#[derive(Debug)]
pub(super) struct Records<'a> {
    rest: &'a [u8],
    /// The position after the last record.
    pub(super) position: Position,
}

impl<'a> Records<'a> {
    /// Creates a decoder of records that begin after a position.
    pub(super) fn new(raw: &'a [u8], before: Position) -> Self {
        Self { rest: raw, position: before }
    }

    /// Returns whether all records have been read.
    pub(super) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Decodes the next record; `None` if it is not of interest.
    pub(super) fn next(&mut self, interest: &Interest) -> Result<Option<Record>, Malformed> {
        let (mut tag, mut origin) = (self.byte()?, Origin::default());
        let (mut revisions, mut leases, mut is_skip) = (None, [None; 2], false);
        while tag == ORIGIN {
            match self.byte()? {
                REVISIONS => revisions = Some(StoredRevisions::decode(|| self.number())?),
                LEASES => leases = decode_leases(|| self.number())?,
                SKIP => is_skip = true,
                part => self.origin(part, &mut origin)?,
            }
            tag = self.byte()?;
        }
        let by = if tag == BY { Some(self.text()?) } else { None };
        if by.is_some() {
            tag = self.byte()?;
        }
        let elapsed = if tag & IS_LATER == 0 { 0 } else { self.number()? };
        let time = LogTime(self.position.time.0.checked_add(elapsed).ok_or(Malformed)?);
        let makes_event = tag & KIND < COMMAND;
        self.position = if is_skip {
            self.position.after_skip(time)
        } else if tag & TAKES_INDEX == 0 {
            self.position.after_clock(time, makes_event)
        } else {
            self.position.after_command(time, makes_event)
        };
        let position = self.position;
        let is_plain = by.is_none() && origin == Origin::default() && revisions.is_none();
        let revisions =
            revisions.map_or_else(EventRevisions::default, |it| it.of_event(position.event));
        let [released, lease] = leases;
        let revisions = EventRevisions { released, lease, ..revisions };
        let kind = match tag & KIND {
            COMMAND | TICK if !is_plain => return Err(Malformed),
            COMMAND => RecordKind::Command,
            TICK => RecordKind::Tick,
            _ => {
                let parts = Parts { by, ..self.parts(tag, time)? };
                let is_selected = match interest {
                    Interest::All => true,
                    Interest::Below(key) => key.covers(&parts.key),
                };
                let stored = is_selected.then(|| parts.event(position, revisions)).transpose()?;
                return Ok(stored.map(|kind| Record { position, kind, origin }));
            }
        };
        let stored = Record { position, kind, origin };
        Ok((*interest == Interest::All).then_some(stored))
    }

    /// Decodes a part of an origin.
    fn origin(&mut self, part: u8, origin: &mut Origin) -> Result<(), Malformed> {
        let bytes = self.bytes()?;
        match part {
            CLIENT => {
                let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                origin.client = Some(address.map_err(|_| Malformed)?);
            }
            RESTORED => {
                let index = bytes.try_into().map_err(|_| Malformed)?;
                origin.restored = Some(Index(u64::from_le_bytes(index)));
            }
            MACHINE => {
                let name = str::from_utf8(bytes).map_err(|_| Malformed)?;
                origin.machine = Some(Arc::from(name));
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }

    fn parts(&mut self, tag: u8, time: LogTime) -> Result<Parts<'a>, Malformed> {
        let key = KeyPath::from_bytes(self.bytes()?).ok_or(Malformed)?;
        let kind = tag & KIND;
        let is_set = kind == SET;
        let value = if is_set { self.text()? } else { "" };
        let has_prev = matches!(kind, DELETE | EXPIRE) || (is_set && tag & HAD_VALUE != 0);
        let prev = if has_prev { Some(self.text()?) } else { None };
        let deadline = self.deadline(tag & HAS_DEADLINE != 0, time)?;
        let undone = self.deadline(tag & HAD_DEADLINE != 0, time)?;
        let made = if is_set && prev.is_none() { self.number()? } else { 0 };
        let made = u32::try_from(made).map_err(|_| Malformed)?;
        let needs_deadline = matches!(kind, EXPIRE | REFRESH);
        if kind == BY || (needs_deadline && deadline.is_none()) {
            return Err(Malformed);
        }
        Ok(Parts {
            key,
            kind,
            value,
            prev,
            deadline,
            undo: Undo { deadline: undone, made },
            by: None,
        })
    }

    fn byte(&mut self) -> Result<u8, Malformed> {
        let (byte, rest) = self.rest.split_first().ok_or(Malformed)?;
        self.rest = rest;
        Ok(*byte)
    }

    fn number(&mut self) -> Result<u64, Malformed> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                return Err(Malformed);
            }
            number |= bits << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(Malformed)
    }

    fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = usize::try_from(self.number()?).map_err(|_| Malformed)?;
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or(Malformed)?;
        self.rest = rest;
        Ok(bytes)
    }

    fn text(&mut self) -> Result<&'a str, Malformed> {
        str::from_utf8(self.bytes()?).map_err(|_| Malformed)
    }

    fn deadline(&mut self, is_there: bool, time: LogTime) -> Result<Option<LogTime>, Malformed> {
        if !is_there {
            return Ok(None);
        }
        let since = self.number()?;
        let since = (since >> 1) ^ 0_u64.wrapping_sub(since & 1);
        Ok(Some(LogTime(time.0.wrapping_add(since))))
    }
}

/// The bytes are not a valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Malformed;

/// A decoded event that still borrows from the block, so that nothing is copied for events that are
/// not of interest.
struct Parts<'a> {
    key: KeyPath,
    kind: u8,
    value: &'a str,
    prev: Option<&'a str>,
    deadline: Option<LogTime>,
    undo: Undo,
    by: Option<&'a str>,
}

impl Parts<'_> {
    fn event(self, position: Position, revisions: EventRevisions) -> Result<RecordKind, Malformed> {
        let Self { key, deadline, undo, .. } = self;
        let by = self.by.map(str::parse).transpose().map_err(|_| Malformed)?;
        let prev = self.prev.map(Value::from);
        let change = match (self.kind, prev, deadline) {
            (SET, prev, deadline) => TreeChange::Set { value: self.value.into(), prev, deadline },
            (DELETE, Some(prev), deadline) => TreeChange::Delete { prev, deadline },
            (EXPIRE, Some(prev), Some(deadline)) => TreeChange::Expire { prev, deadline },
            (REFRESH, _, Some(deadline)) => TreeChange::Refresh { deadline },
            _ => TreeChange::DeleteDir,
        };
        let Position { index, event: number, time } = position;
        let event = Arc::new(TreeEvent { number, index, time, key, change, by });
        Ok(match self.kind {
            REFRESH => RecordKind::Refresh(Refresh::new(event, undo)),
            _ => RecordKind::Change(KeyChange::new(event, undo, revisions)),
        })
    }
}
