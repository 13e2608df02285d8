//! The batches with which a history becomes that of a new cluster with one machine.
//!
//! ```text
//! copy          history │ deletions of erased keys │ sync, leaves
//! replacement   history │ deletions of erased keys │ skip │ sync, leaves
//! ```
//!
//! They have the last logged time. With the clock's time, keys and leases would end before the new leader
//! can extend them.

use std::sync::Arc;

use etcd_base::util::clock::Clock;
use etcd_base::util::printable::Printable;
use etcd_log::{
    AuthenticatedCommand, Batch, ClusterId, Command, GapCause, Index, KeyPath, KeyRange, LogFormat,
    MemberChange, MemberRole, MirrorStep, MirroredChange, SkipLengths, Txn, TxnStep, UserName,
};
use etcd_projections::{KeyTree, Skipped, State};
use etcd_storage::directory::data_dir::Identity;
use etcd_storage::directory::release::Release;

use super::numbers::skip_after;

/// The number of keys that one transaction deletes. With their directories, they are within its limit.
const KEYS_AT_ONCE: usize = 500;

/// The number of earlier restores that skips of a fixed length pass.
const MAX_FIXED_SKIPS: u64 = 1000;

/// How a new cluster relates to the one whose history it has.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NewCluster {
    /// It has clients of its own, so its numbers simply continue.
    Copy,
    /// It gets the clients of a lost cluster, which must never see a number a second time.
    Replacement {
        /// The last index that the lost cluster is known to have used.
        reached: Index,
        /// The release that must be able to read the log, if there is one.
        compatible_with: Option<Release>,
    },
}

impl NewCluster {
    /// Returns the log format of the new cluster. Its `sync` raises an older log, so that it takes writes at once.
    pub(crate) fn format(self, state: &State) -> LogFormat {
        let mut format = state.format().max(LogFormat::OLDEST_WRITTEN);
        let newest = Command::SkipBy(SkipLengths::default()).format();
        if Skipped::of(state.tree()).lengths != SkipLengths::default() {
            // The history may end between such a skip and the command that has activated its format.
            format = format.max(newest);
        }
        let Self::Replacement { reached, compatible_with } = self else { return format };

        let is_allowed = compatible_with.is_none_or(|release| release.log_format >= newest);
        // Each fixed skip is an entry, and only a cluster that had the newest format has needed so many.
        let is_far =
            reached.0.saturating_sub(state.position().index.0) > MAX_FIXED_SKIPS * Command::SKIPPED;
        if is_allowed || is_far { format.max(newest) } else { format }
    }

    /// Returns all batches that follow the history up to a state.
    pub(crate) fn batches(self, state: &State, founder: &Identity) -> Vec<Arc<Batch>> {
        let mut batches = vec![delete_erased(state)];
        if let Self::Replacement { reached, .. } = self {
            batches.extend(self.skips(state, reached).into_iter().map(|command| vec![command]));
        }
        batches.push(self.new_identity(state, founder));

        batches.retain(|commands| !commands.is_empty());
        let time = state.position().time;
        batches.into_iter().map(|commands| Arc::new(Batch::new(time, commands))).collect()
    }

    /// Returns the commands that skip the numbers of the lost cluster. Each needs a batch of its own.
    fn skips(self, state: &State, reached: Index) -> Vec<Command> {
        let format = self.format(state);
        let skip = Command::SkipBy(skip_after(state, reached, Clock::default().now()));
        if skip.format() <= format {
            return vec![skip];
        }

        // Format 10 has one length. The state may be from before earlier restores, or from within
        // one. Their numbers are skipped too. Revisions skip with each new identity.
        let sync = || Command::Sync { cluster: ClusterId::random(), format };
        let index = state.position().index;
        let mut commands = Vec::new();
        if Skipped::of(state.tree()).index == index {
            commands.push(sync());
        }
        for _ in 0..reached.0.saturating_sub(index.0) / Command::SKIPPED {
            commands.extend([Command::Skip {}, sync()]);
        }
        commands.push(Command::Skip {});
        commands
    }

    /// Returns the commands that give the cluster its identity, and remove all other members.
    fn new_identity(self, state: &State, founder: &Identity) -> Vec<Command> {
        let sync = Command::Sync { cluster: founder.cluster, format: self.format(state) };
        let machines = state.machines();
        let others = machines.iter().filter(|machine| machine.node != founder.node);
        let leaves = others.map(|machine| Command::Leave { name: Arc::clone(&machine.name) });
        let cancelled = machines.unstarted().map(|(node, _)| (node, MemberChange::Cancel));
        let lacks_vote = machines.role(founder.node) != MemberRole::Voter;
        let changes = cancelled.chain(lacks_vote.then_some((founder.node, MemberChange::Promote)));
        let changes = changes.map(|(node, change)| Command::Member { node, change });
        [sync].into_iter().chain(leaves).chain(changes).collect()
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
