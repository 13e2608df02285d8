//! etcd's peer protocol, which is HTTP. Only its list of the members is served; members of etcd that call
//! the peer port are logged.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use etcd_base::util::rate_limit::RateLimit;
use etcd_cluster::authentication::Principal;
use etcd_cluster::peers::FrameError;
use etcd_log::json_line;
use etcd_machine::operations::{Member, Node};
use serde::Serialize;
use tokio::net::TcpStream;

use super::transport::response::Response;
use super::v1::problem::Problem;

/// The rate limit of the warning. etcd retries ten times a second.
static LIMIT: LazyLock<RateLimit> = LazyLock::new(RateLimit::default);

/// The address of a connection to the peer port; `None` if it was closed at once.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerCaller(Option<SocketAddr>);

impl PeerCaller {
    /// Returns the other end of a connection.
    pub(super) fn of(stream: &TcpStream) -> Self {
        Self(stream.peer_addr().ok())
    }

    /// Warns if a request has a path of etcd's peer protocol.
    pub(super) fn check_path(self, path: &str) {
        if matches!(path.split('/').nth(1), Some("raft" | "members")) {
            self.warn();
        }
    }

    /// Warns if a connection has failed because it carried HTTP instead of frames.
    pub(super) fn check_failure(self, error: &io::Error) {
        if let Some(FrameError::Magic(start)) =
            error.get_ref().and_then(|cause| cause.downcast_ref())
            && matches!(start, b"GET " | b"POST")
        {
            self.warn();
        }
    }

    fn warn(self) {
        if let Some(address) = self.0.filter(|_| LIMIT.is_due()) {
            tracing::warn!(
                "received HTTP from {address} on the peer port, probably a member of etcd: etcd and this program cannot be one cluster, since their peer protocols differ; replace all members at once, with etcd restore"
            );
        }
    }
}

/// A member in the response to `/members`.
#[derive(Serialize)]
struct MemberLine<'m> {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: &'m [Arc<str>],
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'m str>,
    #[serde(rename = "clientURLs", skip_serializing_if = "<[_]>::is_empty")]
    client_urls: &'m [Arc<str>],
}

/// Responds to `/members`, unless that needs a user. The response lacks etcd's header with the id of the
/// cluster, so a member of etcd gives up instead of joining.
pub(super) fn list_members(node: &Node) -> Response {
    let client = node.client(Principal::Anonymous);
    if let Err(denied) = client.require_user() {
        return Problem::from(denied).into_response();
    }
    let mut members = client.known_members();
    members.sort_by_key(|member| member.node);
    let lines = members.iter().map(|member| {
        let Member { node, name, peer_urls, client_urls, is_learner } = member;
        let (id, name, is_learner) = (node.0, name.as_deref(), *is_learner);
        MemberLine { id, peer_urls, is_learner, name, client_urls }
    });
    Response::json(json_line::to_vec(&lines.collect::<Vec<_>>()))
}
