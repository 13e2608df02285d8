//! Founding: a new cluster refuses writes until enough machines have joined. See
//! `members::founding`.

use etcd_log::IoError;

use super::Node;
use crate::storage::founding_file::FoundingFile;

impl Node {
    /// Continues the creation of a cluster, if the file says that it is not complete. Call this
    /// before the machine serves others.
    pub(crate) fn continue_founding(&self, file: FoundingFile) -> Result<(), IoError> {
        if let Some(founding) = file.read(self.cluster())? {
            self.inner.members.begin_founding(founding, file);
        }
        Ok(())
    }

    /// Returns whether this machine has created a cluster that still lacks a majority of the listed
    /// machines. Until then, it refuses writes.
    pub fn is_founding(&self) -> bool {
        self.inner.members.is_founding()
    }

    /// Waits until the cluster has this majority.
    pub(crate) async fn until_bootstrapped(&self) {
        self.inner.members.until_bootstrapped().await;
    }
}
