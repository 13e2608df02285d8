//! The service `Lock`: the first client in a `queue` holds the lock.

use std::time::Duration;

use etcd_base::v3_messages::{HeaderResponse, LockRequest, LockResponse, UnlockRequest};
use etcd_log::{KeyRange, Txn, TxnStep};
use etcd_machine::operations::Client;

use super::Reply;
use super::kv::{header, header_only, key_of};
use super::queue::{QueueHead, WaitQueue};
use crate::api::transport::grpc::Failure;

/// Waits for a lock, and returns the key that exists as long as it is held.
pub(super) async fn lock(
    client: &Client,
    request: LockRequest,
    timeout: Duration,
) -> Result<Reply<LockResponse>, Failure> {
    let queue = WaitQueue::of(client, &request.name, timeout)?;
    let QueueHead { key, revision, .. } = queue.enter(request.lease, None).await?;
    Ok(LockResponse { header: header(client, revision), key: key.as_bytes().into() }.into())
}

/// Releases a lock.
pub(super) async fn unlock(
    client: &Client,
    request: UnlockRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let delete = TxnStep::Delete(KeyRange::of(&key_of(&request.key)?));
    let result = client.execute(Txn::of(vec![delete]), &[], timeout).await?;
    Ok(header_only(client, result.revision))
}
