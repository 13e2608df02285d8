//! The v1 API: the routes of the first etcd, with its responses, and their extensions.

mod accounts;
mod admin;
pub(super) mod api_request;
mod commits;
mod commits_body;
mod commits_format;
mod conditional;
mod damage;
mod decode;
mod erase;
mod escapes;
mod event_line;
pub mod feed_lines;
mod form;
pub mod gap_text;
mod health;
pub(super) mod idempotency;
mod ignored;
pub mod json;
mod keys;
mod listing;
mod log;
mod machines;
mod mirror;
mod page_state;
mod past;
mod precondition;
pub(crate) mod problem;
mod pulse;
mod quotas;
pub(super) mod request;
mod search;
mod state;
mod stream;
mod subtree;
mod top;
mod undo;
mod undo_response;
mod unsent_commits;
mod watch;
mod write;

use std::pin::Pin;

use etcd_machine::operations::Client;
use hyper::Method;
use hyper::body::Body as _;

use super::transport::response::Response;
use api_request::ApiRequest;
use commits_format::Format;
use keys::WriteKind;
use precondition::{conditional_response, refuse_precondition};
use problem::Problem;

pub(super) use admin::version;
pub(super) use health::{NEW_CLUSTER, Probe, live, probe};
pub use mirror::VERIFY_TIMEOUT;
pub use undo::PlanHead;

/// The result of a route.
pub(super) enum Reply {
    /// A response, which may be streamed.
    Response(Response),
    /// A response that may take long. It does not borrow from the route.
    Deferred(Deferred),
}

/// A response that is not ready yet.
pub(super) type Deferred = Pin<Box<dyn Future<Output = Result<Response, Problem>> + Send>>;

/// Routes a request by its path.
pub(super) async fn route(client: &Client, request: &mut ApiRequest) -> Result<Reply, Problem> {
    let Some(path) = below(request.uri().path(), "/v1/watch") else {
        let response = respond(client, request).await?;
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return Ok(Reply::Response(response));
        }
        let response = finish_read(response, request)?;
        if !request.body().is_end_stream() {
            Box::pin(ignored::check_body(request)).await?;
        }
        return Ok(Reply::Response(response));
    };
    let prefix = request::key(path)?;
    match *request.method() {
        Method::GET | Method::HEAD | Method::POST => {
            Box::pin(watch::watch(client, prefix, request)).await
        }
        _ => Err(Problem::method("GET, HEAD, POST")),
    }
}

/// Applies the preconditions of a read, and names the fields that had no effect. Fails if one is a position.
fn finish_read(response: Response, request: &ApiRequest) -> Result<Response, Problem> {
    let ignored = ignored::of_read(request, !request.body().is_end_stream())?;
    let response = conditional_response(response, request.headers());
    Ok(response.with_ignored(ignored).counted(&request.connection))
}

/// Responds to requests that do not wait for events. Rare routes are boxed, because all others
/// would reserve memory for them.
async fn respond(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    let (route, rest) = split(request.uri().path());
    let key = request::key(rest);
    match (route, request.method()) {
        ("/v1/keys", &Method::GET | &Method::HEAD) => keys::get(client, key?, request).await,
        ("/v1/keys", &Method::POST | &Method::PUT) => {
            keys::write(client, key?, request, WriteKind::Set).await
        }
        ("/v1/keys", &Method::DELETE) => {
            keys::write(client, key?, request, WriteKind::Delete).await
        }
        ("/v1/keys", _) => key.and(Err(Problem::method("GET, HEAD, POST, PUT, DELETE"))),
        ("/v1/testAndSet", &Method::POST | &Method::PUT) => {
            keys::write(client, key?, request, WriteKind::TestAndSet).await
        }
        ("/v1/testAndSet", _) => key.and(Err(Problem::method("POST, PUT"))),
        ("/v1/list", &Method::GET | &Method::HEAD) => {
            Box::pin(keys::list(client, key?, request)).await
        }
        ("/v1/history", &Method::GET | &Method::HEAD) => {
            Box::pin(past::history(client, key?, request)).await
        }
        ("/v1/diff", &Method::GET | &Method::HEAD) => {
            Box::pin(past::diff(client, key?, request)).await
        }
        ("/v1/top", &Method::GET | &Method::HEAD) => {
            Box::pin(top::top(client, key?, request)).await
        }
        ("/v1/log", _) => Box::pin(log::route(client, rest, request)).await,
        ("/v1/commits", &Method::GET) if rest.is_empty() => {
            Box::pin(commits::commits(client, request, Format::Commits)).await
        }
        ("/v1/feed", &Method::GET) if rest.is_empty() => {
            Box::pin(commits::commits(client, request, Format::Feed)).await
        }
        ("/v1/state", &Method::GET) if rest.is_empty() => {
            Box::pin(state::state(client, request)).await
        }
        ("/v1/commits" | "/v1/feed" | "/v1/state", _) if rest.is_empty() => {
            Err(Problem::method("GET"))
        }
        ("/v1/decode", &Method::POST) if rest.is_empty() => {
            Box::pin(decode::decode(client, request)).await
        }
        ("/v1/decode", _) if rest.is_empty() => Err(Problem::method("POST")),
        ("/v1/list" | "/v1/history" | "/v1/diff" | "/v1/top", _) => {
            key.and(Err(Problem::method("GET, HEAD")))
        }
        (_, &Method::POST | &Method::PUT | &Method::DELETE)
            if let Err(problem) = refuse_precondition(request) =>
        {
            Err(problem)
        }
        ("/v1/undo", &Method::POST) => Box::pin(undo::undo(client, key?, request)).await,
        ("/v1/quotas", _) => Box::pin(quotas::route(client, key?, request)).await,
        ("/v1/erase", &Method::POST) => Box::pin(erase::erase(client, key?, request)).await,
        ("/v1/undo" | "/v1/erase", _) => key.and(Err(Problem::method("POST"))),
        ("/v1/retention", _) if rest.len() <= 1 => {
            Box::pin(erase::retention(client, request)).await
        }
        ("/v1/damage", _) if rest.is_empty() => Box::pin(damage::route(client, request)).await,
        ("/v1/mirror", _) => Box::pin(mirror::route(client, request)).await,
        ("/v1/auth", _) => {
            let path = rest.to_owned();
            Box::pin(accounts::route(client, &path, request)).await
        }
        _ => Box::pin(admin::route(client, request)).await,
    }
}

/// Splits a path after its second part: `/v1/keys/a/b` into `/v1/keys` and `/a/b`.
fn split(path: &str) -> (&str, &str) {
    let mut slashes = path.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
    path.split_at(slashes.nth(2).map_or(path.len(), |(at, _)| at))
}

/// Returns the rest of a path after a prefix that ends at a separator.
pub(super) fn below<'p>(path: &'p str, prefix: &str) -> Option<&'p str> {
    path.strip_prefix(prefix).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}
