//! The commands that show what the machines hold. They send no message.
//!
//! ```text
//! state                        the role, term, last entry and applied index of each machine
//! members                      the members, as the machine lists them
//! get KEY…   ring   log        applied values; the events in memory; the entries not shown yet
//! read_vote                    the vote that it would send with a read
//! excluded                     the machines that are excluded, and those that a leader reports for their history
//! acknowledged                 the last entry that each other machine has acknowledged to this one
//! expired                      how many keys have expired at which logged time
//! checkpoint                   writes a checkpoint of the applied state, and shows its index
//! ```

use etcd_cluster::authentication::Principal;
use etcd_cluster::consensus::Exclusion;
use etcd_log::{KeyPath, LogId, NodeId};
use etcd_projections::TreeChange;
use etcd_storage::checkpoint::Checkpoint;

use super::args::Args;
use super::cluster::Cluster;
use super::host::Host;
use super::{Fallible, TIMEOUT, text_form};
use crate::operations::{Freshness, Node};

pub(super) fn state(cluster: &Cluster) -> Vec<String> {
    let line = |node: Node| {
        let consensus = &node.inner.consensus;
        let role = text_form::role(consensus);
        let term = consensus.term();
        let last = text_form::id(consensus.last_entry());
        let applied = node.now().state.position().index;
        let group = consensus.leads().then(|| text_form::group(&consensus.membership()));
        let group = group.map_or_default(|group| format!(", {group}"));
        format!("n{} {role}: {term}, last {last}, applied {applied}{group}", consensus.me().0)
    };
    cluster.names().into_iter().map(|me| cluster.node(me).map_or_else(|down| down, line)).collect()
}

pub(super) async fn members(node: &Node) -> Fallible<Vec<String>> {
    let mut members = node.client(Principal::Owner).members(Freshness::Stale, TIMEOUT).await?;
    members.sort_by_key(|member| member.node);
    let lines = members.iter().map(|member| {
        let started = if member.name.is_some() { "started" } else { "unstarted" };
        let role = if member.is_learner { "learner" } else { "voter" };
        format!("n{}: {started} {role} at {}", member.node.0, member.peer_urls.join(" "))
    });
    Ok(lines.collect())
}

pub(super) fn get(node: &Node, args: &mut Args<'_>) -> Fallible<Vec<String>> {
    let keys = args.words().into_iter();
    keys.map(|key| Ok(text_form::key(&node.now().state, &KeyPath::clean(key)?))).collect()
}

pub(super) fn ring(node: &Node) -> Vec<String> {
    node.now().state.ring().events().map(|event| text_form::event(event)).collect()
}

pub(super) fn expired(node: &Node) -> Vec<String> {
    let now = node.now();
    let events = now.state.ring().events();
    let expiries = events.filter(|event| matches!(event.change, TreeChange::Expire { .. }));
    let times: Vec<_> = expiries.map(|event| event.time).collect();
    let runs = times.chunk_by(PartialEq::eq);
    runs.map(|same| format!("{} at {}", same.len(), text_form::seconds(same[0]))).collect()
}

pub(super) fn log(host: &Host) -> Vec<String> {
    host.disk.new_entries().iter().map(|entry| text_form::entry(entry)).collect()
}

pub(super) fn checkpoint(cluster: &Cluster, me: NodeId) -> Fallible<Vec<String>> {
    let node = cluster.node(me)?;
    let now = node.now();
    let membership = (Some(LogId::default()), node.inner.consensus.membership());
    let checkpoint = Checkpoint { applied: now.applied, membership, state: now.state.clone() };
    cluster.host(me).checkpoints().write(&checkpoint)?;
    Ok(vec![format!("at {}", now.state.position().index)])
}

pub(super) fn excluded(cluster: &Cluster) -> Vec<String> {
    let mut lines = Vec::new();
    for me in cluster.names() {
        let Ok(node) = cluster.node(me) else { continue };
        let consensus = &node.inner.consensus;
        match consensus.exclusion() {
            Some(Exclusion::Contradiction { own, leaders }) => {
                lines.push(format!("n{} is excluded: its {own} contradicts {leaders}", me.0));
            }
            Some(Exclusion::SetBack(lost)) => {
                lines.push(format!("n{} is excluded: it has lost {lost}", me.0));
            }
            Some(other) => lines.push(format!("n{} is excluded: {other}", me.0)),
            None => {}
        }
        for other in cluster.names().into_iter().filter(|it| consensus.has_other_history(*it)) {
            lines.push(format!("n{} reports another history on n{}", me.0, other.0));
        }
    }
    lines
}

pub(super) fn acknowledged(cluster: &Cluster, node: &Node) -> Vec<String> {
    let line = |other: NodeId| {
        let last = node.inner.consensus.acknowledged_by(other)?;
        Some(format!("n{} has acknowledged {}", other.0, last.entry))
    };
    cluster.names().into_iter().filter_map(line).collect()
}

pub(super) fn read_vote(node: &Node) -> Vec<String> {
    let vote = node.inner.consensus.vote_for_reads();
    vec![vote.map_or("no vote".to_owned(), |it| format!("vote for n{} in {}", it.node.0, it.term))]
}
