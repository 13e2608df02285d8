//! The batches with which a history becomes that of a new cluster with one machine.
//!
//! ```text
//! copy          history │ sync, leaves
//! replacement   history │ skip │ sync, leaves
//! ```
//!
//! They have the last logged time. With the clock's time, keys and leases would end before the new leader
//! can extend them.

use std::sync::Arc;

use etcd_base::util::printable::Printable;
use etcd_log::{
    AuthenticatedCommand, Batch, ClusterId, Command, Digest, GapCause, Index, KeyPath, KeyRange,
    LogFormat, MemberChange, MemberRole, MirrorStep, MirroredChange, Txn, TxnStep, UserName,
};
use etcd_projections::{KeyTree, Skipped, State};
use etcd_storage::directory::data_dir::Identity;

/// The number of keys that one transaction deletes. With their directories, they are within its limit.
const KEYS_AT_ONCE: usize = 500;

/// How a new cluster relates to the one whose history it has.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NewCluster {
    /// It has clients of its own, so its numbers simply continue.
    Copy,
    /// It gets the clients of a lost cluster, which must never see a number a second time.
    Replacement {
        /// The last index that the lost cluster is known to have used.
        reached: Index,
    },
}

impl NewCluster {
    /// Returns the log format of the new cluster.
    pub(crate) fn format(self, state: &State) -> LogFormat {
        match self {
            // Redacted commands need that format.
            _ if state.digest() == Digest::ERASED => state.format().max(LogFormat::BYTES),
            Self::Copy => state.format(),
            Self::Replacement { .. } => state.format().max(Command::Skip {}.format()),
        }
    }

    /// Returns all batches that follow the history up to a state.
    pub(crate) fn batches(self, state: &State, founder: &Identity) -> Vec<Arc<Batch>> {
        let position = state.position();
        let alone = |command| Arc::new(Batch::new(position.time, vec![command]));
        let mut batches = Vec::new();
        if let Self::Replacement { reached } = self {
            // The state may be from before earlier restores, or from within one. Their numbers are
            // skipped too. Revisions skip with each new identity.
            let sync =
                || Command::Sync { cluster: ClusterId::random(), format: self.format(state) };
            if Skipped::of(state.tree()).index == position.index {
                batches.push(alone(sync()));
            }
            for _ in 0..reached.0.saturating_sub(position.index.0) / Command::SKIPPED {
                batches.extend([Command::Skip {}, sync()].map(alone));
            }
            batches.push(alone(Command::Skip {}));
        }
        batches.push(self.last_batch(state, founder));
        batches
    }

    /// Returns the batch that gives the cluster its identity, and removes all other members.
    fn last_batch(self, state: &State, founder: &Identity) -> Arc<Batch> {
        let sync = Command::Sync { cluster: founder.cluster, format: self.format(state) };
        let machines = state.machines();
        let others = machines.iter().filter(|machine| machine.node != founder.node);
        let leaves = others.map(|machine| Command::Leave { name: Arc::clone(&machine.name) });
        let cancelled = machines.unstarted().map(|(node, _)| (node, MemberChange::Cancel));
        let lacks_vote = machines.role(founder.node) != MemberRole::Voter;
        let changes = cancelled.chain(lacks_vote.then_some((founder.node, MemberChange::Promote)));
        let changes = changes.map(|(node, change)| Command::Member { node, change });
        let commands =
            delete_erased(state).into_iter().chain([sync]).chain(leaves).chain(changes).collect();
        Arc::new(Batch::new(state.position().time, commands))
    }
}

/// Warns that the keys whose values a later command has erased are left out, and returns them.
pub(crate) fn warn_of_erased(tree: &KeyTree) -> Vec<&KeyPath> {
    let keys = tree.keys_in(&KeyRange::all()).filter(|found| found.value.is_erased());
    let keys: Vec<_> = keys.map(|found| found.key).collect();
    if let Some(first) = keys.first() {
        let (count, first) = (keys.len(), Printable(first));
        tracing::warn!(
            "leaving out the keys whose values at that time are erased: {count}, the first is {first}"
        );
    }
    keys
}

/// Returns the commands that delete the keys whose values a later command has erased.
fn delete_erased(state: &State) -> Vec<Command> {
    let keys = warn_of_erased(state.tree());
    if state.tree().mirror().is_some() && !keys.is_empty() {
        // Its source has never had this state, so it is a gap until the keys are listed again.
        let (after, since) = (state.tree().revision(), state.position().time);
        let open = MirrorStep::OpenGap { id: 0, cause: GapCause::Unsupported, after, since };
        let listed = keys.chunks(KEYS_AT_ONCE).map(|keys| {
            let changes = keys.iter().map(|key| MirroredChange::Delete((*key).clone())).collect();
            MirrorStep::Listed { gap: 0, revision: after.next(), changes }
        });
        return [open].into_iter().chain(listed).map(Command::Mirror).collect();
    }
    let commands = keys.chunks(KEYS_AT_ONCE).map(|keys| {
        let steps = keys.iter().map(|key| TxnStep::Delete(KeyRange::of(key))).collect();
        Command::By(AuthenticatedCommand {
            user: UserName::root(),
            command: Box::new(Command::Txn(Txn::of(steps))),
        })
    });
    commands.collect()
}
