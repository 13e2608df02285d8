//! Answers a request of a client: its checks, the API that it is for, and the common headers.

use std::future::{pending, ready};
use std::sync::Arc;

use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Request, Response};

use super::access_log::AccessLogEntry;
use super::clients::{Clients, Port, Service};
use super::http::answer::{Answer, Body};
use super::http::api_request::ApiRequest;
use super::http::body::skip_rest;
use super::http::connection_state::ConnectionState;
use super::http::handler_allocation::HandlerResult;
use super::http::parked::can_park;
use super::http::problem::Problem;
use super::http::same_origin::{AllowedOrigin, is_preflight};
use super::page;
use super::v1::{self, Reply};
use super::v3;

/// The path of the metrics.
const METRICS: &str = "/metrics";

/// Answers a request.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "otherwise the whole future is copied, with its unused part"
)]
pub(super) fn respond(
    clients: Clients,
    service: Service,
    state: Arc<ConnectionState>,
    request: Request<Incoming>,
) -> impl Future<Output = HandlerResult> {
    // Outside the future, which would otherwise have space for the request twice, and copy it.
    let mut request = ApiRequest::new(request, state, clients.port.config.request_id_use);
    async move { respond_to(&clients, service, &mut request).await }
}

async fn respond_to(
    clients: &Clients,
    service: Service,
    request: &mut ApiRequest,
) -> HandlerResult {
    let is_limited = service == Service::HealthOnly;
    let config = &clients.port.config;
    let headers = request.rare_headers();
    // The request guard cannot find the end of a chunked body, so no request may follow one.
    let is_last = is_limited || headers.get(&header::TRANSFER_ENCODING).is_some();
    let entry = AccessLogEntry::of(request, headers);
    // With `Expect`, hyper may write `100 Continue` first, so no header lines can be inserted.
    let connection =
        headers.get(&header::EXPECT).is_none().then(|| Arc::clone(&request.connection));
    let port = Arc::clone(&clients.port);
    let mut framing = Framing { port, connection, is_last, allowed_origin: None, entry };
    let check_origin =
        |()| config.same_origin.check(request.method(), headers, &request.connection.allowed_host);
    let answer = match request.connection.begin_request() {
        Some(refusal) => Err(refusal.into()),
        None => match service.permit(request).and_then(check_origin) {
            Ok(allowed_origin) => {
                framing.allowed_origin = allowed_origin;
                route(clients, request, &mut framing).await
            }
            Err(problem) => Err(problem),
        },
    };
    if !framing.is_last && !request.body().is_end_stream() {
        // Boxed, since few requests are answered before their body is read.
        framing.is_last = !Box::pin(skip_rest(request)).await;
    }
    let answer = match answer {
        Ok(Reply::Answer(answer)) if answer.lasts() => {
            return framing.defer(Box::pin(ready(Ok(answer))), request);
        }
        Ok(Reply::Answer(answer)) => Ok(answer),
        Ok(Reply::Deferred(answer)) => {
            framing.entry.note_watch();
            return framing.defer(answer, request);
        }
        Err(problem) => Err(problem),
    };
    HandlerResult::Ready(framing.respond(answer, request.take_header_map()))
}

/// Routes an accepted request: CORS preflights, the web page, then the API. Authenticates its user
/// and applies the rate limits.
async fn route(
    clients: &Clients,
    request: &mut ApiRequest,
    framing: &mut Framing,
) -> Result<Reply, Problem> {
    if framing.allowed_origin.is_some() && is_preflight(request) {
        return Ok(Reply::Answer(Answer::preflight()));
    }
    let path = request.uri().path();
    let has_page = clients.port.config.has_page && !path.starts_with("/v1/");
    if has_page && let Some(answer) = page::answer(request) {
        return Ok(Reply::Answer(answer));
    }
    if let Some(method) = v3::gateway_method(path) {
        let answer = Box::pin(call_gateway(clients, method, request, &mut framing.entry));
        return answer.await.map(Reply::Answer);
    }
    let shown = request.rare_headers().get(&header::AUTHORIZATION).map(HeaderValue::as_bytes);
    let is_health_check = is_health_check(path);
    let is_counted = !is_health_check && path != METRICS;
    let client = clients.admit(shown, is_health_check, is_counted).await?;
    let reply = if clients.is_etcd_port && path == "/version" {
        Ok(Reply::Answer(v3::version()))
    } else {
        v1::route(&client, request).await
    };
    framing.entry.note_proposal(&client);
    reply
}

/// Answers a request to the gateway of etcd v3, whose credentials and errors have other forms.
async fn call_gateway(
    clients: &Clients,
    method: &str,
    request: &mut ApiRequest,
    entry: &mut AccessLogEntry,
) -> Result<Answer, Problem> {
    let shown = v3::credentials(method, request.headers());
    let client = match clients.admit(shown.as_deref(), false, true).await {
        Ok(client) => client,
        Err(error) => return Ok(v3::failed(error.into())),
    };
    entry.may_wait = v3::may_wait(method);
    let answer =
        v3::gateway(&client, method, request, clients.port.config.watch_progress_interval).await;
    entry.note_proposal(&client);
    answer
}

/// The parts of a response that do not depend on the route.
struct Framing {
    port: Arc<Port>,
    /// The connection, if the response is the next thing that is written to it.
    connection: Option<Arc<ConnectionState>>,
    /// Whether the connection is closed after the response.
    is_last: bool,
    /// The origin of the web page that may read the response, if it is another one.
    allowed_origin: Option<AllowedOrigin>,
    entry: AccessLogEntry,
}

impl Framing {
    /// Builds a response that may take long, and parks the connection for it if possible.
    fn defer(mut self, answer: v1::Deferred, request: &ApiRequest) -> HandlerResult {
        let is_plain = !self.is_last && self.connection.is_some() && can_park(request);
        let response = Box::pin(async move { self.respond(answer.await, HeaderMap::new()) });
        if is_plain && request.connection.may_park() {
            request.connection.park(response);
            return HandlerResult::Deferred(Box::pin(pending()));
        }
        HandlerResult::Deferred(response)
    }

    /// Builds the response. `headers` is an empty map, which is reused.
    fn respond(&mut self, answer: Result<Answer, Problem>, headers: HeaderMap) -> Response<Body> {
        let Port { node, cluster, access_log, .. } = &*self.port;
        let mut answer = answer.unwrap_or_else(|problem| problem.explained(node).into_answer());
        if self.is_last {
            answer = answer.closing();
        }
        if let Some(origin) = self.allowed_origin.take() {
            answer = answer.allow_origin(origin);
        }
        let response = match &self.connection {
            Some(connection) => answer.into_response_on(connection, headers, (node, cluster)),
            None => answer.into_response(node, cluster),
        };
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
fn is_health_check(path: &str) -> bool {
    matches!(path, "/health" | "/livez" | "/readyz" | "/version")
}
