//! The gateway: the same calls as JSON, for curl and for clients without gRPC.
//!
//! ```text
//! curl localhost:2379/v3/kv/put -d '{"key":"Zm9v","value":"YmFy"}'
//! curl localhost:2379/v3/watch -N -d '{"create_request":{"key":"Zm9v"}}'     a line for each response
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::{Method, header};
use serde_json::json;

use super::form::{Json, check, failed, invalid, line};
use super::streams::{StreamSettings, route_stream, until_late};
use super::{Call, ETCD_VERSION, Metadata, error, may_wait, route};
use crate::api::transport::body::BodyError;
use crate::api::transport::response::Response;
use crate::api::v1::api_request::ApiRequest;
use crate::api::v1::problem::Problem;
use crate::node::Client;

/// The paths of the methods below `/v3`.
const METHODS: &[(&str, &str)] = &[
    ("/kv/range", "/etcdserverpb.KV/Range"),
    ("/kv/put", "/etcdserverpb.KV/Put"),
    ("/kv/deleterange", "/etcdserverpb.KV/DeleteRange"),
    ("/kv/txn", "/etcdserverpb.KV/Txn"),
    ("/kv/compaction", "/etcdserverpb.KV/Compact"),
    ("/watch", "/etcdserverpb.Watch/Watch"),
    ("/lease/grant", "/etcdserverpb.Lease/LeaseGrant"),
    ("/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("/kv/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("/lease/keepalive", "/etcdserverpb.Lease/LeaseKeepAlive"),
    ("/lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("/kv/lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("/lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("/kv/lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("/cluster/member/list", "/etcdserverpb.Cluster/MemberList"),
    ("/maintenance/alarm", "/etcdserverpb.Maintenance/Alarm"),
    ("/maintenance/status", "/etcdserverpb.Maintenance/Status"),
    ("/maintenance/defragment", "/etcdserverpb.Maintenance/Defragment"),
    ("/maintenance/hash", "/etcdserverpb.Maintenance/Hash"),
    ("/maintenance/hashkv", "/etcdserverpb.Maintenance/HashKV"),
    ("/maintenance/transfer-leadership", "/etcdserverpb.Maintenance/MoveLeader"),
    ("/maintenance/snapshot", "/etcdserverpb.Maintenance/Snapshot"),
    ("/cluster/member/remove", "/etcdserverpb.Cluster/MemberRemove"),
    ("/cluster/member/add", "/etcdserverpb.Cluster/MemberAdd"),
    ("/cluster/member/update", "/etcdserverpb.Cluster/MemberUpdate"),
    ("/cluster/member/promote", "/etcdserverpb.Cluster/MemberPromote"),
    ("/lock/lock", "/v3lockpb.Lock/Lock"),
    ("/lock/unlock", "/v3lockpb.Lock/Unlock"),
    ("/election/campaign", "/v3electionpb.Election/Campaign"),
    ("/election/proclaim", "/v3electionpb.Election/Proclaim"),
    ("/election/resign", "/v3electionpb.Election/Resign"),
    ("/election/leader", "/v3electionpb.Election/Leader"),
    ("/election/observe", "/v3electionpb.Election/Observe"),
    ("/auth/enable", "/etcdserverpb.Auth/AuthEnable"),
    ("/auth/disable", "/etcdserverpb.Auth/AuthDisable"),
    ("/auth/status", "/etcdserverpb.Auth/AuthStatus"),
    ("/auth/authenticate", "/etcdserverpb.Auth/Authenticate"),
    ("/auth/user/add", "/etcdserverpb.Auth/UserAdd"),
    ("/auth/user/get", "/etcdserverpb.Auth/UserGet"),
    ("/auth/user/list", "/etcdserverpb.Auth/UserList"),
    ("/auth/user/delete", "/etcdserverpb.Auth/UserDelete"),
    ("/auth/user/changepw", "/etcdserverpb.Auth/UserChangePassword"),
    ("/auth/user/grant", "/etcdserverpb.Auth/UserGrantRole"),
    ("/auth/user/revoke", "/etcdserverpb.Auth/UserRevokeRole"),
    ("/auth/role/add", "/etcdserverpb.Auth/RoleAdd"),
    ("/auth/role/get", "/etcdserverpb.Auth/RoleGet"),
    ("/auth/role/list", "/etcdserverpb.Auth/RoleList"),
    ("/auth/role/delete", "/etcdserverpb.Auth/RoleDelete"),
    ("/auth/role/grant", "/etcdserverpb.Auth/RoleGrantPermission"),
    ("/auth/role/revoke", "/etcdserverpb.Auth/RoleRevokePermission"),
];

/// The maximum size of a body: a value of 1.5 MiB takes a third more in Base64.
const BODY_BYTES: usize = 2 << 20;

const NO_WEBSOCKET: &str =
    "WebSocket is not supported: send a POST, and read a line for each response";

/// Returns whether a path belongs to the gateway, even if it has no such method.
pub(in crate::api) fn is_gateway(path: &str) -> bool {
    below_version(path).is_some()
}

fn below_version(path: &str) -> Option<&str> {
    let path = path.strip_prefix("/v3")?;
    Some(path.strip_prefix("beta").unwrap_or(path)).filter(|path| path.starts_with('/'))
}

/// Returns the method that a path of the gateway stands for.
pub(in crate::api) fn gateway_method(path: &str) -> Option<&'static str> {
    let path = below_version(path)?;
    METHODS.iter().find(|(known, _)| *known == path).map(|(_, method)| *method)
}

/// Returns the version of etcd whose API this is, in the form in which its clients ask for it.
pub(in crate::api) fn version() -> Response {
    Response::json(line(&json!({"etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION})))
}

/// Responds to a request to the gateway.
pub(in crate::api) async fn gateway(
    client: &Client,
    method: &str,
    request: &mut ApiRequest,
    metadata: &Metadata<'_>,
    notify_interval: Duration,
) -> Result<Response, Problem> {
    if request.method() != Method::POST {
        let upgrade = request.headers().get(header::UPGRADE);
        let is_websocket =
            upgrade.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"));
        let problem = Problem::method("POST");
        return Err(if is_websocket { problem.with_text(NO_WEBSOCKET) } else { problem });
    }
    let connection = Arc::clone(&request.connection);
    let (body, _memory) = request.read_body(BODY_BYTES).await.map_err(|error| match error {
        BodyError::TooLarge => Problem::invalid(error::REQUEST_TOO_LARGE.1).closing(),
        error => error.into(),
    })?;
    let body = match check(body) {
        Ok(body) => body,
        Err(error) => return Ok(invalid(&error)),
    };
    let timeout = match metadata.check_leader(client).and_then(|()| metadata.timeout()) {
        Ok(timeout) => timeout,
        Err(failure) => return Ok(failed(failure)),
    };
    let requires_leader = metadata.requires_leader();
    let settings = StreamSettings { notify_interval, requires_leader, timeout };
    let body = match route_stream(client, method, body, &connection, settings) {
        Ok(response) => return Ok(response),
        Err(body) => body,
    };
    // A client that has stopped waiting must not get the lock.
    let ends_at_half_close = &request.connection.ends_at_half_close;
    ends_at_half_close.store(may_wait(method), Ordering::Relaxed);
    let response = tokio::select! {
        biased;
        () = until_late(timeout) => failed(error::LATE),
        response = route(method, Call { client, body, timeout, form: Json { connection } }) => response,
    };
    ends_at_half_close.store(false, Ordering::Relaxed);
    Ok(response)
}
