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
//! A leader of release 0.8.0 neither compares before a checkpoint, nor confirms anything. The member asks it for an entry.
//!
//! Not here: equal ids with other contents, if the leader never sends those entries. Reads are refused then
//! (`read_barrier`), watches end, and the next digest in the log stops the member. That does not exclude it, since a digest
//! also differs if only the state in memory is damaged.
//!
//! *Limits*: release 0.8.0 keeps no table of terms. So a checkpoint is installed unchecked if the leader has deleted the
//! member's last entry, and has applied it with that release, or has got it in a checkpoint of that release. Entries
//! that the member does not know to be committed are replaced as usual.

use std::time::Duration;

use etcd_log::{LogId, NodeId, RaftIndex, Vote};

use super::Exclusion;
use super::term_table::TermTable;
use crate::consensus::engine::Consensus;
use crate::consensus::replication::connection::{Connection, RpcResult, unexpected};
use crate::peers::{Landmark, PeerRefusal, Request, Response, ResponsePart, decode_entries};

/// How long the other machine may take to respond. A leader waits 3 s for the response to its offer of a checkpoint.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Connection {
    /// Fails unless the member may get a checkpoint. That says nothing of the entries that it replaces, so the member
    /// is first sent the id that this leader has for its last applied entry. A member of any release refuses a wrong one.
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

    /// Asks a leader of release 0.8.0 for a committed entry, and excludes this machine if its log contradicts that.
    pub(in crate::consensus) async fn ask_for_contradiction(&self, leader: NodeId) {
        // Only a leader that a majority follows gives a read index.
        let response = self.peers.ask(leader, &Request::Barrier, &[], RESPONSE_TIMEOUT).await;
        let Ok(Response::Barrier { upto: Some(upto) }) = response else { return };
        let Some(committed) = self.last_committed() else { return };
        let Some(leaders) = self.fetch_landmark(leader, upto.min(committed.index)).await else {
            return;
        };
        if let Some(exclusion) = self.find_contradiction(leaders) {
            self.exclude(exclusion);
        }
    }

    /// Refuses the checkpoint of a leader whose history contradicts the committed entries. `terms` is its table.
    pub(in crate::consensus) async fn compare_before_checkpoint(
        &self,
        vote: Vote,
        terms: &TermTable,
    ) -> Result<(), PeerRefusal> {
        let Some(committed) = self.last_committed() else { return Ok(()) };
        let suspect = if terms.last().is_some() {
            self.network.landmarks.terms.table().first_contradiction(terms)
        } else {
            // A leader of release 0.8.0 sends no table. Its checkpoint may be what tells this machine its address, so
            // silence is no reason to refuse it.
            self.fetch_landmark(vote.node, committed.index).await
        };
        let Some(leaders) = suspect else { return Ok(()) };
        match self.contradicted_by(leaders) {
            Some(here) => Err(PeerRefusal::Differs { from: vote.node, found: leaders.entry, here }),
            None => Ok(()),
        }
    }

    /// Returns the entry that another machine has applied at an index, if it still has it.
    async fn fetch_landmark(&self, node: NodeId, index: RaftIndex) -> Option<Landmark> {
        let fetching = async {
            let request = Request::Entries { from: index, upto: index };
            let opening = self.peers.open_stream(node, &request, &[], RESPONSE_TIMEOUT);
            let mut stream = opening.await.ok()?;
            let _oldest = stream.next().await.ok()?;
            let ResponsePart::Piece(piece) = stream.next().await.ok()? else { return None };
            decode_entries(&piece).ok()?.first().map(Landmark::of)
        };
        let timeout = self.timing.for_links(RESPONSE_TIMEOUT);
        tokio::time::timeout(timeout, fetching).await.ok().flatten()
    }
}
