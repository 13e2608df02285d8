//! Decoding the records of a block. `encoding.rs` describes them.

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::sync::Arc;

use etcd_log::{Index, KeyPath, LogTime, Revision, SkipLengths, Value, unpack};
use etcd_projections::{EventRevisions, KeyChange, Position, Refresh, TreeChange, TreeEvent, Undo};

use super::encoding::{
    BY, CLIENT, COMMAND, DELETE, ERASED_PREV, ERASED_VALUE, EXPIRE, HAD_DEADLINE, HAD_VALUE,
    HAS_DEADLINE, IS_LATER, KIND, MACHINE, ORIGIN, PREVIOUS, RAW_PREV, RAW_VALUE, REFRESH,
    RESTORED, SET, SKIP, SKIP_BY, TAKES_INDEX, TICK,
};
use super::index::{Effect, Impact};
use super::origin::Origin;
use super::record::{Record, RecordKind, Written};
use super::stored_revisions::{LEASES, REVISIONS, StoredRevisions, decode_leases};
use super::value_ref::ValueRef;

/// Decodes the number at the start of some bytes, and removes it from them.
pub(super) fn take_number(bytes: &mut &[u8]) -> Result<u64, Malformed> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first().ok_or(Malformed)?;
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

    /// Returns the number of bytes that are not read yet.
    pub(super) fn left(&self) -> usize {
        self.rest.len()
    }

    /// Decodes the next record.
    pub(super) fn next(&mut self) -> Result<Entry<'a>, Malformed> {
        let (mut tag, mut origin) = (self.byte()?, Origin::default());
        let (mut revisions, mut leases) = (None, [None; 2]);
        let mut skip = None;
        let (mut previous, mut forms) = (None, [Form::Text; 2]);
        while tag == ORIGIN {
            match self.byte()? {
                REVISIONS => revisions = Some(StoredRevisions::decode(|| self.number())?),
                LEASES => leases = decode_leases(|| self.number())?,
                SKIP => skip = Some(SkipLengths::default()),
                SKIP_BY => skip = Some(self.skip_lengths()?),
                RAW_VALUE => forms[0] = Form::Raw,
                RAW_PREV => forms[1] = Form::Raw,
                ERASED_VALUE => forms[0] = Form::Erased(self.bytes()?),
                ERASED_PREV => forms[1] = Form::Erased(self.bytes()?),
                PREVIOUS => previous = Some(self.bytes()?.try_into().map_err(|_| Malformed)?),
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
        self.position = if let Some(lengths) = skip {
            self.position.after_skip_by(lengths, time)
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
        let content = match tag & KIND {
            COMMAND | TICK if !is_plain => return Err(Malformed),
            COMMAND => Content::Command,
            TICK => Content::Tick,
            _ => Content::Event(Parts { by, ..self.parts(tag, time, forms)? }),
        };
        let previous = previous.map(u64::from_le_bytes);
        Ok(Entry { position, origin, revisions, previous, content })
    }

    fn skip_lengths(&mut self) -> Result<SkipLengths, Malformed> {
        let mut length = || NonZeroU64::new(self.number()?).ok_or(Malformed);
        Ok(SkipLengths { indexes: length()?, events: length()?, revisions: length()? })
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

    fn parts(
        &mut self,
        tag: u8,
        time: LogTime,
        [form, prev_form]: [Form<'a>; 2],
    ) -> Result<Parts<'a>, Malformed> {
        let key = self.bytes()?;
        if !(1..=KeyPath::MAX_RAW_BYTES).contains(&key.len()) {
            return Err(Malformed);
        }
        let kind = tag & KIND;
        let is_set = kind == SET;
        let value = StoredValue { bytes: if is_set { self.bytes()? } else { &[] }, form };
        let has_prev = matches!(kind, DELETE | EXPIRE) || (is_set && tag & HAD_VALUE != 0);
        let prev = if has_prev { Some(self.bytes()?) } else { None };
        let prev = prev.map(|bytes| StoredValue { bytes, form: prev_form });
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
        take_number(&mut self.rest)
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

/// A decoded record that still borrows from the block, so that no value is copied or checked for
/// records that are not of interest.
pub(super) struct Entry<'a> {
    /// The position after it.
    pub(super) position: Position,
    origin: Origin,
    revisions: EventRevisions,
    /// The hash of the previous value, if that is left out.
    previous: Option<u64>,
    content: Content<'a>,
}

enum Content<'a> {
    Event(Parts<'a>),
    Command,
    Tick,
}

impl<'a> Entry<'a> {
    fn parts(&self) -> Option<&Parts<'a>> {
        if let Content::Event(parts) = &self.content { Some(parts) } else { None }
    }

    /// Returns the key of a change or a refresh.
    pub(super) fn key(&self) -> Option<&'a [u8]> {
        self.parts().map(|parts| parts.key)
    }

    /// Returns the revision after a change.
    pub(super) fn revision(&self) -> Revision {
        self.revisions.revision
    }

    /// Returns what it does to the tree of keys.
    pub(super) fn impact(&self) -> Impact {
        let Some(parts) = self.parts() else { return Impact::None };
        match parts.kind {
            SET if parts.prev.is_none() => Impact::File(Effect::Created, parts.undo.made),
            SET => Impact::File(Effect::Updated, 0),
            DELETE | EXPIRE => Impact::File(Effect::Deleted, 0),
            REFRESH => Impact::Refresh,
            _ => Impact::DeletedDirectory,
        }
    }

    /// Returns the value that it sets.
    pub(super) fn value(&self) -> Option<Value> {
        self.parts().filter(|parts| parts.kind == SET)?.value.decode().ok()
    }

    /// Returns the key, the size and the user of a change, unless it is of a directory.
    pub(super) fn written(&self) -> Option<Written<'a>> {
        let parts = self.parts().filter(|parts| matches!(parts.kind, SET | DELETE | EXPIRE))?;
        Some(Written { key: parts.key, value_bytes: parts.value.original_length(), by: parts.by })
    }

    /// Returns the bytes in the block of the value that it sets; they are empty for other events.
    pub(super) fn stored_value(&self) -> Option<&'a [u8]> {
        self.parts().map(|parts| parts.value.bytes)
    }

    /// Returns the reference to the previous value, if that is left out.
    pub(super) fn previous(&self) -> Option<ValueRef> {
        let (hash, revision) = (self.previous?, self.revisions.replaced.modified);
        Some(ValueRef { revision, key: KeyPath::from_bytes(self.key()?)?, hash })
    }

    /// Makes the record. If the previous value is left out, `previous` takes its place.
    pub(super) fn record(self, previous: Option<Value>) -> Result<Record, Malformed> {
        let Self { position, origin, revisions, .. } = self;
        let kind = match self.content {
            Content::Command => RecordKind::Command,
            Content::Tick => RecordKind::Tick,
            Content::Event(parts) => {
                let prev = match self.previous {
                    Some(_) => Some(previous.ok_or(Malformed)?),
                    None => parts.prev.map(StoredValue::decode).transpose()?,
                };
                parts.event(position, revisions, prev)?
            }
        };
        Ok(Record { position, kind, origin })
    }
}

/// The bytes of a value, or of its text.
#[derive(Clone, Copy)]
struct StoredValue<'a> {
    bytes: &'a [u8],
    form: Form<'a>,
}

#[derive(Clone, Copy)]
enum Form<'a> {
    Text,
    Raw,
    /// There is only this placeholder.
    Erased(&'a [u8]),
}

impl StoredValue<'_> {
    /// Returns the length of the value before any erasure. Only placeholders and data URLs are decoded.
    fn original_length(self) -> usize {
        match self.form {
            Form::Raw => self.bytes.len(),
            Form::Text if !self.bytes.starts_with(b"data:") => self.bytes.len(),
            Form::Text | Form::Erased(_) => self.decode().map_or(0, |it| it.original_lengths().0),
        }
    }

    fn decode(self) -> Result<Value, Malformed> {
        match self.form {
            Form::Text => str::from_utf8(self.bytes).map(Value::from).map_err(|_| Malformed),
            Form::Raw => Ok(Value::binary(self.bytes)),
            Form::Erased(placeholder) => unpack(placeholder).map_err(|_| Malformed),
        }
    }
}

/// The parts of an event.
struct Parts<'a> {
    key: &'a [u8],
    kind: u8,
    value: StoredValue<'a>,
    prev: Option<StoredValue<'a>>,
    deadline: Option<LogTime>,
    undo: Undo,
    by: Option<&'a str>,
}

impl Parts<'_> {
    fn event(
        self,
        position: Position,
        revisions: EventRevisions,
        prev: Option<Value>,
    ) -> Result<RecordKind, Malformed> {
        let Self { deadline, undo, .. } = self;
        let key = KeyPath::from_bytes(self.key).ok_or(Malformed)?;
        let by = self.by.map(str::parse).transpose().map_err(|_| Malformed)?;
        let change = match (self.kind, prev, deadline) {
            (SET, prev, deadline) => {
                TreeChange::Set { value: self.value.decode()?, prev, deadline }
            }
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
