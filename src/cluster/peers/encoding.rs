//! The encoding of messages in the body of a frame.
//!
//! A message is JSON, or packed if it proposes commands of log format 9. The entries of an append follow it in the binary format of the log, so they
//! are stored exactly as the leader wrote them:
//!
//! ```text
//!  │ length │ message … │ length │ entry … │ length │ entry … │
//! ```
//!
//! A machine refuses unknown fields, but ignores what follows other messages. So that is the place of hints.

use std::sync::Arc;

use etcd_log::{Entry, LaterWord, Vote, WRITE_ENTRIES, is_packed, pack, unpack};
use serde::{Deserialize, Serialize};

use super::request::Request;
use super::response::Response;

/// The initial capacity of the buffer for a message, sufficient for most.
const FIRST_BYTES: usize = 512;

/// Encodes a message, followed by `payload`.
pub(super) fn encode(message: &impl Serialize, payload: &[u8]) -> Vec<u8> {
    body(payload, |out| serde_json::to_writer(out, message).expect("messages are plain data"))
}

/// Encodes a request, followed by `payload`.
pub(super) fn encode_request(request: &Request, payload: &[u8]) -> Vec<u8> {
    if request.has_bytes() {
        body(payload, |out| pack(out, request))
    } else {
        encode(request, payload)
    }
}

/// Decodes a response, and ignores what follows it.
pub(super) fn decode_response(body: &[u8]) -> Result<Response, String> {
    decode(body).map(|(response, _)| response)
}

/// Encodes the vote that follows [`Request::Barrier`].
pub(crate) fn encode_vote(vote: Option<Vote>) -> Vec<u8> {
    vote.map_or_default(|vote| encode(&vote, &[]))
}

pub fn decode_vote(payload: &[u8]) -> Option<Vote> {
    decode(payload).ok().map(|(vote, _)| vote)
}

fn body(payload: &[u8], message: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut body = Vec::with_capacity(FIRST_BYTES + payload.len());
    body.extend([0; 4]);
    message(&mut body);
    let length = u32::try_from(body.len() - 4).expect("messages are bounded");
    body[..4].copy_from_slice(&length.to_le_bytes());
    body.extend_from_slice(payload);
    body
}

/// Decodes a message, and returns the payload after it.
pub(super) fn decode<'b, T: Deserialize<'b>>(body: &'b [u8]) -> Result<(T, &'b [u8]), String> {
    let (length, rest) = split_length(body)?;
    let (bytes, payload) = rest.split_at(length);
    let message = if is_packed(bytes) {
        unpack(bytes).map_err(|error| (LaterWord::of_packed(bytes, &error), error.to_string()))
    } else {
        serde_json::from_slice(bytes)
            .map_err(|error| (LaterWord::of(bytes, &error), error.to_string()))
    };
    let message = message.map_err(|(word, error)| word.map_or(error, |word| word.to_string()))?;
    Ok((message, payload))
}

/// Encodes entries, each with its length.
///
/// # Panics
///
/// Never: the log bounds the size of an entry.
pub fn encode_entries<'e>(entries: impl IntoIterator<Item = &'e Arc<Entry>>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(FIRST_BYTES);
    for entry in entries {
        let start = bytes.len();
        bytes.extend([0; 4]);
        entry.encode(&mut bytes);
        let length = u32::try_from(bytes.len() - start - 4).expect("entries are bounded");
        bytes[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }
    bytes
}

/// Decodes a sequence of entries.
///
/// # Errors
///
/// With a description of the malformed part.
pub fn decode_entries(bytes: &[u8]) -> Result<Vec<Entry>, String> {
    split_entries(bytes)?.into_iter().map(Entry::decode).collect()
}

/// Splits a sequence of entries without decoding them.
///
/// # Errors
///
/// With a description of the malformed part.
pub fn split_entries(mut bytes: &[u8]) -> Result<Vec<&[u8]>, String> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let (length, rest) = split_length(bytes)?;
        let (entry, rest) = rest.split_at(length);
        if entries.len() == WRITE_ENTRIES {
            return Err(format!("more than {WRITE_ENTRIES} entries"));
        }
        entries.push(entry);
        bytes = rest;
    }
    Ok(entries)
}

/// Reads a length prefix, and checks that as many bytes follow.
fn split_length(bytes: &[u8]) -> Result<(usize, &[u8]), String> {
    let (length, rest) = bytes.split_first_chunk().ok_or("the length is missing")?;
    let length = u32::from_le_bytes(*length) as usize;
    if length > rest.len() {
        return Err(format!("expected {length} bytes, found {}", rest.len()));
    }
    Ok((length, rest))
}

#[cfg(test)]
mod tests {
    use etcd_base::util::fuzz::fuzz;
    use etcd_log::{
        Batch, Command, IdempotentCommand, Index, KeyPath, LogFormat, LogId, LogTime, Machine,
        NodeId, Payload, RaftIndex, Term, Vote,
    };

    use super::*;
    use crate::peers::PeerRefusal;

    fn entry(index: u64) -> Arc<Entry> {
        let id = LogId { term: Term(1), node: NodeId(1), index: RaftIndex(index) };
        let command = Command::Delete { key: KeyPath::clean("/k").unwrap() };
        let batch = Batch::new(LogTime(index), vec![command]);
        Arc::new(Entry { id, payload: Payload::Batch(Arc::new(batch)) })
    }

    #[test]
    fn entries_are_read_back_as_written() {
        let entries = [entry(1), entry(2), entry(3)];
        let read = decode_entries(&encode_entries(&entries)).unwrap();
        assert!(read.iter().eq(entries.iter().map(|entry| &**entry)));
    }

    #[test]
    fn message_is_read_back_with_payload() {
        let request = Request::Leave { name: Arc::from("node1"), by: None };
        let body = encode(&request, b"payload");
        assert_eq!(decode(&body), Ok((request, &b"payload"[..])));
    }

    #[test]
    fn binary_values_are_proposed_as_bytes() {
        let text = etcd_log::encode_value(&[0xff; 3000]).into();
        let mut command =
            Command::Set { key: KeyPath::clean("/k").unwrap(), value: text, ttl: None };
        let bytes = |command: &Command| {
            let request = Request::Propose { commands: vec![command.clone()] };
            let body = encode_request(&request, &[]);
            assert_eq!(decode(&body), Ok((request, &[][..])));
            body.len() / 1000
        };
        assert_eq!(bytes(&command), 4);
        command.decode_values();
        assert_eq!(bytes(&command), 3);
    }

    #[test]
    fn entries_in_a_message_are_bounded() {
        let empty = 0_u32.to_le_bytes();
        assert!(split_entries(&empty.repeat(WRITE_ENTRIES)).is_ok());
        assert!(split_entries(&empty.repeat(WRITE_ENTRIES + 1)).is_err());
    }

    /// Arbitrary bytes are decoded or refused without a panic, and what is decoded survives a round
    /// trip.
    #[test]
    fn fuzzed_messages_are_read_or_refused() {
        let (vote, time) = (Vote { term: Term(3), node: NodeId(1), committed: true }, LogTime(1));
        let id = LogId { term: Term(2), node: NodeId(1), index: RaftIndex(7) };
        let delete = Command::Delete { key: KeyPath::clean("/k").unwrap() };
        let once =
            Command::As(IdempotentCommand::new("x".parse().unwrap(), Index(4), delete.clone()));
        let machine = Machine {
            name: Arc::from("node1"),
            node: NodeId(1),
            peer_url: Arc::from("http://h:1"),
            client_url: Arc::from("http://h:2"),
        };
        let (previous, committed) = (Some(id), None);
        let requests = [
            Request::Append { vote, previous, committed, time },
            Request::Vote { vote, last: None },
            Request::PreVote { last: Some(id), address: Arc::from("h:1") },
            Request::Propose { commands: vec![delete, once] },
            Request::Join { machine, log_format: LogFormat::NEWEST },
            Request::Entries { from: RaftIndex(1), upto: RaftIndex(9) },
        ];
        let good: Vec<_> = requests
            .iter()
            .map(|request| encode(request, &encode_entries(&[entry(8), entry(9)])))
            .collect();
        let words =
            ["{", "}", "[", "]", "\"", ":", ",", "null", "-1", "1e999", "\\u0000", "\"as\""];
        fuzz(&good, &words, |bytes| {
            if let Ok((request, payload)) = decode::<Request>(bytes) {
                let again = encode(&request, payload);
                assert_eq!(decode::<Request>(&again), Ok((request, payload)));
                if let Ok(entries) = decode_entries(payload) {
                    let entries: Vec<_> = entries.into_iter().map(Arc::new).collect();
                    let again = decode_entries(&encode_entries(&entries)).unwrap();
                    assert!(again.into_iter().map(Arc::new).eq(entries));
                }
            }
            let _response = decode_response(bytes);
            let _refusal = decode::<PeerRefusal>(bytes);
        });
    }
}
