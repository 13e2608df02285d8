//! Encodes a response with many keys in parts, each when the client takes it. So its values are never copied as a
//! whole. Protobuf joins the fields of messages that follow each other.

use std::iter::once;

use bytes::Bytes;
use etcd_base::v3_messages::{
    DeleteRangeResponse, KeyValue, RangeResponse, Response, ResponseOp, TxnResponse,
};
use prost::Message;

use crate::api::transport::grpc::Parts;

/// The size from which a part gets no further element.
const PART_BYTES: usize = 24 << 10;

/// The size up to which a key and its value are copied into a part. A larger value is a part of its own.
const COPIED_BYTES: usize = 256 << 10;

/// Encodes a message in one part.
pub(super) fn whole<M: Message + 'static>(message: M) -> Parts {
    Box::new(once(message).map(|message| message.encode_to_vec().into()))
}

pub(super) fn of_range(RangeResponse { header, kvs, more, count }: RangeResponse) -> Parts {
    let first = RangeResponse { header, ..RangeResponse::default() };
    let last = RangeResponse { more, count, ..RangeResponse::default() };
    Box::new(whole(first).chain(of_keys(2, kvs)).chain(whole(last)))
}

pub(super) fn of_deletion(mut first: DeleteRangeResponse) -> Parts {
    let keys = of_keys(3, std::mem::take(&mut first.prev_kvs));
    Box::new(whole(first).chain(keys))
}

pub(super) fn of_txn(mut first: TxnResponse) -> Parts {
    let responses = std::mem::take(&mut first.responses);
    Box::new(whole(first).chain(of_list(3, responses, PART_BYTES, |operation: ResponseOp| {
        let (field, length, parts) = match operation.response {
            Some(Response::Range(it)) => (1, it.encoded_len(), of_range(it)),
            Some(Response::Put(it)) => (2, it.encoded_len(), whole(it)),
            Some(Response::DeleteRange(it)) => (3, it.encoded_len(), of_deletion(it)),
            Some(Response::Txn(it)) => (4, it.encoded_len(), of_txn(it)),
            None => unreachable!("each operation has a response"),
        };
        Box::new(once(start_of(field, length)).chain(parts))
    })))
}

fn of_keys(field: u8, keys: Vec<KeyValue>) -> Parts {
    of_list(field, keys, COPIED_BYTES, |mut key| {
        let (value, lease) = (std::mem::take(&mut key.value), std::mem::take(&mut key.lease));
        let value = (!value.is_empty()).then(|| [start_of(5, value.len()), value]);
        let last = KeyValue { lease, ..KeyValue::default() };
        Box::new(whole(key).chain(value.into_iter().flatten()).chain(whole(last)))
    })
}

/// Encodes a repeated field. Elements up to `max_bytes` share parts, and `divide` encodes each larger one.
fn of_list<M: Message + 'static>(
    field: u8,
    list: Vec<M>,
    max_bytes: usize,
    divide: fn(M) -> Parts,
) -> Parts {
    let mut list = list.into_iter();
    let next = move || -> Option<Parts> {
        let mut part = Vec::new();
        while part.len() < PART_BYTES
            && let Some(element) = list.next()
        {
            let length = element.encoded_len();
            write_start(field, length, &mut part);
            if length > max_bytes {
                return Some(Box::new(once(part.into()).chain(divide(element))));
            }
            part.reserve(length.max(PART_BYTES.saturating_sub(part.len())));
            element.encode_raw(&mut part);
        }
        (!part.is_empty()).then(|| Box::new(once(part.into())) as Parts)
    };
    Box::new(std::iter::from_fn(next).flatten())
}

/// Returns what precedes a message of this length in a field.
fn start_of(field: u8, length: usize) -> Bytes {
    let mut start = Vec::new();
    write_start(field, length, &mut start);
    start.into()
}

/// Appends that. The number of the field is below 16.
fn write_start(field: u8, length: usize, out: &mut Vec<u8>) {
    out.push(field << 3 | 2);
    prost::encode_length_delimiter(length, out).expect("the buffer grows");
}

#[cfg(test)]
mod tests {
    use etcd_base::v3_messages::{PutResponse, ResponseHeader};

    use super::*;

    #[test]
    fn large_value_is_not_copied() {
        let value = Bytes::from(vec![7; 2 * COPIED_BYTES]);
        let key = KeyValue { key: vec![1], value: value.clone(), lease: 3, ..KeyValue::default() };
        let range = RangeResponse { kvs: vec![key; 2], count: 2, ..RangeResponse::default() };
        let parts: Vec<_> = of_range(range.clone()).collect();
        assert!(parts.concat() == range.encode_to_vec());
        assert_eq!(parts.iter().filter(|part| part.as_ptr() == value.as_ptr()).count(), 2);
    }

    #[test]
    fn parts_of_a_response_have_its_bytes() {
        let found = |length| KeyValue { value: vec![7; length].into(), ..KeyValue::default() };
        let kvs = [50_000, 100, 100, 30_000, 0, 980].map(found).to_vec();
        let header = Some(ResponseHeader { revision: 9, ..ResponseHeader::default() });
        let txn = |responses: Vec<Response>| TxnResponse {
            header,
            succeeded: true,
            responses: responses.into_iter().map(|it| ResponseOp { response: Some(it) }).collect(),
        };
        let range = RangeResponse { header, kvs: kvs.clone(), more: true, count: 7 };
        let deletion = DeleteRangeResponse { header, deleted: 6, prev_kvs: kvs };
        let nested =
            txn(vec![Response::DeleteRange(deletion), Response::Put(PutResponse::default())]);
        let all = txn(vec![Response::Range(range), Response::Txn(nested)]);
        let parts: Vec<_> = of_txn(all.clone()).collect();
        assert_eq!(parts.concat(), all.encode_to_vec());
        assert!(parts.iter().all(|part| part.len() < 51_000));
    }
}
