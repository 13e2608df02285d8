//! An incremental parser for server-sent events.
//!
//! ```text
//! id: 7\ndata: {…}\n\n      a message, complete with its empty line
//! :\n\n                     a heartbeat
//! :\nid: 39\n\n             a heartbeat, after all matching events up to number 39 were sent
//! id: 8\ndata: {…           an incomplete message, discarded if the connection ends here
//! ```

use etcd_log::EventNumber;

use crate::error::Fault;

/// A parsed message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Message {
    /// An event in JSON, and its number.
    Event { id: EventNumber, data: Vec<u8> },
    /// A key of a listing, in JSON. It has no number.
    Listed(Vec<u8>),
    /// All matching events up to this number have been sent. The event with the number itself need
    /// not match.
    Seen(EventNumber),
    /// A heartbeat.
    Comment,
}

/// The parser. It holds the fields of the current, incomplete message.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    id: Option<EventNumber>,
    data: Option<Vec<u8>>,
}

impl Messages {
    /// Parses a line without its newline. Returns the message that it completes.
    pub(crate) fn read(&mut self, line: &[u8]) -> Result<Option<Message>, Fault> {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let (name, value) = match line.iter().position(|byte| *byte == b':') {
            Some(0) => return Ok(Some(Message::Comment)),
            Some(at) => (&line[..at], &line[at + 1..]),
            None => (line, &[][..]),
        };
        let value = value.strip_prefix(b" ").unwrap_or(value);
        match name {
            b"" => return Ok(self.end_message()),
            b"id" => self.id = Some(number(value)?),
            b"data" if self.data.is_none() => self.data = Some(value.to_vec()),
            b"data" => return Err(Fault::Unreadable("two lines in one message".to_owned())),
            // The standard requires that other fields are ignored.
            _ => {}
        }
        Ok(None)
    }

    fn end_message(&mut self) -> Option<Message> {
        match (self.id.take(), self.data.take()) {
            (Some(id), Some(data)) => Some(Message::Event { id, data }),
            // The empty line after a heartbeat.
            (None, None) => None,
            (None, Some(data)) => Some(Message::Listed(data)),
            (Some(id), None) => Some(Message::Seen(id)),
        }
    }
}

fn number(text: &[u8]) -> Result<EventNumber, Fault> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    let wrong = || Fault::Unreadable(format!("id {}", text.escape_ascii()));
    number.map(EventNumber).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &[u8] =
        b":\n\nid: 7\ndata: {\"a\":1}\n\n:\nid: 39\n\nid:40\r\nevent: x\r\ndata:b\r\n\r\n";

    fn event(id: u64, data: &str) -> Message {
        Message::Event { id: EventNumber(id), data: data.as_bytes().to_vec() }
    }

    /// Returns the messages in the complete lines of a text.
    fn all(text: &[u8]) -> Result<Vec<Message>, Fault> {
        let mut messages = Messages::default();
        let lines = text.split_inclusive(|byte| *byte == b'\n');
        let lines = lines.filter_map(|line| line.strip_suffix(b"\n"));
        lines.filter_map(|line| messages.read(line).transpose()).collect()
    }

    #[test]
    fn message_is_complete_with_its_empty_line() {
        let (alive, seen) = (Message::Comment, Message::Seen(EventNumber(39)));
        let whole = [Message::Comment, event(7, "{\"a\":1}"), alive, seen, event(40, "b")];
        assert_eq!(all(TEXT).unwrap(), whole);
        for cut in 0..TEXT.len() {
            assert!(whole.starts_with(&all(&TEXT[..cut]).unwrap()));
        }
        assert_eq!(all(&TEXT[..TEXT.len() - 2]).unwrap().len(), 4);
    }

    #[test]
    fn invalid_message_is_refused() {
        for text in ["id: x\n", "id: 7\ndata: a\ndata: b\n\n"] {
            assert!(all(text.as_bytes()).is_err(), "{text:?}");
        }
    }

    proptest! {
        /// Parsing arbitrary bytes does not panic.
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _judged = all(&bytes);
        }
    }
}
