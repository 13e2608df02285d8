//! The requests of an HTTP/2 connection: gRPC calls, and all routes that HTTP/1 has.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use etcd_base::metrics::ShedReason;
use etcd_machine::operations::Shutdown;
use http_body_util::{BodyExt as _, Either, Full, StreamBody};
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};

use super::clients::{Clients, Service};
use super::transport::connection_state::ConnectionState;
use super::transport::grpc;
use super::transport::http2::serve_http2;
use super::transport::response::Body;
use super::transport::slow_readers::{PIECE_BYTES, pieces_of};
use super::transport::socket::Socket;
use super::{calls, dispatch};

/// Serves an HTTP/2 connection until it ends.
pub(super) async fn serve_multiplexed(
    clients: Clients,
    socket: Socket,
    shutdown: Shutdown,
    expired: impl Future<Output = ()>,
) {
    let (state, full_flags) = (clients.new_connection(), clients.full_flags());
    let connection = Arc::clone(&state);
    let handler = move |request: Request<Incoming>| {
        let (clients, connection) = (clients.clone(), Arc::clone(&connection));
        let in_progress = connection.begin_request();
        // Boxed, since hyper and tokio would copy its few KiB five times to start its task.
        Box::pin(async move {
            let request = with_host(request);
            let response = if grpc::is_call(&request) {
                connection.has_calls.store(true, Ordering::Relaxed);
                calls::respond(&clients, connection, request).await.map(Either::Left)
            } else {
                Box::pin(respond(&clients, &connection, request)).await.map(Either::Right)
            };
            Ok::<_, Infallible>(response.map(|body| holding(body, in_progress)))
        })
    };
    serve_http2(socket, &state, &full_flags, service_fn(handler), shutdown, expired).await;
}

/// Responds to a request that is no gRPC call. It may take as much memory as an HTTP/1 connection, so it
/// has the same limits.
async fn respond(
    clients: &Clients,
    connection: &Arc<ConnectionState>,
    request: Request<Incoming>,
) -> Response<impl hyper::body::Body<Data = bytes::Bytes, Error = BodyError> + use<>> {
    let (slot, is_head) = (clients.request_slot(), request.method() == Method::HEAD);
    if slot.is_none() {
        clients.port.node.metrics().shed(ShedReason::Connections);
    }
    let service = if slot.is_some() { Service::Full } else { Service::HealthOnly };
    let response = dispatch::respond(clients, service, connection, request).await.response().await;
    completed(response, is_head).map(|body| holding(in_pieces(body, connection), slot))
}

/// Moves the host of the URI to where HTTP/1 has it.
fn with_host(mut request: Request<Incoming>) -> Request<Incoming> {
    let authority = request.uri().authority().map(|it| HeaderValue::try_from(it.as_str()));
    if let Some(Ok(host)) = authority {
        request.headers_mut().insert(header::HOST, host);
    }
    request
}

/// Does what hyper does for HTTP/1 only: it adds the date and the length, and omits the body for HEAD.
fn completed(mut response: Response<Body>, is_head: bool) -> Response<Body> {
    let has_content =
        ![StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&response.status());
    if let Some(length) = response.body().size_hint().exact().filter(|_| has_content) {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    let date = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()));
    response.headers_mut().insert(header::DATE, date.expect("a date has visible characters only"));
    response.map(|body| if is_head { Either::Left(Full::default()) } else { body })
}

/// Divides a large body. h2 would take it whole, and keep it for as long as the client does not read.
fn in_pieces(body: Body, connection: &Arc<ConnectionState>) -> Body {
    match body {
        Either::Left(whole) if whole.size_hint().lower() > PIECE_BYTES as u64 => {
            let bytes = whole.into_inner().unwrap_or_default();
            Either::Right(StreamBody::new(pieces_of(bytes, Arc::clone(connection))))
        }
        body => body,
    }
}

/// The error of each body here.
type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// Keeps something until a body is sent or dropped.
fn holding<B: hyper::body::Body, T>(
    body: B,
    held: T,
) -> impl hyper::body::Body<Data = B::Data, Error = B::Error> {
    body.map_frame(move |frame| {
        let _held = &held;
        frame
    })
}
