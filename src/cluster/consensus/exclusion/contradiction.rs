//! Contradiction: a member has committed entries that its leader does not have.
//!
//! Raft rules that out, unless a majority has forgotten them: it runs on older copies. The member may then have the
//! only copy of acknowledged writes, so its log must stay as it is.
//!
//! ```text
//! entries ──────────────────────────────┐
//! before a checkpoint: an empty append ─┼─▶ refused ─▶ the leader confirms it (`standing`)
//! with its offer: the table of terms ───┘
//! ```
//!
//! The history of the majority continues. A leader that no majority follows excludes no member. So if the member with
//! the lost writes is elected, it commits nothing, steps down, and is excluded by its successor.
//!
//! Not here: equal ids with other contents, if the leader never sends those entries. Reads are refused then
//! (`read_barrier`), watches end, and the next digest in the log stops the member. That does not exclude it, since a digest
//! also differs if only the state in memory is damaged.
//!
//! *Limits*: releases before 0.9.0 have stored no table of terms. So a checkpoint is installed unchecked if the leader has
//! deleted the member's last entry, and has applied it with such a release, or has got it in a checkpoint of one. Entries
//! that the member does not know to be committed are replaced as usual.

use std::time::Duration;

use etcd_log::{LogId, RaftIndex, Vote};

use super::Exclusion;
use super::term_table::TermTable;
use crate::consensus::engine::Consensus;
use crate::consensus::replication::connection::{Connection, RpcResult, unexpected};
use crate::peers::{Landmark, PeerRefusal, Request, Response};

/// How long the member may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Connection {
    /// Fails unless the member may get a checkpoint. That says nothing of the entries that it replaces, so the member
    /// is first sent the id that this leader has for its last applied entry. It refuses a wrong one.
    pub(in crate::consensus) async fn compare_logs(&self, vote: Vote) -> RpcResult<()> {
        let applied = match self.ask(&Request::Status, &[], RESPONSE_TIMEOUT).await? {
            Response::Status(status) => status.entry,
            response => return Err(unexpected(&response)),
        };
        // A new member has nothing to lose.
        if applied == RaftIndex(0) {
            return Ok(());
        }
        let Some(own) = self.network.landmarks.at_or_before(applied) else { return Ok(()) };
        // A later vote is also in the response to the checkpoint.
        self.append_nothing(vote, own.entry).await.map(drop)
    }

    /// Notes a refusal, if it shows that the log of the member contradicts that of this leader.
    pub(in crate::consensus) fn note_refusal(&self, vote: Vote, refusal: &PeerRefusal) {
        let PeerRefusal::Differs { found, .. } = *refusal else { return };
        if self.network.acknowledged.refused_by(self.target, vote).is_some() {
            return;
        }
        let own = self.network.landmarks.at_or_before(found.index).filter(|own| own.entry == found);
        let refused = own.unwrap_or(Landmark::at(found));
        self.network.acknowledged.note_refused(self.target, vote, refused);
    }
}

impl Consensus {
    /// Returns the exclusion that follows if an entry of a leader contradicts what this machine has committed.
    pub(in crate::consensus) fn find_contradiction(&self, leaders: Landmark) -> Option<Exclusion> {
        let own = self.contradicted_by(leaders)?;
        Some(Exclusion::Contradiction { own, leaders: leaders.entry })
    }

    /// Returns what follows a pre-vote request: the last entry that this machine knows to be committed.
    pub(crate) fn committed_landmark(&self) -> Vec<u8> {
        let Some(committed) = self.last_committed() else { return Vec::new() };
        // Without the disk, which may hang.
        let read = self.network.landmarks.in_memory(committed.index);
        read.filter(|read| read.entry == committed).unwrap_or(Landmark::at(committed)).encode()
    }

    /// Returns whether the history of this machine has an entry, as far as it can tell.
    pub(crate) fn has_committed(&self, other: Landmark) -> bool {
        let is_reached = self.last_committed().is_some_and(|own| own.index >= other.entry.index);
        is_reached && self.contradicted_by(other).is_none()
    }

    /// Returns a committed entry that cannot be in one log with this one.
    fn contradicted_by(&self, other: Landmark) -> Option<LogId> {
        let committed = self.last_committed()?;
        let nearest = self.network.landmarks.at_or_before(other.entry.index.min(committed.index));
        let mut own = nearest.into_iter().chain([Landmark::at(committed)]);
        own.find(|own| own.contradicts(other)).map(|own| own.entry)
    }

    /// Returns the last entry that this machine knows to be committed.
    ///
    /// The commit point of the log may not survive a crash. The checkpoint does, and so do the changes of the members,
    /// of which all but the last one are committed.
    pub fn last_committed(&self) -> Option<LogId> {
        self.committed().max(self.published.applied()).max(self.last_committed_change())
    }

    /// Refuses the checkpoint of a leader whose history contradicts the committed entries. `terms` is its table.
    pub(in crate::consensus) fn compare_before_checkpoint(
        &self,
        vote: Vote,
        terms: &TermTable,
    ) -> Result<(), PeerRefusal> {
        let suspect = self.network.landmarks.terms.table().first_contradiction(terms);
        let Some(leaders) = suspect else { return Ok(()) };
        match self.contradicted_by(leaders) {
            Some(here) => Err(PeerRefusal::Differs { from: vote.node, found: leaders.entry, here }),
            None => Ok(()),
        }
    }
}
