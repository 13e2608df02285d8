//! Writes a JSON object field by field.
//!
//! The responses to most requests are such objects. serde takes ten times as many instructions for
//! them, mostly because it examines each byte of a value on its own.

use etcd_log::LogTime;
use serde::Serialize as _;

use super::escapes::{GoFormatter, needs_no_escape};

/// A JSON object that is being written.
pub(in crate::api) struct JsonObject<'o> {
    text: &'o mut Vec<u8>,
}

impl<'o> JsonObject<'o> {
    /// Begins an object after a text, with the field `action`, which has no character to escape.
    pub(in crate::api) fn of_action(text: &'o mut Vec<u8>, action: &str) -> Self {
        text.extend_from_slice(br#"{"action":""#);
        text.extend_from_slice(action.as_bytes());
        text.push(b'"');
        Self { text }
    }

    /// Adds a text, unless it is `None`.
    #[inline]
    pub(in crate::api) fn text<'t, const N: usize>(
        &mut self,
        name: &[u8; N],
        text: impl Into<Option<&'t str>>,
    ) {
        if let Some(text) = text.into() {
            self.name(name);
            self.string(text);
        }
    }

    /// Adds a number, unless it is `None`.
    #[inline]
    pub(in crate::api) fn number<const N: usize>(
        &mut self,
        name: &[u8; N],
        number: impl Into<Option<u64>>,
    ) {
        if let Some(number) = number.into() {
            self.name(name);
            self.digits(number);
        }
    }

    /// Adds a time as RFC 3339 with nanoseconds and the offset `+00:00`, unless it is `None`.
    #[inline]
    pub(in crate::api) fn time<const N: usize>(&mut self, name: &[u8; N], time: Option<LogTime>) {
        if let Some(time) = time {
            self.name(name);
            self.text.push(b'"');
            self.text.extend_from_slice(time.to_string().trim_end_matches('Z').as_bytes());
            self.text.extend_from_slice(br#"+00:00""#);
        }
    }

    /// Adds an object, unless it is `None`.
    #[inline]
    pub(in crate::api) fn object<const N: usize>(
        &mut self,
        name: &[u8; N],
        object: Option<&impl serde::Serialize>,
    ) {
        if let Some(object) = object {
            self.name(name);
            self.text.extend(super::escapes::to_vec(object));
        }
    }

    /// Adds a flag if it is set.
    pub(in crate::api) fn flag<const N: usize>(&mut self, name: &[u8; N], flag: bool) {
        if flag {
            self.name(name);
            self.text.extend_from_slice(b"true");
        }
    }

    /// Ends the object.
    pub(in crate::api) fn end(self) {
        self.text.push(b'}');
    }

    /// Begins a field. The names are constants without characters to escape. Their lengths
    /// are constants too, so that they are copied without a call.
    #[inline]
    fn name<const N: usize>(&mut self, name: &[u8; N]) {
        self.text.extend_from_slice(br#",""#);
        self.text.extend_from_slice(name);
        self.text.extend_from_slice(br#"":"#);
    }

    #[inline(never)]
    fn digits(&mut self, number: u64) {
        self.text.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }

    #[inline(never)]
    fn string(&mut self, text: &str) {
        if !needs_no_escape(text.as_bytes()) {
            return self.escaped(text);
        }
        self.text.push(b'"');
        self.text.extend_from_slice(text.as_bytes());
        self.text.push(b'"');
    }

    #[cold]
    fn escaped(&mut self, text: &str) {
        let mut serializer = serde_json::Serializer::with_formatter(&mut *self.text, GoFormatter);
        text.serialize(&mut serializer).expect("any text can be written");
    }
}
