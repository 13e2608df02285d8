//! The etcd v3 API: gRPC calls on the same keys as the v1 API.
//!
//! ```text
//! call ─▶ message (`wire`) ─▶ service ─▶ node: read a range, execute a transaction ─▶ response
//! ```
//!
//! Every write becomes one transaction in the log. Codes and texts of errors are those of etcd
//! (`error`), since its clients compare them.

mod auth;
mod cluster;
mod due_watches;
mod election;
mod error;
mod events;
mod form;
#[cfg(test)]
mod fuzz;
mod gateway;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod message;
mod metadata;
mod methods;
mod queue;
mod range;
mod range_stream;
mod roles;
mod snapshot;
mod streams;
mod txn;
mod txn_response;
mod users;
mod watch;
mod watch_responses;
mod wire;

use std::future::Future;
use std::time::Duration;

use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::error::REQUEST_TOO_LARGE;
use self::form::Encoding;
use self::wire::Empty;
use super::transport::grpc::{Failure, Split};
use crate::metrics::CountedCall;
use crate::node::{Client, ReadPermit};

pub(super) use error::{TOO_MANY_REQUESTS, resumable};
pub(super) use form::{GatewayError, Protobuf, describe_problem};
pub(super) use gateway::{gateway, gateway_method, is_gateway, version};
pub(super) use metadata::Metadata;
pub(super) use methods::{CallCounters, may_wait};
pub(super) use streams::{StreamSettings, route_stream};
pub(crate) use txn::MAX_STEPS;

/// The maximum size of a request, as in etcd.
pub(crate) const REQUEST_BYTES: usize = 3 << 19;

/// The timeout of a call that names none, as in etcd.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(7);

/// The version of etcd whose API this is. Clients use features according to it.
const ETCD_VERSION: &str = "3.6.0";

/// A message, and the permit of a large one until it is sent.
pub(super) struct Reply<M> {
    message: M,
    split: Split<M>,
    permit: Option<ReadPermit>,
}

/// A call: its client, the body of its request, its timeout, and its form.
pub(super) struct Call<'c, F> {
    pub(super) client: &'c Client,
    pub(super) body: Vec<u8>,
    /// The timeout that the client has set.
    pub(super) timeout: Option<Duration>,
    pub(super) form: F,
    pub(super) counted: &'c CountedCall,
}

impl<'c, F: Encoding> Call<'c, F> {
    /// Decodes the request, and answers it with a method of the API.
    async fn respond<Q, A, R>(
        self,
        method: impl FnOnce(&'c Client, Q, Duration) -> R,
    ) -> F::Response
    where
        Q: Message + Default + DeserializeOwned,
        A: Message + Serialize + 'static,
        R: Future<Output = Result<Reply<A>, Failure>>,
    {
        let Self { client, body, timeout, form, counted } = self;
        let request: Q = match form.decode(body) {
            Ok(request) => request,
            Err(response) => return response,
        };
        let bytes = request.encoded_len();
        counted.received(bytes);
        let response = if bytes > REQUEST_BYTES {
            Err(REQUEST_TOO_LARGE)
        } else {
            method(client, request, timeout.unwrap_or(DEFAULT_TIMEOUT)).await
        };
        counted.sent(response.as_ref().map_or(0, |reply| reply.message.encoded_len()));
        form.respond(response).await
    }
}

/// Caps the timeout of a call that clients retry on another machine, so that it fails early enough for
/// that, as in etcd.
fn cap_timeout(timeout: Duration) -> Duration {
    timeout.min(DEFAULT_TIMEOUT)
}

/// Responds to a call of a method, whose path is `/SERVICE/METHOD`.
pub(super) async fn route<F: Encoding>(method: &str, call: Call<'_, F>) -> F::Response {
    match method {
        "/etcdserverpb.KV/Range" => call.respond(kv::range).await,
        "/etcdserverpb.KV/Put" => call.respond(kv::put).await,
        // Boxed, so that the most frequent calls need not reserve and copy the memory of the others.
        "/etcdserverpb.KV/DeleteRange" => Box::pin(call.respond(kv::delete_range)).await,
        "/etcdserverpb.KV/Txn" => Box::pin(call.respond(kv::txn)).await,
        _ => Box::pin(route_rare(method, call)).await,
    }
}

async fn route_rare<F: Encoding>(method: &str, call: Call<'_, F>) -> F::Response {
    match method {
        "/etcdserverpb.KV/Compact" => call.respond(kv::compact).await,
        "/etcdserverpb.Lease/LeaseGrant" => call.respond(lease::grant).await,
        "/etcdserverpb.Lease/LeaseRevoke" => call.respond(lease::revoke).await,
        "/etcdserverpb.Lease/LeaseTimeToLive" => call.respond(lease::time_to_live).await,
        "/etcdserverpb.Lease/LeaseLeases" => call.respond(lease::leases).await,
        "/etcdserverpb.Cluster/MemberList" => call.respond(cluster::member_list).await,
        "/etcdserverpb.Maintenance/Alarm" => call.respond(maintenance::alarm).await,
        "/etcdserverpb.Maintenance/Status" => {
            call.respond(async |client, _: Empty, _| Ok(maintenance::status(client))).await
        }
        "/etcdserverpb.Maintenance/Defragment" => call.respond(maintenance::defragment).await,
        "/etcdserverpb.Maintenance/Hash" | "/etcdserverpb.Maintenance/HashKV" => {
            call.respond(maintenance::hash).await
        }
        "/etcdserverpb.Maintenance/MoveLeader" => call.respond(maintenance::move_leader).await,
        "/etcdserverpb.Cluster/MemberAdd" => call.respond(cluster::member_add).await,
        "/etcdserverpb.Cluster/MemberUpdate" => call.respond(cluster::member_update).await,
        "/etcdserverpb.Cluster/MemberPromote" => call.respond(cluster::member_promote).await,
        "/etcdserverpb.Cluster/MemberRemove" => call.respond(cluster::member_remove).await,
        "/v3lockpb.Lock/Lock" => call.respond(lock::lock).await,
        "/v3lockpb.Lock/Unlock" => call.respond(lock::unlock).await,
        "/v3electionpb.Election/Campaign" => call.respond(election::campaign).await,
        "/v3electionpb.Election/Proclaim" => call.respond(election::proclaim).await,
        "/v3electionpb.Election/Resign" => call.respond(election::resign).await,
        "/v3electionpb.Election/Leader" => call.respond(election::leader).await,
        "/etcdserverpb.Auth/AuthEnable" => call.respond(auth::enable).await,
        "/etcdserverpb.Auth/AuthDisable" => call.respond(auth::disable).await,
        "/etcdserverpb.Auth/AuthStatus" => call.respond(auth::status).await,
        "/etcdserverpb.Auth/Authenticate" => call.respond(auth::authenticate).await,
        "/etcdserverpb.Auth/UserAdd" => call.respond(users::add).await,
        "/etcdserverpb.Auth/UserGet" => call.respond(users::get).await,
        "/etcdserverpb.Auth/UserList" => call.respond(users::list).await,
        "/etcdserverpb.Auth/UserDelete" => call.respond(users::delete).await,
        "/etcdserverpb.Auth/UserChangePassword" => call.respond(users::change_password).await,
        "/etcdserverpb.Auth/UserGrantRole" => call.respond(users::grant_role).await,
        "/etcdserverpb.Auth/UserRevokeRole" => call.respond(users::revoke_role).await,
        "/etcdserverpb.Auth/RoleAdd" => call.respond(roles::add).await,
        "/etcdserverpb.Auth/RoleGet" => call.respond(roles::get).await,
        "/etcdserverpb.Auth/RoleList" => call.respond(roles::list).await,
        "/etcdserverpb.Auth/RoleDelete" => call.respond(roles::delete).await,
        "/etcdserverpb.Auth/RoleGrantPermission" => call.respond(roles::grant).await,
        "/etcdserverpb.Auth/RoleRevokePermission" => call.respond(roles::revoke).await,
        "/grpc.health.v1.Health/Check" => {
            call.respond(async |_, _: Empty, _| Ok(maintenance::health())).await
        }
        _ => call.form.respond::<Empty>(Err(error::UNKNOWN_METHOD)).await,
    }
}
