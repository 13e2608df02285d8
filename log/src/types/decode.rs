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
