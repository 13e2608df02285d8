//! What the port of a served replay permits. It asks for no login, so it serves only reads, and none with a hash or a
//! snapshot. A route or a method that is not named here is refused.

use hyper::header::HeaderName;
use hyper::{Method, Request};

use super::transport::error_code::ErrorCode;
use super::transport::grpc::{Code, Failure};
use super::v1::problem::Problem;
use super::v3::READ_ONLY_REPLAY;

/// The header of each of its responses.
pub(super) const HEADER: HeaderName = HeaderName::from_static("x-etcd-replay");

/// The paths that only read, although they may be posted to.
const POSTED_READS: [&str; 2] = ["/v1/watch", "/v1/decode"];

/// The paths that show more than a visitor may see. Commits have digests, and the hashes of requests.
const PRIVATE_PATHS: [&str; 4] = ["/v1/state", "/v1/commits", "/v1/feed", "/debug"];

/// The methods of etcd v3 that it serves. The machine refuses the transactions and alarms that would write.
const METHODS: [&str; 18] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Auth/UserGet",
    "/etcdserverpb.Auth/UserList",
    "/etcdserverpb.Auth/RoleGet",
    "/etcdserverpb.Auth/RoleList",
    "/v3electionpb.Election/Leader",
    "/v3electionpb.Election/Observe",
    "/grpc.health.v1.Health/Check",
];

const PRIVATE_METHODS: [&str; 3] = [
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
];

/// Checks a request of the v1 API.
pub(super) fn permit_request<B>(request: &Request<B>) -> Result<(), Problem> {
    let is_below = |route: &&str| {
        let rest = request.uri().path().strip_prefix(*route);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    if PRIVATE_PATHS.iter().any(is_below) {
        let text = "A Replay Asks For No Login, So It Serves No Snapshot And No Hash";
        return Err(Problem::new(ErrorCode::NotPermitted, text));
    }
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if is_read || POSTED_READS.iter().any(is_below) { Ok(()) } else { Err(Problem::of_replay()) }
}

/// Checks a call of etcd v3.
pub(super) fn permit_call(method: &str) -> Result<(), Failure> {
    if PRIVATE_METHODS.contains(&method) {
        let text = "etcdserver: a replay asks for no login, so it serves no snapshot and no hash";
        return Err(Failure(Code::PermissionDenied, text));
    }
    if METHODS.contains(&method) { Ok(()) } else { Err(READ_ONLY_REPLAY) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_named_method_exists() {
        for method in METHODS.iter().chain(&PRIVATE_METHODS) {
            assert!(crate::api::methods().any(|known| known == *method), "{method}");
        }
    }
}
