//! Encodes a response with many keys in parts, each when the client takes it. So its values are never copied as a
//! whole. Protobuf joins the fields of messages that follow each other.

use std::iter::once;

use bytes::Bytes;
use prost::Message;

use super::wire::{
    DeleteRangeResponse, KeyValue, RangeResponse, Response, ResponseOp, TxnResponse,
};
use crate::api::transport::grpc::Parts;

/// The size from which a part gets no further key.
const PART_BYTES: usize = 24 << 10;

/// Encodes a message in one part.
pub(super) fn whole<M: Message + 'static>(message: M) -> Parts {
    Box::new(once(message).map(|message| message.encode_to_vec().into()))
}

pub(super) fn of_range(RangeResponse { header, kvs, more, count }: RangeResponse) -> Parts {
    let first = RangeResponse { header, ..RangeResponse::default() };
    let last = RangeResponse { more, count, ..RangeResponse::default() };
    let keys = groups(kvs).map(|kvs| RangeResponse { kvs, ..RangeResponse::default() });
    Box::new(once(first).chain(keys).chain([last]).flat_map(whole))
}

pub(super) fn of_deletion(mut first: DeleteRangeResponse) -> Parts {
    let keys = groups(std::mem::take(&mut first.prev_kvs));
    let keys = keys.map(|prev_kvs| DeleteRangeResponse { prev_kvs, ..Default::default() });
    Box::new(once(first).chain(keys).flat_map(whole))
}

pub(super) fn of_txn(mut first: TxnResponse) -> Parts {
    let responses = std::mem::take(&mut first.responses);
    Box::new(whole(first).chain(responses.into_iter().flat_map(|operation: ResponseOp| {
        let outer = start_of(3, operation.encoded_len());
        let (field, length, parts) = match operation.response {
            Some(Response::Range(it)) => (1, it.encoded_len(), of_range(it)),
            Some(Response::Put(it)) => (2, it.encoded_len(), whole(it)),
            Some(Response::DeleteRange(it)) => (3, it.encoded_len(), of_deletion(it)),
            Some(Response::Txn(it)) => (4, it.encoded_len(), of_txn(it)),
            None => unreachable!("each operation has a response"),
        };
        [outer, start_of(field, length)].into_iter().chain(parts)
    })))
}

/// Returns what precedes a message of this length in a field, whose number is below 16.
fn start_of(field: u8, length: usize) -> Bytes {
    let mut start = vec![field << 3 | 2];
    prost::encode_length_delimiter(length, &mut start).expect("the buffer grows");
    start.into()
}

fn groups(keys: Vec<KeyValue>) -> impl Iterator<Item = Vec<KeyValue>> {
    let mut keys = keys.into_iter();
    std::iter::from_fn(move || {
        let (mut group, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES
            && let Some(key) = keys.next()
        {
            bytes += key.encoded_len();
            group.push(key);
        }
        (!group.is_empty()).then_some(group)
    })
}

#[cfg(test)]
mod tests {
    use super::super::wire::{PutResponse, ResponseHeader};
    use super::*;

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
