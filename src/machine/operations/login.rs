//! Authentication: identifies the principal of a request by its credentials and its connection.

use std::net::IpAddr;
use std::time::Duration;

use etcd_cluster::authentication::{LoginError, LoginSettings, Principal, ReplayToken};
use etcd_projections::Access;

use super::handle::{Inner, Node};

/// How long to wait for users that other machines know, if this one does not know the credentials.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// The remote end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visitor {
    /// Its address.
    pub address: IpAddr,
    /// The principal of requests without credentials.
    pub principal: Principal,
    /// Whether it is refused while authentication is disabled.
    pub awaits_authentication: bool,
    /// Whether the port has verified its certificate, which need not name a user.
    pub has_certificate: bool,
}

impl Visitor {
    /// Returns a visitor that need not wait for authentication to be enabled.
    pub fn new(address: IpAddr, principal: Principal) -> Self {
        Self { address, principal, awaits_authentication: false, has_certificate: false }
    }

    /// Returns whether a closed mirror serves it.
    pub fn is_trusted(&self) -> bool {
        self.has_certificate || self.principal == Principal::Owner
    }
}

impl Node {
    /// Applies the settings for logins. Call this before the machine serves clients.
    pub fn configure_logins(&self, settings: LoginSettings) {
        self.inner.logins.configure(settings);
    }

    /// Returns the token that this machine asks for, if it is the served replay of a protected log.
    pub fn replay_token(&self) -> Option<&ReplayToken> {
        self.inner.logins.replay_token()
    }

    /// Returns the principal of a request if that is possible without waiting.
    pub fn recall(&self, visitor: &Visitor, shown: Option<&[u8]>) -> Option<Principal> {
        let Some(shown) = shown.filter(|_| visitor.principal != Principal::Owner) else {
            return Some(visitor.principal.clone());
        };
        let now = self.summary();
        let access = &now.access;
        // This machine may not have applied yet that authentication is enabled.
        if access.is_enabled() { self.recall_in(access, shown) } else { None }
    }

    /// Returns the user of credentials for which no password must be hashed.
    fn recall_in(&self, access: &Access, shown: &[u8]) -> Option<Principal> {
        let Inner { logins, log_clock, published, .. } = &*self.inner;
        let now = || log_clock.now(published.position().time);
        logins.recall(access, shown).or_else(|| logins.resume(access, shown, now))
    }

    /// Authenticates a request with credentials. If this machine does not accept them, it first
    /// applies the commands that other machines have committed. While authentication is disabled,
    /// any credentials are accepted.
    ///
    /// # Errors
    ///
    /// If the credentials are wrong, or there were too many attempts.
    pub async fn log_in(&self, visitor: &Visitor, shown: &[u8]) -> Result<Principal, LoginError> {
        let logins = &self.inner.logins;
        if !self.access().is_enabled() {
            // Without a majority, the local state decides.
            let _passed = self.inner.reads.barrier.confirm(BARRIER_TIMEOUT).await;
            let access = self.access();
            if !access.is_enabled() {
                return Ok(Principal::Anonymous);
            }
            if let Some(principal) = self.recall_in(&access, shown) {
                return Ok(principal);
            }
        }
        let access = self.access();
        let first = logins.log_in(&access, shown, visitor.address).await;
        let Err(LoginError::Wrong) = first else { return first };
        let _passed = self.inner.reads.barrier.confirm(BARRIER_TIMEOUT).await;
        let newer = self.access();
        let result = if let Some(principal) = self.recall_in(&newer, shown) {
            Ok(principal)
        } else if newer.changed() == access.changed() {
            first
        } else {
            logins.log_in(&newer, shown, visitor.address).await
        };
        if result.is_err() {
            self.inner.metrics.login_failed();
        }
        if result.is_err() && self.inner.logins.is_warning_due() {
            tracing::warn!(
                "authentication failed: wrong password or token from {}",
                visitor.address
            );
        }
        result
    }

    /// Returns the users and their permissions.
    pub(super) fn access(&self) -> Access {
        self.inner.published.access()
    }
}
