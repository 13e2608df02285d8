//! Checks: digests of the state in the log, with which every machine compares its own state.
//!
//! ```text
//! batch ─▶ check due? ─▶ "your state after entry 57?" ─▶ the other voters
//!                                                             │
//! a later batch, with the check ◀── the majority's answer ◀───┘
//! ```
//!
//! A machine whose state differs from a check stops, and stops again at each start, because the
//! check stays in the log. A leader therefore never writes its own state into the log unconfirmed:
//! if it is the damaged one, it would stop all the others. Without agreement of a majority there is
//! no check for now. That misses nothing, as the digest covers all of history.
//!
//! If the majority has another state than the leader, the check does not wait for a later batch: the
//! leader would serve reads from its damaged state until then.
//!
//! A single machine is its own majority.
//!
//! *Limits*: until a damaged leader is found, its checkpoint can spread the damage to a machine that is far behind. A
//! cluster of two has no majority against either machine, so it only logs a difference.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{Check, LogFormat, Membership, NodeId, RaftIndex};
use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::task::JoinHandle;

use super::ProposerContext;
use crate::consensus::Consensus;
use crate::peers::{Peers, Request, Response};
use crate::publishing::summary::Summary;

/// The number of commands between checks. The digest covers all of history, so none is missed.
const CHECK_COMMANDS: u64 = 1000;

/// How long another machine may take to apply the entry and to respond.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// The delay before the other machines are asked again.
const PAUSE: Duration = Duration::from_secs(1);

/// The next check to write into the log.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The request to the other voters, which returns the state that a majority agrees on.
    request: Option<JoinHandle<Option<Check>>>,
    /// Its result, until a batch takes it.
    agreed: Option<Check>,
}

impl Checks {
    /// Waits until a majority has agreed on another state than this machine's. Cancelling this loses
    /// no response.
    pub(super) async fn until_outvoted(&mut self, context: &ProposerContext) {
        if let Some(request) = &mut self.request {
            self.agreed = request.await.ok().flatten();
            self.request = None;
            let differs = |check| context.published.now().state.compare(check).is_err();
            if self.agreed.as_ref().is_some_and(differs) {
                return;
            }
        }
        pending::<()>().await;
    }

    /// Returns the check for a batch of this many commands, if one is due and a majority has
    /// agreed. If not, asks the other voters in the background: no batch waits for them.
    ///
    /// The distance counts from the last check that was applied, as a proposed one may have been
    /// lost. After a start, none is known.
    pub(super) fn next(
        &mut self,
        context: &ProposerContext,
        now: &Summary,
        commands: usize,
    ) -> Option<Check> {
        // An old log takes only what leads to its upgrade.
        if now.format < LogFormat::OLDEST_WRITTEN {
            return None;
        }
        let last = now.position.index.0 + commands as u64;
        if now.checked.is_some_and(|checked| last - checked.index.0 < CHECK_COMMANDS) {
            return None;
        }
        if let Some(request) = &mut self.request {
            if !request.is_finished() {
                return None;
            }
            self.agreed = request.now_or_never().and_then(Result::ok).flatten();
            self.request = None;
        }
        // A digest from before an erasure must not follow it into the log.
        if let Some(check) =
            self.agreed.take().filter(|it| it.index >= context.published.erasures().last())
        {
            return Some(check);
        }
        let here = now.check?;
        let membership = context.consensus.membership();
        let agreed = agreed(&membership, &[(context.consensus.me(), here)]);
        if agreed.is_none() {
            self.request = Some(task::spawn(ask(context.clone(), membership, here)));
        }
        agreed
    }
}

/// Asks the other voters for their state after an entry until a majority agrees. `here` is the
/// state of this machine.
async fn ask(context: ProposerContext, membership: Membership, here: Check) -> Option<Check> {
    let (me, entry) = (context.consensus.me(), here.entry?);
    let states = match ask_voters(&context.peers, &membership, (me, here)).await {
        Ok(check) => return Some(check),
        Err(states) => states,
    };
    if let Some((node, _)) = states.iter().find(|(_, check)| *check != here) {
        let machines = context.published.machines();
        let found = machines.iter().find(|machine| machine.node == *node);
        tracing::error!(
            "state of machine {} after entry {entry} differs from this machine's, and no majority agrees with either: run etcd log verify -d DIR on each machine",
            found.map_or_else(|| node.to_string(), |machine| machine.name.to_string())
        );
    }
    tokio::time::sleep(PAUSE).await;
    None
}

/// Returns whether a majority of the voters has the same state as this machine.
pub async fn is_confirmed(consensus: &Consensus, peers: &Peers, here: Check) -> bool {
    let (membership, me) = (consensus.membership(), consensus.me());
    ask_voters(peers, &membership, (me, here)).await.is_ok_and(|check| check == here)
}

/// Asks the other voters for their state after an entry until a majority agrees. Returns all
/// responses if none does.
async fn ask_voters(
    peers: &Peers,
    membership: &Membership,
    (me, here): (NodeId, Check),
) -> Result<Check, Vec<(NodeId, Check)>> {
    let mut states = vec![(me, here)];
    let Some(entry) = here.entry else { return Err(states) };
    let others: BTreeSet<_> =
        membership.voters.iter().flatten().filter(|node| **node != me).collect();
    let mut responses: FuturesUnordered<_> =
        others.into_iter().map(|node| ask_one(peers, *node, entry)).collect();
    loop {
        if let Some(check) = agreed(membership, &states) {
            return Ok(check);
        }
        let Some(response) = responses.next().await else { return Err(states) };
        states.extend(response);
    }
}

/// Returns the state of another machine after an entry. Returns `None` if it does not respond, no
/// longer knows, or is of a version without this request.
async fn ask_one(peers: &Peers, node: NodeId, entry: RaftIndex) -> Option<(NodeId, Check)> {
    match peers.ask(node, &Request::StateAfter { entry }, &[], TIMEOUT).await {
        Ok(Response::StateAfter { check }) => Some((node, check?)),
        Ok(_) | Err(_) => None,
    }
}

/// Returns the state that a majority of the voters has; of both sets while the group changes.
fn agreed(membership: &Membership, states: &[(NodeId, Check)]) -> Option<Check> {
    let agrees = |check: &Check| {
        membership.voters.iter().all(|voters| {
            let same =
                states.iter().filter(|(node, state)| state == check && voters.contains(node));
            2 * same.count() > voters.len()
        })
    };
    states.iter().map(|(_, check)| *check).find(agrees)
}

#[cfg(test)]
mod tests {
    use etcd_log::{Digest, EventNumber, Index, LogTime};

    use super::*;

    fn check(digest: u128) -> Check {
        let (index, event, time) = (Index(1), EventNumber(1), LogTime(1));
        Check { entry: Some(RaftIndex(1)), index, event, time, digest: Digest(digest) }
    }

    /// Returns what is agreed if machines 1, 2, … give these digests; 0 stands for no response.
    fn agreed_by(voters: &[&[u64]], digests: &[u128]) -> Option<u128> {
        let voters = voters.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect();
        let membership = Membership { voters, ..Membership::default() };
        let states = (1..).map(NodeId).zip(digests.iter().copied().map(check));
        let states: Vec<_> = states.filter(|(_, check)| check.digest != Digest(0)).collect();
        agreed(&membership, &states).map(|check| check.digest.0)
    }

    #[test]
    fn majority_of_the_voters_agrees() {
        assert_eq!(agreed_by(&[&[1]], &[7]), Some(7));
        assert_eq!(agreed_by(&[&[1, 2]], &[7]), None);
        assert_eq!(agreed_by(&[&[1, 2]], &[7, 8]), None);
        assert_eq!(agreed_by(&[&[1, 2, 3]], &[7, 8]), None);
        assert_eq!(agreed_by(&[&[1, 2, 3]], &[7, 0, 7]), Some(7));
        // The leader, which is the first, is the damaged one.
        assert_eq!(agreed_by(&[&[1, 2, 3]], &[7, 8, 8]), Some(8));
        assert_eq!(agreed_by(&[&[1, 2, 3, 4]], &[7, 7, 8, 8]), None);
    }

    #[test]
    fn both_sets_of_voters_have_to_agree() {
        assert_eq!(agreed_by(&[&[1, 2, 3], &[1, 4, 5]], &[7, 7, 7]), None);
        assert_eq!(agreed_by(&[&[1, 2, 3], &[1, 4, 5]], &[7, 7, 0, 8, 7]), Some(7));
    }

    #[test]
    fn only_voters_count() {
        assert_eq!(agreed_by(&[&[1, 4, 5]], &[7, 7, 7]), None);
    }
}
