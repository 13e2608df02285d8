//! Message validation: checks what other machines send before openraft processes it.
//!
//! ```text
//! append, vote, checkpoint ─▶ sender, term ─▶ do the entries follow each other? ─▶ openraft
//!                                  │          do they match this log?
//!                                  └──────▶ refused, with the sender named ◀──┘
//! ```
//!
//! openraft trusts its peers. An entry that contradicts a committed one makes it panic, a vote in
//! the last possible term does so at every start, and a vote that names a leader makes it the
//! leader. So the properties that openraft relies on are checked here (Raft, figure 3):
//!
//! * A candidate or leader sends only its own vote, and no other machine sends that of this one.
//! * Terms advance by elections, so none is far ahead of the known ones.
//! * Entries have consecutive indexes, and terms that do not decrease.
//! * A committed entry is the same everywhere, in every term (*leader completeness*), and entries
//!   with the same id have the same content (*log matching*), unless an erasure has changed it.
//!
//! Not here: whether the sender is a member (`machine::operations`), and whether a received checkpoint is complete
//! (`incoming_checkpoints`).

use std::ops::Range;
use std::sync::Arc;

use etcd_base::util::rate_limit::RateLimit;
use etcd_log::{Entry, LogId, LogState, Membership, NodeId, Payload, RaftIndex, Term, Vote};
use tokio::sync::Mutex;

use crate::peers::{Landmark, PeerRefusal};

/// How far a term may be ahead of the known one. A cluster in trouble has about two elections a
/// second: this allows for a week of them.
const TERMS_AHEAD: u64 = 1_000_000;

/// The same limit for a machine with an empty log, whose cluster may be old: 68 years of two
/// elections a second.
const FIRST_TERMS: u64 = 1 << 32;

/// Terms from here on are always refused. This leaves enough terms above that none overflows.
const NO_TERM: Term = Term(1 << 62);

/// Log indexes from here on are always refused. No log is that long.
const NO_INDEX: RaftIndex = RaftIndex(1 << 62);

/// The size of the entries that are read at a time for comparison.
const COMPARED_BYTES: usize = 1 << 20;

/// Reads entries of the log, up to about this many bytes.
type ReadLog = dyn Fn(Range<RaftIndex>, usize) -> Vec<Arc<Entry>> + Send + Sync;

/// Validates messages against the local log.
pub(in crate::consensus) struct MessageValidator {
    read: Box<ReadLog>,
    /// Held from the validation of entries until openraft has processed them: nothing else may be
    /// committed in between.
    pub(in crate::consensus) turn: Arc<Mutex<()>>,
    log_limit: RateLimit,
}

/// The local state that messages are validated against.
#[derive(Clone, Copy, Debug)]
pub(in crate::consensus) struct LocalState {
    pub(in crate::consensus) me: NodeId,
    pub(in crate::consensus) vote: Vote,
    pub(in crate::consensus) log: LogState,
    /// The last entry that is known to be committed. The commit point in `log` may not have survived a crash.
    pub(in crate::consensus) committed: Option<LogId>,
}

/// A term that is too far ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{found} is implausibly far ahead of {known}, the latest known term")]
pub(in crate::consensus) struct ImplausibleTerm {
    found: Term,
    known: Term,
}

/// A stored vote with an implausible term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the stored Raft term is implausibly high; remove this machine from its cluster, and start it as before, with -C and an empty directory"
)]
pub(in crate::consensus) struct ImplausibleStoredTerm(#[from] ImplausibleTerm);

/// A response that cannot be true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::consensus) enum Implausible {
    #[error(transparent)]
    ImplausibleTerm(#[from] ImplausibleTerm),
    #[error("the response claims a vote of this machine in {0}, a term that it has not reached")]
    NotMine(Term),
}

/// Checks that a term is at most `ahead` terms after the known one.
fn check_term(known: Term, ahead: u64, found: Term) -> Result<(), ImplausibleTerm> {
    if found >= NO_TERM || found.0.saturating_sub(known.0) > ahead {
        return Err(ImplausibleTerm { found, known });
    }
    Ok(())
}

/// Checks the stored vote at startup. An implausible term can only come from a version that did not
/// validate votes, or from a long series of false ones.
pub(in crate::consensus) fn check_stored_vote(log: &LogState) -> Result<(), ImplausibleStoredTerm> {
    let known = log.last.map_or_default(|id| id.term);
    let found = log.vote.map_or_default(|vote| vote.term);
    Ok(check_term(known, u64::MAX, found)?)
}

/// Checks the vote in a response to a request that was sent with the vote `asked`.
pub(in crate::consensus) fn check_response_vote(
    asked: Vote,
    response_vote: Vote,
) -> Result<(), Implausible> {
    check_term(asked.term, TERMS_AHEAD, response_vote.term)?;
    // No machine can know of a vote for this one in a term in which it was no candidate.
    if response_vote.node == asked.node && response_vote.term > asked.term {
        return Err(Implausible::NotMine(response_vote.term));
    }
    Ok(())
}

/// Checks the last entry that a candidate or leader claims to have.
pub(in crate::consensus) fn check_last_entry(
    vote: Vote,
    last: Option<LogId>,
) -> Result<(), PeerRefusal> {
    match last {
        Some(last) if leader_of(last) > (vote.term, vote.node) => {
            let text = format!("last entry {last} is newer than {}", vote.term);
            Err(PeerRefusal::Implausible(text))
        }
        Some(last) if last.index >= NO_INDEX => {
            Err(PeerRefusal::Implausible(format!("last entry {last} is out of range")))
        }
        Some(_) | None => Ok(()),
    }
}

impl LocalState {
    /// Checks the vote of another machine: a candidate's, or a leader's if `leads`.
    pub(in crate::consensus) fn check_vote(
        &self,
        from: NodeId,
        vote: Vote,
        leads: bool,
    ) -> Result<(), PeerRefusal> {
        let Vote { term, node, committed } = vote;
        if node != from || node == self.me {
            let text = format!("machine {from} sent a vote of machine {node}");
            return Err(PeerRefusal::Implausible(text));
        }
        if committed != leads {
            let one = if committed { "a leader" } else { "a candidate" };
            let text = format!("machine {from} cannot send this request as {one}");
            return Err(PeerRefusal::Implausible(text));
        }
        let is_new = self.vote == Vote::default() && self.log.last.is_none();
        let ahead = if is_new { FIRST_TERMS } else { TERMS_AHEAD };
        let known = self.vote.term.max(self.log.last.map_or_default(|id| id.term));
        check_term(known, ahead, term).map_err(|error| PeerRefusal::Implausible(error.to_string()))
    }

    /// Checks the offer of a checkpoint. Returns whether its entries are here already.
    pub(in crate::consensus) fn check_offer(
        &self,
        validator: &MessageValidator,
        from: NodeId,
        vote: Vote,
        applied: LogId,
    ) -> Result<bool, PeerRefusal> {
        check_last_entry(vote, Some(applied))?;
        let Some(committed) = self.committed else { return Ok(false) };
        if applied.index > committed.index {
            return if leader_of(applied) < leader_of(committed) {
                Err(differs(from, applied, committed))
            } else {
                Ok(false)
            };
        }
        let here = validator.id_at(self, applied.index);
        self.check_committed(from, applied, here)?;
        Ok(true)
    }

    /// Checks an entry at a committed index. `here` is the local entry there, if it is known.
    fn check_committed(
        &self,
        from: NodeId,
        found: LogId,
        here: Option<LogId>,
    ) -> Result<(), PeerRefusal> {
        let committed = self.committed.unwrap_or_default();
        match here {
            Some(here) if here != found => Err(differs(from, found, here)),
            None if leader_of(found) > leader_of(committed) => Err(differs(from, found, committed)),
            Some(_) | None => Ok(()),
        }
    }
}

/// The entries that a leader sends.
#[derive(Clone, Copy, Debug)]
pub(in crate::consensus) struct Append<'e> {
    pub(in crate::consensus) from: NodeId,
    pub(in crate::consensus) vote: Vote,
    pub(in crate::consensus) previous: Option<LogId>,
    pub(in crate::consensus) committed: Option<LogId>,
    pub(in crate::consensus) entries: &'e [Entry],
}

impl MessageValidator {
    pub(in crate::consensus) fn new(
        read: impl Fn(Range<RaftIndex>, usize) -> Vec<Arc<Entry>> + Send + Sync + 'static,
    ) -> Self {
        Self { read: Box::new(read), turn: Arc::default(), log_limit: RateLimit::default() }
    }

    /// Validates an append. Returns the entry up to which the log is committed after it: the one
    /// that the leader declares, if it is here or in the request, or else the last entry of the
    /// request.
    pub(in crate::consensus) fn append(
        &self,
        known: &LocalState,
        append: &Append<'_>,
    ) -> Result<Option<LogId>, PeerRefusal> {
        check_order(append)?;
        if let Some(previous) =
            append.previous.filter(|id| Some(id.index) <= index(known.committed))
        {
            known.check_committed(append.from, previous, self.id_at(known, previous.index))?;
        }
        self.compare(known, append)?;
        let committed = self.check_commit_index(known, append)?;
        // openraft would take the commit even from an append that it refuses.
        let is_here = |id: LogId| {
            Some(id.index) <= index(known.committed) || self.id_at(known, id.index) == Some(id)
        };
        Ok(committed.filter(|_| append.previous.is_none_or(is_here)))
    }

    /// Returns whether the log has another entry in the place of this one, which is not known to be committed.
    pub(in crate::consensus) fn has_other_entry(&self, known: &LocalState, id: LogId) -> bool {
        Some(id.index) > index(known.committed)
            && Some(id.index) <= index(known.log.last)
            && self.id_at(known, id.index).is_some_and(|here| here != id)
    }

    /// Returns where the log visibly departs from the history that ends with the last entry of a checkpoint: at the
    /// first entry of a later leader, or at another entry in its place. Committed entries are left to `check_offer`.
    pub(in crate::consensus) fn first_outdated_by(
        &self,
        known: &LocalState,
        applied: LogId,
    ) -> Option<RaftIndex> {
        let end = known.log.last?.index.min(applied.index);
        let is_outdated = |here: LogId| {
            leader_of(here) > leader_of(applied) || (here.index == applied.index && here != applied)
        };
        let backwards = (0..=end.0).rev().map(RaftIndex);
        let uncommitted = backwards.take_while(|at| Some(*at) > index(known.committed));
        uncommitted.take_while(|at| self.id_at(known, *at).is_some_and(is_outdated)).last()
    }

    /// Logs a refusal if it shows a fault of the sender, at a limited rate.
    pub(in crate::consensus) fn refused(&self, from: NodeId, refusal: PeerRefusal) -> PeerRefusal {
        let is_fault = matches!(
            refusal,
            PeerRefusal::Differs { .. }
                | PeerRefusal::Implausible(_)
                | PeerRefusal::NotUnderstood(_)
        );
        if is_fault && self.log_limit.is_due() {
            tracing::error!("refused a message of machine {from}: {refusal}");
        }
        refusal
    }

    /// Compares the entries with the local ones at the same indexes.
    fn compare(&self, known: &LocalState, append: &Append<'_>) -> Result<(), PeerRefusal> {
        let mut incoming = append.entries;
        while let Some(first) = incoming.first() {
            if Some(first.id.index) > index(known.log.last) {
                return Ok(());
            }
            let upto = RaftIndex(first.id.index.0 + incoming.len() as u64);
            let here = (self.read)(first.id.index..upto, COMPARED_BYTES);
            if here.is_empty() {
                // Deleted entries cannot be compared. All uncommitted ones are kept.
                known.check_committed(append.from, first.id, self.id_at(known, first.id.index))?;
                incoming = &incoming[1..];
            }
            for here in here {
                let Some((next, rest)) = incoming.split_first() else { return Ok(()) };
                let is_committed = Some(next.id.index) <= index(known.committed);
                if next.id != here.id && !is_committed {
                    // It replaces the uncommitted entry here, and all after it.
                    return Ok(());
                }
                // An erasure may have redacted a committed batch here, but not yet at the leader.
                let is_equal = if is_committed && here.batch().is_some() {
                    Landmark::of(next) == Landmark::of(&here)
                } else {
                    *next == *here
                };
                if !is_equal {
                    return Err(differs(append.from, next.id, here.id));
                }
                incoming = rest;
            }
        }
        Ok(())
    }

    /// Checks the entry that the leader declares committed. openraft takes the lesser of it and the
    /// last entry sent, compared by term first, so a false term could commit any entry.
    fn check_commit_index(
        &self,
        known: &LocalState,
        append: &Append<'_>,
    ) -> Result<Option<LogId>, PeerRefusal> {
        let Append { from, vote, previous, entries, .. } = *append;
        check_last_entry(vote, append.committed)?;
        let Some(committed) = append.committed else { return Ok(None) };
        if Some(committed.index) <= index(known.committed) {
            known.check_committed(from, committed, self.id_at(known, committed.index))?;
            return Ok(None);
        }
        let last = entries.last().map(|entry| entry.id).or(previous);
        let Some(last) = last else { return Ok(None) };
        if committed.index > last.index {
            if leader_of(committed) < leader_of(last) {
                return Err(differs(from, committed, last));
            }
            // An earlier message may have brought the entry.
            let is_here = self.id_at(known, committed.index) == Some(committed);
            return Ok(if is_here { Some(committed) } else { Some(last) });
        }
        let incoming = entries.iter().map(|entry| entry.id).chain(previous);
        match incoming.into_iter().find(|id| id.index == committed.index) {
            Some(id) if id != committed => Err(differs(from, committed, id)),
            Some(id) => Ok(Some(id)),
            None => {
                let is_here = self.id_at(known, committed.index) == Some(committed);
                Ok(is_here.then_some(committed))
            }
        }
    }

    /// Returns the id of the local entry at an index, if it is known.
    fn id_at(&self, known: &LocalState, at: RaftIndex) -> Option<LogId> {
        let LogState { purged, forgotten, missing, last, .. } = known.log;
        let marks = [purged, forgotten, missing, last, known.committed];
        let mark = marks.into_iter().flatten().find(|id| id.index == at);
        mark.or_else(|| {
            let here = (self.read)(at..at.next(), 1);
            here.first().map(|entry| entry.id).filter(|id| id.index == at)
        })
    }
}

/// Checks that the entries follow each other, and the previous one.
fn check_order(append: &Append<'_>) -> Result<(), PeerRefusal> {
    let Append { vote, previous, entries, .. } = *append;
    check_last_entry(vote, previous)?;
    let mut before = previous;
    for Entry { id, payload } in entries {
        if id.index != before.map_or(RaftIndex(0), |id| id.index.next()) {
            return Err(PeerRefusal::NotUnderstood("the entries have a gap".to_owned()));
        }
        if before.is_some_and(|before| leader_of(*id) < leader_of(before)) {
            let text = format!("entry {id} follows an entry of a later term");
            return Err(PeerRefusal::Implausible(text));
        }
        if let Payload::Membership(membership) = payload
            && !is_sound(membership)
        {
            return Err(PeerRefusal::Implausible(format!("entry {id} has an invalid membership")));
        }
        before = Some(*id);
    }
    check_last_entry(vote, before)
}

/// Returns whether a membership can form a majority, and contains all its voters.
fn is_sound(membership: &Membership) -> bool {
    let Membership { voters, nodes } = membership;
    let is_known = |voters: &std::collections::BTreeSet<NodeId>| {
        !voters.is_empty() && voters.iter().all(|node| nodes.contains_key(node))
    };
    matches!(voters.len(), 1 | 2) && voters.iter().all(is_known)
}

/// Returns the leader that wrote an entry.
fn leader_of(id: LogId) -> (Term, NodeId) {
    (id.term, id.node)
}

fn index(id: Option<LogId>) -> Option<RaftIndex> {
    id.map(|id| id.index)
}

fn differs(from: NodeId, found: LogId, here: LogId) -> PeerRefusal {
    PeerRefusal::Differs { from, found, here }
}

#[cfg(test)]
mod tests;
