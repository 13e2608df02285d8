//! Requests that are not about a key: the leader, the history, backups, metrics and health.

use etcd_base::util::error_chain::ErrorChain;
use etcd_machine::operations::{BackUpError, Client, Unavailable};
use hyper::Method;

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::health::Probe;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use super::{health, machines, past, pulse};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// The paths that are only read.
const PATHS: [&str; 8] = [
    "/leader",
    "/v1/leader",
    "/v1/timeline",
    "/v1/pulse",
    "/version",
    "/metrics",
    "/debug",
    "/health",
];

/// Routes requests that are not about keys.
pub(super) async fn route(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    let path = request.uri().path();
    if let Some(path) = path.strip_prefix("/v1/machines/").filter(|path| !path.is_empty()) {
        let path = path.to_owned();
        return machines::route(client, &path, request).await;
    }
    if path == "/v1/machines" {
        return match *request.method() {
            Method::GET | Method::HEAD => machines::list(client, request).await,
            Method::POST => machines::add(client, request).await,
            _ => Err(Problem::method("GET, HEAD, POST")),
        };
    }
    if path == "/v1/backup" {
        return match *request.method() {
            Method::POST => back_up(client, request).await,
            _ => Err(Problem::method("POST")),
        };
    }
    let probe = health::probe(path);
    if probe.is_none() && !PATHS.contains(&path) {
        return Err(Problem::unknown_route(path));
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(Problem::method("GET, HEAD"));
    }
    match path {
        "/leader" | "/v1/leader" => leader(client),
        "/v1/timeline" => past::timeline(client, request).await,
        "/v1/pulse" => pulse::pulse(client, request).await,
        "/version" => Ok(version()),
        "/metrics" => Ok(Response::metrics(client.metrics()?)),
        "/debug" => client.debug().map(Response::lines).ok_or(Problem::owner_only()),
        _ => match probe {
            Some(Probe::Live) => Ok(health::counted_live(client)),
            Some(Probe::Ready(only)) => health::ready(client, request, only).await,
            None => health::health(client, request).await,
        },
    }
}

/// Copies as much of the log of this machine as the timeout allows, for the owner of its data
/// directory. Returns how far the copy reaches. Like a read, it includes every acknowledged write unless it is stale.
async fn back_up(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&["to", "recipient", "stale", "timeout"])?;
    let to = fields.backup_url()?.ok_or(Problem::invalid("backup: to required"))?;
    let recipient = fields.text("recipient")?.map(|text| text.parse()).transpose();
    let recipient =
        recipient.map_err(|_| Problem::invalid("recipient: expected a public key of age"))?;
    if !fields.flag("stale")? {
        client.until_readable(REQUEST_TIMEOUT).await?;
    }
    match client.back_up(to, recipient, fields.timeout()?.unwrap_or(REQUEST_TIMEOUT)).await {
        Ok(status) => Ok(Response::json(to_vec(&status))),
        Err(BackUpError::NotOwner) => Err(Problem::owner_only()),
        Err(error) => {
            let why = ErrorChain(&error).to_string();
            Err(Problem::new(ErrorCode::Internal, why))
        }
    }
}

/// Returns the name and version of this program.
pub(in crate::api) fn version() -> Response {
    Response::text(format_args!("etcd {}", env!("CARGO_PKG_VERSION")))
}

fn leader(client: &Client) -> Result<Response, Problem> {
    let leader = client.leader()?.ok_or(Unavailable::NoLeader)?;
    Ok(Response::raw_text(leader.peer_url.as_bytes().to_vec()))
}
