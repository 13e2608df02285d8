//! Responses to the Raft requests of other machines: append, heartbeat, vote, checkpoint.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd_base::util::blocking::{LONG_COMMAND_BYTES, blocking};
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::task;
use etcd_log::{LogId, NodeId, RaftIndex, Vote};
use futures_util::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};
use tokio::sync::OwnedSemaphorePermit;

use super::checkpoints::incoming_checkpoints::{CheckpointHeader, ReceiveError};
use super::checkpoints::snapshot::{Snapshot, meta_of};
use super::engine::{Consensus, MAX_APPENDS};
use super::exclusion::term_table::TermTable;
use super::leadership::Event;
use super::types::{
    SnapshotData, TypeConfig, from_entry, from_log_id, from_vote, to_log_id, to_vote,
};
use super::validation::message_validation::{Append, LocalState, check_last_entry};
use crate::peers::{Appended, Incoming, PeerRefusal, Response, Standing, decode_entries};

/// How long an append waits for committed entries to be applied first. The leader expects a
/// response or a progress signal within that time.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// How many times an append waits a millisecond for an entry that it may have overtaken.
const OVERTAKEN_WAITS: usize = 10;

impl Consensus {
    /// Appends a leader's entries, and responds once they are durable.
    ///
    /// # Errors
    ///
    /// If they cannot be decoded, are invalid, or the engine has stopped.
    pub async fn append(
        &self,
        from: NodeId,
        vote: Vote,
        previous: Option<LogId>,
        committed: Option<LogId>,
        entries: &Bytes,
    ) -> Result<Response, PeerRefusal> {
        self.check_vote(from, vote, true)?;
        // Heartbeats are small, but their responses may wait for the disk as well.
        let permits = if entries.is_empty() { &self.heartbeats } else { &self.appends };
        let permit = Arc::clone(permits).try_acquire_owned().map_err(|_| PeerRefusal::NotReady)?;
        if !entries.is_empty() {
            self.until_backlog_is_small().await;
        }
        let entries = if entries.len() > LONG_COMMAND_BYTES {
            // In another thread, so that progress signals are sent meanwhile.
            let entries = Bytes::clone(entries);
            blocking(move || decode_entries(&entries)).await
        } else {
            decode_entries(entries)
        };
        let entries = entries
            .map_err(|what| self.validator.refused(from, PeerRefusal::NotUnderstood(what)))?;
        self.wait_for_overtaken(vote, previous).await;
        let append = Append { from, vote, previous, committed, entries: &entries };
        if let Some(entry) = self.leader_validation.needs_applied(committed, &entries) {
            self.apply_committed_first(&append, entry).await?;
        }
        self.append_validated(&append, permit).await.map(Response::Appended)
    }

    async fn until_backlog_is_small(&self) {
        if let Some(due) = self.backlog.due(self.committed().map(|id| id.index)) {
            drop(self.published.wait_for(|now| now.applied.map(|id| id.index) >= Some(due)).await);
        }
    }

    /// Waits briefly for the previous entry, if this append may have overtaken it (`pipeline`).
    async fn wait_for_overtaken(&self, vote: Vote, previous: Option<LogId>) {
        let Some(previous) = previous.filter(|previous| previous.term == vote.term) else { return };
        for _ in 0..OVERTAKEN_WAITS {
            let last = self.last_entry().filter(|last| last.term == vote.term);
            let missing = last.map_or(0, |last| previous.index.0.saturating_sub(last.index.0));
            if !(1..=MAX_APPENDS as u64).contains(&missing) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Applies an entry first that the append declares committed. A later entry of the append
    /// carries a check of the state after it. A machine that has just started, or is behind, could
    /// not verify that check before it appends it, and would stop when it applies it.
    async fn apply_committed_first(
        &self,
        append: &Append<'_>,
        entry: RaftIndex,
    ) -> Result<(), PeerRefusal> {
        let Ok(permit) = Arc::clone(&self.heartbeats).try_acquire_owned() else { return Ok(()) };
        let committed = append.committed.map(|id| id.index);
        let count = append.entries.partition_point(|entry| Some(entry.id.index) <= committed);
        let first = Append { entries: &append.entries[..count], ..*append };
        if self.append_validated(&first, permit).await? == Appended::All {
            self.leader_validation.until_applied(entry, APPLY_TIMEOUT).await;
        }
        Ok(())
    }

    /// Passes an append to openraft if it is valid.
    async fn append_validated(
        &self,
        append: &Append<'_>,
        permit: OwnedSemaphorePermit,
    ) -> Result<Appended, PeerRefusal> {
        // Held so that nothing else is committed between the comparison and the append. A heartbeat
        // that names only committed entries changes nothing, and so need not wait for the disk.
        let named =
            [append.previous, append.committed].into_iter().flatten().map(|id| id.index).max();
        let turn = if append.entries.is_empty() && named <= self.committed().map(|id| id.index) {
            None
        } else {
            Some(Arc::clone(&self.validator.turn).lock_owned().await)
        };
        let known = self.known();
        let checked = self.validator.append(&known, append);
        if matches!(checked, Err(PeerRefusal::Differs { .. })) && self.is_overruled(append.vote) {
            // The last entries of a deposed leader may differ from those that were committed.
            return Ok(Appended::NewerVote(self.known_vote()));
        }
        let committed =
            checked.map_err(|refusal| self.validator.refused(append.vote.node, refusal))?;
        let validated =
            self.leader_validation.validate(append.vote, append.committed, append.entries);
        validated.map_err(PeerRefusal::Impossible)?;
        // The leader counts as heard from once its append is valid, not when the disk has it.
        // Otherwise an invalid leader would prevent elections for ever, and a slow disk would cause
        // them.
        self.heard(append.vote);
        let request = self.request_for(&known, append, committed);
        let raft = self.raft.clone();
        let appending = task::uncancellable(async move {
            let _held = (permit, turn);
            raft.append_entries(request).await
        });
        Ok(match appending.await.map_err(stopped)? {
            Ok(_) => {
                self.backlog.note(append.entries, self.published.applied().map(|id| id.index));
                Appended::All
            }
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::NewerVote(to_vote(vote)),
        })
    }

    /// Converts a valid append for openraft.
    fn request_for(
        &self,
        known: &LocalState,
        append: &Append<'_>,
        committed: Option<LogId>,
    ) -> AppendEntriesRequest<TypeConfig> {
        let vote = from_vote(append.vote);
        if let Some((previous, last)) = append.previous.zip(known.log.last)
            && self.validator.has_other_entry(known, previous)
        {
            // openraft would truncate the log there. But the last entries may be acknowledged writes, of which the next
            // append shows that they follow another history. An entry beyond the end does not fit either.
            let prev_log_id = Some(from_log_id(LogId { index: last.index.next(), ..previous }));
            return AppendEntriesRequest {
                vote,
                prev_log_id,
                leader_commit: None,
                entries: Vec::new(),
            };
        }
        AppendEntriesRequest {
            vote,
            prev_log_id: append.previous.map(from_log_id),
            leader_commit: committed.map(from_log_id),
            entries: append.entries.iter().map(from_entry).collect(),
        }
    }

    pub(super) fn check_vote(
        &self,
        from: NodeId,
        vote: Vote,
        leads: bool,
    ) -> Result<(), PeerRefusal> {
        if self.stays_out() {
            return Err(PeerRefusal::NotReady);
        }
        let checked = self.known().check_vote(from, vote, leads);
        checked.map_err(|refusal| self.validator.refused(from, refusal))
    }

    /// Returns the local state that messages are validated against.
    fn known(&self) -> LocalState {
        let log = (self.log_state)();
        let applied = self.raft.data_metrics().borrow_watched().last_applied.map(to_log_id);
        let marks = [log.committed, log.purged, applied, self.last_committed_change()];
        let committed = marks.into_iter().flatten().max_by_key(|id| id.index);
        LocalState { me: self.me, vote: log.vote.unwrap_or_default(), log, committed }
    }

    /// Notes that a leader was heard from, unless a later one is known.
    fn heard(&self, vote: Vote) {
        if !self.is_overruled(vote) {
            self.read_quorum.note_followed(vote);
            self.liveness.heard_leader(vote);
        }
    }

    /// Returns whether this machine knows a later vote than that of a leader.
    pub(super) fn is_overruled(&self, vote: Vote) -> bool {
        let known = self.known_vote();
        (vote.term, vote.node) < (known.term, known.node)
    }

    /// Responds to a heartbeat. The entries beside it are handled by `append`.
    ///
    /// # Errors
    ///
    /// If the leader is not valid, or sends no standing.
    pub fn heartbeat(
        &self,
        from: NodeId,
        vote: Vote,
        standing: Option<Standing>,
    ) -> Result<Response, PeerRefusal> {
        self.check_vote(from, vote, true)?;
        let standing = standing.ok_or_else(|| self.peers.refuse_unsupported(from))?;
        if let Some(challenge) = self.dispute(vote, standing) {
            return Ok(challenge);
        }
        if self.leader_validation.refuses(vote, (self.log_state)().committed) {
            return Err(PeerRefusal::Impossible("the leader sent a suspicious entry".to_owned()));
        }
        self.heard(vote);
        Ok(Response::Pulse { vote: self.known_vote() })
    }

    /// Returns the latest vote. openraft's metrics may lack one that was granted already.
    pub(super) fn known_vote(&self) -> Vote {
        (self.log_state)().vote.unwrap_or_default()
    }

    /// Responds to a vote request. A machine that hears a leader refuses it, unless the candidate
    /// `succeeds` that leader in a handover.
    ///
    /// # Errors
    ///
    /// If the request is invalid, or the engine has stopped.
    pub async fn vote(
        &self,
        from: NodeId,
        vote: Vote,
        last: Option<LogId>,
        succeeds: Option<Vote>,
    ) -> Result<Response, PeerRefusal> {
        self.check_vote(from, vote, false)?;
        check_last_entry(vote, last).map_err(|refusal| self.validator.refused(from, refusal))?;
        if let Some(leader) = succeeds {
            self.leadership.tell(Event::SuccessorCampaigns { former_leader: leader.node });
        }
        let mut request = VoteRequest::new(from_vote(vote), last.map(from_log_id));
        request.leadership_transfer_from = succeeds.map(from_vote);
        let response = self.raft.vote(request).boxed().await.map_err(stopped)?;
        if response.vote_granted {
            self.leadership.tell(Event::Voted);
        } else {
            self.leadership.tell(Event::VoteRefused(vote.term));
        }
        Ok(Response::Voted {
            vote: to_vote(response.vote),
            last: response.last_log_id.map(to_log_id),
            granted: response.vote_granted,
        })
    }

    /// Receives a checkpoint from the leader, and installs it.
    ///
    /// # Errors
    ///
    /// If the disk has no space for it, the transfer is incomplete, or the engine has stopped.
    pub async fn install(
        &self,
        incoming: &mut Incoming<'_>,
        vote: Vote,
        offer: CheckpointHeader,
    ) -> Result<Response, PeerRefusal> {
        let CheckpointHeader { applied, index, .. } = offer;
        let from = incoming.from;
        self.check_vote(from, vote, true)?;
        if self.is_overruled(vote) || self.check_offer(vote, applied)? {
            // It may contradict entries that this machine no longer has. So it does not prove that its
            // sender leads.
            return Ok(Response::Installed { vote: self.known_vote() });
        }
        let terms = TermTable::decode(&incoming.payload);
        let compared = self.compare_before_checkpoint(vote, &terms);
        compared.map_err(|refusal| self.validator.refused(vote.node, refusal))?;
        self.heard(vote);
        let failed = |error: ReceiveError| {
            self.incoming_checkpoints.note_failure(&error, &self.published);
            error.refusal()
        };
        let (metrics, begun) = (&self.peers.metrics().raft, Instant::now());
        let transfer = metrics.received_checkpoints.begin(&self.peers.label_of(from));
        let pending = self.incoming_checkpoints.receive(incoming, vote.term, offer).await;
        let mut pending = pending.map_err(failed)?;
        metrics.checkpoint_downloads.observe(begun.elapsed().as_secs_f64());
        let installing = async {
            let _shown = metrics.installing();
            let data = self
                .incoming_checkpoints
                .check(&mut pending, applied, self.published.clone())
                .await
                .map_err(failed)?;
            let this = self.clone();
            task::uncancellable(async move {
                let _held = (pending, this.validator.turn.lock().await);
                // More may have been committed during the transfer.
                if this.check_offer(vote, applied)? {
                    return Ok(this.known_vote());
                }
                this.install_received(vote, data, terms).await
            })
            .await
        };
        let installed = incoming.busy(installing).await?;
        transfer.succeed();
        tracing::info!("received a checkpoint at index {index} from machine {}", incoming.from);
        Ok(Response::Installed { vote: installed })
    }

    /// Returns whether this machine can apply nothing more, because its disk has no space for the checkpoint
    /// that the leader offers.
    pub fn lacks_space_to_catch_up(&self) -> bool {
        self.incoming_checkpoints.lacks_space(&self.published)
    }

    /// Validates the offer of a checkpoint. Returns whether its entries are already here.
    fn check_offer(&self, vote: Vote, applied: LogId) -> Result<bool, PeerRefusal> {
        let checked = self.known().check_offer(&self.validator, vote.node, vote, applied);
        let is_here = checked.map_err(|refusal| self.validator.refused(vote.node, refusal))?;
        if is_here {
            self.check_durable(applied)?;
        }
        Ok(is_here)
    }

    /// Fails unless the log on disk reaches the last entry of a checkpoint, which the response acknowledges.
    fn check_durable(&self, applied: LogId) -> Result<(), PeerRefusal> {
        // In this order: a write is noted as unsynced before the log shows it.
        let is_written = self.last_entry().is_some_and(|last| last >= applied);
        if is_written && self.unsynced.is_synced(applied.index) {
            Ok(())
        } else {
            Err(PeerRefusal::NotReady)
        }
    }

    /// Removes the uncommitted entries that a checkpoint contradicts. openraft expects the checkpoint to have a
    /// greater id than they have, and would itself truncate at a commit point that a crash may have set back.
    async fn truncate_outdated(&self, vote: Vote, applied: LogId) -> Result<(), PeerRefusal> {
        let Some(index) = self.validator.first_outdated_by(&self.known(), applied) else {
            return Ok(());
        };
        // The log is truncated where the previous entry of an append does not match.
        let request = AppendEntriesRequest {
            vote: from_vote(vote),
            prev_log_id: Some(from_log_id(LogId { index, ..applied })),
            leader_commit: None,
            entries: Vec::new(),
        };
        self.raft.append_entries(request).await.map(drop).map_err(stopped)
    }

    async fn install_received(
        &self,
        vote: Vote,
        data: SnapshotData,
        terms: TermTable,
    ) -> Result<Vote, PeerRefusal> {
        let applied = data.applied;
        self.incoming_checkpoints.note_format(&data).await.map_err(|error| {
            tracing::error!("cannot install a checkpoint: {}", ErrorChain(&error));
            PeerRefusal::Impossible(ErrorChain(&error).to_string())
        })?;
        self.truncate_outdated(vote, applied).await?;
        let meta = data.checkpoint.as_deref().map_or_default(meta_of);
        let snapshot = Snapshot { meta, snapshot: data };
        let installed = self.raft.install_full_snapshot(from_vote(vote), snapshot).await;
        let known = to_vote(installed.map_err(stopped)?.vote);
        // A later vote acknowledges nothing. openraft does not promise that the checkpoint is on disk when it responds.
        if (known.term, known.node) <= (vote.term, vote.node) {
            self.unsynced.wait_for(applied.index, ()).await;
            self.check_durable(applied)?;
            self.network.landmarks.terms.table().inherit(terms);
            self.network.landmarks.terms.save().await;
        }
        // A checkpoint that arrived too late was not installed, but its file is as good as any
        // other.
        if (self.log_state)().committed >= Some(applied) {
            self.incoming_checkpoints.promote(applied).await;
        }
        Ok(known)
    }
}

fn stopped(error: impl std::fmt::Display) -> PeerRefusal {
    PeerRefusal::Impossible(error.to_string())
}
