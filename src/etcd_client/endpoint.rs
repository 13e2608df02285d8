//! Reads an etcd, or this store, through the API of etcd v3. No call writes, and keys are read in pages.

use std::collections::BTreeSet;

use hyper::header::HeaderValue;
use prost::Message;

use super::channel::{CallError, Channel, code, transport};
use crate::storage::etcd_snapshot::{KeyRecord, PermissionRecord};
use crate::tls::ClientTls;

/// The keys of the first page, and of any. Large values may follow small ones, and etcd holds a page in memory.
const FIRST_PAGE_KEYS: u64 = 8;
const MAX_PAGE_KEYS: u64 = 128;

/// The size that a page should have.
const PAGE_BYTES: u64 = 4 << 20;

/// A range with more keys than this is narrowed.
const MAX_COUNTED_KEYS: u64 = 16 * MAX_PAGE_KEYS;

/// The first key, and as an end, none.
const ZERO: &[u8] = b"\0";

/// What authenticates a client, besides its certificate.
pub(crate) enum Login {
    /// A user and its password.
    Password(String, String),
    Token(String),
}

/// A client of one member.
pub(super) struct Endpoint {
    channel: Channel,
    pub(super) url: String,
}

impl Endpoint {
    /// Connects and authenticates. Also returns the members of the cluster.
    pub(super) async fn open(
        url: &str,
        tls: Option<&ClientTls>,
        login: Option<&Login>,
    ) -> Result<(Self, Vec<Member>), CallError> {
        let mut channel = Channel::open(url, tls).await?;
        let token = match login {
            Some(Login::Password(name, password)) => log_in(&channel, name, password).await?,
            Some(Login::Token(token)) => Some(token.clone()),
            None => None,
        };
        channel.token = token.map(HeaderValue::try_from).transpose().map_err(transport)?;
        let MemberList { members } = channel.call("Cluster/MemberList", &()).await?;
        Ok((Self { channel, url: url.to_owned() }, members))
    }

    pub(super) async fn is_this_store(&self) -> bool {
        self.channel.is_this_store().await
    }

    pub(super) async fn status(&self) -> Result<Status, CallError> {
        self.channel.call("Maintenance/Status", &()).await
    }

    /// Returns the revision of the cluster.
    pub(super) async fn revision(&self) -> Result<u64, CallError> {
        let request = RangeRequest { key: ZERO.into(), ..RangeRequest::default() };
        Ok(self.range(&request).await?.header.unwrap_or_default().revision)
    }

    /// Returns all keys at a revision, or with 0, each page as it is then.
    pub(super) fn pages(&self, revision: u64) -> Pages<'_> {
        let (start, prefix) = (Some(ZERO.into()), Vec::new());
        Pages { endpoint: self, revision, start, prefix, limit: FIRST_PAGE_KEYS }
    }

    /// Returns the first keys of a range at a revision, without values; `None` if that is compacted.
    pub(super) async fn first_keys(
        &self,
        (start, end): (&[u8], &[u8]),
        revision: u64,
    ) -> Result<Option<Vec<KeyRecord>>, CallError> {
        let (key, end, limit) = (start.into(), end.into(), MAX_PAGE_KEYS);
        match self.range(&RangeRequest { key, end, limit, revision, keys_only: true }).await {
            Err(CallError::Refused(code::OUT_OF_RANGE, _)) => Ok(None),
            response => Ok(Some(response?.records)),
        }
    }

    async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, CallError> {
        self.channel.call("KV/Range", request).await
    }

    /// Returns the ids of all leases.
    pub(super) async fn leases(&self) -> Result<BTreeSet<u64>, CallError> {
        let LeaseList { leases } = self.channel.call("Lease/LeaseLeases", &()).await?;
        Ok(leases.into_iter().map(|lease| lease.id).collect())
    }

    /// Returns the lifetime with which a lease was granted, in seconds; 0 if it has ended.
    pub(super) async fn lifetime(&self, id: u64) -> Result<u64, CallError> {
        let Lifetime { granted } =
            self.channel.call("Lease/LeaseTimeToLive", &Lease { id }).await?;
        Ok(granted)
    }

    /// Returns whether authentication is enabled; `None` for etcd 3.4, which does not tell.
    pub(super) async fn has_authentication(&self) -> Result<Option<bool>, CallError> {
        match self.channel.call::<AuthStatus>("Auth/AuthStatus", &()).await {
            Err(CallError::Refused(code::UNIMPLEMENTED, _)) => Ok(None),
            status => Ok(Some(status?.is_enabled)),
        }
    }

    pub(super) async fn users(&self) -> Result<Vec<Vec<u8>>, CallError> {
        Ok(self.channel.call::<Names>("Auth/UserList", &()).await?.names)
    }

    pub(super) async fn roles(&self) -> Result<Vec<Vec<u8>>, CallError> {
        Ok(self.channel.call::<Names>("Auth/RoleList", &()).await?.names)
    }

    pub(super) async fn roles_of(&self, user: &[u8]) -> Result<Vec<Vec<u8>>, CallError> {
        Ok(self.channel.call::<Names>("Auth/UserGet", &Name { name: user.into() }).await?.names)
    }

    pub(super) async fn permissions_of(
        &self,
        role: &[u8],
    ) -> Result<Vec<PermissionRecord>, CallError> {
        let Role { permissions } =
            self.channel.call("Auth/RoleGet", &Name { name: role.into() }).await?;
        Ok(permissions)
    }
}

/// Returns a token; `None` if authentication is not enabled.
async fn log_in(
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

/// The keys of an endpoint, in their order.
///
/// For each page, etcd counts all keys up to the end of the range, so with an open end the time would be quadratic.
/// Larger pages would have no bound in bytes. So a range ends with a prefix of its first key. The prefix grows by a
/// byte while it has many keys, and shrinks when they have been read. That at most doubles the number of calls.
pub(super) struct Pages<'e> {
    endpoint: &'e Endpoint,
    revision: u64,
    /// Where the next page begins; `None` after the last one.
    start: Option<Vec<u8>>,
    prefix: Vec<u8>,
    limit: u64,
}

impl Pages<'_> {
    /// Returns the next page, which may be empty.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<KeyRecord>>, CallError> {
        let Some(key) = self.start.take() else { return Ok(None) };
        let (after, limit, revision) = (key_after(&self.prefix), self.limit, self.revision);
        let end = after.clone().unwrap_or_else(|| ZERO.into());
        let request = RangeRequest { key, end, limit, revision, keys_only: false };
        let RangeResponse { records, more, count, .. } = self.endpoint.range(&request).await?;
        if let Some(last) = records.last().filter(|_| more) {
            self.start = Some([&last.key, ZERO].concat());
            if count > MAX_COUNTED_KEYS {
                self.prefix.extend(last.key.get(self.prefix.len()));
            }
        } else if let Some(after) = after {
            self.prefix.truncate(after.len() - 1);
            self.start = Some(after);
        }
        // The sizes of values are not known beforehand, so the next page goes by those of this one.
        let bytes: usize = records.iter().map(Message::encoded_len).sum();
        if let Some(fitting) = (records.len() as u64 * PAGE_BYTES).checked_div(bytes as u64) {
            self.limit = fitting.clamp(1, MAX_PAGE_KEYS.min(2 * limit));
        }
        Ok(Some(records))
    }
}

/// Returns the first key after all that have a prefix, if there is one.
fn key_after(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

// The messages, with only the fields that are needed. Names are bytes, since etcd 3.4 does not require UTF-8.

#[derive(Message)]
struct Header {
    #[prost(uint64, tag = "3")]
    revision: u64,
}

#[derive(Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    end: Vec<u8>,
    #[prost(uint64, tag = "3")]
    limit: u64,
    #[prost(uint64, tag = "4")]
    revision: u64,
    #[prost(bool, tag = "8")]
    keys_only: bool,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    records: Vec<KeyRecord>,
    #[prost(bool, tag = "3")]
    more: bool,
    /// The number of keys in the whole range.
    #[prost(uint64, tag = "4")]
    count: u64,
}

#[derive(Message)]
pub(super) struct Status {
    #[prost(string, tag = "2")]
    pub(super) version: String,
    #[prost(string, repeated, tag = "8")]
    pub(super) errors: Vec<String>,
    /// The size of the keys with their history.
    #[prost(uint64, tag = "9")]
    pub(super) used_bytes: u64,
}

#[derive(Message)]
struct MemberList {
    #[prost(message, repeated, tag = "2")]
    members: Vec<Member>,
}

#[derive(Message)]
pub(super) struct Member {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    /// Empty until it has started.
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) peer_urls: Vec<String>,
    #[prost(bool, tag = "5")]
    pub(super) is_learner: bool,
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
