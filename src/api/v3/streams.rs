//! The methods whose requests or answers are a stream, in both forms.
//!
//! ```text
//! gRPC      messages in both directions, for as long as the call lasts
//! gateway   all requests in the body, then a line of JSON for each answer
//! ```

use std::future::Future;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hyper::Response;
use hyper::body::{Frame, Incoming};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::form::{in_snake_case, invalid, last_line, line};
use super::watch::{WatchSettings, watch};
use super::{election, error, lease, snapshot};
use crate::api::http::answer::Answer;
use crate::api::http::grpc::{self, Answers, Failure, GrpcBody, Requests};
use crate::api::http::unsent::Connection;
use crate::node::Client;

/// Answers a call of such a method. Returns the body if it is another one.
pub(in crate::api) fn route_stream<B: StreamBody>(
    client: &Client,
    method: &str,
    body: B,
    connection: &Connection,
    settings: WatchSettings,
) -> Result<B::Answer, B> {
    Ok(match method {
        "/etcdserverpb.Watch/Watch" => {
            let watch = |client, requests, answers| watch(client, requests, answers, settings);
            serve(client, body, connection, watch)
        }
        "/etcdserverpb.Lease/LeaseKeepAlive" => serve(client, body, connection, lease::keep_alive),
        "/etcdserverpb.Maintenance/Snapshot" => serve(client, body, connection, snapshot::snapshot),
        "/v3electionpb.Election/Observe" => serve(client, body, connection, election::observe),
        _ => return Err(body),
    })
}

/// Serves a stream with a method until it ends, or the machine shuts down.
fn serve<B, Q, A, F>(
    client: &Client,
    body: B,
    connection: &Connection,
    method: impl FnOnce(Client, Requests<Q>, Answers<A>) -> F,
) -> B::Answer
where
    B: StreamBody,
    Q: Message + Default + DeserializeOwned + 'static,
    A: Message + Serialize + 'static,
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let requests = match body.requests() {
        Ok(requests) => requests,
        Err(answer) => return answer,
    };
    let mut shutdown = client.shutdown();
    B::answer(grpc::answers(connection.clone(), |answers| {
        let serving = method(client.clone(), requests, answers);
        async move {
            tokio::select! {
                served = serving => served,
                () = shutdown.begun() => Err(error::STOPPED),
            }
        }
    }))
}

/// The body of a request, which determines the form of the call.
pub(in crate::api) trait StreamBody {
    type Answer;

    /// Decodes the requests, or returns the answer to invalid ones.
    fn requests<Q: Message + Default + DeserializeOwned + 'static>(
        self,
    ) -> Result<Requests<Q>, Self::Answer>;

    fn answer<A: Message + Serialize + 'static>(answers: grpc::SentAnswers<A>) -> Self::Answer;
}

/// Protobuf, as it arrives.
impl StreamBody for Incoming {
    type Answer = Response<GrpcBody>;

    fn requests<Q: Message + Default + 'static>(self) -> Result<Requests<Q>, Self::Answer> {
        Ok(grpc::requests(self))
    }

    fn answer<A: Message + 'static>(answers: grpc::SentAnswers<A>) -> Self::Answer {
        grpc::answer_stream(answers)
    }
}

/// JSON, read to its end.
impl StreamBody for Vec<u8> {
    type Answer = Answer;

    fn requests<Q: Message + DeserializeOwned + 'static>(self) -> Result<Requests<Q>, Answer> {
        let requests = serde_json::Deserializer::from_slice(&self).into_iter();
        let requests = requests.map(|request| serde_json::from_value(in_snake_case(request?)));
        let requests = requests.collect::<Result<Vec<Q>, _>>().map_err(|error| invalid(&error))?;
        Ok(Box::pin(stream::iter(requests.into_iter().map(Ok))))
    }

    fn answer<A: Message + Serialize + 'static>(answers: grpc::SentAnswers<A>) -> Answer {
        let lines = answers.map(|answer| {
            let mut line = match answer {
                Ok((answer, _unsent)) => line(&json!({"result": answer})),
                Err(failure) => last_line(failure),
            };
            line.push(b'\n');
            Ok(Frame::data(Bytes::from(line)))
        });
        Answer::stream(Box::pin(lines), false)
    }
}
