//! A host outside the cluster that sends forged messages to all machines, in its own name or in
//! that of a member.
//!
//! ```text
//! forger ─▶ "vote for me in term 2^64−1", "append this", "you were removed" ─▶ refused
//! ```
//!
//! A message in the name of a member never says what the member could have sent itself: that would
//! be correct and could not be detected. So terms are implausibly high, entries have gaps or
//! contradict applied ones, addresses lead to no machine, and the sender differs from the node in
//! the vote.
//!
//! While a leader is down, all messages may be sent in its name instead. They must be refused, and
//! so must not delay the election of another leader.

use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::peers::{Appended, CallError, Peers, Request, Response, encode_entries};
use etcd_log::{
    Batch, Command, Entry, EventNumber, Index, KeyPath, LogId, LogTime, Machine, NodeId, Payload,
    RaftIndex, Term, Vote,
};
use etcd_machine::operations::Node;

use super::dice::Dice;
use super::machine::CLUSTER;
use super::processes::Failure;
use super::world::World;

/// The host name of the forger.
pub(crate) const NAME: &str = "fake";

/// A node id that no member has.
const UNKNOWN: NodeId = NodeId(666);

/// The pause between messages, in milliseconds.
const PAUSE: (u64, u64) = (10, 100);

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Terms that no cluster reaches.
const IMPLAUSIBLE: [Term; 3] = [Term(u64::MAX), Term(1 << 62), Term(1 << 40)];

/// Sends forged messages while the world wants them.
pub(crate) async fn run(world: World) -> Result<(), Failure> {
    let dice = world.dice();
    loop {
        let (min, max) = PAUSE;
        tokio::time::sleep(dice.millis(min, max)).await;
        let up = world.machines_up();
        if !world.is_forging() {
            return Ok(());
        }
        if up.is_empty() {
            continue;
        }
        let (name, node, consensus) = dice.pick(&up);
        let forger = Forger { world: &world, dice: &dice, node, me: consensus.me(), from: UNKNOWN };
        let members: Vec<_> = up.iter().map(|(.., consensus)| consensus.me()).collect();
        let as_member = *dice.pick(&members);
        let from = match world.forged_leader() {
            Some(vote) => vote.node,
            None if dice.one_in(3) || as_member == forger.me => UNKNOWN,
            None => as_member,
        };
        let (request, entries) = Forger { from, ..forger }.message();
        let peers = Peers::new(from, CLUSTER, world.links().of(NAME));
        peers.learn(consensus.me(), &world.stored(name).address(name));
        let payload = encode_entries(&entries);
        let response = peers.ask(consensus.me(), &request, &payload, TIMEOUT).await;
        if is_accepted(&request, &response) && can_detect(&world, name, &request) {
            world.violation(format_args!(
                "{name} accepts a forged {request:?} of {from}: {response:?}"
            ));
        }
        if let Err(CallError::Refused { .. }) | Ok(Response::Appended(Appended::NewerVote(_))) =
            response
        {
            world.count("refused forgeries", 1);
        }
    }
}

/// Whether a machine acted on a forged message.
fn is_accepted(request: &Request, response: &Result<Response, CallError>) -> bool {
    match (request, response) {
        // A machine tells anyone whether it would grant a vote; that changes nothing.
        (_, Err(_) | Ok(Response::PreVote { .. } | Response::Appended(Appended::NewerVote(_)))) => {
            false
        }
        (_, Ok(Response::Voted { granted, .. })) => *granted,
        // If the response has a newer vote, another machine leads, and nothing was installed.
        (Request::Checkpoint { vote: asked, .. }, Ok(Response::Installed { vote })) => {
            (vote.term, vote.node) <= (asked.term, asked.node)
        }
        (_, Ok(_)) => true,
    }
}

/// Whether a machine can detect the forgery. One that joined recently does not know the entries
/// before its checkpoint, and one that was in fact removed may believe that it was.
fn can_detect(world: &World, name: &str, request: &Request) -> bool {
    match request {
        Request::Append { .. } | Request::Checkpoint { .. } => {
            world.stored(name).disk().history().is_some()
        }
        Request::Removed => {
            let up = world.machines_up();
            up.iter().all(|(_, node, _)| node.now().state.machines().get(name).is_some())
        }
        _ => true,
    }
}

/// The receiver of a message, and the node in whose name it is sent.
struct Forger<'w> {
    world: &'w World,
    dice: &'w Dice,
    node: &'w Node,
    me: NodeId,
    from: NodeId,
}

impl Forger<'_> {
    fn message(&self) -> (Request, Vec<Arc<Entry>>) {
        if let Some(vote) = self.world.forged_leader() {
            return match self.dice.below(3) {
                0 => self.contradict(),
                1 => self.entries_with_a_gap(),
                _ => (self.checkpoint(vote), Vec::new()),
            };
        }
        let implausible = leads(*self.dice.pick(&IMPLAUSIBLE), self.from);
        match self.dice.below(13) {
            0 => (request_vote(implausible), Vec::new()),
            1 => (append(implausible, None), Vec::new()),
            2 => (heartbeat(implausible), Vec::new()),
            3 => (self.checkpoint(implausible), Vec::new()),
            4 => (Request::Removed, Vec::new()),
            5 => self.vote_of_another_node(),
            6 => self.contradict(),
            7 => self.entries_with_a_gap(),
            8 => (announce_wrong_address(), Vec::new()),
            9 => (self.move_away(), Vec::new()),
            10 => {
                (Request::TakeOver { vote: implausible, last: self.node.now().applied }, Vec::new())
            }
            11 => (
                Request::SuccessorVote {
                    leader: self.leader_to_impersonate().unwrap_or(implausible),
                    vote: Vote { committed: false, ..implausible },
                    last: None,
                },
                Vec::new(),
            ),
            _ => (self.checkpoint(self.leader_to_impersonate().unwrap_or(implausible)), Vec::new()),
        }
    }

    /// The vote of the real leader, if the message is sent in its name and is wrong in another
    /// respect.
    fn leader_to_impersonate(&self) -> Option<Vote> {
        let leader = self.world.forged_leader().or_else(|| self.world.undisturbed_leader())?;
        (leader.node == self.from).then_some(leader)
    }

    /// The last applied entry, and a vote in an earlier term.
    fn forged_vote(&self) -> Option<(LogId, Vote)> {
        let applied = self.node.now().applied?;
        let term = Term(applied.term.0.checked_sub(1)?);
        Some((applied, leads(term, self.from)))
    }

    fn vote_of_another_node(&self) -> (Request, Vec<Arc<Entry>>) {
        let term = Term(1 + self.dice.number() % 50);
        // Only a machine itself may send its votes, so a vote of another node is always forged.
        let other = if self.from == UNKNOWN { NodeId(667) } else { self.me };
        let vote = leads(term, other);
        let request = match self.dice.below(4) {
            0 => request_vote(vote),
            1 => append(vote, None),
            2 => heartbeat(vote),
            _ => self.checkpoint(vote),
        };
        (request, Vec::new())
    }

    /// Announces an address of a member at which no machine listens.
    fn move_away(&self) -> Request {
        let machines = self.node.now().state.machines().clone();
        let known = machines.iter().find(|machine| machine.node == self.from);
        let name = known.map_or_else(|| Arc::from(NAME), |known| Arc::clone(&known.name));
        let url = Arc::<str>::from(format!("http://{NAME}:7001"));
        let machine =
            Machine { name, node: self.from, peer_url: Arc::clone(&url), client_url: url };
        Request::Move { machine }
    }

    /// Entries that contradict applied ones.
    fn contradict(&self) -> (Request, Vec<Arc<Entry>>) {
        let Some((applied, forged_vote)) = self.forged_vote() else {
            return (Request::Removed, Vec::new());
        };
        let vote = self.leader_to_impersonate().unwrap_or(forged_vote);
        let at = RaftIndex(self.dice.number() % (applied.index.0 + 1));
        let previous = at.0.checked_sub(1).map(|index| id(RaftIndex(index), forged_vote));
        (append(vote, previous), vec![self.forged(id(at, forged_vote))])
    }

    fn entries_with_a_gap(&self) -> (Request, Vec<Arc<Entry>>) {
        let Some((applied, forged_vote)) = self.forged_vote() else {
            return (Request::Removed, Vec::new());
        };
        let vote = self.leader_to_impersonate().unwrap_or(forged_vote);
        let at = |ahead| self.forged(id(RaftIndex(applied.index.0 + ahead), forged_vote));
        let entries = match self.dice.below(3) {
            0 => vec![at(2)],
            1 => vec![at(1), at(3)],
            _ => vec![at(1), at(1)],
        };
        (append(vote, Some(applied)), entries)
    }

    /// A checkpoint that contradicts the applied entries.
    fn checkpoint(&self, vote: Vote) -> Request {
        let applied =
            self.forged_vote().map_or(id(RaftIndex(1000), vote), |(applied, forged_vote)| {
                // The current leader may have led in that term too. Its entries would be correct.
                let unknown = Vote { node: UNKNOWN, ..forged_vote };
                id(RaftIndex(self.dice.number() % (applied.index.0 + 1)), unknown)
            });
        let number = self.dice.number() % 10_000;
        let (index, event) = (Index(number), EventNumber(number));
        Request::Checkpoint { vote, applied, index, event, bytes: 100 }
    }

    /// An entry that no leader has written.
    fn forged(&self, id: LogId) -> Arc<Entry> {
        let (key, value) = (KeyPath::clean("/a").unwrap(), Arc::from(self.world.unique()));
        let command = Command::Set { key, value, ttl: None };
        let batch = Batch::new(LogTime::default(), vec![command]);
        Arc::new(Entry { id, payload: Payload::Batch(Arc::new(batch)) })
    }
}

/// The vote of a node that claims to lead.
fn leads(term: Term, node: NodeId) -> Vote {
    Vote { term, node, committed: true }
}

fn id(index: RaftIndex, vote: Vote) -> LogId {
    LogId { term: vote.term, node: vote.node, index }
}

fn request_vote(vote: Vote) -> Request {
    let vote = Vote { committed: false, ..vote };
    Request::Vote { vote, last: Some(id(RaftIndex(1000), vote)) }
}

fn append(vote: Vote, previous: Option<LogId>) -> Request {
    Request::Append { vote, previous, committed: None, time: LogTime::default() }
}

/// Claims that the sender listens where no machine does.
fn announce_wrong_address() -> Request {
    Request::PreVote { last: None, address: Arc::from(format!("{NAME}:7001")) }
}

fn heartbeat(vote: Vote) -> Request {
    Request::Pulse { vote, time: LogTime::default() }
}
