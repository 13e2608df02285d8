//! The gateway: the same calls as JSON, for curl and for clients without gRPC.
//!
//! ```text
//! curl localhost:2379/v3/kv/put -d '{"key":"Zm9v","value":"YmFy"}'
//! curl localhost:2379/v3/watch -N -d '{"create_request":{"key":"Zm9v"}}'     a line for each response
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_base::metrics::CountedCall;
use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_log::json_line;
use etcd_machine::operations::Client;
use hyper::{Method, header};
use serde_json::json;

use super::form::{GatewayError, Json, check};
use super::streams::{Stream, StreamSettings, until_late};
use super::{
    Call, ETCD_VERSION, Metadata, RequestLimits, error, may_wait, methods, route, route_stream,
};
use crate::api::transport::body::BodyError;
use crate::api::transport::response::Response;
use crate::api::v1::api_request::ApiRequest;
use crate::api::v1::problem::Problem;

const NO_WEBSOCKET: &str =
    "WebSocket is not supported: send a POST, and read a line for each response";

/// Returns whether a path belongs to the gateway, even if it has no such method.
pub(in crate::api) fn is_gateway(path: &str) -> bool {
    below_version(path).is_some()
}

fn below_version(path: &str) -> Option<&str> {
    let path = path.strip_prefix("/v3")?;
    Some(path.strip_prefix("beta").unwrap_or(path)).filter(|path| path.starts_with('/'))
}

/// Returns the method that a path of the gateway stands for.
pub(in crate::api) fn gateway_method(path: &str) -> Option<&'static str> {
    methods::of_gateway(below_version(path)?)
}

/// Returns the version of etcd whose API this is, in the form in which its clients ask for it.
pub(in crate::api) fn version() -> Response {
    let versions = json!({"etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION});
    Response::json(json_line::to_vec(&versions))
}

/// Returns the maximum size of a body: the largest request in Base64, and the JSON around it.
fn max_body_bytes(limits: RequestLimits) -> usize {
    limits.bytes / 3 * 4 + (1 << 10) + 64 * limits.further_operations()
}

/// Responds to a request to the gateway.
pub(in crate::api) async fn gateway(
    client: &Client,
    method: &str,
    request: &mut ApiRequest,
    metadata: &Metadata<'_>,
    (notify_interval, limits): (Duration, RequestLimits),
    counted: &mut CountedCall,
) -> Result<Response, GatewayError> {
    if request.method() != Method::POST {
        let upgrade = request.headers().get(header::UPGRADE);
        let is_websocket =
            upgrade.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"));
        let problem = Problem::method("POST");
        return Err(if is_websocket { problem.with_text(NO_WEBSOCKET) } else { problem }.into());
    }
    let connection = Arc::clone(&request.connection);
    let (body, _memory) =
        request.read_body(max_body_bytes(limits)).await.map_err(|error| match error {
            BodyError::TooLarge => Problem::invalid(error::REQUEST_TOO_LARGE.1).closing(),
            error => error.into(),
        })?;
    let body = busy(body.len() > LARGE_BYTES, || check(body, limits));
    let body = body.map_err(GatewayError::invalid)?;
    metadata.check_leader(client)?;
    let (timeout, requires_leader) = (metadata.timeout()?, metadata.requires_leader());
    let settings = StreamSettings { notify_interval, requires_leader, timeout };
    let stream = Stream { client, connection: &connection, settings, counted };
    let body = match route_stream(method, stream, body) {
        Ok(response) => return response,
        Err(body) => body,
    };
    // A client that has stopped waiting must not get the lock.
    let ends_at_half_close = &request.connection.ends_at_half_close;
    ends_at_half_close.store(may_wait(method), Ordering::Relaxed);
    let call = Call { client, body, limits, timeout, form: Json { connection }, counted };
    let response = tokio::select! {
        biased;
        () = until_late(timeout) => Err(error::LATE.into()),
        response = route(method, call) => response,
    };
    ends_at_half_close.store(false, Ordering::Relaxed);
    response
}
