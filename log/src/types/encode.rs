//! Writes a payload: packed if it needs log format 9, or else as JSON, without serde for frequent
//! commands.
//!
//! ```text
//! {"batch":{"time":"…","commands":[{"from":{"address":"10.0.0.7","do":{"set":{"key":"/a","value":"b"}}}}]}}
//! ```
//!
//! Every write is encoded here. serde examines each byte of a text and goes through a dozen calls for
//! each field: four times as many instructions. So the commands that clients send most are written
//! field by field, and everything else by serde. The derived implementations define the format, and
//! tests compare both.

use std::net::IpAddr;

use serde::Serialize;

use super::access::AuthenticatedCommand;
use super::addressed::AddressedCommand;
use super::batch::{Batch, Check};
use super::command::Command;
use super::entry::Payload;
use super::format::LogFormat;
use super::json_text::needs_no_escape;
use super::packed::pack;
use super::request::IdempotentCommand;

impl Payload {
    /// Appends the payload.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let Self::Batch(batch) = self else { return write_json(out, self) };
        if batch.format() >= LogFormat::BYTES {
            return pack(out, self);
        }
        out.extend_from_slice(br#"{"batch":{"#);
        batch.write_fields(out, batch.check);
        out.extend_from_slice(b"}}");
    }
}

impl Batch {
    /// Appends the fields of the batch as JSON, with this check in place of its own.
    pub(crate) fn write_fields(&self, out: &mut Vec<u8>, check: Option<Check>) {
        out.extend_from_slice(br#""time":"#);
        write_json(out, &self.time);
        out.extend_from_slice(br#","commands":["#);
        for (at, command) in self.commands.iter().enumerate() {
            if at > 0 {
                out.push(b',');
            }
            write_command(out, command);
        }
        out.push(b']');
        if let Some(check) = check {
            out.extend_from_slice(br#","check":"#);
            write_json(out, &check);
        }
    }
}

fn write_command(out: &mut Vec<u8>, command: &Command) {
    let wrapped = match command {
        Command::Set { key, value, ttl } if key.is_path() => {
            out.extend_from_slice(br#"{"set":{"key":"#);
            write_text(out, key.as_str());
            out.extend_from_slice(br#","value":"#);
            write_text(out, value);
            if let Some(ttl) = ttl {
                out.extend_from_slice(br#","ttl":"#);
                write_json(out, ttl);
            }
            return out.extend_from_slice(b"}}");
        }
        Command::From(AddressedCommand { address, command }) => {
            out.extend_from_slice(br#"{"from":{"address":"#);
            write_address(out, *address);
            command
        }
        Command::By(AuthenticatedCommand { user, command }) => {
            out.extend_from_slice(br#"{"by":{"user":"#);
            write_text(out, user.as_str());
            command
        }
        Command::As(IdempotentCommand { id, hash, since, command }) => {
            out.extend_from_slice(br#"{"as":{"id":"#);
            write_text(out, id.as_str());
            out.extend_from_slice(br#","hash":"#);
            write_json(out, hash);
            out.extend_from_slice(br#","since":"#);
            write_json(out, since);
            command
        }
        other => return write_json(out, other),
    };
    out.extend_from_slice(br#","do":"#);
    write_command(out, wrapped);
    out.extend_from_slice(b"}}");
}

fn write_address(out: &mut Vec<u8>, address: IpAddr) {
    let IpAddr::V4(address) = address else { return write_json(out, &address) };
    for (&before, octet) in b"\"...".iter().zip(address.octets()) {
        out.push(before);
        if octet >= 100 {
            out.push(b'0' + octet / 100);
        }
        if octet >= 10 {
            out.push(b'0' + octet / 10 % 10);
        }
        out.push(b'0' + octet % 10);
    }
    out.push(b'"');
}

/// Appends a string. Most have no character to escape, and are copied at once.
fn write_text(out: &mut Vec<u8>, text: &str) {
    if !needs_no_escape(text) {
        return write_json(out, text);
    }
    out.reserve(text.len() + 2);
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

fn write_json(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(out, value).expect("serialization to memory cannot fail");
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_ascii_character_is_escaped_as_by_serde() {
        for text in ('\0'..='\u{ff}').map(String::from) {
            let mut out = Vec::new();
            write_text(&mut out, &text);
            assert_eq!(out, serde_json::to_vec(&text).unwrap());
        }
    }

    #[test]
    fn addresses_are_written_as_by_serde() {
        let addresses = (0..=255).map(|octet| IpAddr::from([octet, 0, 255 - octet, octet]));
        for address in addresses.chain([IpAddr::from([0xfe80, 0, 0, 0, 0, 0, 0, 1])]) {
            let mut out = Vec::new();
            write_address(&mut out, address);
            assert_eq!(out, serde_json::to_vec(&address).unwrap());
        }
    }

    proptest! {
        #[test]
        fn texts_are_escaped_as_by_serde(text in any::<String>()) {
            let mut out = Vec::new();
            write_text(&mut out, &text);
            prop_assert_eq!(out, serde_json::to_vec(&text).unwrap());
        }
    }
}
