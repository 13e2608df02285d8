//! The service `Cluster`: listing, adding, updating, promoting and removing members.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::v3_messages::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
};
use etcd_cluster::members::Reconfiguration;
use etcd_log::{MemberChange, MemberRole, NodeId};
use etcd_machine::operations::{
    self, Client, Freshness, LeaveError, MemberAction, MemberError, MemberRefusal,
};

use super::Reply;
use super::kv::header;
use crate::api::transport::grpc::Code::{
    FailedPrecondition, InvalidArgument, NotFound, Unavailable, Unknown,
};
use crate::api::transport::grpc::Failure;

const MEMBER_NOT_FOUND: Failure = Failure(NotFound, "etcdserver: member not found");
const UNHEALTHY: Failure = Failure(Unavailable, "etcdserver: unhealthy cluster");
const LIMIT_TOO_LOW: Failure = Failure(
    FailedPrecondition,
    "etcdserver: can only promote a learner member whose data limit exceeds the size of the data",
);
const TOO_FEW_MEMBERS: Failure =
    Failure(Unknown, "etcdserver: re-configuration failed due to not enough started members");

fn message_of(member: &operations::Member) -> Member {
    Member {
        id: member.node.0,
        name: member.name.as_deref().unwrap_or_default().to_owned(),
        peer_urls: member.peer_urls.iter().map(ToString::to_string).collect(),
        client_urls: member.client_urls.iter().map(ToString::to_string).collect(),
        is_learner: member.is_learner,
    }
}

impl From<MemberError> for Failure {
    fn from(error: MemberError) -> Self {
        let refusal = match error {
            MemberError::Refused(refusal) => refusal,
            MemberError::DataLimit(_) => return LIMIT_TOO_LOW,
            MemberError::Write(error) => return error.into(),
        };
        let refused = |text| Self(FailedPrecondition, text);
        match refusal {
            MemberRefusal::NotFound => MEMBER_NOT_FOUND,
            MemberRefusal::IdTaken => refused("etcdserver: member ID already exist"),
            MemberRefusal::InvalidUrls => {
                Self(InvalidArgument, "etcdserver: given member URLs are invalid")
            }
            MemberRefusal::UrlTaken => refused("etcdserver: Peer URLs already exists"),
            MemberRefusal::TooFewStarted => TOO_FEW_MEMBERS,
            MemberRefusal::TooFewRespond => UNHEALTHY,
            MemberRefusal::TooManyLearners => {
                refused("etcdserver: too many learner members in cluster")
            }
            MemberRefusal::NotLearner => refused("etcdserver: can only promote a learner member"),
            MemberRefusal::NotCaughtUp => refused(
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            MemberRefusal::NotVoter => refused("etcdserver: bad leader transferee"),
            MemberRefusal::Handover(_) => {
                Self(Unknown, "etcdserver: request timed out, leader transfer took too long")
            }
        }
    }
}

/// Returns all members of the cluster.
pub(super) async fn member_list(
    client: &Client,
    request: MemberListRequest,
    timeout: Duration,
) -> Result<Reply<MemberListResponse>, Failure> {
    let freshness = if request.linearizable { Freshness::Linearizable } else { Freshness::Stale };
    Ok(list(client, &client.members(freshness, timeout).await?).into())
}

/// Adds a member, which the machine with one of its peer URLs becomes when it joins.
pub(super) async fn member_add(
    client: &Client,
    request: MemberAddRequest,
    timeout: Duration,
) -> Result<Reply<MemberAddResponse>, Failure> {
    if !client.is_stable_for(Reconfiguration::Add).await {
        client.require_root(Freshness::Stale, timeout).await?;
        return Err(UNHEALTHY);
    }
    let MemberAddRequest { peer_urls, is_learner } = request;
    let (node, peer_urls) = (NodeId::random(), sorted(&peer_urls));
    let role = if is_learner { MemberRole::Learner } else { MemberRole::Voter };
    let add = MemberChange::Add { peer_urls: peer_urls.clone(), role };
    let MemberListResponse { header, members } = change(client, node, add, timeout).await?;
    let added =
        operations::Member { node, name: None, peer_urls, client_urls: Vec::new(), is_learner };
    Ok(MemberAddResponse { header, member: Some(message_of(&added)), members }.into())
}

/// Sets the peer URLs of a member.
pub(super) async fn member_update(
    client: &Client,
    request: MemberUpdateRequest,
    timeout: Duration,
) -> Result<Reply<MemberListResponse>, Failure> {
    let update = MemberChange::Update { peer_urls: sorted(&request.peer_urls) };
    Ok(change(client, NodeId(request.id), update, timeout).await?.into())
}

/// Gives a learner or a replica a vote.
pub(super) async fn member_promote(
    client: &Client,
    request: MemberPromoteRequest,
    timeout: Duration,
) -> Result<Reply<MemberListResponse>, Failure> {
    let members = change(client, NodeId(request.id), MemberChange::Promote, timeout).await;
    client.counters().raft.promoted(members.as_ref().err().map(|failure| failure.1));
    Ok(members?.into())
}

/// Removes a member, and returns the others.
pub(super) async fn member_remove(
    client: &Client,
    request: MemberRemoveRequest,
    timeout: Duration,
) -> Result<Reply<MemberListResponse>, Failure> {
    client.require_root(Freshness::Linearizable, timeout).await?;
    // Listed before, since this may be the machine that stops.
    let mut members = client.known_members();
    let at = members.iter().position(|it| it.node.0 == request.id).ok_or(MEMBER_NOT_FOUND)?;
    if !client.is_stable_for(Reconfiguration::Remove(NodeId(request.id))).await {
        return Err(UNHEALTHY);
    }
    match client.leave(&members.remove(at).name_or_id(), timeout).await {
        Ok(()) => Ok(list(client, &members).into()),
        Err(LeaveError::NotFound(_)) => Err(MEMBER_NOT_FOUND),
        Err(LeaveError::Denied(denied)) => Err(denied.into()),
        Err(LeaveError::Write(error)) => Err(error.into()),
        Err(LeaveError::Last | LeaveError::LastVoter) => Err(TOO_FEW_MEMBERS),
        Err(LeaveError::NoMajority(_) | LeaveError::Refused(_)) => Err(UNHEALTHY),
    }
}

/// Changes a member, and returns all members after that.
async fn change(
    client: &Client,
    node: NodeId,
    change: MemberChange,
    timeout: Duration,
) -> Result<MemberListResponse, Failure> {
    client.manage_member(node, MemberAction::Change(change), timeout).await?;
    Ok(list(client, &client.known_members()))
}

fn list(client: &Client, members: &[operations::Member]) -> MemberListResponse {
    let members = members.iter().map(message_of).collect();
    MemberListResponse { header: header(client, client.revision()), members }
}

/// Returns URLs as etcd stores them.
fn sorted(urls: &[String]) -> Vec<Arc<str>> {
    let mut urls: Vec<_> = urls.iter().map(|url| Arc::from(url.trim())).collect();
    urls.sort_unstable();
    urls
}
