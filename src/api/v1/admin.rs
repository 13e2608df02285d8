//! Requests that are not about a key: the machines, their history, backups, metrics and health.

use std::sync::Arc;

use futures_util::future::join_all;
use hyper::{Method, Request};
use percent_encoding::percent_decode_str;

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::health::Probe;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use super::{health, json, past, pulse};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;
use crate::node::{BackUpError, Client, LeaveError, Unavailable};
use crate::util::error_chain::ErrorChain;

/// The paths that are only read.
const PATHS: [&str; 9] = [
    "/leader",
    "/v1/leader",
    "/v1/machines",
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
    if let Some(name) = path.strip_prefix("/v1/machines/").filter(|name| !name.is_empty()) {
        return match *request.method() {
            Method::DELETE => {
                let name = name.to_owned();
                remove(client, &name, request).await
            }
            _ => Err(Problem::method("DELETE")),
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
        return Err(Problem::unknown_path());
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(Problem::method("GET, HEAD"));
    }
    match path {
        "/leader" | "/v1/leader" => leader(client),
        "/v1/machines" => machines(client, request).await,
        "/v1/timeline" => past::timeline(client, request).await,
        "/v1/pulse" => pulse::pulse(client, request).await,
        "/version" => Ok(version()),
        "/metrics" => Ok(Response::metrics(client.metrics()?)),
        "/debug" => client.debug().map(Response::lines).ok_or(Problem::owner_only()),
        _ => match probe {
            Some(Probe::Live) => Ok(health::live()),
            Some(Probe::Ready(only)) => health::ready(client, request, only).await,
            None => health::health(client, request).await,
        },
    }
}

/// Removes a machine from the cluster.
async fn remove(
    client: &Client,
    name: &str,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&["timeout"])?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let name = percent_decode_str(name).decode_utf8();
    let name = name.map_err(|_| Problem::invalid("Key Must Be UTF-8"))?;
    match client.leave(&Arc::from(name), timeout).await {
        Ok(()) => Ok(Response::empty()),
        Err(LeaveError::NotFound(_)) => Err(Problem::unknown_name()),
        Err(LeaveError::Write(error)) => Err(error.into()),
        Err(LeaveError::Denied(denied)) => Err(denied.into()),
        Err(error) => Err(Problem::new(ErrorCode::Conflict, error.to_string())),
    }
}

/// Copies as much of the log of this machine as the timeout allows, for the owner of its data
/// directory. Returns how far the copy reaches.
async fn back_up(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&["to", "timeout"])?;
    let to = fields.backup_url()?.ok_or(Problem::invalid("Backup: To Required"))?;
    match client.back_up(to, fields.timeout()?.unwrap_or(REQUEST_TIMEOUT)).await {
        Ok(status) => Ok(Response::json(to_vec(&status))),
        Err(BackUpError::NotOwner) => Err(Problem::owner_only()),
        Err(error) => {
            let why = ErrorChain(&error).to_string();
            Err(Problem::new(ErrorCode::Internal, why))
        }
    }
}

/// Returns all machines with their status; if `is_verbose`, also with their details.
async fn list(client: &Client, is_verbose: bool) -> Result<Response, Problem> {
    let listed = client.list_machines().await?;
    let newest = listed.iter().filter_map(|listed| Some(listed.status.as_ref()?.applied)).max();
    let lines = listed.iter().map(|listed| async move {
        let details = if is_verbose { client.details_of(listed).await } else { None };
        json::machine(listed, newest.unwrap_or_default(), details)
    });
    Ok(Response::json([b"[", &join_all(lines).await.join(&b","[..])[..], b"]"].concat()))
}

/// Returns the name and version of this program.
pub(in crate::api) fn version() -> Response {
    Response::text(format_args!("etcd {}", env!("CARGO_PKG_VERSION")))
}

fn leader(client: &Client) -> Result<Response, Problem> {
    let leader = client.leader()?.ok_or(Unavailable::NoLeader)?;
    Ok(Response::raw_text(leader.peer_url.as_bytes().to_vec()))
}

async fn machines<B>(client: &Client, request: &Request<B>) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let machines = client.machines(timeout).await?;
    if fields.flag("detail")? {
        return list(client, fields.verbose()?).await;
    }
    let urls: Vec<_> = machines.iter().map(|machine| &*machine.client_url).collect();
    Ok(Response::raw_text(urls.join(", ")))
}
