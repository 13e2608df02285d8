//! The configuration of a client port.

use std::net::Ipv4Addr;
use std::time::Duration;

use etcd_base::tls::{CommonName, ReloadableTls, Session};
use etcd_cluster::authentication::{Principal, Proof};

use super::client_listener::Accepted;
use super::same_origin::SameOrigin;
use super::transport::limits::Limits;
use super::v3::RequestLimits;

/// The configuration of a client port.
#[derive(Clone, Debug)]
pub struct ClientPort {
    /// The rules for web pages of other origins.
    pub(crate) same_origin: SameOrigin,
    /// The TLS configuration; `None` for plain HTTP.
    pub tls: Option<ReloadableTls>,
    /// The name in a client's certificate that is its user; `None` if certificates are no users.
    pub certificate_user: Option<CommonName>,
    /// The limits of each client.
    pub limits: Limits,
    /// The limits of each request of etcd v3.
    pub request_limits: RequestLimits,
    /// The duration from which a request is logged as slow.
    pub slow: Duration,
    /// The interval at which idle watches of etcd v3 report their progress, if they are asked to.
    pub watch_progress_interval: Duration,
    /// Whether the web page is served.
    pub has_page: bool,
    /// Whether the JSON gateway of etcd v3 is served.
    pub(crate) has_gateway: bool,
    /// Whether clients on other hosts are refused while authentication is disabled.
    pub awaits_authentication: bool,
}

impl Default for ClientPort {
    fn default() -> Self {
        Self {
            same_origin: SameOrigin::default(),
            tls: None,
            certificate_user: Some(CommonName::First),
            limits: Limits::default(),
            request_limits: RequestLimits::DEFAULT,
            slow: Duration::MAX,
            watch_progress_interval: Duration::from_mins(10),
            has_page: false,
            has_gateway: true,
            awaits_authentication: false,
        }
    }
}

impl ClientPort {
    /// Returns whether a connection is refused while authentication is disabled. Other loopback addresses than the
    /// usual ones count as other hosts, since a sidecar proxy forwards from them.
    pub(super) fn awaits_authentication(&self, stream: &Accepted) -> bool {
        let Accepted::Tcp(stream, _) = stream else { return false };
        let is_local = || {
            let (own, other) = (stream.local_addr().ok()?.ip(), stream.peer_addr().ok()?.ip());
            Some(other == own || other.to_canonical() == Ipv4Addr::LOCALHOST)
        };
        self.awaits_authentication && is_local() != Some(true)
    }

    /// Returns the user that a client certificate names.
    pub(super) fn certificate_user(&self, session: Option<&Session>) -> Option<Principal> {
        let user = session?.user(self.certificate_user?)?.parse().ok()?;
        Some(Principal::user(user, Proof::Certificate))
    }
}
