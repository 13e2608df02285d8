//! The service `Cluster`: listing and removing machines.

use std::time::Duration;

use super::Reply;
use super::kv::header;
use super::message::{self, messages};
use super::wire::ResponseHeader;
use crate::api::transport::grpc::{Code, Failure};
use crate::node::{Client, Freshness, LeaveError};

pub(super) const JOINS_BY_ITSELF: Failure =
    Failure(Code::Unimplemented, "machines join by themselves: start one with -C");
const MEMBER_NOT_FOUND: Failure = Failure(Code::NotFound, "etcdserver: member not found");
const UNHEALTHY: Failure = Failure(Code::Unavailable, "etcdserver: unhealthy cluster");
const TOO_FEW_MEMBERS: Failure = Failure(
    Code::FailedPrecondition,
    "etcdserver: re-configuration failed due to not enough started members",
);

messages! {
    MemberListRequest {
        "1" linearizable: bool,
    }

    MemberListResponse {
        "1" header: ResponseHeader,
        "2" members: repeated Member,
    }

    Member {
        "1" id as "ID": uint64,
        "2" name: string,
        "3" peer_urls as "peerURLs": repeated string,
        "4" client_urls as "clientURLs": repeated string,
        "5" is_learner as "isLearner": bool,
    }

    MemberRemoveRequest {
        "1" id as "ID": uint64,
    }
}

/// Returns all machines of the cluster.
pub(super) async fn member_list(
    client: &Client,
    request: MemberListRequest,
    timeout: Duration,
) -> Result<Reply<MemberListResponse>, Failure> {
    let freshness = if request.linearizable { Freshness::Linearizable } else { Freshness::Stale };
    let members = client.members(freshness, timeout).await?;
    let members = members.into_iter().map(|(machine, is_learner)| Member {
        id: machine.node.0,
        name: machine.name.to_string(),
        peer_urls: vec![machine.peer_url.to_string()],
        client_urls: vec![machine.client_url.to_string()],
        is_learner,
    });
    Ok(MemberListResponse { header: header(client, client.revision()), members: members.collect() }
        .into())
}

/// Removes a machine, and returns the others.
pub(super) async fn member_remove(
    client: &Client,
    request: MemberRemoveRequest,
    timeout: Duration,
) -> Result<Reply<MemberListResponse>, Failure> {
    client.require_root(Freshness::Linearizable, timeout).await?;
    // Listed before, since this may be the machine that stops.
    let mut list = member_list(client, MemberListRequest::default(), timeout).await?;
    let members = &mut list.message.members;
    let at = members.iter().position(|member| member.id == request.id).ok_or(MEMBER_NOT_FOUND)?;
    match client.leave(&members.remove(at).name.into(), timeout).await {
        Ok(()) => Ok(list),
        Err(LeaveError::NotFound(_)) => Err(MEMBER_NOT_FOUND),
        Err(LeaveError::Denied(denied)) => Err(denied.into()),
        Err(LeaveError::Write(error)) => Err(error.into()),
        Err(LeaveError::Last) => Err(TOO_FEW_MEMBERS),
        Err(LeaveError::NoMajority(_) | LeaveError::Refused(_)) => Err(UNHEALTHY),
    }
}
