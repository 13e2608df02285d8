//! The methods of the API: their paths in gRPC and in the gateway, and their metrics.

use std::sync::Arc;

use crate::metrics::MethodKind::{self, Bidirectional, ServerStream, Unary, Waiting};
use crate::metrics::{CountedCall, MethodMetrics, Metrics};

/// The path of each method, its kind, and its paths in the gateway below `/v3`. The most frequent ones
/// come first.
const METHODS: &[(&str, MethodKind, &[&str])] = &[
    ("/etcdserverpb.KV/Range", Unary, &["/kv/range"]),
    ("/etcdserverpb.KV/Put", Unary, &["/kv/put"]),
    ("/etcdserverpb.KV/DeleteRange", Unary, &["/kv/deleterange"]),
    ("/etcdserverpb.KV/Txn", Unary, &["/kv/txn"]),
    ("/etcdserverpb.KV/Compact", Unary, &["/kv/compaction"]),
    ("/etcdserverpb.KV/RangeStream", ServerStream, &[]),
    ("/etcdserverpb.Watch/Watch", Bidirectional, &["/watch"]),
    ("/etcdserverpb.Lease/LeaseGrant", Unary, &["/lease/grant"]),
    ("/etcdserverpb.Lease/LeaseRevoke", Unary, &["/lease/revoke", "/kv/lease/revoke"]),
    ("/etcdserverpb.Lease/LeaseKeepAlive", Bidirectional, &["/lease/keepalive"]),
    ("/etcdserverpb.Lease/LeaseTimeToLive", Unary, &["/lease/timetolive", "/kv/lease/timetolive"]),
    ("/etcdserverpb.Lease/LeaseLeases", Unary, &["/lease/leases", "/kv/lease/leases"]),
    ("/etcdserverpb.Cluster/MemberList", Unary, &["/cluster/member/list"]),
    ("/etcdserverpb.Maintenance/Alarm", Unary, &["/maintenance/alarm"]),
    ("/etcdserverpb.Maintenance/Status", Unary, &["/maintenance/status"]),
    ("/etcdserverpb.Maintenance/Defragment", Unary, &["/maintenance/defragment"]),
    ("/etcdserverpb.Maintenance/Hash", Unary, &["/maintenance/hash"]),
    ("/etcdserverpb.Maintenance/HashKV", Unary, &["/maintenance/hashkv"]),
    ("/etcdserverpb.Maintenance/MoveLeader", Unary, &["/maintenance/transfer-leadership"]),
    ("/etcdserverpb.Maintenance/Snapshot", ServerStream, &["/maintenance/snapshot"]),
    ("/etcdserverpb.Cluster/MemberRemove", Unary, &["/cluster/member/remove"]),
    ("/etcdserverpb.Cluster/MemberAdd", Unary, &["/cluster/member/add"]),
    ("/etcdserverpb.Cluster/MemberUpdate", Unary, &["/cluster/member/update"]),
    ("/etcdserverpb.Cluster/MemberPromote", Unary, &["/cluster/member/promote"]),
    ("/v3lockpb.Lock/Lock", Waiting, &["/lock/lock"]),
    ("/v3lockpb.Lock/Unlock", Unary, &["/lock/unlock"]),
    ("/v3electionpb.Election/Campaign", Waiting, &["/election/campaign"]),
    ("/v3electionpb.Election/Proclaim", Unary, &["/election/proclaim"]),
    ("/v3electionpb.Election/Resign", Unary, &["/election/resign"]),
    ("/v3electionpb.Election/Leader", Unary, &["/election/leader"]),
    ("/v3electionpb.Election/Observe", ServerStream, &["/election/observe"]),
    ("/etcdserverpb.Auth/AuthEnable", Unary, &["/auth/enable"]),
    ("/etcdserverpb.Auth/AuthDisable", Unary, &["/auth/disable"]),
    ("/etcdserverpb.Auth/AuthStatus", Unary, &["/auth/status"]),
    ("/etcdserverpb.Auth/Authenticate", Unary, &["/auth/authenticate"]),
    ("/etcdserverpb.Auth/UserAdd", Unary, &["/auth/user/add"]),
    ("/etcdserverpb.Auth/UserGet", Unary, &["/auth/user/get"]),
    ("/etcdserverpb.Auth/UserList", Unary, &["/auth/user/list"]),
    ("/etcdserverpb.Auth/UserDelete", Unary, &["/auth/user/delete"]),
    ("/etcdserverpb.Auth/UserChangePassword", Unary, &["/auth/user/changepw"]),
    ("/etcdserverpb.Auth/UserGrantRole", Unary, &["/auth/user/grant"]),
    ("/etcdserverpb.Auth/UserRevokeRole", Unary, &["/auth/user/revoke"]),
    ("/etcdserverpb.Auth/RoleAdd", Unary, &["/auth/role/add"]),
    ("/etcdserverpb.Auth/RoleGet", Unary, &["/auth/role/get"]),
    ("/etcdserverpb.Auth/RoleList", Unary, &["/auth/role/list"]),
    ("/etcdserverpb.Auth/RoleDelete", Unary, &["/auth/role/delete"]),
    ("/etcdserverpb.Auth/RoleGrantPermission", Unary, &["/auth/role/grant"]),
    ("/etcdserverpb.Auth/RoleRevokePermission", Unary, &["/auth/role/revoke"]),
    ("/grpc.health.v1.Health/Check", Unary, &[]),
];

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
        Self(METHODS.iter().map(|(path, kind, _)| metrics.calls().method(path, *kind)).collect())
    }

    /// Counts a call as started. An unknown method is not counted, since a client may name any number.
    pub(in crate::api) fn begin(&self, method: &str) -> CountedCall {
        position(method).map(|at| self.0[at].begin()).unwrap_or_default()
    }
}
