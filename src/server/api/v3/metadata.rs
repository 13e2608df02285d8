//! The headers of a call: its credentials, its timeout, and whether it requires a leader.

use std::borrow::Cow;
use std::time::Duration;

use etcd_machine::operations::Client;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};

use super::error::NO_LEADER;
use crate::api::transport::grpc::{self, Code, Failure};

/// The header in which clients of gRPC send their token.
const TOKEN: HeaderName = HeaderName::from_static("token");

/// The header with which a client prefers an error to a machine without a leader.
const REQUIRES_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// The header in which the client for Go states its version.
const CLIENT_VERSION: HeaderName = HeaderName::from_static("client-api-version");

const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// What the names of metadata may begin with in a request to the gateway.
const GATEWAY_PREFIX: &str = "grpc-metadata-";

/// The methods that ignore credentials. Clients send their token with each call, even if it has expired.
pub(in crate::api) const WITHOUT_CREDENTIALS: [&str; 4] = [
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Maintenance/Status",
    "/grpc.health.v1.Health/Check",
];

const INVALID_TIMEOUT: Failure =
    Failure(Code::InvalidArgument, "invalid Grpc-Timeout: use a number and a unit, such as 5S");

/// The headers of a call.
#[derive(Debug)]
pub(in crate::api) struct Metadata<'h>(Cow<'h, HeaderMap>);

impl<'h> Metadata<'h> {
    /// Reads the headers of a gRPC call.
    pub(in crate::api) fn of(headers: &'h HeaderMap) -> Self {
        Self(Cow::Borrowed(headers))
    }

    /// Reads the headers of a request to the gateway.
    pub(in crate::api) fn of_gateway(headers: &HeaderMap) -> Self {
        let mut metadata = HeaderMap::new();
        for name in [TOKEN, header::AUTHORIZATION, REQUIRES_LEADER, TIMEOUT] {
            let value =
                headers.get(format!("{GATEWAY_PREFIX}{name}")).or_else(|| headers.get(&name));
            metadata.extend(value.map(|value| (name, value.clone())));
        }
        Self(Cow::Owned(metadata))
    }

    /// Returns the credentials for a method, in the form of an `Authorization` header.
    pub(in crate::api) fn credentials(&self, method: &str) -> Option<Cow<'_, [u8]>> {
        let given = |name| self.0.get(name).filter(|value| !value.is_empty());
        let shown = given(TOKEN).or_else(|| given(header::AUTHORIZATION))?.as_bytes();
        if WITHOUT_CREDENTIALS.contains(&method) {
            return None;
        }
        let has_scheme = shown.contains(&b' ');
        Some(if has_scheme { shown.into() } else { [b"Bearer ", shown].concat().into() })
    }

    /// Returns the timeout that the client has set.
    pub(in crate::api) fn timeout(&self) -> Result<Option<Duration>, Failure> {
        let parse = |value: &HeaderValue| grpc::parse_timeout(value.to_str().ok()?);
        self.0.get(TIMEOUT).map(|value| parse(value).ok_or(INVALID_TIMEOUT)).transpose()
    }

    /// Returns the version that the client states; empty if it states none.
    pub(super) fn client_version(&self) -> &[u8] {
        self.0.get(CLIENT_VERSION).map_or(&[], HeaderValue::as_bytes)
    }

    pub(in crate::api) fn requires_leader(&self) -> bool {
        self.0.get(REQUIRES_LEADER).is_some_and(|value| value == "true")
    }

    /// Fails if the call requires a leader, and this machine knows none.
    pub(in crate::api) fn check_leader(&self, client: &Client) -> Result<(), Failure> {
        let is_missing = self.requires_leader() && client.raft_status().leader.is_none();
        if is_missing { Err(NO_LEADER) } else { Ok(()) }
    }
}
