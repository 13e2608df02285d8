//! The decision of a new machine: found a cluster, join one, or wait.
//!
//! | responses | decision |
//! |---|---|
//! | one comes from a member of a cluster | join it |
//! | all come from new machines with the identical list, twice, the first one from this machine | found |
//! | any others | wait |

use etcd_log::{ClusterId, NodeId};

/// The response at a listed address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FoundingResponse {
    /// A new machine.
    New {
        /// The id of its process.
        process: NodeId,
        /// The list with which it was started.
        list: Vec<String>,
    },
    /// A member of a cluster.
    Member(ClusterId),
    /// None, or one that this version does not know.
    Silent,
}

/// What a new machine does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Found a cluster.
    Found {
        /// The number of machines in the list.
        machines: usize,
    },
    /// Join the cluster of the members that have responded.
    Join,
    /// Ask once more: the machine creates a cluster if all responses are the same.
    Confirm,
    /// Wait, and ask again.
    Wait,
}

/// A new machine that asks all listed addresses, round by round.
#[derive(Debug)]
pub(super) struct FoundingRounds {
    /// The id of this process.
    process: NodeId,
    /// The list with which this machine was started.
    list: Vec<String>,
    /// The responses of the previous round.
    previous: Vec<FoundingResponse>,
}

impl FoundingRounds {
    pub(super) fn new(process: NodeId, list: &[String]) -> Self {
        Self { process, list: list.to_vec(), previous: Vec::new() }
    }

    /// Decides from the responses of a round, one for each listed address.
    pub(super) fn decide(&mut self, responses: &[FoundingResponse]) -> Decision {
        let decision = decide(self.process, &self.list, responses);
        let is_confirmed = self.previous == responses;
        self.previous = responses.to_vec();
        match decision {
            // The responses of one round come from different times. If two rounds are equal, all
            // machines were new at one time, between the two.
            Decision::Found { .. } if !is_confirmed => Decision::Confirm,
            decision => decision,
        }
    }
}

fn decide(process: NodeId, list: &[String], responses: &[FoundingResponse]) -> Decision {
    if responses.iter().any(|response| matches!(response, FoundingResponse::Member(_))) {
        return Decision::Join;
    }
    let agreeing = responses.iter().map_while(|response| match response {
        FoundingResponse::New { process, list: theirs } if theirs == list => Some(*process),
        _ => None,
    });
    let mut agreeing: Vec<_> = agreeing.collect();
    let is_first = agreeing.first() == Some(&process);
    if !is_first || agreeing.len() < list.len() {
        return Decision::Wait;
    }
    // Two addresses may lead to the same machine.
    agreeing.sort_unstable();
    agreeing.dedup();
    Decision::Found { machines: agreeing.len() }
}

#[cfg(test)]
mod tests;
