//! Responses to the requests of other machines.

use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::consensus::{CheckpointHeader, Role};
use etcd_cluster::peers::{
    Handler, HistoryRequest, Incoming, Landmark, PeerRefusal, ProposalError, Request, Response,
    Standing, decode_vote,
};
use etcd_cluster::publishing::published::Published;
use etcd_cluster::reads_and_writes::precedence::has_space;
use etcd_cluster::reads_and_writes::proposer;
use etcd_log::{ClusterId, Command, LogId, LogTime, MemberRole, NodeId, RaftIndex, UserName, Vote};

use super::handle::{Inner, Node};

/// From this difference on, a leader's clock that is ahead of this machine's is logged.
const SKEW: Duration = Duration::from_millis(500);

impl Handler for Node {
    fn identity(&self) -> (NodeId, ClusterId) {
        (self.inner.consensus.me(), self.cluster())
    }

    fn accepts_from(&self, node: NodeId) -> bool {
        self.inner.members.accepts_from(node)
    }

    async fn respond(
        &self,
        request: Request,
        mut incoming: Incoming<'_>,
    ) -> Result<Response, PeerRefusal> {
        let Inner { consensus, members, .. } = &*self.inner;
        self.accept(&request, &incoming)?;
        consensus.until_ready_for(&request).await;
        let sender = incoming.from;
        match request {
            Request::Append { vote, previous, committed, time } => {
                self.compare_clocks(vote.node, time);
                let entries = incoming.payload.clone();
                incoming.busy(consensus.append(sender, vote, previous, committed, &entries)).await
            }
            Request::Pulse { vote, time } => {
                self.compare_clocks(vote.node, time);
                consensus.heartbeat(sender, vote, Standing::decode(&incoming.payload))
            }
            Request::Vote { vote, last } => consensus.vote(sender, vote, last, None).await,
            Request::SuccessorVote { leader, vote, last } => {
                consensus.vote(sender, vote, last, Some(leader)).await
            }
            Request::TakeOver { vote, last } => consensus.take_over(sender, vote, last).await,
            Request::OnlyHears { leader } => Ok(self.report_unreachable(leader).await),
            Request::Acknowledged => Ok(Response::Acknowledged(consensus.acknowledged_by(sender))),
            Request::LastEntry => Ok(Response::LastEntry(consensus.last_entry())),
            Request::PreVote { last, address } => {
                self.pre_vote(sender, last, &address, Landmark::decode(&incoming.payload)).await
            }
            Request::Checkpoint { vote, applied, index, event, bytes } => {
                let offer = CheckpointHeader { applied, index, event, bytes };
                consensus.install(&mut incoming, vote, offer).await
            }
            Request::Propose { commands } => self.propose_for(commands).await,
            Request::Barrier => self.pass_barrier(sender, decode_vote(&incoming.payload)).await,
            Request::Join { machine, log_format } => {
                members.handle_join(machine, log_format, MemberRole::Voter).await
            }
            Request::JoinAsReplica { machine, log_format } => {
                members.handle_join(machine, log_format, MemberRole::Replica).await
            }
            Request::Member { node, action, by } => members.handle_action(node, action, by).await,
            // Others get the same refusal before the request is parsed.
            Request::Founding => Err(PeerRefusal::OtherCluster(self.cluster())),
            Request::KnownAuthorities => self.known_authorities().await,
            // On a peer port with TLS, these requests are answered before they get here.
            Request::Admit { .. } | Request::Authorities { .. } => Err(without_tls()),
            Request::Leave { name, by } => self.remove_for(&name, by).await,
            Request::Move { machine } => members.handle_move(sender, machine).await,
            Request::Removed => members.handle_removal_notice().await,
            Request::Knows { node } => Ok(members.handle_knows(sender, node).await),
            Request::Expected { address } => members.handle_expected(&address).await,
            Request::Lists { machine, alone_since } => Ok(members.lists(&machine, alone_since)),
            Request::Process => Ok(Response::Process { number: self.inner.peers.process() }),
            Request::LogFormat => Ok(Response::LogFormat(members.reported_format())),
            Request::LogTime => consensus.check_leads().map(|()| self.log_time()),
            Request::LogClock => Ok(self.log_time()),
            Request::Status => Ok(Response::Status(members.own_status())),
            Request::Details => Ok(Response::Details(Box::new(self.details()))),
            Request::DataLimit => Ok(self.inner.data_limits.response()),
            Request::StateAfter { entry } => Ok(self.state_after(entry).await),
            Request::Outline { entry, is_linearizable } => {
                Ok(Response::Outline(Box::new(members.outline(entry, is_linearizable).await)))
            }
            Request::History(requested) => self.serve_events(&mut incoming, requested).await,
            Request::Offer => self.inner.upkeep.offer(),
            Request::Fetch { part, erased } => {
                self.while_open(self.inner.upkeep.serve_part(&mut incoming, part, erased)).await
            }
            Request::Entries { from, upto } => {
                self.while_open(self.inner.upkeep.serve_entries(&mut incoming, from, upto)).await
            }
        }
    }
}

impl Node {
    /// Counts a request, and checks that its sender may send it.
    fn accept(&self, request: &Request, incoming: &Incoming<'_>) -> Result<(), PeerRefusal> {
        let members = &self.inner.members;
        if let Some(name) = members.known_name(incoming.from) {
            self.inner.metrics.received(&name, incoming.bytes);
        }
        // A pre-vote is checked after it has told the address of its sender, who may have been upgraded and moved.
        if request.is_of_raft() && !matches!(request, Request::PreVote { .. }) {
            self.inner.peers.check_supported(incoming.from)?;
        }
        if request.is_for_non_members() || members.accepts_from(incoming.from) {
            Ok(())
        } else {
            Err(PeerRefusal::UnknownMachine)
        }
    }

    async fn report_unreachable(&self, leader: NodeId) -> Response {
        Response::OnlyHears(self.inner.consensus.is_leader_unreachable(leader).await)
    }

    async fn serve_events(
        &self,
        incoming: &mut Incoming<'_>,
        requested: HistoryRequest,
    ) -> Result<Response, PeerRefusal> {
        self.while_open(self.inner.past.serve_events(incoming, requested)).await
    }

    async fn remove_for(
        &self,
        name: &Arc<str>,
        by: Option<UserName>,
    ) -> Result<Response, PeerRefusal> {
        self.logging_lost_history(name, Box::pin(self.inner.members.handle_leave(name, by))).await
    }

    fn log_time(&self) -> Response {
        Response::LogTime(self.time(&self.current()))
    }

    async fn pre_vote(
        &self,
        from: NodeId,
        last: Option<LogId>,
        address: &Arc<str>,
        committed: Option<Landmark>,
    ) -> Result<Response, PeerRefusal> {
        let Inner { consensus, members, .. } = &*self.inner;
        members.check_candidate(from, address, committed).await?;
        self.inner.peers.check_supported(from)?;
        // A machine with a suspicious entry counts as one with an empty log.
        let is_suspect = consensus.leader_validation.suspects(from);
        Ok(consensus.pre_vote(from, last.filter(|_| !is_suspect)).await)
    }

    /// Gives a response that takes long, unless the machine shuts down.
    async fn while_open(
        &self,
        response: impl Future<Output = Result<Response, PeerRefusal>>,
    ) -> Result<Response, PeerRefusal> {
        let mut shutdown = self.shutdown();
        tokio::select! {
            response = response => response,
            () = shutdown.begun() => Err(PeerRefusal::NotReady),
        }
    }

    async fn propose_for(&self, commands: Vec<Command>) -> Result<Response, PeerRefusal> {
        if !commands.iter().all(|command| has_space(&self.inner.disk, command)) {
            // After a handover, the sender tries the successor.
            let leads = self.inner.consensus.leads();
            let why = if leads { ProposalError::DiskFull } else { ProposalError::NotLeader };
            return Err(PeerRefusal::Proposal(why));
        }
        if self.inner.log.vanished_file().is_some() {
            return Err(PeerRefusal::Proposal(ProposalError::NotLeader));
        }
        if self.is_founding() {
            return Err(PeerRefusal::Proposal(ProposalError::NoMajority));
        }
        if !commands.iter().all(|command| command.class().sender.may_forward()) {
            // There is a separate request for each of these, which the leader validates.
            let text = "only the leader proposes changes of the membership";
            return Err(PeerRefusal::Implausible(text.to_owned()));
        }
        let format = self.inner.published.format();
        if commands.iter().any(|command| command.format() > format) {
            // The sender has applied an upgrade that this machine has not.
            return Err(PeerRefusal::Proposal(ProposalError::NotLeader));
        }
        if proposer::is_too_large(&commands) {
            return Err(PeerRefusal::NotUnderstood("too many commands in one request".to_owned()));
        }
        let response = self.inner.proposer.propose_group(commands).await;
        response.map_err(PeerRefusal::Proposal)
    }

    async fn pass_barrier(
        &self,
        from: NodeId,
        vote: Option<Vote>,
    ) -> Result<Response, PeerRefusal> {
        let consensus = &self.inner.consensus;
        if !matches!(consensus.role(), Role::Leader) {
            return Err(PeerRefusal::NotLeader(None));
        }
        if let Some(index) = vote.and_then(|vote| consensus.read_index_with(from, vote)) {
            return Ok(Response::Barrier { upto: Some(index) });
        }
        let passed = self.inner.reads.barrier.rounds.next().await;
        passed
            .map(|index| Response::Barrier { upto: index.upto })
            .map_err(|_| PeerRefusal::NotReady)
    }

    /// Returns the check of the state after an entry. Returns `None` if the entry is not applied
    /// here soon, or its state is no longer known.
    async fn state_after(&self, entry: RaftIndex) -> Response {
        let has_applied = |now: &Published| now.applied.map(|id| id.index) >= Some(entry);
        let applied = self.inner.published.wait_for(has_applied);
        let now = tokio::time::timeout(proposer::CHECK_TIMEOUT, applied).await.ok().flatten();
        Response::StateAfter { check: now.and_then(|now| now.state.check_after(entry)) }
    }

    /// Logs a warning if the leader's clock is ahead of this machine's: keys expire by the leader's
    /// clock, and after an election by another one.
    fn compare_clocks(&self, leader: NodeId, time: LogTime) {
        let ahead = self.inner.log_clock.ahead_of_wall(time);
        if ahead < SKEW {
            return;
        }
        // A machine that has just joined does not know the name yet.
        let name = self.known_name(leader);
        let Some(name) = name.filter(|_| self.inner.skew_warning.is_due()) else { return };
        let ahead = ahead.as_millis();
        tracing::warn!("clock of leader {name} is {ahead} ms ahead of this machine's clock");
    }
}

fn without_tls() -> PeerRefusal {
    PeerRefusal::Impossible("secrets are only sent over TLS".to_owned())
}
