//! The service `Lease`: lifetimes that keys share.
//!
//! A keep-alive is a command of the log too. It changes no key, except the lease's own after a grace period.

use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::v3_messages::{
    Empty, HeaderResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeRequest, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use etcd_log::{LeaseId, Ttl};
use etcd_machine::operations::{Client, ReadPermit};
use futures_util::{FutureExt as _, StreamExt as _};

use super::kv::{header, header_only};
use super::lease_schedule::KeepAlivePattern;
use super::range::signed;
use super::range::{KEY_BYTES, ResponseLimits};
use super::{DEFAULT_TIMEOUT, Reply, cap_timeout, error};
use crate::api::transport::grpc::Failure;
use crate::api::transport::grpc_request::Requests;
use crate::api::transport::message_stream::{Gathered, ResponseSender};

/// The memory for a lease in a list, with its encoding.
const LISTED_LEASE_BYTES: usize = 32;

/// The shortest lifetime, in seconds: a client must be able to extend it in time.
const MIN_TTL: i64 = 2;

/// The longest lifetime, as in etcd.
const MAX_TTL: i64 = 9_000_000_000;

/// How many extensions of one stream may wait for the log.
const MAX_WAITING: usize = 1024;

/// Converts the id of a lease.
pub(super) fn lease_id(id: i64) -> LeaseId {
    LeaseId(id.cast_unsigned())
}

/// Returns an id as clients see it.
pub(super) fn id_of(lease: LeaseId) -> i64 {
    lease.0.cast_signed()
}

fn seconds(ttl: Ttl) -> i64 {
    signed(ttl.get())
}

/// Creates a lease.
pub(super) async fn grant(
    client: &Client,
    request: LeaseGrantRequest,
    timeout: Duration,
) -> Result<Reply<LeaseGrantResponse>, Failure> {
    if request.ttl > MAX_TTL {
        return Err(error::TTL_TOO_LARGE);
    }
    let id = if request.id == 0 { LeaseId::random_positive() } else { lease_id(request.id) };
    let ttl = Ttl::new(request.ttl.max(MIN_TTL).cast_unsigned()).ok_or(error::TTL_TOO_LARGE)?;
    let header = header(client, client.grant_lease(id, ttl, cap_timeout(timeout)).await?);
    Ok(LeaseGrantResponse { header, id: id_of(id), ttl: seconds(ttl), error: String::new() }.into())
}

/// Ends a lease, with its keys.
pub(super) async fn revoke(
    client: &Client,
    request: LeaseRevokeRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let revision = client.revoke_lease(lease_id(request.id), cap_timeout(timeout)).await?;
    Ok(header_only(client, revision))
}

/// Extends leases, each time that the client asks for it.
pub(super) async fn keep_alive(
    client: Client,
    requests: Requests<LeaseKeepAliveRequest>,
    responses: ResponseSender<LeaseKeepAliveResponse>,
) -> Result<(), Failure> {
    let pattern = Mutex::new(KeepAlivePattern::default());
    let renewals = &responses.connection().renewals;
    let extend = async |request: Result<LeaseKeepAliveRequest, Failure>| {
        let id = request?.id;
        let is_due = || client.is_lease_due(lease_id(id));
        let is_first = lock(&pattern).is_new();
        let stream_has_schedule = lock(&pattern).note_request(is_due);
        let connection_has_schedule = is_first && lock(renewals).note_request();
        let is_routine = stream_has_schedule || (connection_has_schedule && is_due());
        if let Some(delay) = is_routine.then(|| client.extension_delay(lease_id(id))).flatten() {
            tokio::time::sleep(delay).await;
        }
        let (revision, ttl) = match client.keep_lease_alive(lease_id(id), DEFAULT_TIMEOUT).await? {
            Some(kept) => (kept.revision, seconds(kept.ttl)),
            None => (client.revision(), 0),
        };
        lock(&pattern).note_response();
        if is_first {
            lock(renewals).note_response();
        }
        Ok::<_, Failure>(LeaseKeepAliveResponse { header: header(&client, revision), id, ttl })
    };
    // Clients send the extensions of all their leases at once, and one batch can have them all.
    let mut extended = pin!(requests.map(extend).buffered(MAX_WAITING).fuse());
    let mut gathered = Gathered::default();
    while let Some(mut ready) = extended.next().await {
        // The responses from one batch are sent together.
        while let Ok(response) = &ready {
            if !responses.gather(&mut gathered, response, &[]).await {
                return Ok(());
            }
            let Some(Some(next)) = extended.next().now_or_never() else { break };
            ready = next;
        }
        if !responses.send_gathered(&mut gathered).await {
            break;
        }
        ready?;
    }
    Ok(())
}

/// Returns what remains of a lease, and its keys.
pub(super) async fn time_to_live(
    client: &Client,
    request: LeaseTimeToLiveRequest,
    timeout: Duration,
) -> Result<Reply<LeaseTimeToLiveResponse>, Failure> {
    let listed = if request.keys { client.keys_of_lease(lease_id(request.id)) } else { 0 };
    let permit = permit_for(client, listed * KEY_BYTES, timeout).await?;
    let lease = client.lease(lease_id(request.id), request.keys, cap_timeout(timeout)).await?;
    let (header, id) = (header(client, client.revision()), request.id);
    let Some(lease) = lease else {
        return Ok(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() }.into());
    };
    let keys: Vec<_> = lease.keys.into_iter().map(|key| key.as_bytes().to_vec()).collect();
    if let Some(permit) = &permit {
        permit.hold.take(2 * keys.iter().map(Vec::len).sum::<usize>());
    }
    let (ttl, granted_ttl) = (signed(lease.left.as_secs()), seconds(lease.ttl));
    Ok(Reply { permit, ..LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys }.into() })
}

/// Returns the ids of all leases.
pub(super) async fn leases(
    client: &Client,
    _request: Empty,
    timeout: Duration,
) -> Result<Reply<LeaseLeasesResponse>, Failure> {
    let permit = permit_for(client, client.lease_count() * LISTED_LEASE_BYTES, timeout).await?;
    let leases = client.leases(cap_timeout(timeout)).await?;
    let leases = leases.into_iter().map(|lease| LeaseStatus { id: id_of(lease) }).collect();
    Ok(Reply {
        permit,
        ..LeaseLeasesResponse { header: header(client, client.revision()), leases }.into()
    })
}

/// Waits for the permit of a response that needs this much memory, if that is much.
async fn permit_for(
    client: &Client,
    bytes: usize,
    timeout: Duration,
) -> Result<Option<ReadPermit>, Failure> {
    let is_large = bytes > ResponseLimits::SMALL.bytes;
    Ok(if is_large { client.large_permit(bytes, timeout).await? } else { None })
}
