//! A watch of all keys.
//!
//! One response may have a thousand revisions, or a million deletions. Fragments would bound that, but cost etcd
//! a multiple of the time. So a response is decoded field by field, as it arrives.

use bytes::{Buf as _, BytesMut};
use etcd_base::v3_messages::{self, EventType, WatchCreateRequest, WatchRequest, WatchResponse};
use etcd_storage::etcd_files::snapshot::KeyRecord;
use http_body_util::BodyExt as _;
use prost::{Message as _, decode_length_delimiter};

use super::channel::{
    CallError, LastPiece, PREFIX_BYTES, Streaming, check_status, code, transport,
};
use super::endpoint::{Endpoint, ZERO};

/// The size of the largest event.
const MAX_FIELD_BYTES: usize = 128 << 20;

/// The most bytes of two numbers in protobuf: a tag, and a value or a length.
const MAX_FIELD_HEAD_BYTES: usize = 20;

/// What a watch has received.
#[derive(Debug)]
pub enum WatchItem {
    Event(Event),
    /// The end of a response, which is also that of a revision.
    End,
    /// The next revision is compacted. Nothing follows.
    Compacted,
}

/// A stream of the changes of all keys, without previous values.
#[derive(Debug)]
pub struct Watch {
    call: Streaming,
    decoder: Decoder,
    /// That of its connection.
    last_piece: LastPiece,
}

impl Endpoint {
    /// Watches all keys from a revision on. The watch fails while the member has no leader.
    pub async fn watch(&self, revision: u64) -> Result<Watch, CallError> {
        let create = WatchCreateRequest {
            key: ZERO.into(),
            range_end: ZERO.into(),
            start_revision: revision.cast_signed(),
            ..WatchCreateRequest::default()
        };
        let call = self.channel.stream("Watch/Watch", &WatchRequest::from(create)).await?;
        Ok(Watch { call, decoder: Decoder::default(), last_piece: self.channel.last_piece.clone() })
    }
}

impl Watch {
    /// Returns how much of the next item has arrived.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.decoder.received.len()
    }

    /// Waits for the next item. Cancelling this call loses nothing.
    pub async fn next(&mut self) -> Result<WatchItem, CallError> {
        loop {
            if let Some(item) = self.decoder.next()? {
                return Ok(item);
            }
            let ended = || CallError::Transport("the watch has ended".to_owned());
            match self
                .call
                .response
                .frame()
                .await
                .ok_or_else(ended)?
                .map_err(transport)?
                .into_data()
            {
                Ok(data) => {
                    self.last_piece.note();
                    self.decoder.received.extend_from_slice(&data);
                }
                Err(frame) => frame.trailers_ref().map_or(Ok(()), check_status)?,
            }
        }
    }
}

#[derive(Debug, Default)]
struct Decoder {
    received: BytesMut,
    /// The length of what remains of the current response; `None` between two.
    left: Option<usize>,
    /// Its fields so far, without the events.
    response: WatchResponse,
}

impl Decoder {
    /// Returns the next item, if it has been received.
    fn next(&mut self) -> Result<Option<WatchItem>, CallError> {
        loop {
            match self.left {
                None if self.received.len() < PREFIX_BYTES => return Ok(None),
                None if self.received.get_u8() != 0 => return Err(malformed()),
                None => self.left = Some(self.received.get_u32() as usize),
                Some(0) => return self.end_response().map(Some),
                Some(left) => {
                    let arrived = &self.received[..left.min(self.received.len())];
                    let Some(field) = first_field(arrived, left)? else { return Ok(None) };
                    self.response.merge(field).map_err(transport)?;
                    self.left = Some(left - field.len());
                    self.received.advance(field.len());
                }
            }
            if let Some(event) = self.response.events.pop() {
                return Ok(Some(WatchItem::Event(event.into())));
            }
        }
    }

    fn end_response(&mut self) -> Result<WatchItem, CallError> {
        self.left = None;
        match std::mem::take(&mut self.response) {
            WatchResponse { compact_revision: 1.., .. } => Ok(WatchItem::Compacted),
            WatchResponse { canceled: true, cancel_reason: reason, .. } => {
                Err(CallError::Refused(code::CANCELLED, format!("cannot watch: {reason}")))
            }
            _ => Ok(WatchItem::End),
        }
    }
}

/// Returns the first field of a message that has so many bytes left, if it has arrived.
fn first_field(arrived: &[u8], left: usize) -> Result<Option<&[u8]>, CallError> {
    if arrived.len() < left.min(MAX_FIELD_HEAD_BYTES) {
        return Ok(None);
    }
    let mut rest = arrived;
    let mut number = || decode_length_delimiter(&mut rest).map_err(transport);
    // The last three bits of a tag are its type. Responses have only numbers, and fields with a length.
    let content = match (number()? & 7, number()?) {
        (0, _) => 0,
        (2, length) if length <= MAX_FIELD_BYTES => length,
        (2, length) => return Err(CallError::Transport(format!("an event has {length} bytes"))),
        _ => return Err(malformed()),
    };
    let length = arrived.len() - rest.len() + content;
    if length <= left { Ok(arrived.get(..length)) } else { Err(malformed()) }
}

fn malformed() -> CallError {
    CallError::Transport("the response of the watch is malformed".to_owned())
}

/// A change of a key.
#[derive(Debug)]
pub struct Event {
    pub is_deletion: bool,
    /// The key afterwards. For a deletion, it has only the key and the revision.
    pub record: KeyRecord,
}

impl From<v3_messages::Event> for Event {
    fn from(event: v3_messages::Event) -> Self {
        Self {
            is_deletion: event.kind() == EventType::Delete,
            record: event.kv.unwrap_or_default().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::v3_messages::KeyValue;

    use super::*;

    fn framed(response: &WatchResponse) -> Vec<u8> {
        let length = u32::try_from(response.encoded_len()).unwrap().to_be_bytes();
        [&[0][..], &length, &response.encode_to_vec()].concat()
    }

    fn decoded(bytes: &[u8], piece: usize) -> Result<Vec<String>, CallError> {
        let (mut decoder, mut items) = (Decoder::default(), Vec::new());
        for piece in bytes.chunks(piece) {
            decoder.received.extend_from_slice(piece);
            while let Some(item) = decoder.next()? {
                items.push(match item {
                    WatchItem::Event(event) => event.record.value.len().to_string(),
                    other => format!("{other:?}"),
                });
            }
            assert!(decoder.received.len() < 400 + piece.len(), "only one event is kept");
        }
        Ok(items)
    }

    #[test]
    fn responses_are_decoded_from_pieces_of_any_size() {
        let event = |bytes| {
            let kv =
                KeyValue { key: b"k".into(), value: vec![7; bytes].into(), ..Default::default() };
            v3_messages::Event { kv: Some(kv), ..Default::default() }
        };
        let changes =
            WatchResponse { events: [300, 0, 300].map(event).into(), ..Default::default() };
        let compacted = WatchResponse { canceled: true, compact_revision: 9, ..Default::default() };
        let bytes = [WatchResponse::default(), changes, compacted].map(|it| framed(&it)).concat();
        for piece in 1..=bytes.len() {
            assert_eq!(
                decoded(&bytes, piece).unwrap(),
                ["End", "300", "0", "300", "End", "Compacted"]
            );
        }
    }

    #[test]
    fn malformed_and_cancelled_responses_are_errors() {
        let reason = "permission denied".to_owned();
        let cancelled =
            framed(&WatchResponse { canceled: true, cancel_reason: reason, ..Default::default() });
        assert_eq!(
            decoded(&cancelled, 1).unwrap_err().to_string(),
            "cannot watch: permission denied"
        );
        let (compressed, too_long) = ([1, 0, 0, 0, 0], [0, 0, 0, 0, 3, 0x5a, 9, 0]);
        assert!(decoded(&compressed, 1).is_err() && decoded(&too_long, 1).is_err());
    }
}
