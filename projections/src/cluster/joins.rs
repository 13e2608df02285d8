//! Whether a machine must be added before it joins: the key `/_etcd/joins`.
//!
//! Not here: refusing a machine. The leader does that before it proposes a `join`.

use etcd_log::KeyPath;

use crate::keys::tree::KeyTree;
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::system_keys::{joins_key, member_directories};

impl KeyTree {
    /// Returns whether a machine must be added before it joins, while authentication is enabled.
    pub fn restricts_joins(&self) -> bool {
        self.value(&joins_key()).is_some()
    }

    /// Returns whether a machine has ever joined, also one of a cluster from which this one is restored.
    pub fn has_had_machines(&self) -> bool {
        // The directory stays when its last machine leaves.
        let [machines, _] = member_directories();
        self.entry(&machines).is_some()
    }
}

/// Decides to restrict joins, or to lift that.
pub(crate) fn restrict_joins(
    tree: &KeyTree,
    enabled: bool,
) -> Result<(KeyPath, TreeChange), Refusal> {
    if enabled {
        Ok(tree.overwriting(joins_key(), "restricted".to_owned()))
    } else {
        tree.deleting(joins_key()).ok_or(Refusal::NothingToDo)
    }
}
