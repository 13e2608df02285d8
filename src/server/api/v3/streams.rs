//! The methods whose requests or responses are a stream, in both forms.
//!
//! ```text
//! gRPC      messages in both directions, for as long as the call lasts
//! gateway   all requests in the body, then a line of JSON for each response
//! ```

use std::borrow::Cow;
use std::future::{Future, pending};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use etcd_base::metrics::CountedCall;
use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_log::json_line;
use etcd_machine::operations::Client;
use futures_util::{TryStreamExt as _, stream};
use hyper::body::Frame;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::error;
use super::form::{GatewayError, in_snake_case, last_line};
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::grpc::{self, Failure, GrpcBody};
use crate::api::transport::grpc_request::{GrpcRequest, Requests};
use crate::api::transport::message_stream::{MessageStream, ResponseSender, StreamPart};
use crate::api::transport::response::Response;

/// The interval at which a stream that requires a leader looks for one. It ends if there is none twice.
const LEADER_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of a stream.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct StreamSettings {
    /// The interval of the progress notifications of watches (`progress_notify`).
    pub(in crate::api) notify_interval: Duration,
    /// Whether the stream ends when this machine knows no leader. Its client can then extend its leases
    /// through another machine before they end.
    pub(in crate::api) requires_leader: bool,
    /// The time after which the stream ends.
    pub(in crate::api) timeout: Option<Duration>,
}

/// What all streams have in common.
pub(in crate::api) struct Stream<'c> {
    pub(in crate::api) client: &'c Client,
    pub(in crate::api) connection: &'c Arc<ConnectionState>,
    pub(in crate::api) settings: StreamSettings,
    /// A stream that begins takes this over.
    pub(in crate::api) counted: &'c mut CountedCall,
}

/// Serves a stream with a method until it ends, its time is over, the machine shuts down, or a required leader is missing.
pub(super) fn serve<B, Q, A, F>(
    Stream { client, connection, settings, counted }: Stream<'_>,
    body: B,
    method: impl FnOnce(Client, Requests<Q>, ResponseSender<A>) -> F,
) -> B::Response
where
    B: StreamBody,
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Clone + Serialize + 'static,
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let requests = match body.requests() {
        Ok(requests) => requests,
        Err(response) => return response,
    };
    let count = counted.request_counter();
    let requests = Box::pin(requests.inspect_ok(move |request: &Q| count(request.encoded_len())));
    let mut shutdown = client.shutdown();
    let responses = MessageStream::spawn(Arc::clone(connection), |output| {
        let serving = method(
            client.clone(),
            requests,
            output.encoding(B::encode).counting(counted.response_counter()),
        );
        let client = client.clone();
        async move {
            tokio::select! {
                served = serving => served,
                () = shutdown.begun() => Err(error::STOPPED),
                () = until_late(settings.timeout) => Err(error::LATE),
                () = until_leaderless(&client), if settings.requires_leader => Err(error::NO_LEADER),
            }
        }
    });
    B::respond(responses.counted_as(std::mem::take(counted)))
}

/// Waits for the end of a timeout, if there is one.
pub(super) async fn until_late(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tokio::time::sleep(timeout).await,
        None => pending().await,
    }
}

/// Waits until the cluster has had no leader for a while.
async fn until_leaderless(client: &Client) {
    let mut was_missing = false;
    loop {
        tokio::time::sleep(LEADER_INTERVAL).await;
        let is_missing = client.raft_status().leader.is_none();
        if is_missing && was_missing {
            return;
        }
        was_missing = is_missing;
    }
}

/// The body of a request, which determines the form of the call.
pub(in crate::api) trait StreamBody {
    type Response;

    /// Decodes the requests, or returns the response to invalid ones.
    fn requests<Q: Message + Default + DeserializeOwned + 'static>(
        self,
    ) -> Result<Requests<Q>, Self::Response>;

    /// Appends a response, with `further` fields that are encoded as protobuf.
    fn encode<A: Message + Clone + Serialize>(response: &A, further: &[u8], out: &mut Vec<u8>);

    fn respond(responses: MessageStream) -> Self::Response;
}

/// Protobuf, as it arrives.
impl StreamBody for GrpcRequest {
    type Response = hyper::Response<GrpcBody>;

    fn requests<Q: Message + Default + 'static>(self) -> Result<Requests<Q>, Self::Response> {
        Ok(self.messages())
    }

    fn encode<A: Message>(response: &A, further: &[u8], out: &mut Vec<u8>) {
        grpc::write_framed(response, further, out);
    }

    fn respond(responses: MessageStream) -> Self::Response {
        grpc::stream_response(responses)
    }
}

/// JSON, read to its end.
impl StreamBody for Vec<u8> {
    type Response = Result<Response, GatewayError>;

    fn requests<Q: Message + DeserializeOwned + 'static>(
        self,
    ) -> Result<Requests<Q>, Self::Response> {
        let requests = serde_json::Deserializer::from_slice(&self).into_iter();
        let requests = requests.map(|request| serde_json::from_value(in_snake_case(request?)));
        let requests = requests
            .collect::<Result<Vec<Q>, _>>()
            .map_err(|error| Err(GatewayError::invalid(error)))?;
        Ok(Box::pin(stream::iter(requests.into_iter().map(Ok))))
    }

    fn encode<A: Message + Clone + Serialize>(response: &A, further: &[u8], out: &mut Vec<u8>) {
        let mut response = Cow::Borrowed(response);
        if !further.is_empty() {
            response.to_mut().merge(further).expect("this machine has encoded them");
        }
        let is_long = response.encoded_len() > LARGE_BYTES;
        busy(is_long, || json_line::append(out, &json!({"result": response})));
    }

    fn respond(responses: MessageStream) -> Self::Response {
        let mut responses = Some(responses);
        let lines = stream::poll_fn(move |cx| {
            let Some(open) = &mut responses else { return Poll::Ready(None) };
            let bytes = match ready!(open.poll_part(cx))? {
                StreamPart::Piece { bytes, .. } => Some(bytes),
                StreamPart::End(status) => {
                    responses = None;
                    status.err().map(|failure| Bytes::from(last_line(failure)))
                }
            };
            Poll::Ready(bytes.map(|bytes| Ok(Frame::data(bytes))))
        });
        Ok(Response::gateway_stream(Box::pin(lines)))
    }
}
