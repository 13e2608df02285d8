//! The state: all projections at one position of the log, with the digest that proves it.
//!
//! Running machines, restarts, watches on old events and the log tools all use [`State::commit`], so
//! there is only one implementation.

mod admit;
pub(crate) mod deletions;
mod digest;
mod execute;
mod first_state;
mod fold;
mod footprint;
mod leases;
mod mirror;
pub(crate) mod partial;
pub(crate) mod snapshot;
mod stored_request;
mod trail;
mod validate;

use std::fmt;

use etcd_log::recording::IF_EDITED;
use etcd_log::{Batch, Check, ClusterId, Digest, Index, LogFormat, RaftIndex, SecretHash};

use crate::accounts::access::Access;
use crate::accounts::quotas::Quotas;
use crate::cluster::machines::Machines;
use crate::keys::expiry::ExpiryIndex;
use crate::keys::placeholders::ComparedPlaceholder;
use crate::keys::staged::Staged;
use crate::keys::tree::KeyTree;
use crate::keys::watch_ring::WatchRing;
use crate::model::cluster_value::ClusterValue;
use crate::model::commit::Commit;
use crate::model::position::{Bookmark, Position};
use crate::pipeline::Projections;
use crate::requests::Requests;
use digest::Digester;
use trail::Trail;

/// The error of a state that differs from the one of a batch's proposer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{at} the state has digest {}, the proposer's had {}; at {}, expected {}{}",
    states.0.digest, states.1.digest, states.0, states.1, at.remedy()
)]
pub struct Diverged {
    at: CheckedAt,
    /// The actual and the expected position and digest.
    states: Box<(StateDigest, StateDigest)>,
}

/// The position of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckedAt {
    Entry(RaftIndex),
    Command(Index),
}

impl CheckedAt {
    /// The checks of a recording name no entry.
    fn remedy(self) -> String {
        match self {
            Self::Entry(_) => String::new(),
            Self::Command(_) => format!("; {IF_EDITED}"),
        }
    }
}

impl fmt::Display for CheckedAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entry(entry) => write!(f, "after entry {entry}"),
            Self::Command(index) => write!(f, "after command {index}"),
        }
    }
}

/// A position and the digest there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StateDigest {
    position: Position,
    digest: Digest,
}

impl fmt::Display for StateDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { index, event, time } = self.position;
        write!(f, "command {index}, event {event}, {time}")
    }
}

/// All state that results from the log up to a position. Cloning is O(1).
#[derive(Clone, Debug)]
pub struct State {
    position: Position,
    projections: Projections,
    staged: Staged,
    digester: Digester,
    trail: Trail,
}

impl State {
    /// Returns the state before the first command. `ring_capacity` is the maximum number of events
    /// in the watch ring.
    ///
    /// # Panics
    ///
    /// If `ring_capacity` is zero.
    pub fn new(ring_capacity: usize) -> Self {
        Self {
            position: Position::default(),
            projections: Projections::new(ring_capacity),
            staged: Staged::default(),
            digester: Digester::default(),
            trail: Trail::default(),
        }
    }

    /// Records which entry of the log resulted in this state, for later checks. A restored state
    /// does not know it.
    #[must_use]
    pub fn after_entry(mut self, entry: Option<RaftIndex>) -> Self {
        if let Some(entry) = entry {
            self.trail.note(entry, self.position, self.digest());
        }
        self
    }

    /// Returns the position of the state.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Returns the position and the digest of the state.
    pub fn bookmark(&self) -> Bookmark {
        Bookmark { position: self.position, digest: self.digest() }
    }

    /// Returns the current value of each key.
    pub fn tree(&self) -> &KeyTree {
        &self.projections.tree
    }

    /// Returns the latest events.
    pub fn ring(&self) -> &WatchRing {
        &self.projections.ring
    }

    /// Drops the oldest events of the watch ring, until the others have about `max_bytes`. The newest one stays.
    pub fn shorten_ring(&mut self, max_bytes: usize) {
        self.projections.ring.shorten(max_bytes);
    }

    /// Returns the deadlines of keys.
    pub fn expiry(&self) -> &ExpiryIndex {
        &self.projections.expiry
    }

    /// Returns the registered machines of the cluster.
    pub fn machines(&self) -> &Machines {
        &self.projections.machines
    }

    /// Returns the users, roles and tokens.
    pub fn access(&self) -> &Access {
        &self.projections.access
    }

    /// Returns the quotas and the current sizes.
    pub fn quotas(&self) -> &Quotas {
        &self.projections.quotas
    }

    /// Returns the changes of large restores that wait for their last command.
    pub fn staged(&self) -> &Staged {
        &self.staged
    }

    /// Returns the request ids with the recorded results.
    pub fn requests(&self) -> &Requests {
        &self.projections.requests
    }

    /// Returns the identity of the cluster; `None` before the first `sync`.
    pub fn cluster(&self) -> Option<ClusterId> {
        ClusterValue::of(&self.projections.tree).map(|value| value.cluster)
    }

    /// Returns the active log format.
    pub fn format(&self) -> LogFormat {
        self.projections.tree.format()
    }

    /// Returns the hash over all commits so far.
    pub fn digest(&self) -> Digest {
        self.digester.digest()
    }

    /// Returns whether the state is from an export that has omitted the hash of a password or token. Its digest is then erased.
    pub fn lacks_secrets(&self) -> bool {
        self.digester.lacks_secret()
    }

    /// Returns the last position at which a check has verified the state; `None` if there was no
    /// check.
    pub fn checked(&self) -> Option<Position> {
        self.trail.checked()
    }

    /// Returns a check for the state after an entry; `None` if that state is no longer recorded.
    pub fn check_after(&self, entry: RaftIndex) -> Option<Check> {
        let (Position { index, event, time }, digest) = self.trail.find(entry)?;
        Some(Check { entry: Some(entry), index, event, time, digest })
    }

    /// Applies the next committed batch: advances the log clock, expires due keys, and executes each
    /// command. Returns a commit for each expiry and each command, in order, or one for a tick.
    ///
    /// The clock never goes back: if a batch has an earlier time, it gets the time of the last
    /// batch. Each commit has a new position, so a position identifies a state.
    pub fn commit(&mut self, batch: &Batch) -> Vec<Commit> {
        let mut commits = Vec::with_capacity(batch.commands.len());
        self.commit_each(None, Some(batch), |commit, _| commits.push(commit));
        commits
    }

    /// Applies the next entry of the log, with its batch if it has one, as [`Self::commit`]. The caller
    /// must have compared the state with the check in the batch, using [`Self::compare`].
    pub fn commit_entry(&mut self, entry: RaftIndex, batch: Option<&Batch>) -> Vec<Commit> {
        let mut commits = Vec::new();
        self.commit_each(Some(entry), batch, |commit, _| commits.push(commit));
        commits
    }

    /// As [`Self::commit_entry`], if the entry is known, and passes each commit to `sink`. A transaction
    /// that reads comes with the keys before it: its response can be of any size, so it is not made
    /// here.
    pub fn commit_each(
        &mut self,
        entry: Option<RaftIndex>,
        batch: Option<&Batch>,
        mut sink: impl FnMut(Commit, Option<KeyTree>),
    ) {
        if let Some(batch) = batch {
            if let Some(check) = entry.and(batch.check.as_ref()) {
                self.trail.note_check(self.recorded(check).map(|found| found.position));
            }
            self.fold(batch, &mut sink);
        }
        if let Some(entry) = entry {
            self.trail.note(entry, self.position, self.digest());
        }
    }

    /// Records the current state for an entry without a batch, which a stream of batches does not
    /// include.
    pub(crate) fn note_passed(&mut self, entry: Option<RaftIndex>) {
        if let Some(entry) = entry.filter(|entry| self.trail.last() < Some(*entry)) {
            let (position, digest) = (self.position, self.digest());
            self.trail.note(entry, position, digest);
        }
    }

    /// Compares the state after an entry with the one that a proposer had after the same entry.
    /// Both the position and the digest must be equal, unless a digest is erased.
    ///
    /// Succeeds without a comparison if the state after the entry is no longer recorded. If the
    /// check names no entry, compares only if this state is at the position of the check.
    ///
    /// # Errors
    ///
    /// If the states differ: then this machine or the proposer does not have the state that results
    /// from the log.
    pub fn compare(&self, check: &Check) -> Result<(), Diverged> {
        let Some(found) = self.recorded(check) else { return Ok(()) };
        let expected = StateDigest { position: position_of(check), digest: check.digest };
        if found.position == expected.position && found.digest.agrees_with(expected.digest) {
            return Ok(());
        }
        let at = check.entry.map_or(CheckedAt::Command(check.index), CheckedAt::Entry);
        Err(Diverged { at, states: Box::new((found, expected)) })
    }

    /// Tells the state the last command of the log that it replays. [`Self::check_placeholders`] then accepts
    /// the history that a restored cluster has inherited.
    #[must_use]
    pub fn with_log_end(mut self, last: Index) -> Self {
        self.projections.placeholders.set_log_end(last);
        self
    }

    /// Continues the replay that has led to the `original` of this redacted state.
    pub(crate) fn in_place_of(mut self, original: &Self) -> Self {
        self.projections.placeholders.share_log_end(original.projections.placeholders);
        self.trail = original.trail.without_digests();
        if original.lacks_secrets() {
            self.digester.omit_secret();
        }
        self
    }

    /// Checks that no command so far has compared the placeholder of an erased value. A replay calls this
    /// after each batch, before it uses the commits; [`Self::commit_next`] does so itself.
    ///
    /// # Errors
    ///
    /// If one has: then any key may have a wrong value.
    pub fn check_placeholders(&self) -> Result<(), ComparedPlaceholder> {
        self.projections.placeholders.check()
    }

    /// Returns the hash that the state keeps for one in a log. So no copy of a state can bring an omitted one into a cluster.
    fn take_secret(&mut self, hash: SecretHash) -> SecretHash {
        if !hash.is_omitted() {
            return hash;
        }
        self.digester.omit_secret();
        SecretHash::locked()
    }

    /// Returns the recorded position and digest that a check must be compared with, if there is
    /// one.
    fn recorded(&self, check: &Check) -> Option<StateDigest> {
        let here = || StateDigest { position: self.position, digest: self.digest() };
        match check.entry {
            Some(entry) => {
                let found = self.trail.find(entry);
                found.map(|(position, digest)| StateDigest { position, digest })
            }
            None => (self.position == position_of(check)).then(here),
        }
    }
}

/// Returns the position in a check.
fn position_of(check: &Check) -> Position {
    let Check { index, event, time, .. } = *check;
    Position { index, event, time }
}
