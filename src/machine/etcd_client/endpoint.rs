//! A client of one member of an etcd, or of this store, and the calls that only read.

use std::collections::BTreeSet;

use etcd_base::tls::ClientTls;
use etcd_base::v3_messages::{
    AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, LeaseLeasesResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Member, MemberListResponse, RangePermission,
    RangeRequest, RangeResponse, ResponseHeader, RoleRequest, RoleResponse, RolesResponse,
    StatusResponse, UserRequest, UsersResponse,
};
use etcd_log::Value;
use prost::Message;

use super::channel::{CallError, Channel, code};
use super::connection::Login;

/// The first key, and as an end, none.
pub(super) const ZERO: &[u8] = b"\0";

/// A client of one member.
#[derive(Debug)]
pub struct Endpoint {
    pub(super) channel: Channel,
    pub(super) tls: Option<ClientTls>,
    login: Option<Login>,
    pub url: String,
}

impl Endpoint {
    /// Connects and authenticates. Also returns the members of the cluster.
    pub async fn open(
        url: &str,
        tls: Option<&ClientTls>,
        login: Option<&Login>,
    ) -> Result<(Self, Vec<Member>), CallError> {
        let endpoint = Self::connect(url, tls, login).await?;
        let MemberListResponse { members, .. } = endpoint.call("Cluster/MemberList", &()).await?;
        Ok((endpoint, members))
    }

    /// Connects and authenticates.
    pub async fn connect(
        url: &str,
        tls: Option<&ClientTls>,
        login: Option<&Login>,
    ) -> Result<Self, CallError> {
        let channel = Channel::open(url, tls).await?;
        let endpoint =
            Self { channel, tls: tls.cloned(), login: login.cloned(), url: url.to_owned() };
        endpoint.log_in().await?;
        Ok(endpoint)
    }

    /// Returns when a piece of any response has arrived last.
    pub fn last_piece(&self) -> Option<tokio::time::Instant> {
        self.channel.last_piece.time()
    }

    async fn log_in(&self) -> Result<(), CallError> {
        self.channel.set_token(None)?;
        self.channel.set_token(match &self.login {
            Some(Login::Password(name, password)) => {
                token_for(&self.channel, name, password).await?
            }
            Some(Login::Token(token)) => Some(token.clone()),
            None => None,
        })
    }

    /// Calls a method of etcd, such as `KV/Range`. A token that has expired is renewed: such a call has no effect.
    pub async fn call<A: Message + Default>(
        &self,
        method: &str,
        message: &impl Message,
    ) -> Result<A, CallError> {
        match self.channel.call(method, message).await {
            Err(error)
                if error.needs_token() && matches!(self.login, Some(Login::Password(..))) => {}
            result => return result,
        }
        self.log_in().await?;
        self.channel.call(method, message).await
    }

    pub async fn is_this_store(&self) -> bool {
        self.channel.is_this_store().await
    }

    pub async fn status(&self) -> Result<StatusResponse, CallError> {
        self.call("Maintenance/Status", &()).await
    }

    /// Returns the ids and the revision of the cluster, from a linearizable read.
    pub async fn header(&self) -> Result<Origin, CallError> {
        let request = RangeRequest { key: ZERO.into(), keys_only: true, ..RangeRequest::default() };
        Ok(Origin::of(self.range(&request).await?.header))
    }

    /// Returns the last revision that has set a key; `None` if it does not exist.
    pub async fn modified(&self, key: &[u8]) -> Result<Option<u64>, CallError> {
        let request = RangeRequest { key: key.into(), keys_only: true, ..RangeRequest::default() };
        Ok(self.range(&request).await?.kvs.first().map(|found| found.mod_revision.cast_unsigned()))
    }

    pub async fn value(&self, key: &[u8]) -> Result<Option<Value>, CallError> {
        let found =
            self.range(&RangeRequest { key: key.into(), ..RangeRequest::default() }).await?;
        Ok(found.kvs.first().map(|found| Value::compact_from_bytes(&found.value)))
    }

    pub(super) async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, CallError> {
        self.call("KV/Range", request).await
    }

    /// Returns the ids of all leases.
    pub async fn leases(&self) -> Result<BTreeSet<u64>, CallError> {
        let LeaseLeasesResponse { leases, .. } = self.call("Lease/LeaseLeases", &()).await?;
        Ok(leases.into_iter().map(|lease| lease.id.cast_unsigned()).collect())
    }

    /// Returns the lifetime with which a lease was granted, in seconds; 0 if it has ended.
    pub async fn lifetime(&self, id: u64) -> Result<u64, CallError> {
        let request = LeaseTimeToLiveRequest { id: id.cast_signed(), keys: false };
        let lease: LeaseTimeToLiveResponse = self.call("Lease/LeaseTimeToLive", &request).await?;
        Ok(lease.granted_ttl.cast_unsigned())
    }

    /// Returns whether authentication is enabled; `None` for etcd 3.4, which does not tell.
    pub async fn has_authentication(&self) -> Result<Option<bool>, CallError> {
        match self.call::<AuthStatusResponse>("Auth/AuthStatus", &()).await {
            Err(CallError::Refused(code::UNIMPLEMENTED, _)) => Ok(None),
            status => Ok(Some(status?.enabled)),
        }
    }

    pub async fn users(&self) -> Result<Vec<Vec<u8>>, CallError> {
        Ok(self.call::<UsersResponse>("Auth/UserList", &()).await?.users)
    }

    pub async fn roles(&self) -> Result<Vec<Vec<u8>>, CallError> {
        Ok(self.call::<RolesResponse>("Auth/RoleList", &()).await?.roles)
    }

    pub async fn roles_of(&self, user: &str) -> Result<Vec<Vec<u8>>, CallError> {
        let request = UserRequest { name: user.into() };
        Ok(self.call::<RolesResponse>("Auth/UserGet", &request).await?.roles)
    }

    pub async fn permissions_of(&self, role: &str) -> Result<Vec<RangePermission>, CallError> {
        let request = RoleRequest { role: role.into() };
        Ok(self.call::<RoleResponse>("Auth/RoleGet", &request).await?.perm)
    }
}

/// Returns a token; `None` if authentication is not enabled.
async fn token_for(
    channel: &Channel,
    name: &str,
    password: &str,
) -> Result<Option<String>, CallError> {
    let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    match channel.call::<AuthenticateResponse>("Auth/Authenticate", &request).await {
        Err(CallError::Refused(code::FAILED_PRECONDITION, _)) => Ok(None),
        session => Ok(Some(session?.token)),
    }
}

/// Where a response comes from.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub cluster: u64,
    pub member: u64,
    pub revision: u64,
}

impl Origin {
    pub(super) fn of(header: Option<ResponseHeader>) -> Self {
        let header = header.unwrap_or_default();
        Self {
            cluster: header.cluster_id,
            member: header.member_id,
            revision: header.revision.cast_unsigned(),
        }
    }
}
