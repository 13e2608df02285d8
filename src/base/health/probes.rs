//! The rules for what the probes of a machine have found.

use super::condition::{Code, Condition};
use super::facts::ProbeFacts;

/// In how many rounds a voter must be missed. A restart, or one of the leader, takes fewer.
const MIN_MISSED_ROUNDS: u32 = 3;

/// Returns the conditions of the machine with this name.
pub(super) fn conditions(name: &str, facts: &ProbeFacts) -> Vec<Condition> {
    let mut found = Vec::new();
    if !facts.split_from.is_empty() {
        found.push(split(name, &facts.split_from));
    }
    if !facts.replaced_at.is_empty() {
        found.push(Code::ReplacedClusterRuns.of(
            name,
            format!(
                "the cluster that this one was restored from still runs at {}",
                facts.replaced_at.join(", ")
            ),
            "if this cluster replaces that one, stop those machines, save the writes that they have accepted since, and start them with -C and empty directories; after a trial, take their addresses out of -C",
        ));
    }

    let missed = facts.missed_voters.iter().filter(|voter| voter.rounds >= MIN_MISSED_ROUNDS);
    let missed: Vec<_> =
        missed.map(|voter| format!("{} at {}", voter.name, voter.peer_url)).collect();
    if !missed.is_empty() {
        found.push(Code::LinkBroken.of(
            name,
            format!(
                "cannot reach a voter that runs, so the loss of another machine may stop writes: {}",
                missed.join(", ")
            ),
            "check the network and the firewalls between their peer ports",
        ));
    }
    found
}

/// Returns the condition of a machine whose cluster has another history or group at these addresses.
pub fn split(name: &str, addresses: &[String]) -> Condition {
    Code::ClusterSplit.of(
        name,
        format!("this cluster runs a second time, with another history, at {}", addresses.join(", ")),
        "stop the side that runs on copies of directories, save the writes that only it has, and replace its machines",
    )
}
