//! Founding: a new cluster refuses writes until enough machines have joined. See
//! `members::founding`.

use etcd_cluster::members::JoinPolicy;
use etcd_log::IoError;
use etcd_storage::directory::founding_file::FoundingFile;

use super::Node;

impl Node {
    /// Sets which machines may join, and continues the creation of a cluster if the file says that it
    /// is not complete. Call this before the machine serves others.
    pub fn prepare_joins(&self, mut policy: JoinPolicy, file: FoundingFile) -> Result<(), IoError> {
        let members = &self.inner.members;
        let founding = file.read(self.cluster())?;
        // The first address is that of this machine.
        let others = founding.as_ref().and_then(|it| it.list.get(1..)).unwrap_or_default();
        policy.set_founders(others, &members.identity.machine.peer_url);
        members.set_join_policy(policy);
        if let Some(founding) = founding {
            members.begin_founding(founding, file);
        }
        Ok(())
    }

    /// Returns whether this machine has created a cluster that still lacks a majority of the listed
    /// machines. Until then, it refuses writes.
    pub fn is_founding(&self) -> bool {
        self.inner.members.is_founding()
    }

    /// Waits until the cluster has this majority.
    pub async fn until_bootstrapped(&self) {
        self.inner.members.until_bootstrapped().await;
    }
}
