//! Whether the cluster was created with metrics that need no user: the key `/_etcd/metrics`.

use etcd_log::KeyPath;

use crate::keys::tree::KeyTree;
use crate::model::event::TreeChange;
use crate::model::system_keys::metrics_key;

impl KeyTree {
    /// Returns whether the cluster was created with metrics that need no user.
    pub fn has_open_metrics(&self) -> bool {
        self.value(&metrics_key()).is_some()
    }
}

/// Decides to record that.
pub(crate) fn open_metrics(tree: &KeyTree) -> (KeyPath, TreeChange) {
    tree.overwriting(metrics_key(), "open".to_owned())
}
