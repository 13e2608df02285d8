//! `/v1/quotas`: limits on the size of a subtree, and their usage.

use etcd_log::{Command, KeyPath};
use etcd_machine::operations::Client;
use etcd_projections::quota_key;
use hyper::{Method, Request};

use super::accounts::propose;
use super::api_request::ApiRequest;
use super::json;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::response::Response;

/// Routes requests for one quota or all of them.
pub(super) async fn route(
    client: &Client,
    prefix: KeyPath,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    match *request.method() {
        Method::GET | Method::HEAD => list(client, &prefix, request).await,
        Method::POST | Method::PUT => {
            let fields = Fields::of_request(request).await?;
            fields.allow_only(&["bytes", "timeout"])?;
            let bytes = fields.bytes()?.ok_or(Problem::invalid("quota: bytes required"))?;
            // The quota is stored in a key whose name contains the prefix, which may become too
            // long.
            quota_key(&prefix).ok_or(Problem::invalid("quota: key too long"))?;
            propose(client, Command::Quota { prefix, bytes: Some(bytes) }, &fields).await
        }
        Method::DELETE => {
            let fields = Fields::of_request(request).await?;
            fields.allow_only(&["timeout"])?;
            propose(client, Command::Quota { prefix, bytes: None }, &fields).await
        }
        _ => Err(Problem::method("GET, HEAD, POST, PUT, DELETE")),
    }
}

/// Returns the quotas in a subtree, one per line.
async fn list<B>(
    client: &Client,
    prefix: &KeyPath,
    request: &Request<B>,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let now = client.read_current(prefix, fields.freshness()?, timeout).await?;
    let covered = now.state.quotas().iter().filter(|quota| prefix.covers(&quota.prefix));
    let lines: Vec<_> = covered.map(json::quota).collect();
    Ok(Response::json(lines.join(&b"\n"[..])).of_json_lines().read_from(&now))
}
