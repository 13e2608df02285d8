//! What `--mirror` adds to a start: it refuses other data, and makes a new cluster a mirror.

use std::path::PathBuf;

use super::error::ServeError;
use crate::mirror::MirrorOptions;
use crate::node::Node;
use crate::storage::data_dir::{DataDir, Identity};

/// The start of a machine with `--mirror`.
pub(super) struct MirrorStart {
    dir: PathBuf,
    /// Whether the directory had an identity.
    is_known: bool,
    /// Whether the machine has created its cluster.
    is_founder: bool,
}

impl MirrorStart {
    /// Starts the recorder of a machine that has `--mirror`. It waits until the cluster is a mirror.
    pub(super) fn of(
        node: &Node,
        options: Option<MirrorOptions>,
        dir: &DataDir,
        (identity, is_known): (&Identity, bool),
    ) -> Option<Self> {
        node.start_recorder(options?);
        Some(Self { dir: dir.path().to_owned(), is_known, is_founder: !identity.joined })
    }

    /// Refuses a directory with other data, before the machine writes any command. Returns the start if it has to
    /// make the cluster a mirror. A machine that has just joined another cluster stays: that may need its vote.
    pub(super) async fn check(self, node: &Node) -> Result<Option<Self>, ServeError> {
        if self.is_known && !node.can_mirror().await {
            return Err(ServeError::NoMirror(self.dir));
        }
        let is_mirror = node.current().state.tree().mirror().is_some();
        Ok((self.is_founder && !is_mirror).then_some(self))
    }

    /// Makes the cluster a mirror. No client may write before that.
    pub(super) async fn found(self, node: &Node) -> Result<(), ServeError> {
        if node.become_mirror().await { Ok(()) } else { Err(ServeError::NoMirror(self.dir)) }
    }
}
