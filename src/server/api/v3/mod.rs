//! The etcd v3 API: gRPC calls on the same keys as the v1 API.
//!
//! ```text
//! call ─▶ message (`v3_messages`) ─▶ service ─▶ node: read a range, execute a transaction ─▶ response
//! ```
//!
//! Every write becomes one transaction in the log. Codes and texts of errors are those of etcd
//! (`error`), since its clients compare them.

mod auth;
mod cluster;
#[cfg(test)]
mod descriptors;
mod due_watches;
mod election;
mod error;
mod events;
mod form;
#[cfg(test)]
mod fuzz;
mod gateway;
mod kv;
mod lease;
mod lease_schedule;
mod limits;
mod lock;
mod maintenance;
mod metadata;
mod methods;
mod parts;
mod queue;
mod range;
mod range_stream;
mod roles;
mod snapshot;
mod streams;
mod txn;
mod txn_duplicates;
mod txn_past;
mod txn_response;
mod txn_size;
mod users;
mod watch;
mod watch_responses;

use std::future::Future;
use std::time::Duration;

use etcd_base::metrics::CountedCall;
use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_machine::operations::{Client, ReadPermit};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::error::REQUEST_TOO_LARGE;
use self::form::Encoding;
use super::transport::grpc::{Failure, Parts};

pub(super) use error::{READ_ONLY_REPLAY, TOO_MANY_REQUESTS, resumable};
pub(super) use form::{GatewayError, Protobuf, describe_problem};
pub(super) use gateway::{gateway, gateway_method, is_gateway, version};
pub use limits::RequestLimits;
pub(super) use metadata::{Metadata, WITHOUT_CREDENTIALS};
pub(super) use methods::{CallCounters, METHODS, may_wait, route, route_stream};
pub(super) use streams::{Stream, StreamSettings};

/// The timeout of a call that names none, as in etcd.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(7);

/// The version of etcd whose API this is. Clients use features according to it.
const ETCD_VERSION: &str = "3.6.0";

/// A message, and the permit of a large one until it is sent.
pub(super) struct Reply<M> {
    message: M,
    parts: fn(M) -> Parts,
    permit: Option<ReadPermit>,
    /// The failure if there is no memory to send it. After a write, it must not invite a retry.
    unsent: Failure,
}

/// A call: its client, the body of its request, its timeout, and its form.
pub(super) struct Call<'c, F> {
    pub(super) client: &'c Client,
    pub(super) body: Vec<u8>,
    pub(super) limits: RequestLimits,
    /// The timeout that the client has set.
    pub(super) timeout: Option<Duration>,
    pub(super) form: F,
    pub(super) counted: &'c CountedCall,
}

impl<'c, F: Encoding> Call<'c, F> {
    /// Decodes the request, and answers it with a method of the API.
    async fn respond<Q, A, R>(
        self,
        method: impl FnOnce(&'c Client, Q, Duration) -> R,
    ) -> F::Response
    where
        Q: Message + Default + DeserializeOwned,
        A: Message + Serialize + 'static,
        R: Future<Output = Result<Reply<A>, Failure>>,
    {
        let Self { client, body, limits, timeout, form, counted } = self;
        let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
        let admitted = match txn_size::admit::<F>(&body, limits, timeout).await {
            Ok(admitted) => admitted,
            Err(failure) => return form.respond::<A>(Err(failure)).await,
        };
        let decoded = busy(body.len() > LARGE_BYTES || admitted.is_many(), || {
            form.decode(body, admitted.operations)
                .map(|request: Q| (request.encoded_len(), request))
        });
        let (bytes, request) = match decoded {
            Ok(decoded) => decoded,
            Err(response) => return response,
        };
        counted.received(bytes);
        let response = if bytes > limits.bytes {
            Err(REQUEST_TOO_LARGE)
        } else {
            method(client, request, timeout).await
        };
        if let Ok(reply) = &response {
            counted.responded(reply.message.encoded_len());
        }
        form.respond(response).await
    }
}

/// Caps the timeout of a call that clients retry on another machine, so that it fails early enough for
/// that, as in etcd.
fn cap_timeout(timeout: Duration) -> Duration {
    timeout.min(DEFAULT_TIMEOUT)
}
