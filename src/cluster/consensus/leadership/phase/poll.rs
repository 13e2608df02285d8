//! A question to several machines, which is decided by a majority of the voters or by the last response.

use std::collections::BTreeSet;

use etcd_log::NodeId;

use crate::consensus::quorum;

/// The responses so far.
#[derive(Debug)]
pub(super) struct Poll {
    /// The voters when it began. Other machines may be asked, but do not count.
    voters: Vec<BTreeSet<NodeId>>,
    agreeing: BTreeSet<NodeId>,
    unanswered: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Open,
    Won,
    Lost,
}

impl Poll {
    /// Begins a poll in which this machine agrees.
    pub(super) fn new(
        me: NodeId,
        voters: Vec<BTreeSet<NodeId>>,
        asked: impl Iterator<Item = NodeId>,
    ) -> Self {
        Self { voters, agreeing: BTreeSet::from([me]), unanswered: asked.collect() }
    }

    /// Returns the machines whose responses are still needed: none once the poll is decided.
    pub(super) fn awaited(&self) -> impl Iterator<Item = NodeId> {
        let is_open = self.outcome() == Outcome::Open;
        self.unanswered.iter().copied().filter(move |_| is_open)
    }

    /// Counts the first response of a machine that was asked.
    pub(super) fn count(&mut self, node: NodeId, agrees: bool) {
        if self.unanswered.remove(&node) && agrees {
            self.agreeing.insert(node);
        }
    }

    pub(super) fn outcome(&self) -> Outcome {
        if quorum::has_majority(&self.voters, None, |node| self.agreeing.contains(&node)) {
            Outcome::Won
        } else if self.unanswered.is_empty() {
            Outcome::Lost
        } else {
            Outcome::Open
        }
    }
}
