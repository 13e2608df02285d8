//! The client's reads of users and roles, and its sessions, for the etcd v3 API.

use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_log::{EventNumber, UserName};
use etcd_projections::{Access, Permission};

use super::client::Client;
use super::login::Visitor;
use super::reads::Freshness;
use crate::replica::error::{ReadError, Unavailable};
use crate::security::{LoginError, Principal, issue_session_token};

/// The accounts that a client wants to read. Each user may read itself and its roles, `root` all.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Accounts<'a> {
    All,
    User(&'a str),
    Role(&'a str),
}

impl Client {
    /// Returns the current users and roles, if the client may read those that it wants.
    pub(crate) async fn accounts(
        &self,
        requested: Accounts<'_>,
        timeout: Duration,
    ) -> Result<Access, ReadError> {
        let now = self.node.inner.reads.state(Freshness::Linearizable, timeout).await?;
        let access = now.state.access();
        let is_own = self.principal.name(access).is_some_and(|own| match requested {
            Accounts::All => false,
            Accounts::User(name) => own.as_str() == name,
            Accounts::Role(role) => access.user(own.as_str()).is_some_and(|user| user.has(role)),
        });
        if !is_own {
            self.principal.permit(access, &Permission::Everything)?;
        }
        Ok(access.clone())
    }

    /// Returns whether authentication is enabled, and the last event that has changed an account. Requires
    /// no permission.
    pub(crate) async fn auth_status(
        &self,
        timeout: Duration,
    ) -> Result<(bool, EventNumber), Unavailable> {
        let now = self.node.inner.reads.state(Freshness::Linearizable, timeout).await?;
        Ok((now.state.access().is_enabled(), now.state.access().changed()))
    }

    /// Returns a session token for a password; `None` while authentication is disabled.
    pub(crate) async fn begin_session(
        &self,
        user: &UserName,
        password: &str,
    ) -> Result<Option<String>, LoginError> {
        // As a header, the password has the same cache and the same limits as in other requests.
        let header = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        let address = self.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let visitor = Visitor { address, principal: Principal::Anonymous };
        let principal = match self.node.recall(&visitor, Some(header.as_bytes())) {
            Some(principal) => principal,
            None => self.node.log_in(&visitor, header.as_bytes()).await?,
        };
        Ok(issue_session_token(&principal, self.time(&self.node.current())))
    }
}
