//! gRPC calls on the client port, over HTTP/2.
//!
//! They have the same checks as requests of the v1 API: the origin of web pages, authentication, rate
//! limits, and permissions.

use std::convert::Infallible;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response};

use super::access_log::AccessLogEntry;
use super::clients::Clients;
use super::transport::body;
use super::transport::connection_state::ConnectionState;
use super::transport::grpc::{self, Code, Failure, GrpcBody};
use super::transport::http2::serve_http2;
use super::transport::socket::Socket;
use super::v3::{self, Call, Protobuf, StreamSettings};
use crate::node::Shutdown;

/// The header with which a client ends its streams when there is no leader.
const REQUIRES_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// The maximum size of a message with its frame. Larger ones are not read.
const MESSAGE_BYTES: usize = 2 << 20;

const TOO_LARGE: Failure =
    Failure(Code::ResourceExhausted, "message is larger than 2 MiB, or incomplete");
const CROSS_SITE: Failure = Failure(
    Code::PermissionDenied,
    "host name or origin not allowed: see --allowed-hosts and --cors",
);

/// Serves an HTTP/2 connection until it ends.
pub(super) async fn serve_calls(
    clients: Clients,
    socket: Socket,
    shutdown: Shutdown,
    expired: impl Future<Output = ()>,
) {
    let (state, full_flag) = (clients.new_connection(), clients.port.full_flag.clone());
    let connection = Arc::clone(&state);
    let handler = move |request: Request<Incoming>| {
        let (clients, connection) = (clients.clone(), Arc::clone(&connection));
        let call = connection.begin_request();
        // Boxed, since hyper and tokio would copy its few KiB five times to start its task.
        Box::pin(async move {
            let response = respond(clients, connection, request).await;
            Ok::<_, Infallible>(response.map(|body| body.of_call(call)))
        })
    };
    serve_http2(socket, &state, &full_flag, service_fn(handler), shutdown, expired).await;
}

/// Responds to a call.
async fn respond(
    clients: Clients,
    connection: Arc<ConnectionState>,
    mut request: Request<Incoming>,
) -> Response<GrpcBody> {
    // HTTP/2 has the host in the URI, maybe after a user name (`transport::scheme_in_host`).
    let authority = request.uri().authority().and_then(|it| it.as_str().rsplit('@').next());
    if let Some(Ok(host)) = authority.map(HeaderValue::try_from) {
        request.headers_mut().entry(header::HOST).or_insert(host);
    }
    let mut entry = AccessLogEntry::of(&request);
    let response = match call(&clients, connection, request, &mut entry).await {
        Ok(response) => response,
        Err(failure) => grpc::failed(failure),
    };
    clients.port.access_log.note(&entry, grpc::http_status(&response));
    response
}

async fn call(
    clients: &Clients,
    connection: Arc<ConnectionState>,
    request: Request<Incoming>,
    entry: &mut AccessLogEntry,
) -> Result<Response<GrpcBody>, Failure> {
    let headers = request.headers();
    let content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    if !content_type.is_some_and(|it| it.starts_with(grpc::GRPC.as_bytes())) {
        return Ok(grpc::not_grpc());
    }
    clients.port.config.same_origin.check(&request).map_err(|_| CROSS_SITE)?;
    let timeout = grpc::timeout(headers);
    let shown = v3::credentials(request.uri().path(), headers);
    let client = clients.admit(shown.as_deref(), false, true).await?;
    let settings = StreamSettings {
        notify_interval: clients.port.config.watch_progress_interval,
        requires_leader: headers.contains_key(&REQUIRES_LEADER),
    };
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    let mut body = match v3::route_stream(&client, path, body, &connection, settings) {
        Ok(response) => return Ok(response),
        Err(body) => body,
    };
    let body = body::read(&mut body, MESSAGE_BYTES, &connection).await;
    let (body, _memory) = body.map_err(|_| TOO_LARGE)?;
    entry.may_wait = v3::may_wait(path);
    let call = Call { client: &client, body, timeout, form: Protobuf { connection } };
    let response = v3::route(path, call).await;
    entry.note_proposal(&client);
    Ok(response)
}
