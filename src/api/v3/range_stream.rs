//! `RangeStream`: the keys of a range at one revision, in messages of about a megabyte. So a list of any
//! size needs no pages, and takes the memory of one message.

use etcd_projections::KeyRef;
use futures_util::StreamExt as _;

use super::kv::{header, lasting_view, read_now};
use super::message::messages;
use super::range::{Query, key_value, range_of, response_size, signed};
use super::wire::{RangeRequest, RangeResponse};
use super::{DEFAULT_TIMEOUT, error};
use crate::api::transport::grpc::Failure;
use crate::api::transport::grpc_request::Requests;
use crate::api::transport::message_stream::ResponseSender;
use crate::api::transport::slow_readers::RESPONSE_TIMEOUT;
use crate::node::Client;

/// The size from which a message gets no further key.
const MESSAGE_BYTES: usize = 1 << 20;

messages! {
    /// Only the last one has the header, the count, and whether there are more keys.
    RangeStreamResponse {
        "1" range_response: RangeResponse,
    }
}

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
    let limit = Query::of(request)?.streamed_keys()?;
    let revision = read_now(client, request, DEFAULT_TIMEOUT).await?.state.tree().revision();
    let (view, revision) = lasting_view(client, request, revision, DEFAULT_TIMEOUT).await?;
    let range = range_of(&request.key, &request.range_end);
    let (mut keys, mut sent) = (range.iter().flat_map(|range| view.tree.keys_in(range)), 0);
    loop {
        let (mut part, mut bytes) = (Vec::<KeyRef<'_>>::new(), 0);
        while bytes < MESSAGE_BYTES
            && sent < limit
            && let Some(next) = keys.next()
        {
            (bytes, sent) = (bytes + response_size(&next, request.keys_only), sent + 1);
            part.push(next);
        }
        let is_last = bytes < MESSAGE_BYTES;
        let mut response = RangeResponse::default();
        if is_last {
            let count = range.as_ref().map_or(0, |range| view.tree.count(range));
            response.header = header(client, revision);
            response.more = count > sent && !request.count_only;
            response.count = signed(count as u64);
        }
        let message = || {
            let kvs =
                part.iter().map(|found| key_value(&found.into(), request.keys_only)).collect();
            RangeStreamResponse { range_response: Some(RangeResponse { kvs, ..response }) }
        };
        if !responses.send_large(bytes, message).await || is_last {
            return Ok(());
        }
    }
}
