//! The text form of messages, roles, memberships, log entries, events and keys.

use etcd_cluster::consensus::{Consensus, Role};
use etcd_cluster::peers::{
    Appended, LeaderHint, MemberAction, PeerRefusal, Request, Response, decode_entries,
};
use etcd_log::{
    Command, Entry, KeyPath, LogId, LogTime, MemberChange, Membership, NodeId, Payload, Vote,
};
use etcd_projections::{State, TreeChange, TreeEntry, TreeEvent};

/// A batch with more commands than this is summarized.
const MAX_NAMED: usize = 6;

/// Formats a request; `None` if it is irrelevant to the scripts.
pub(super) fn request(request: &Request, payload: &[u8]) -> Option<String> {
    Some(match request {
        Request::PreVote { last, .. } => format!("preVote, last {}", id(*last)),
        Request::Vote { vote, last } => format!("vote in {}, last {}", vote.term, id(*last)),
        Request::SuccessorVote { vote, last, .. } => {
            format!("vote for the successor in {}, last {}", vote.term, id(*last))
        }
        Request::TakeOver { last, .. } => format!("take over, last {}", id(*last)),
        Request::Append { vote, previous, committed, .. } => {
            let entries = decode_entries(payload).unwrap();
            let entries: Vec<_> = entries.iter().map(|entry| entry.id.to_string()).collect();
            let entries =
                if entries.is_empty() { "nothing".to_owned() } else { entries.join(", ") };
            let (previous, committed) = (id(*previous), id(*committed));
            format!("append in {}: {entries} after {previous}, committed {committed}", vote.term)
        }
        Request::Pulse { vote, .. } => format!("heartbeat in {}", vote.term),
        Request::Barrier => "barrier".to_owned(),
        Request::Propose { commands } => format!("propose {}", commands.len()),
        Request::Join { .. } => "join".to_owned(),
        Request::JoinAsReplica { .. } => "join as a replica".to_owned(),
        Request::Member { node, action, .. } => format!("{} n{}", self::action(action), node.0),
        Request::Leave { name, .. } => format!("leave {name}"),
        Request::Removed => "removed".to_owned(),
        Request::Checkpoint { .. }
        | Request::Acknowledged
        | Request::LastEntry
        | Request::Founding
        | Request::Move { .. }
        | Request::Knows { .. }
        | Request::Expected { .. }
        | Request::Lists { .. }
        | Request::OnlyHears { .. }
        | Request::LogFormat
        | Request::LogTime
        | Request::LogClock
        | Request::Process
        | Request::Status
        | Request::Details
        | Request::DataLimit
        | Request::StateAfter { .. }
        | Request::Outline { .. }
        | Request::History(_)
        | Request::Entries { .. }
        | Request::Offer
        | Request::Fetch { .. }
        | Request::KnownAuthorities
        | Request::Admit { .. }
        | Request::Authorities { .. } => return None,
    })
}

fn action(action: &MemberAction) -> &'static str {
    match action {
        MemberAction::Lead => "hand over to",
        MemberAction::Change(MemberChange::Add { .. }) => "add",
        MemberAction::Change(MemberChange::Update { .. }) => "update",
        MemberAction::Change(MemberChange::Promote) => "promote",
        MemberAction::Change(change) => unreachable!("no script asks for {change:?}"),
    }
}

pub(super) fn response(response: &Result<Response, PeerRefusal>) -> String {
    match response {
        Ok(Response::PreVote { granted, following }) => {
            let granted = if *granted { "granted" } else { "not granted" };
            let leader = |hint: &LeaderHint| format!(", n{} leads", hint.node.0);
            format!("{granted}{}", following.as_ref().map_or_default(leader))
        }
        Ok(Response::Voted { granted: true, .. }) => "voted".to_owned(),
        Ok(Response::Voted { vote, last, .. }) => {
            format!("not voted, {}, last {}", by(*vote), id(*last))
        }
        Ok(Response::Appended(Appended::All)) => "appended".to_owned(),
        Ok(Response::Appended(Appended::Conflict)) => "conflict".to_owned(),
        Ok(Response::Appended(Appended::NewerVote(vote))) => format!("newer vote: {}", by(*vote)),
        Ok(Response::Pulse { vote }) => format!("heartbeat: {}", by(*vote)),
        Ok(Response::Challenge(_)) => "challenge".to_owned(),
        Ok(Response::Barrier { upto }) => {
            format!("up to {}", upto.map_or("nothing".to_owned(), |upto| upto.to_string()))
        }
        Ok(Response::Applied(place)) => format!("placed at {}", place.entry),
        Ok(Response::Joined { .. }) => "joined".to_owned(),
        Ok(Response::Added { node }) => format!("added as n{}", node.0),
        Ok(Response::Done) => "done".to_owned(),
        Ok(_) => "another answer".to_owned(),
        Err(PeerRefusal::NotLeader(Some(leader))) => format!("refused: n{} leads", leader.node.0),
        Err(refusal) => format!("refused: {refusal}"),
    }
}

fn by(vote: Vote) -> String {
    let voted = if vote.committed { "led by" } else { "voted for" };
    let voted_for =
        if vote.node == NodeId(0) { "none".to_owned() } else { format!("n{}", vote.node.0) };
    format!("{} {voted} {voted_for}", vote.term)
}

pub(super) fn id(id: Option<LogId>) -> String {
    id.map_or("nothing".to_owned(), |id| id.to_string())
}

/// The role of a machine.
pub(super) fn role(consensus: &Consensus) -> String {
    let term = consensus.term();
    match consensus.role() {
        Role::Leader => format!("leads in {term}"),
        Role::LeaderWithoutQuorum => format!("has no majority in {term}"),
        Role::Follower(leader) => format!("follows n{}", leader.0),
        Role::NoLeader => "has no leader".to_owned(),
    }
}

/// The members: voters and learners.
pub(super) fn group(membership: &Membership) -> String {
    let names = |nodes: &mut dyn Iterator<Item = &NodeId>| {
        nodes.map(|node| format!("n{}", node.0)).collect::<Vec<_>>().join(" ")
    };
    let voters = membership.voters.iter().map(|voters| names(&mut voters.iter()));
    let voters = voters.collect::<Vec<_>>().join(" | ");
    let is_learner = |node: &&NodeId| !membership.voters.iter().any(|set| set.contains(node));
    let learners = names(&mut membership.nodes.keys().filter(is_learner));
    let learners = if learners.is_empty() { learners } else { format!(" learners {learners}") };
    format!("voters {voters}{learners}")
}

pub(super) fn entry(entry: &Entry) -> String {
    let what = match &entry.payload {
        Payload::Blank => "blank".to_owned(),
        Payload::Membership(_) => "members".to_owned(),
        Payload::Batch(batch) => {
            let time = seconds(batch.time);
            let commands: Vec<_> = batch.commands.iter().map(command).collect();
            match &commands[..] {
                [] => format!("tick at {time}"),
                [first, .., last] if commands.len() > MAX_NAMED => {
                    format!("at {time}: {} commands, {first} to {last}", commands.len())
                }
                _ => format!("at {time}: {}", commands.join(", ")),
            }
        }
    };
    format!("{} of {} {what}", entry.id.index, entry.id.term)
}

fn command(logged: &Command) -> String {
    match logged {
        Command::Set { key, ttl: None, .. } => format!("set {key}"),
        Command::Set { key, ttl: Some(ttl), .. } => format!("set {key} ttl={}", ttl.get()),
        Command::Delete { key } => format!("delete {key}"),
        Command::As(once) => format!("{} as {}", command(&once.command), once.id),
        Command::By(authored) => format!("{} by {}", command(&authored.command), authored.user),
        // Every client has an address.
        Command::From(addressed) => command(&addressed.command),
        Command::Sync { .. } => "sync".to_owned(),
        Command::Join(machine) => format!("join {}", machine.name),
        Command::Lease { id, .. } => format!("lease {id}"),
        Command::ShiftLeases(_) => "shift leases".to_owned(),
        other => format!("{other:?}"),
    }
}

pub(super) fn event(event: &TreeEvent) -> String {
    let TreeEvent { number, index, key, change, .. } = event;
    let change = match change {
        TreeChange::Set { value, .. } => format!("set {key}={value}"),
        TreeChange::Delete { .. } => format!("delete {key}"),
        TreeChange::Expire { .. } => format!("expire {key}"),
        other => format!("{other:?} {key}"),
    };
    format!("{number} {index} {change}")
}

pub(super) fn key(state: &State, key: &KeyPath) -> String {
    match state.tree().entry(key) {
        Some(TreeEntry::File { value, .. }) => format!("{key}={value}"),
        Some(TreeEntry::Directory) => format!("{key} is a directory"),
        None => format!("{key} does not exist"),
    }
}

pub(super) fn seconds(time: LogTime) -> String {
    format!("{}.{:03}s", time.0 / 1_000_000_000, time.0 / 1_000_000 % 1000)
}
