//! `RangeStream`: the keys of a range at one revision, in messages of about a megabyte. So a list of any
//! size needs no pages, and takes the memory of one message; at an old revision, also that of the values
//! that are read ahead.

use etcd_base::util::blocking::busy;
use etcd_base::v3_messages::{RangeRequest, RangeResponse, RangeStreamResponse};
use etcd_machine::operations::{Client, PastError, RangeView};
use futures_util::StreamExt as _;

use super::kv::{header, read_lasting, read_now};
use super::range::{KEY_BYTES, Query, key_value, range_of, response_size, signed};
use super::{DEFAULT_TIMEOUT, error};
use crate::api::transport::grpc::{Failure, NO_MEMORY};
use crate::api::transport::grpc_request::Requests;
use crate::api::transport::message_stream::ResponseSender;
use crate::api::transport::slow_readers::RESPONSE_TIMEOUT;

/// The size from which a message gets no further key.
const MESSAGE_BYTES: usize = 1 << 20;

/// Sends the keys of a range. Its view holds a permit, so the client must read them in time.
pub(super) async fn range_stream(
    client: Client,
    mut requests: Requests<RangeRequest>,
    responses: ResponseSender<RangeStreamResponse>,
) -> Result<(), Failure> {
    let Some(request) = requests.next().await.transpose()? else { return Ok(()) };
    let sent = tokio::time::timeout(RESPONSE_TIMEOUT, send_keys(&client, &request, &responses));
    sent.await.map_err(|_| error::LATE)?
}

async fn send_keys(
    client: &Client,
    request: &RangeRequest,
    responses: &ResponseSender<RangeStreamResponse>,
) -> Result<(), Failure> {
    if request.key.is_empty() {
        return Err(error::EMPTY_KEY);
    }
    let query = Query::of(request)?;
    let limit = query.streamed_keys()?;
    let revision = read_now(client, request, DEFAULT_TIMEOUT).await?.state.tree().revision();
    let open = |view: RangeView| Ok((view.count()?, view.lasting(RESPONSE_TIMEOUT)));
    let ((count, view), revision) =
        read_lasting(client, request, revision, DEFAULT_TIMEOUT, open).await?;
    let count = range_of(&request.key, &request.range_end).map_or(0, |_| count);
    let mut keys = busy(true, || view.keys(limit.min(count), query.needs_values()));
    loop {
        let (part, bytes) = busy(true, || {
            let (mut part, mut bytes) = (Vec::new(), 0);
            while bytes < MESSAGE_BYTES
                && let Some(next) = keys.next().transpose()?
            {
                let next = key_value(&next, !query.needs_values());
                bytes += response_size(&next, request.keys_only);
                part.push(next);
            }
            if !query.is_sorted() {
                // As in etcd, a target without an order applies within each message.
                part.sort_by(|left, right| query.compare(left, right));
            }
            Ok::<_, PastError>((part, bytes))
        })?;
        let (is_last, keys_in_part) = (bytes < MESSAGE_BYTES, part.len());
        let mut response = RangeResponse::default();
        if is_last {
            response.header = header(client, revision);
            response.more = count > limit && !request.count_only;
            response.count = signed(count as u64);
        }
        let message = || {
            let kvs = part.into_iter().map(|key| query.as_sent(key)).collect();
            RangeStreamResponse { range_response: Some(RangeResponse { kvs, ..response }) }
        };
        let (hold, memory) = (view.hold(), bytes + KEY_BYTES * keys_in_part);
        hold.take(memory);
        let is_read = hold.unless_ended(responses.send_large(bytes, message)).await;
        hold.release(memory);
        if !is_read.ok_or(NO_MEMORY)? || is_last {
            return Ok(());
        }
    }
}
