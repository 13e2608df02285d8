//! What the port of a served replay permits. It has no users, so it serves only reads, and none with a hash or a
//! snapshot. A route or a method that is not named here is refused.
//!
//! The replay of a protected log also asks for its token, wherever a machine asks for a user.

use etcd_machine::operations::Node;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Method, Request};

use super::dispatch::is_health_check;
use super::transport::error_code::ErrorCode;
use super::transport::grpc::{Code, Failure};
use super::v1::problem::Problem;
use super::v3::{Metadata, READ_ONLY_REPLAY, WITHOUT_CREDENTIALS};

/// The error for a request without the token.
const NEEDS_TOKEN: &str = "this replay needs the token in the address that it has printed; send it as the password of root";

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
pub(super) fn permit_request<B>(node: &Node, request: &Request<B>) -> Result<(), Problem> {
    let shown = request.headers().get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
    if lacks_token(node, shown) && !is_health_check(request.uri().path()) {
        return Err(Problem::unauthenticated(NEEDS_TOKEN));
    }

    let is_below = |route: &&str| {
        let rest = request.uri().path().strip_prefix(*route);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    if PRIVATE_PATHS.iter().any(is_below) {
        let text = "a replay serves no snapshot, no hash and no feed";
        return Err(Problem::new(ErrorCode::NotPermitted, text));
    }
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if is_read || POSTED_READS.iter().any(is_below) { Ok(()) } else { Err(Problem::of_replay()) }
}

/// Checks a call of etcd v3.
pub(super) fn permit_call(
    node: &Node,
    method: &str,
    metadata: &Metadata<'_>,
) -> Result<(), Failure> {
    let shown = metadata.credentials(method);
    if lacks_token(node, shown.as_deref()) && !WITHOUT_CREDENTIALS.contains(&method) {
        return Err(Failure(Code::Unauthenticated, NEEDS_TOKEN));
    }

    if PRIVATE_METHODS.contains(&method) {
        let text = "etcdserver: a replay serves no snapshot and no hash";
        return Err(Failure(Code::PermissionDenied, text));
    }
    if METHODS.contains(&method) { Ok(()) } else { Err(READ_ONLY_REPLAY) }
}

/// Returns whether the replay asks for a token that these credentials do not have.
fn lacks_token(node: &Node, shown: Option<&[u8]>) -> bool {
    node.replay_token().is_some_and(|token| !token.is_in(shown.unwrap_or_default()))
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
