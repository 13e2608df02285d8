//! Recognizes and logs members of etcd that call the peer port. Their peer protocol is HTTP.

use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;

use tokio::net::TcpStream;

use crate::peers::FrameError;
use crate::util::rate_limit::RateLimit;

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
                "refused HTTP from {address} on the peer port, probably a member of etcd: etcd and this program cannot be one cluster, since their peer protocols differ; replace all members at once, with etcd restore"
            );
        }
    }
}
