//! Responds to a request of a client: its checks, the API that it is for, and the common headers.

use std::future::ready;
use std::sync::Arc;

use futures_util::FutureExt as _;
use hyper::Request;
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderValue};

use super::access_log::AccessLogEntry;
use super::clients::{Clients, Port, Service};
use super::error_form::ErrorForm;
use super::same_origin::is_preflight;
use super::transport::body::skip_rest;
use super::transport::connection_state::ConnectionState;
use super::transport::grpc::Failure;
use super::transport::http1::HandlerResult;
use super::transport::response::{Body, Response};
use super::v1::api_request::ApiRequest;
use super::v1::problem::Problem;
use super::v1::request::Fields;
use super::v1::{self, Reply};
use super::v3::{self, GatewayError, Metadata};
use super::{openapi, page, served_replay};

/// The path of the metrics.
const METRICS: &str = "/metrics";

/// Responds to a request.
pub(super) async fn respond(
    clients: &Clients,
    service: Service,
    connection: &Arc<ConnectionState>,
    http: Request<Incoming>,
) -> HandlerResult {
    let (port, connection) = (&clients.port, Arc::clone(connection));
    let mut request = ApiRequest { http, connection };
    let (is_last, entry) = (service == Service::HealthOnly, AccessLogEntry::of(&request));
    let error_form = ErrorForm::of(request.uri().path());
    let mut framing = Framing { is_last, allowed_origin: None, error_form, entry };
    let reply =
        match service.permit(&request).and_then(|()| port.config.same_origin.check(&request)) {
            Ok(allowed_origin) => {
                framing.allowed_origin = allowed_origin;
                route(clients, &mut request, &mut framing).await
            }
            Err(problem) => Err(problem),
        };
    if !framing.is_last && !request.body().is_end_stream() {
        // Boxed, since few requests are answered before their body is read.
        framing.is_last = !Box::pin(skip_rest(&mut request.http, &request.connection)).await;
    }
    let deferred: v1::Deferred = match reply {
        Ok(Reply::Response(response)) if response.lasts() => Box::pin(ready(Ok(response))),
        Ok(Reply::Deferred(response)) => {
            framing.entry.note_watch();
            response
        }
        Ok(Reply::Response(response)) => {
            return HandlerResult::Ready(framing.finish(port, Ok(response)));
        }
        Err(problem) => return HandlerResult::Ready(framing.finish(port, Err(problem))),
    };
    let port = Arc::clone(port);
    HandlerResult::Deferred(Box::pin(deferred.map(move |response| framing.finish(&port, response))))
}

/// Routes an accepted request: CORS preflights, the OpenAPI description, the web page, then the API.
/// Authenticates its user and applies the rate limits.
async fn route(
    clients: &Clients,
    request: &mut ApiRequest,
    framing: &mut Framing,
) -> Result<Reply, Problem> {
    if framing.allowed_origin.is_some() && is_preflight(request) {
        return Ok(Reply::Response(Response::preflight()));
    }
    let path = request.uri().path();
    if path == openapi::PATH {
        return openapi::respond(request.method()).map(Reply::Response);
    }
    let has_page = clients.port.config.has_page && !path.starts_with("/v1/");
    if has_page && let Some(response) = page::respond(request) {
        return Ok(Reply::Response(response));
    }
    if let Some(method) = v3::gateway_method(path).filter(|_| clients.port.config.has_gateway) {
        let response = Box::pin(call_gateway(clients, method, request, &mut framing.entry));
        return response.await.map(Reply::Response);
    }
    if clients.port.node.is_replay() {
        served_replay::permit_request(&clients.port.node, request)?;
    }
    let shown = request.headers().get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
    let is_open =
        is_health_check(path) || (path == METRICS && clients.port.node.has_open_metrics());
    let client = clients.admit(shown, is_open, !is_open && path != METRICS).await?;
    let reply = if clients.is_etcd_port && path == "/version" {
        Ok(Reply::Response(v3::version()))
    } else {
        v1::route(&client, request).await
    };
    framing.entry.note_proposal(&client);
    reply
}

/// Responds to a request to the gateway of etcd v3, whose credentials and errors have other forms.
async fn call_gateway(
    clients: &Clients,
    method: &str,
    request: &mut ApiRequest,
    entry: &mut AccessLogEntry,
) -> Result<Response, Problem> {
    let metadata = Metadata::of_gateway(request.headers());
    let mut counted = clients.port.calls.begin(method, &metadata);
    let response = async {
        let admitted = clients.admit(metadata.credentials(method).as_deref(), false, true).await;
        let client = admitted.map_err(Failure::from)?;
        if client.is_of_replay() {
            served_replay::permit_call(&clients.port.node, method, &metadata)?;
        }
        // A call has all its fields in the body.
        Fields::of_query(request).refuse_misplaced(|_| false)?;
        entry.may_wait = v3::may_wait(method);
        let config = &clients.port.config;
        let settings = (config.watch_progress_interval, config.request_limits.of_method(method));
        let response =
            v3::gateway(&client, method, request, &metadata, settings, &mut counted).await;
        entry.note_proposal(&client);
        response
    };
    let response = response.await;
    counted.end(response.as_ref().err().map(|error| error.code().name()));
    response.or_else(GatewayError::into_response)
}

/// The parts of a response that do not depend on the route.
struct Framing {
    /// Whether the connection is closed after the response.
    is_last: bool,
    /// The origin of the web page that may read the response, if it is another one.
    allowed_origin: Option<HeaderValue>,
    error_form: ErrorForm,
    entry: AccessLogEntry,
}

impl Framing {
    /// Builds the HTTP message, and records it in the access log.
    fn finish(self, port: &Port, response: Result<Response, Problem>) -> hyper::Response<Body> {
        let Port { node, cluster, access_log, .. } = port;
        let mut response =
            response.unwrap_or_else(|problem| self.error_form.respond(problem.explained(node)));
        if self.is_last {
            response = response.closing();
        }
        if let Some(origin) = self.allowed_origin {
            response = response.allow_origin(origin);
        }
        if node.is_replay() {
            response = response.with(served_replay::HEADER, HeaderValue::from_static("true"));
        }
        let response = response.into_http(node, cluster);
        access_log.note(&self.entry, response.status());
        response
    }
}

/// Returns whether a request is served even when all regular slots are taken: monitoring must work
/// under any load.
pub(super) fn is_monitoring<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    is_health_check(path) || path == METRICS
}

/// Returns whether a request is answered without authentication.
pub(super) fn is_health_check(path: &str) -> bool {
    matches!(path, "/health" | "/version") || v1::probe(path).is_some()
}
