//! The client's reads of users and roles, and its sessions.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_cluster::authentication::{LoginError, Principal};
use etcd_cluster::reads_and_writes::error::{ReadError, Unavailable};
use etcd_log::{EventNumber, KeyPath, KeyRange, Right, SecretHash, UserName};
use etcd_projections::{Access, Denied, Permission, Quotas};

use super::client::Client;
use super::login::Visitor;
use super::reads::Freshness;

/// The accounts that a client wants to read. Each user may read itself and its roles, `root` all.
#[derive(Clone, Copy, Debug)]
pub enum Accounts<'a> {
    All,
    User(&'a str),
    Role(&'a str),
}

/// The user of a client, and a summary of the permissions.
#[derive(Debug)]
pub struct OwnAccount {
    /// The user; `None` while authentication is disabled.
    pub user: Option<UserName>,
    pub is_root: bool,
    /// Whether the client may write any key.
    pub may_write: bool,
    /// The outermost keys at which a grant begins, and below which the client may read all keys.
    pub readable: Vec<KeyPath>,
}

impl Client {
    /// Returns the account of the client as this machine knows it, so that it needs no leader.
    pub fn own_account(&self) -> Result<OwnAccount, Denied> {
        if self.node.is_replay() {
            let readable = vec![KeyPath::top()];
            return Ok(OwnAccount { user: None, is_root: true, may_write: false, readable });
        }
        let access = self.node.access();
        let user = self.principal.name(&access).filter(|_| access.is_enabled());
        if user.is_none() {
            access.permit(None, &Permission::Everything)?;
        }
        let may = |permission| access.permit(user.as_ref(), &permission).is_ok();
        let roles =
            user.iter().filter_map(|name| access.user(name.as_str())).flat_map(|it| &it.roles);
        let grants = roles.filter_map(|role| access.role(role.as_str())).flat_map(|role| &role.0);
        let (mut keys, mut may_write) = (BTreeSet::from([KeyPath::top(), KeyPath::root()]), false);
        for (range, right) in grants {
            may_write |= *right != Right::Read;
            // The range of the keys below a directory begins with its name and a slash.
            let start = str::from_utf8(range.start()).unwrap_or_default().trim_end_matches('/');
            keys.extend(KeyPath::exact(start));
        }
        keys.retain(|key| may(Permission::ReadRange(KeyRange::below(key))));
        let is_outermost = |key: &&KeyPath| !keys.iter().any(|it| it != *key && it.covers(key));
        let readable = keys.iter().filter(is_outermost).cloned().collect();
        let is_root = may(Permission::Everything);
        Ok(OwnAccount { user, is_root, may_write: may_write || is_root, readable })
    }

    /// Returns the accounts with their hashes, and the quotas, as this machine knows them. The caller must
    /// have checked that the client is `root`.
    pub fn accounts_and_quotas(&self) -> (Access, Quotas) {
        let now = self.node.current();
        (now.state.access().clone(), now.state.quotas().clone())
    }

    /// Hashes the new password of a user.
    pub async fn hash_password(
        &self,
        user: &str,
        password: String,
    ) -> Result<SecretHash, LoginError> {
        self.node.inner.logins.hash(user, password).await
    }

    /// Returns the current users and roles, if the client may read those that it wants.
    pub async fn accounts(
        &self,
        requested: Accounts<'_>,
        timeout: Duration,
    ) -> Result<Access, ReadError> {
        let now = self.node.inner.reads.state(Freshness::Linearizable, timeout).await?;
        self.require_open()?;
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
    pub async fn auth_status(&self, timeout: Duration) -> Result<(bool, EventNumber), Unavailable> {
        let now = self.node.inner.reads.state(Freshness::Linearizable, timeout).await?;
        let access = now.state.access();
        let is_enabled = if self.node.is_replay() {
            self.node.replay_token().is_some()
        } else {
            access.is_enabled()
        };
        Ok((is_enabled, access.changed()))
    }

    /// Returns a session token for a password; `None` while authentication is disabled.
    pub async fn begin_session(
        &self,
        user: &UserName,
        password: &str,
    ) -> Result<Option<String>, LoginError> {
        if let Some(token) = self.node.replay_token() {
            if !token.matches(password.as_bytes()) {
                return Err(LoginError::Wrong);
            }
            return Ok(Some(token.as_str().to_owned()));
        }

        // As a header, the password has the same cache and the same limits as in other requests.
        let header = format!("Basic {}", STANDARD.encode(format!("{}:{password}", user.escaped())));
        let address = self.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let visitor = Visitor::new(address, Principal::Anonymous);
        let principal = match self.node.recall(&visitor, Some(header.as_bytes())) {
            Some(principal) => principal,
            None => self.node.log_in(&visitor, header.as_bytes()).await?,
        };
        let (access, now) = (self.node.access(), self.time(&self.node.current()));
        Ok(self.node.inner.logins.issue(&principal, &access, now))
    }
}
