//! The table of the API's methods, from which routing, the gateway and the metrics follow.

use std::pin::Pin;
use std::sync::Arc;

use etcd_base::metrics::MethodKind::{self, Bidirectional, ServerStream, Unary, Waiting};
use etcd_base::metrics::{CountedCall, MethodMetrics, Metrics};
use etcd_base::v3_messages::Empty;

use super::form::Encoding;
use super::streams::{Stream, StreamBody, serve};
use super::{
    Call, ETCD_VERSION, Metadata, auth, cluster, election, error, kv, lease, lock, maintenance,
    range_stream, roles, snapshot, users, watch,
};

/// Declares the methods. A row has the path in gRPC, the kind, the paths in the gateway below `/v3`, and
/// the handler. That of a stream may take one of the stream's settings as a further argument. A `limited`
/// one takes the limits of requests.
macro_rules! methods {
    (
        frequent { $($frequent:literal $f_kind:ident $f_gateway:tt => $f_handler:expr;)* }
        limited { $($limited:literal $l_kind:ident $l_gateway:tt => $l_handler:path;)* }
        unary { $($unary:literal $u_kind:ident $u_gateway:tt => $u_handler:expr;)* }
        streams { $($stream:literal $s_kind:ident $s_gateway:tt => $s_handler:path $(, $setting:ident)?;)* }
    ) => {
        pub(in crate::api) const METHODS: &[(&str, MethodKind, &[&str])] = &[
            $(($frequent, $f_kind, &$f_gateway),)*
            $(($limited, $l_kind, &$l_gateway),)*
            $(($unary, $u_kind, &$u_gateway),)*
            $(($stream, $s_kind, &$s_gateway),)*
        ];

        /// Responds to a call of a method without streams.
        pub(in crate::api) async fn route<F: Encoding>(method: &str, call: Call<'_, F>) -> F::Response {
            let limits = call.limits;
            match method {
                $($frequent => call.respond($f_handler).await,)*
                $($limited => boxed(|| call.respond(move |client, request, timeout| {
                    $l_handler(client, request, timeout, limits)
                })).await,)*
                $($unary => boxed(|| call.respond($u_handler)).await,)*
                _ => boxed(|| call.form.respond::<Empty>(Err(error::unknown_method(method)))).await,
            }
        }

        /// Responds to a call of a method with a stream. Returns the body if it is another method.
        pub(in crate::api) fn route_stream<B: StreamBody>(
            method: &str,
            stream: Stream<'_>,
            body: B,
        ) -> Result<B::Response, B> {
            let settings = stream.settings;
            match method {
                $($stream => Ok(serve(stream, body, |client, requests, responses| {
                    $s_handler(client, requests, responses $(, settings.$setting)?)
                })),)*
                _ => Err(body),
            }
        }

        /// Returns the codecs of each method's request and response, in the order of `METHODS`.
        #[cfg(test)]
        pub(super) fn codecs(settings: super::StreamSettings) -> Vec<super::descriptors::Codecs> {
            use super::descriptors::Codecs;
            vec![
                $(Codecs::of_unary($f_handler),)*
                $(Codecs::of_unary(|client, request, timeout| {
                    $l_handler(client, request, timeout, super::RequestLimits::DEFAULT)
                }),)*
                $(Codecs::of_unary($u_handler),)*
                $(Codecs::of_stream(|client, requests, responses| {
                    $s_handler(client, requests, responses $(, settings.$setting)?)
                }),)*
            ]
        }
    };
}

methods! {
    frequent {
        "/etcdserverpb.KV/Range" Unary ["/kv/range"] => kv::range;
        "/etcdserverpb.KV/Put" Unary ["/kv/put"] => kv::put;
    }
    limited {
        "/etcdserverpb.KV/Txn" Unary ["/kv/txn"] => kv::txn;
    }
    unary {
        "/etcdserverpb.KV/DeleteRange" Unary ["/kv/deleterange"] => kv::delete_range;
        "/etcdserverpb.KV/Compact" Unary ["/kv/compaction"] => kv::compact;
        "/etcdserverpb.Lease/LeaseGrant" Unary ["/lease/grant"] => lease::grant;
        "/etcdserverpb.Lease/LeaseRevoke" Unary ["/lease/revoke", "/kv/lease/revoke"] => lease::revoke;
        "/etcdserverpb.Lease/LeaseTimeToLive" Unary ["/lease/timetolive", "/kv/lease/timetolive"]
            => lease::time_to_live;
        "/etcdserverpb.Lease/LeaseLeases" Unary ["/lease/leases", "/kv/lease/leases"] => lease::leases;
        "/etcdserverpb.Cluster/MemberList" Unary ["/cluster/member/list"] => cluster::member_list;
        "/etcdserverpb.Maintenance/Alarm" Unary ["/maintenance/alarm"] => maintenance::alarm;
        "/etcdserverpb.Maintenance/Status" Unary ["/maintenance/status"]
            => async |client, _: Empty, _| Ok(maintenance::status(client));
        "/etcdserverpb.Maintenance/Defragment" Unary ["/maintenance/defragment"]
            => maintenance::defragment;
        "/etcdserverpb.Maintenance/Hash" Unary ["/maintenance/hash"] => maintenance::hash;
        "/etcdserverpb.Maintenance/HashKV" Unary ["/maintenance/hashkv"] => maintenance::hash;
        "/etcdserverpb.Maintenance/MoveLeader" Unary ["/maintenance/transfer-leadership"]
            => maintenance::move_leader;
        "/etcdserverpb.Cluster/MemberRemove" Unary ["/cluster/member/remove"] => cluster::member_remove;
        "/etcdserverpb.Cluster/MemberAdd" Unary ["/cluster/member/add"] => cluster::member_add;
        "/etcdserverpb.Cluster/MemberUpdate" Unary ["/cluster/member/update"] => cluster::member_update;
        "/etcdserverpb.Cluster/MemberPromote" Unary ["/cluster/member/promote"]
            => cluster::member_promote;
        "/v3lockpb.Lock/Lock" Waiting ["/lock/lock"] => lock::lock;
        "/v3lockpb.Lock/Unlock" Unary ["/lock/unlock"] => lock::unlock;
        "/v3electionpb.Election/Campaign" Waiting ["/election/campaign"] => election::campaign;
        "/v3electionpb.Election/Proclaim" Unary ["/election/proclaim"] => election::proclaim;
        "/v3electionpb.Election/Resign" Unary ["/election/resign"] => election::resign;
        "/v3electionpb.Election/Leader" Unary ["/election/leader"] => election::leader;
        "/etcdserverpb.Auth/AuthEnable" Unary ["/auth/enable"] => auth::enable;
        "/etcdserverpb.Auth/AuthDisable" Unary ["/auth/disable"] => auth::disable;
        "/etcdserverpb.Auth/AuthStatus" Unary ["/auth/status"] => auth::status;
        "/etcdserverpb.Auth/Authenticate" Unary ["/auth/authenticate"] => auth::authenticate;
        "/etcdserverpb.Auth/UserAdd" Unary ["/auth/user/add"] => users::add;
        "/etcdserverpb.Auth/UserGet" Unary ["/auth/user/get"] => users::get;
        "/etcdserverpb.Auth/UserList" Unary ["/auth/user/list"] => users::list;
        "/etcdserverpb.Auth/UserDelete" Unary ["/auth/user/delete"] => users::delete;
        "/etcdserverpb.Auth/UserChangePassword" Unary ["/auth/user/changepw"] => users::change_password;
        "/etcdserverpb.Auth/UserGrantRole" Unary ["/auth/user/grant"] => users::grant_role;
        "/etcdserverpb.Auth/UserRevokeRole" Unary ["/auth/user/revoke"] => users::revoke_role;
        "/etcdserverpb.Auth/RoleAdd" Unary ["/auth/role/add"] => roles::add;
        "/etcdserverpb.Auth/RoleGet" Unary ["/auth/role/get"] => roles::get;
        "/etcdserverpb.Auth/RoleList" Unary ["/auth/role/list"] => roles::list;
        "/etcdserverpb.Auth/RoleDelete" Unary ["/auth/role/delete"] => roles::delete;
        "/etcdserverpb.Auth/RoleGrantPermission" Unary ["/auth/role/grant"] => roles::grant;
        "/etcdserverpb.Auth/RoleRevokePermission" Unary ["/auth/role/revoke"] => roles::revoke;
        "/grpc.health.v1.Health/Check" Unary [] => async |_, _: Empty, _| Ok(maintenance::health());
    }
    streams {
        "/etcdserverpb.KV/RangeStream" ServerStream [] => range_stream::range_stream;
        "/etcdserverpb.Watch/Watch" Bidirectional ["/watch"] => watch::watch, notify_interval;
        "/etcdserverpb.Lease/LeaseKeepAlive" Bidirectional ["/lease/keepalive"] => lease::keep_alive;
        "/etcdserverpb.Maintenance/Snapshot" ServerStream ["/maintenance/snapshot"]
            => snapshot::snapshot;
        "/v3electionpb.Election/Observe" ServerStream ["/election/observe"] => election::observe;
    }
}

/// Makes a future on the heap, so that the frequent calls need not reserve and copy its memory. The
/// closure keeps it out of the caller's stack frame too.
fn boxed<T>(make: impl FnOnce() -> T) -> Pin<Box<T>> {
    Box::pin(make())
}

/// Returns the method that a path of the gateway below `/v3` stands for.
pub(super) fn of_gateway(path: &str) -> Option<&'static str> {
    METHODS.iter().find(|(_, _, paths)| paths.contains(&path)).map(|(method, ..)| *method)
}

/// Returns whether a method waits for other clients, and may take any time.
pub(in crate::api) fn may_wait(method: &str) -> bool {
    position(method).is_some_and(|at| METHODS[at].1 == Waiting)
}

fn position(method: &str) -> Option<usize> {
    METHODS.iter().position(|(known, ..)| *known == method)
}

/// Counts the calls of each method.
pub(in crate::api) struct CallCounters(Vec<Arc<MethodMetrics>>);

impl CallCounters {
    pub(in crate::api) fn new(metrics: &Metrics) -> Self {
        metrics.calls().set_api_version(ETCD_VERSION);
        Self(METHODS.iter().map(|(path, kind, _)| metrics.calls().method(path, *kind)).collect())
    }

    /// Counts a call as started. An unknown method is not counted, since a client may name any number.
    pub(in crate::api) fn begin(&self, method: &str, metadata: &Metadata<'_>) -> CountedCall {
        position(method).map_or_default(|at| self.0[at].begin(metadata.client_version()))
    }
}
