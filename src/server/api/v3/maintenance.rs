//! The service `Maintenance`, without snapshots: the status of this machine, alarms, and hashes of the keys.
//! Also gRPC's own health check.

use std::time::Duration;

use etcd_base::util::blocking::busy;
use etcd_base::v3_messages::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DowngradeInfo, Empty,
    HashRequest, HashResponse, HealthResponse, MoveLeaderRequest, ServingStatus, StatusResponse,
};
use etcd_log::{Alarm, AlarmKind, Command, KeyRange, NodeId, Revision};
use etcd_machine::operations::{
    Client, Freshness, MemberAction, MemberError, MemberRefusal, PastError, RangeView,
};
use etcd_projections::{KeyRevisions, Refusal, compacted, unknown_variant};
use xxhash_rust::xxh3::Xxh3;

use super::kv::header;
use super::range::signed;
use super::{ETCD_VERSION, Reply};
use crate::api::transport::grpc::{Code, Failure};

const NOT_LEADER: Failure = Failure(Code::FailedPrecondition, "etcdserver: not leader");
const ALARM_ACTION: Failure = Failure(Code::InvalidArgument, "unknown action of an alarm");

/// Returns the status of this machine.
pub(super) fn status(client: &Client) -> Reply<StatusResponse> {
    let (status, revision) = (client.raft_status(), client.revision());
    let header = header(client, revision);
    let (size, limit) = client.size_and_limit();
    // Tools divide by the size.
    let bytes = signed(size.max(1));
    let no_leader = status.leader.is_none().then(|| "etcdserver: no leader".to_owned());
    let errors = no_leader.into_iter().chain(client.known_alarms().into_iter().map(alarm_text));
    StatusResponse {
        header,
        version: ETCD_VERSION.to_owned(),
        db_size: bytes,
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: status.last,
        raft_term: header.map_or(0, |header| header.raft_term),
        raft_applied_index: status.applied,
        errors: errors.collect(),
        db_size_in_use: bytes,
        is_learner: status.is_learner,
        storage_version: ETCD_VERSION.to_owned(),
        db_size_quota: signed(limit),
        downgrade_info: Some(DowngradeInfo::default()),
    }
    .into()
}

/// Returns that this machine responds to calls.
pub(super) fn health() -> Reply<HealthResponse> {
    HealthResponse { status: ServingStatus::Serving as i32 }.into()
}

/// Lists, raises or clears alarms.
pub(super) async fn alarm(
    client: &Client,
    request: AlarmRequest,
    timeout: Duration,
) -> Result<Reply<AlarmResponse>, Failure> {
    let action = AlarmAction::try_from(request.action).map_err(|_| ALARM_ACTION)?;
    let kind = match request.alarm() {
        AlarmType::None => None,
        AlarmType::NoSpace => Some(AlarmKind::NoSpace),
        AlarmType::Corrupt => Some(AlarmKind::Corrupt),
    };
    let (mut alarms, mut revision) = (Vec::new(), None);
    if action == AlarmAction::Get {
        alarms = client.alarms(timeout).await?;
        alarms.retain(|alarm| kind.is_none_or(|kind| alarm.kind == kind));
    } else if let Some(kind) = kind {
        let alarm = Alarm { machine: NodeId(request.member_id), kind };
        let raised = action == AlarmAction::Activate;
        let commit = client.propose(Command::Alarm { alarm, raised }, timeout).await?.commit;
        revision = Some(commit.revision);
        match commit.result.clone() {
            Err(Refusal::NothingToDo) if !raised => {}
            Ok(_) | Err(Refusal::NothingToDo) => alarms.push(alarm),
            Err(refusal) => return Err(refusal.into()),
        }
    } else {
        client.require_root(Freshness::Linearizable, timeout).await?;
    }
    let header = header(client, revision.unwrap_or_else(|| client.revision()));
    Ok(AlarmResponse { header, alarms: alarms.into_iter().map(alarm_member).collect() }.into())
}

/// Describes an alarm as etcd does in its status.
#[deny(clippy::wildcard_enum_match_arm)]
fn alarm_text(Alarm { machine, kind }: Alarm) -> String {
    let name = match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
        kind => unknown_variant(&kind),
    };
    format!("memberID:{} alarm:{name}", machine.0)
}

#[deny(clippy::wildcard_enum_match_arm)]
fn alarm_member(Alarm { machine, kind }: Alarm) -> AlarmMember {
    let alarm = match kind {
        AlarmKind::NoSpace => AlarmType::NoSpace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
        kind => unknown_variant(&kind),
    };
    AlarmMember { member_id: machine.0, alarm: alarm as i32 }
}

/// Succeeds at once, since a log has no fragments. As in etcd, the response has no header.
pub(super) async fn defragment(
    client: &Client,
    _request: Empty,
    timeout: Duration,
) -> Result<Reply<Empty>, Failure> {
    client.require_root(Freshness::Stale, timeout).await?;
    Ok(Empty {}.into())
}

/// Hands the leadership to another member. As in etcd, only the leader accepts this.
pub(super) async fn move_leader(
    client: &Client,
    request: MoveLeaderRequest,
    timeout: Duration,
) -> Result<Reply<Empty>, Failure> {
    client.require_root(Freshness::Stale, timeout).await?;
    let me = client.responder().machine;
    if client.raft_status().leader != Some(me) {
        return Err(NOT_LEADER);
    }
    match client.manage_member(NodeId(request.target_id), MemberAction::Lead, timeout).await {
        Ok(()) => Ok(Empty {}.into()),
        Err(MemberError::Refused(MemberRefusal::NotFound)) => {
            Err(MemberError::from(MemberRefusal::NotVoter).into())
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns a hash of the keys of this machine at a revision. It is the same on all machines.
pub(super) async fn hash(
    client: &Client,
    request: HashRequest,
    timeout: Duration,
) -> Result<Reply<HashResponse>, Failure> {
    client.require_root(Freshness::Stale, timeout).await?;
    let view = client.lasting_range(&KeyRange::all(), timeout).await?;
    let (current, compacted) = (view.tree.revision(), compacted(&view.tree));
    let revision =
        if request.revision > 0 { Revision(request.revision.cast_unsigned()) } else { current };
    let hash = if revision == current {
        busy(true, || hash_of(&RangeView::current(view, KeyRange::all())))?
    } else {
        view.tree.check_readable(revision)?;
        // Calls that each hold a read permit and wait for another would block each other.
        drop(view);
        client.read_at_revision(revision, &KeyRange::all(), timeout, |view| hash_of(&view)).await?
    };
    let response = HashResponse {
        header: header(client, current),
        hash,
        compact_revision: compacted.map_or(-1, |revision| signed(revision.0)),
        hash_revision: signed(revision.0),
    };
    Ok(response.into())
}

fn hash_of(view: &RangeView) -> Result<u32, PastError> {
    let mut hasher = Xxh3::new();
    for found in view.keys(usize::MAX, true) {
        let found = found?;
        let KeyRevisions { created, modified, version } = found.revisions;
        let key = found.key.as_bytes();
        let value = found.value.as_bytes();
        for number in [key.len() as u64, value.len() as u64, created.0, modified.0, version] {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(key);
        hasher.update(value);
    }
    // Clients take 0 for a missing hash.
    Ok(((hasher.digest() >> 32) as u32).max(1))
}
