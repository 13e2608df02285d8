//! A client of one member of an etcd, or of this store, and the calls that only read.

use std::collections::BTreeSet;

use prost::Message;

use super::channel::{CallError, Channel, code};
use super::connection::Login;
use crate::storage::etcd_snapshot::{KeyRecord, PermissionRecord};
use crate::tls::ClientTls;

/// The first key, and as an end, none.
pub(super) const ZERO: &[u8] = b"\0";

/// A client of one member.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(super) channel: Channel,
    login: Option<Login>,
    pub(crate) url: String,
}

impl Endpoint {
    /// Connects and authenticates. Also returns the members of the cluster.
    pub(crate) async fn open(
        url: &str,
        tls: Option<&ClientTls>,
        login: Option<&Login>,
    ) -> Result<(Self, Vec<Member>), CallError> {
        let endpoint = Self::connect(url, tls, login).await?;
        let MemberList { members } = endpoint.call("Cluster/MemberList", &()).await?;
        Ok((endpoint, members))
    }

    /// Connects and authenticates.
    pub(crate) async fn connect(
        url: &str,
        tls: Option<&ClientTls>,
        login: Option<&Login>,
    ) -> Result<Self, CallError> {
        let channel = Channel::open(url, tls).await?;
        let endpoint = Self { channel, login: login.cloned(), url: url.to_owned() };
        endpoint.log_in().await?;
        Ok(endpoint)
    }

    /// Returns when a piece of any response has arrived last.
    pub(crate) fn last_piece(&self) -> Option<tokio::time::Instant> {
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
    pub(crate) async fn call<A: Message + Default>(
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

    pub(crate) async fn is_this_store(&self) -> bool {
        self.channel.is_this_store().await
    }

    pub(crate) async fn status(&self) -> Result<Status, CallError> {
        self.call("Maintenance/Status", &()).await
    }

    /// Returns the ids and the revision of the cluster, from a linearizable read.
    pub(crate) async fn header(&self) -> Result<Header, CallError> {
        let request = RangeRequest { key: ZERO.into(), keys_only: true, ..RangeRequest::default() };
        Ok(self.range(&request).await?.header.unwrap_or_default())
    }

    /// Returns the last revision that has set a key; `None` if it does not exist.
    pub(crate) async fn modified(&self, key: &[u8]) -> Result<Option<u64>, CallError> {
        let request = RangeRequest { key: key.into(), keys_only: true, ..RangeRequest::default() };
        Ok(self.range(&request).await?.records.first().map(|record| record.modified))
    }

    pub(super) async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, CallError> {
        self.call("KV/Range", request).await
    }

    /// Returns the ids of all leases.
    pub(crate) async fn leases(&self) -> Result<BTreeSet<u64>, CallError> {
        let LeaseList { leases } = self.call("Lease/LeaseLeases", &()).await?;
        Ok(leases.into_iter().map(|lease| lease.id).collect())
    }

    /// Returns the lifetime with which a lease was granted, in seconds; 0 if it has ended.
    pub(crate) async fn lifetime(&self, id: u64) -> Result<u64, CallError> {
        let Lifetime { granted } = self.call("Lease/LeaseTimeToLive", &Lease { id }).await?;
        Ok(granted)
    }

    /// Returns whether authentication is enabled; `None` for etcd 3.4, which does not tell.
    pub(crate) async fn has_authentication(&self) -> Result<Option<bool>, CallError> {
        match self.call::<AuthStatus>("Auth/AuthStatus", &()).await {
            Err(CallError::Refused(code::UNIMPLEMENTED, _)) => Ok(None),
            status => Ok(Some(status?.is_enabled)),
        }
    }

    pub(crate) async fn users(&self) -> Result<Vec<Vec<u8>>, CallError> {
        Ok(self.call::<Names>("Auth/UserList", &()).await?.names)
    }

    pub(crate) async fn roles(&self) -> Result<Vec<Vec<u8>>, CallError> {
        Ok(self.call::<Names>("Auth/RoleList", &()).await?.names)
    }

    pub(crate) async fn roles_of(&self, user: &[u8]) -> Result<Vec<Vec<u8>>, CallError> {
        Ok(self.call::<Names>("Auth/UserGet", &Name { name: user.into() }).await?.names)
    }

    pub(crate) async fn permissions_of(
        &self,
        role: &[u8],
    ) -> Result<Vec<PermissionRecord>, CallError> {
        let Role { permissions } = self.call("Auth/RoleGet", &Name { name: role.into() }).await?;
        Ok(permissions)
    }
}

/// Returns a token; `None` if authentication is not enabled.
async fn token_for(
    channel: &Channel,
    name: &str,
    password: &str,
) -> Result<Option<String>, CallError> {
    let request = Credentials { name: name.to_owned(), password: password.to_owned() };
    match channel.call::<Session>("Auth/Authenticate", &request).await {
        Err(CallError::Refused(code::FAILED_PRECONDITION, _)) => Ok(None),
        session => Ok(Some(session?.token)),
    }
}

// The messages, with only the fields that are needed. Names are bytes, since etcd 3.4 does not require UTF-8.

#[derive(Message)]
pub(crate) struct Header {
    #[prost(uint64, tag = "1")]
    pub(crate) cluster: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) member: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) revision: u64,
}

#[derive(Message)]
pub(super) struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) end: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(super) limit: u64,
    #[prost(uint64, tag = "4")]
    pub(super) revision: u64,
    #[prost(bool, tag = "8")]
    pub(super) keys_only: bool,
}

#[derive(Message)]
pub(super) struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    pub(super) records: Vec<KeyRecord>,
    #[prost(bool, tag = "3")]
    pub(super) more: bool,
    /// The number of keys in the whole range.
    #[prost(uint64, tag = "4")]
    pub(super) count: u64,
}

#[derive(Message)]
pub(crate) struct Status {
    #[prost(string, tag = "2")]
    pub(crate) version: String,
    #[prost(uint64, tag = "4")]
    pub(crate) leader: u64,
    #[prost(string, repeated, tag = "8")]
    pub(crate) errors: Vec<String>,
    /// The size of the keys with their history.
    #[prost(uint64, tag = "9")]
    pub(crate) used_bytes: u64,
}

#[derive(Message)]
struct MemberList {
    #[prost(message, repeated, tag = "2")]
    members: Vec<Member>,
}

#[derive(Message)]
pub(crate) struct Member {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// Empty until it has started.
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, repeated, tag = "3")]
    pub(crate) peer_urls: Vec<String>,
    #[prost(bool, tag = "5")]
    pub(crate) is_learner: bool,
}

#[derive(Message)]
struct LeaseList {
    #[prost(message, repeated, tag = "2")]
    leases: Vec<Lease>,
}

#[derive(Message)]
struct Lease {
    #[prost(uint64, tag = "1")]
    id: u64,
}

#[derive(Message)]
struct Lifetime {
    #[prost(uint64, tag = "4")]
    granted: u64,
}

#[derive(Message)]
struct Credentials {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
}

#[derive(Message)]
struct Session {
    #[prost(string, tag = "2")]
    token: String,
}

#[derive(Message)]
struct AuthStatus {
    #[prost(bool, tag = "2")]
    is_enabled: bool,
}

#[derive(Message)]
struct Name {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
}

#[derive(Message)]
struct Names {
    #[prost(bytes = "vec", repeated, tag = "2")]
    names: Vec<Vec<u8>>,
}

#[derive(Message)]
struct Role {
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<PermissionRecord>,
}
