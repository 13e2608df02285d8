//! Requests about the machines of the cluster.
//!
//! ```text
//! GET    /v1/machines               list them
//! POST   /v1/machines               add one before it starts
//! POST   /v1/machines/NAME/lead     make one the leader
//! POST   /v1/machines/NAME/promote  give a learner or a replica a vote
//! DELETE /v1/machines/NAME          remove one
//! ```

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{MemberChange, MemberRole};
use etcd_machine::operations::{
    Client, Freshness, LeaveError, MemberAction, MemberError, MemberRefusal,
};
use futures_util::future::join_all;
use hyper::{Method, Request};
use percent_encoding::percent_decode_str;

use super::api_request::ApiRequest;
use super::json;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// Routes a request about one machine. `path` follows `/v1/machines/`.
pub(super) async fn route(
    client: &Client,
    path: &str,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let (name, action) = match path.split_once('/') {
        Some((name, "lead")) => (name, Some(MemberAction::Lead)),
        Some((name, "promote")) => (name, Some(MemberAction::Change(MemberChange::Promote))),
        _ => (path, None),
    };
    match (&action, request.method()) {
        (Some(_), &Method::POST) | (None, &Method::DELETE) => {}
        (Some(_), _) => return Err(Problem::method("POST")),
        (None, _) => return Err(Problem::method("DELETE")),
    }
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&["timeout"])?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let name = percent_decode_str(name).decode_utf8();
    let name = name.map_err(|_| Problem::invalid("key must be UTF-8"))?;
    match action {
        Some(action) => act(client, &name, action, timeout).await?,
        None => remove(client, &name, timeout).await?,
    }
    Ok(Response::empty())
}

async fn act(
    client: &Client,
    name: &str,
    action: MemberAction,
    timeout: Duration,
) -> Result<(), Problem> {
    let members = client.members(Freshness::Linearizable, timeout).await?;
    let member = members.iter().find(|member| *member.name_or_id() == *name);
    let node = member.ok_or_else(Problem::unknown_name)?.node;
    client.manage_member(node, action, timeout).await.map_err(problem_of)
}

/// Adds a machine before it starts, and returns it as the list shows it.
pub(super) async fn add(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&["peerUrl", "role", "timeout"])?;
    let address = fields.text("peerUrl")?.unwrap_or_default();
    let role = match fields.text("role")? {
        Some(role) => MemberRole::parse(&role)
            .ok_or(Problem::invalid("role must be voter, learner or replica"))?,
        None => MemberRole::Voter,
    };
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);

    let added = client.add_member(&address, role, timeout).await.map_err(problem_of)?;
    Ok(Response::json(json::unstarted_machine(&added)))
}

fn problem_of(error: MemberError) -> Problem {
    match error {
        MemberError::Refused(MemberRefusal::NotFound) => Problem::unknown_name(),
        MemberError::Refused(MemberRefusal::InvalidUrls) => {
            Problem::invalid("a peer address must have the form HOST:PORT, such as 10.0.0.4:7001")
        }
        MemberError::Refused(refusal) => Problem::new(ErrorCode::Conflict, refusal.to_string()),
        MemberError::DataLimit(_) => Problem::new(ErrorCode::Conflict, error.to_string()),
        MemberError::Write(error) => error.into(),
    }
}

async fn remove(client: &Client, name: &str, timeout: Duration) -> Result<(), Problem> {
    client.leave(&Arc::from(name), timeout).await.map_err(|error| match error {
        LeaveError::NotFound(_) => Problem::unknown_name(),
        LeaveError::Write(error) => error.into(),
        LeaveError::Denied(denied) => denied.into(),
        error => Problem::new(ErrorCode::Conflict, error.to_string()),
    })
}

/// Returns the client URLs of all machines, or with `detail=true` their status.
pub(super) async fn list<B>(client: &Client, request: &Request<B>) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let machines = client.machines(timeout).await?;
    if fields.flag("detail")? {
        return list_with_status(client, fields.verbose()?).await;
    }
    let urls: Vec<_> = machines.iter().map(|machine| &*machine.client_url).collect();
    Ok(Response::raw_text(urls.join(", ")))
}

/// Returns all machines with their status; if `is_verbose`, also with their details.
async fn list_with_status(client: &Client, is_verbose: bool) -> Result<Response, Problem> {
    let unstarted = client.known_members().into_iter().filter(|member| member.name.is_none());
    let listed = client.list_machines().await?;
    let newest = listed.iter().filter_map(|listed| Some(listed.status.as_ref()?.applied)).max();
    let lines = listed.iter().map(|listed| async move {
        let details = if is_verbose { client.details_of(listed).await } else { None };
        json::machine(listed, newest.unwrap_or_default(), details)
    });
    let mut lines = join_all(lines).await;
    lines.extend(unstarted.map(|member| json::unstarted_machine(&member)));
    Ok(Response::json([b"[", &lines.join(&b","[..])[..], b"]"].concat()))
}
