//! The service `Election`: the first client in a `queue` leads, and others read the value of its key.

use std::time::Duration;

use etcd_base::v3_messages::{
    CampaignRequest, CampaignResponse, HeaderResponse, KeyValue, LeaderKey, LeaderRequest,
    LeaderResponse, ProclaimRequest,
};
use etcd_log::{KeyRange, Revision, Target, TxnStep};
use etcd_machine::operations::Client;
use etcd_projections::TreeChange;
use futures_util::StreamExt as _;
use prost::Message as _;

use super::events::event;
use super::kv::{header, header_only, key_of};
use super::queue::{QueueHead, WaitQueue, only_if, put};
use super::range::{key_value, signed};
use super::watch::count_watch;
use super::{DEFAULT_TIMEOUT, Reply};
use crate::api::transport::grpc::{Code, Failure};
use crate::api::transport::grpc_request::Requests;
use crate::api::transport::message_stream::ResponseSender;

const NO_LEADER: Failure = Failure(Code::Unknown, "election: no leader");
const NOT_LEADER: Failure = Failure(Code::Unknown, "election: not leader");
const NO_LEADER_KEY: Failure = Failure(Code::Unknown, r#""leader" field must be provided"#);

/// Waits until the client leads.
pub(super) async fn campaign(
    client: &Client,
    request: CampaignRequest,
    timeout: Duration,
) -> Result<Reply<CampaignResponse>, Failure> {
    let CampaignRequest { name, lease, value } = request;
    let QueueHead { key, lease, created, revision } =
        WaitQueue::of(client, &name, timeout)?.enter(lease, Some(&value)).await?;
    let leader = LeaderKey { name, key: key.as_bytes().into(), rev: signed(created.0), lease };
    Ok(CampaignResponse { header: header(client, revision), leader: Some(leader) }.into())
}

/// Changes the value of the leader.
pub(super) async fn proclaim(
    client: &Client,
    request: ProclaimRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let leader = request.leader.ok_or(NO_LEADER_KEY)?;
    let key = key_of(&leader.key)?;
    let txn = only_if(&key, Target::Created(leader.rev), put(&key, &request.value, leader.lease));
    let receipt = client.execute(txn, &[], timeout).await?;
    if !receipt.result.succeeded {
        return Err(NOT_LEADER);
    }
    Ok(header_only(client, receipt.revision))
}

/// Ends a leadership, unless it has ended.
pub(super) async fn resign(
    client: &Client,
    request: ProclaimRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let leader = request.leader.ok_or(NO_LEADER_KEY)?;
    let key = key_of(&leader.key)?;
    let txn = only_if(&key, Target::Created(leader.rev), TxnStep::Delete(KeyRange::of(&key)));
    let receipt = client.execute(txn, &[], timeout).await?;
    Ok(header_only(client, receipt.revision))
}

/// Returns the key and the value of the leader.
pub(super) async fn leader(
    client: &Client,
    request: LeaderRequest,
    timeout: Duration,
) -> Result<Reply<LeaderResponse>, Failure> {
    let (revision, kv) = current_leader(&WaitQueue::of(client, &request.name, timeout)?).await?;
    Ok(LeaderResponse { header: header(client, revision), kv: Some(kv.ok_or(NO_LEADER)?) }.into())
}

/// Sends the value of the leader, and each later one. As in etcd, a leader may be left out if it is gone
/// before it was read.
pub(super) async fn observe(
    client: Client,
    mut requests: Requests<LeaderRequest>,
    responses: ResponseSender<LeaderResponse>,
) -> Result<(), Failure> {
    let Some(request) = requests.next().await.transpose()? else { return Ok(()) };
    let (queue, _counted) =
        (WaitQueue::of(&client, &request.name, DEFAULT_TIMEOUT)?, count_watch(&client)?);
    loop {
        tokio::select! {
            is_read = observe_one(&client, &queue, &responses) => if !is_read? {
                return Ok(());
            },
            () = responses.closed() => return Ok(()),
        }
    }
}

/// Sends the values of the current leader until it is gone. Without a leader, waits for a candidate.
/// Returns whether the client still reads.
async fn observe_one(
    client: &Client,
    queue: &WaitQueue<'_>,
    responses: &ResponseSender<LeaderResponse>,
) -> Result<bool, Failure> {
    let send = |revision, kv| {
        let response = LeaderResponse { header: header(client, revision), kv };
        responses.send_large(response.encoded_len(), || response)
    };
    let (revision, leader) = current_leader(queue).await?;
    let Some(leader) = leader else {
        queue.watch(queue.keys.clone(), revision).await?.next().await?;
        return Ok(true);
    };
    let mut watch = queue.watch(KeyRange::of(&key_of(&leader.key)?), revision).await?;
    if !send(revision, Some(leader)).await {
        return Ok(false);
    }
    loop {
        for change in watch.next().await? {
            if !matches!(change.event().change, TreeChange::Set { .. }) {
                return Ok(true);
            }
            // A later change has replaced an erased value.
            let is_erased = change.event().change.value().is_some_and(etcd_log::Value::is_erased);
            if !is_erased && !send(change.revision(), event(&change, false).kv).await {
                return Ok(false);
            }
        }
    }
}

async fn current_leader(queue: &WaitQueue<'_>) -> Result<(Revision, Option<KeyValue>), Failure> {
    queue.read(|tree| queue.first(tree).map(|first| key_value(&(&first).into(), false))).await
}
