//! Reads a batch of sets as `encode.rs` has written it, without serde.
//!
//! ```text
//! "time":"…","commands":[{"from":{"address":"10.0.0.7","do":{"set":{"key":"/a","value":"b"}}}}]
//! ```
//!
//! That takes less than half the time. For any other text, valid or not, the caller turns to serde: the derived
//! implementations define the format and its errors, and tests compare both.

use std::borrow::Cow;
use std::net::IpAddr;

use serde::Deserialize;

use super::access::AuthenticatedCommand;
use super::addressed::AddressedCommand;
use super::batch::Batch;
use super::command::Command;
use super::entry::Payload;
use super::json_text::needs_no_escape;
use super::key_path::KeyPath;

impl Payload {
    /// Reads a batch of sets; `None` if the bytes are anything else.
    pub(crate) fn decode_sets(bytes: &[u8]) -> Option<Self> {
        let mut json = Decoder::new(bytes.strip_prefix(br#"{"batch":{"#)?)?;
        let batch = json.batch()?;
        json.end("}}")?;
        Some(Self::Batch(batch.into()))
    }
}

/// The rest of a JSON text. Each method takes something from its start, and returns `None` if something else is there.
pub(crate) struct Decoder<'j> {
    rest: &'j str,
    /// The last address with its text, since the commands of a batch often come from one client.
    address: Option<(&'j str, IpAddr)>,
}

impl<'j> Decoder<'j> {
    pub(crate) fn new(json: &'j [u8]) -> Option<Self> {
        Some(Self { rest: str::from_utf8(json).ok()?, address: None })
    }

    /// Takes exactly this text.
    #[inline]
    pub(crate) fn take(&mut self, text: &str) -> Option<()> {
        self.rest = self.rest.strip_prefix(text)?;
        Some(())
    }

    /// Takes the last text.
    pub(crate) fn end(self, text: &str) -> Option<()> {
        (self.rest == text).then_some(())
    }

    /// Takes a part with serde.
    pub(crate) fn part<T: Deserialize<'j>>(&mut self) -> Option<T> {
        let mut parts = serde_json::Deserializer::from_str(self.rest).into_iter();
        let part = parts.next()?.ok()?;
        self.rest = &self.rest[parts.byte_offset()..];
        Some(part)
    }

    /// Takes the fields of a batch.
    pub(crate) fn batch(&mut self) -> Option<Batch> {
        self.take(r#""time":"#)?;
        let time = self.plain_text()?.parse().ok()?;

        self.take(r#","commands":["#)?;
        let mut commands = Vec::new();
        while self.take("]").is_none() {
            if !commands.is_empty() {
                self.take(",")?;
            }
            commands.push(self.command()?);
        }

        let check = if self.take(r#","check":"#).is_some() { Some(self.part()?) } else { None };
        Some(Batch { time, commands, check })
    }

    fn command(&mut self) -> Option<Command> {
        if self.take(r#"{"from":{"address":"#).is_some() {
            let address = self.address()?;
            Some(Command::From(AddressedCommand { address, command: self.wrapped_set()? }))
        } else if self.take(r#"{"by":{"user":"#).is_some() {
            let user = self.part()?;
            Some(Command::By(AuthenticatedCommand { user, command: self.wrapped_set()? }))
        } else {
            self.set()
        }
    }

    fn wrapped_set(&mut self) -> Option<Box<Command>> {
        self.take(r#","do":"#)?;
        let set = self.set()?;
        self.take("}}")?;
        Some(Box::new(set))
    }

    fn set(&mut self) -> Option<Command> {
        self.take(r#"{"set":{"key":"#)?;
        let key = KeyPath::exact(&self.text()?).ok()?;
        self.take(r#","value":"#)?;
        let value = self.text()?.into();
        let ttl = if self.take(r#","ttl":"#).is_some() { Some(self.part()?) } else { None };
        self.take("}}")?;
        Some(Command::Set { key, value, ttl })
    }

    fn address(&mut self) -> Option<IpAddr> {
        let text = self.plain_text()?;
        if self.address.is_none_or(|(last, _)| last != text) {
            self.address = Some((text, text.parse().ok()?));
        }
        self.address.map(|(_, address)| address)
    }

    fn text(&mut self) -> Option<Cow<'j, str>> {
        self.plain_text().map(Cow::Borrowed).or_else(|| self.part().map(Cow::Owned))
    }

    /// Takes a string without escapes.
    fn plain_text(&mut self) -> Option<&'j str> {
        let rest = self.rest.strip_prefix('"')?;
        let end = memchr::memchr(b'"', rest.as_bytes())?;
        let text = Some(&rest[..end]).filter(|text| needs_no_escape(text))?;
        self.rest = &rest[end + 1..];
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::recording::RecordedBatch;
    use crate::types::{Check, Digest, EventNumber, Index, LogTime, RaftIndex, Ttl};

    fn sets() -> impl Strategy<Value = Command> {
        let text = || prop_oneof!["[a-z/]{1,30}", any::<String>()];
        let set = (text(), text(), 0..3_u64).prop_map(|(key, value, ttl)| Command::Set {
            key: KeyPath::exact(&format!("/{key}")).unwrap(),
            value: value.into(),
            ttl: Ttl::new(ttl),
        });
        let addresses = ["10.0.0.7", "10.0.0.70", "fe80::1"].map(|text| text.parse().unwrap());
        (set, 0..5_usize).prop_map(move |(set, author)| match (author, Box::new(set)) {
            (3, command) => {
                Command::By(AuthenticatedCommand { user: "ann".parse().unwrap(), command })
            }
            (4, set) => *set,
            (at, command) => Command::From(AddressedCommand { address: addresses[at], command }),
        })
    }

    fn batches() -> impl Strategy<Value = Batch> {
        let (time, entry) = (LogTime(1), Some(RaftIndex(2)));
        let check =
            Check { entry, index: Index(3), event: EventNumber(4), time, digest: Digest(5) };
        (prop::collection::vec(sets(), 0..4), any::<bool>()).prop_map(
            move |(commands, is_checked)| Batch {
                time,
                commands,
                check: is_checked.then_some(check),
            },
        )
    }

    /// Returns each text that lacks a byte, or has another or a further one.
    fn edits(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let new: [&[u8]; 10] = [b"", b" ", b"\"", b"\\", b",", b"}", b"]", b"0", b"\n", b"\xff"];
        (0..text.len()).flat_map(move |at| {
            let with = move |new, rest| [&text[..at], new, &text[rest..]].concat();
            new.into_iter().flat_map(move |new| [with(new, at), with(new, at + 1)])
        })
    }

    proptest! {
        #[test]
        fn sets_are_read_and_written_as_by_serde(batch in batches()) {
            let recorded = RecordedBatch::new(Index(7), &batch);
            let mut line = Vec::new();
            RecordedBatch::write_line(&mut line, Index(7), &batch);
            prop_assert_eq!(line.pop(), Some(b'\n'));
            prop_assert_eq!(&line, &serde_json::to_vec(&recorded)?);
            prop_assert_eq!(RecordedBatch::decode(&line), Some(recorded));

            let payload = Payload::Batch(batch.into());
            prop_assert_eq!(Payload::decode_sets(&serde_json::to_vec(&payload)?), Some(payload));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn nothing_is_read_that_serde_refuses_or_reads_otherwise(batch in batches()) {
            for line in edits(&serde_json::to_vec(&RecordedBatch::new(Index(7), &batch))?) {
                if let Some(read) = RecordedBatch::decode(&line) {
                    prop_assert_eq!(read, serde_json::from_slice(&line)?);
                }
            }
            for bytes in edits(&serde_json::to_vec(&Payload::Batch(batch.into()))?) {
                if let Some(read) = Payload::decode_sets(&bytes) {
                    prop_assert_eq!(read, serde_json::from_slice(&bytes)?);
                }
            }
        }
    }
}
