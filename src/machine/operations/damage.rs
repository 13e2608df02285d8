//! Damaged history of this machine, which the owner of its directory may give up.

use etcd_cluster::authentication::Principal;
use etcd_log::Index;

use super::client::Client;
use crate::upkeep::{DamageError, DamagedHistory};

/// Why a request about damaged history fails.
#[derive(Debug, thiserror::Error)]
pub enum DropError {
    #[error("only the owner of the data directory may do this")]
    NotOwner,
    #[error(transparent)]
    Damage(#[from] DamageError),
}

impl Client {
    /// Returns the history that has to go with a damaged sealed file.
    pub fn damaged_history(&self) -> Result<DamagedHistory, DropError> {
        self.require_owner()?;
        Ok(self.node.inner.upkeep.damaged_history()?)
    }

    /// Deletes that history, if it ends with the command `last`.
    pub async fn drop_damaged_history(&self, last: Index) -> Result<(), DropError> {
        self.require_owner()?;
        Ok(self.node.inner.upkeep.drop_damaged_history(last).await?)
    }

    fn require_owner(&self) -> Result<(), DropError> {
        if self.principal == Principal::Owner { Ok(()) } else { Err(DropError::NotOwner) }
    }
}
