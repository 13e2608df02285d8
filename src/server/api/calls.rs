//! gRPC calls on the client port.
//!
//! They have the same checks as requests of the v1 API: the origin of web pages, authentication, rate
//! limits, and permissions.

use std::sync::Arc;

use etcd_base::metrics::CountedCall;
use hyper::body::Incoming;
use hyper::{Request, Response};

use super::access_log::AccessLogEntry;
use super::clients::Clients;
use super::served_replay;
use super::transport::connection_state::ConnectionState;
use super::transport::grpc::{self, Code, Failure, GrpcBody};
use super::transport::grpc_request::GrpcRequest;
use super::v3::{self, Call, Metadata, Protobuf, Stream, StreamSettings};

const CROSS_SITE: Failure = Failure(
    Code::PermissionDenied,
    "host name or origin not allowed: see --allowed-hosts and --cors",
);

/// Responds to a call.
pub(super) async fn respond(
    clients: &Clients,
    connection: Arc<ConnectionState>,
    request: Request<Incoming>,
) -> Response<GrpcBody> {
    let mut entry = AccessLogEntry::of(&request);
    let mut counted =
        clients.port.calls.begin(request.uri().path(), &Metadata::of(request.headers()));
    let response = call(clients, connection, request, &mut entry, &mut counted).await;
    let response = response.unwrap_or_else(grpc::failed);
    let code = grpc::code_of(&response);
    counted.end(code.map(Code::name));
    clients.port.access_log.note(&entry, code.map_or(response.status(), Code::http_status));
    response
}

async fn call(
    clients: &Clients,
    connection: Arc<ConnectionState>,
    request: Request<Incoming>,
    entry: &mut AccessLogEntry,
    counted: &mut CountedCall,
) -> Result<Response<GrpcBody>, Failure> {
    clients.port.config.same_origin.check_call(&request).map_err(|_| CROSS_SITE)?;
    let (method, metadata) = (request.uri().path(), Metadata::of(request.headers()));
    let admitted = clients.admit(metadata.credentials(method).as_deref(), false, true).await;
    let client = admitted.map_err(|error| v3::resumable(method, error.into()))?;
    if client.is_of_replay() {
        served_replay::permit_call(&clients.port.node, method, &metadata)?;
    }
    metadata.check_leader(&client)?;
    let settings = StreamSettings {
        notify_interval: clients.port.config.watch_progress_interval,
        requires_leader: metadata.requires_leader(),
        // A client of gRPC ends its streams itself.
        timeout: None,
    };
    let timeout = metadata.timeout().unwrap_or_default();
    let (uri, body) = GrpcRequest::split(request);
    let method = uri.path();
    let stream = Stream { client: &client, connection: &connection, settings, counted };
    let body = match v3::route_stream(method, stream, body) {
        Ok(response) => return Ok(response),
        Err(body) => body,
    };
    let limits = clients.port.config.request_limits.of_method(method);
    let (body, _memory) = body.message(limits.bytes, &connection).await?;
    entry.may_wait = v3::may_wait(method);
    let form = Protobuf { connection };
    let call = Call { client: &client, body, limits, timeout, form, counted };
    let response = v3::route(method, call).await;
    entry.note_proposal(&client);
    Ok(response)
}
