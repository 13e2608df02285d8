//! The methods whose requests or responses are a stream, in both forms.
//!
//! ```text
//! gRPC      messages in both directions, for as long as the call lasts
//! gateway   all requests in the body, then a line of JSON for each response
//! ```

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hyper::body::{Frame, Incoming};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::form::{in_snake_case, invalid, last_line, line};
use super::watch::watch;
use super::{election, error, lease, snapshot};
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::grpc::{self, Failure, GrpcBody, Requests, ResponseSender};
use crate::api::transport::response::Response;
use crate::node::Client;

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
}

/// Responds to a call of such a method. Returns the body if it is another one.
pub(in crate::api) fn route_stream<B: StreamBody>(
    client: &Client,
    method: &str,
    body: B,
    connection: &Arc<ConnectionState>,
    settings: StreamSettings,
) -> Result<B::Response, B> {
    let stream = Stream { client, connection, settings };
    Ok(match method {
        "/etcdserverpb.Watch/Watch" => {
            let interval = settings.notify_interval;
            serve(stream, body, |client, requests, responses| {
                watch(client, requests, responses, interval)
            })
        }
        "/etcdserverpb.Lease/LeaseKeepAlive" => serve(stream, body, lease::keep_alive),
        "/etcdserverpb.Maintenance/Snapshot" => serve(stream, body, snapshot::snapshot),
        "/v3electionpb.Election/Observe" => serve(stream, body, election::observe),
        _ => return Err(body),
    })
}

/// What all streams have in common.
#[derive(Clone, Copy)]
struct Stream<'c> {
    client: &'c Client,
    connection: &'c Arc<ConnectionState>,
    settings: StreamSettings,
}

/// Serves a stream with a method until it ends, the machine shuts down, or a required leader is missing.
fn serve<B, Q, A, F>(
    Stream { client, connection, settings }: Stream<'_>,
    body: B,
    method: impl FnOnce(Client, Requests<Q>, ResponseSender<A>) -> F,
) -> B::Response
where
    B: StreamBody,
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Serialize + 'static,
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let requests = match body.requests() {
        Ok(requests) => requests,
        Err(response) => return response,
    };
    let mut shutdown = client.shutdown();
    B::respond(grpc::responses(Arc::clone(connection), |responses| {
        let serving = method(client.clone(), requests, responses);
        let client = client.clone();
        async move {
            tokio::select! {
                served = serving => served,
                () = shutdown.begun() => Err(error::STOPPED),
                () = until_leaderless(&client), if settings.requires_leader => Err(error::NO_LEADER),
            }
        }
    }))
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

    fn respond<A: Message + Serialize + 'static>(
        responses: grpc::ResponseStream<A>,
    ) -> Self::Response;
}

/// Protobuf, as it arrives.
impl StreamBody for Incoming {
    type Response = hyper::Response<GrpcBody>;

    fn requests<Q: Message + Default + 'static>(self) -> Result<Requests<Q>, Self::Response> {
        Ok(grpc::requests(self))
    }

    fn respond<A: Message + 'static>(responses: grpc::ResponseStream<A>) -> Self::Response {
        grpc::stream_response(responses)
    }
}

/// JSON, read to its end.
impl StreamBody for Vec<u8> {
    type Response = Response;

    fn requests<Q: Message + DeserializeOwned + 'static>(self) -> Result<Requests<Q>, Response> {
        let requests = serde_json::Deserializer::from_slice(&self).into_iter();
        let requests = requests.map(|request| serde_json::from_value(in_snake_case(request?)));
        let requests = requests.collect::<Result<Vec<Q>, _>>().map_err(|error| invalid(&error))?;
        Ok(Box::pin(stream::iter(requests.into_iter().map(Ok))))
    }

    fn respond<A: Message + Serialize + 'static>(responses: grpc::ResponseStream<A>) -> Response {
        let lines = responses.map(|response| {
            let mut line = match response {
                Ok((response, _unsent)) => line(&json!({"result": response})),
                Err(failure) => last_line(failure),
            };
            line.push(b'\n');
            Ok(Frame::data(Bytes::from(line)))
        });
        Response::stream(Box::pin(lines), false)
    }
}
