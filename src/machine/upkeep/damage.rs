//! Giving up history that is damaged, at an operator's request.
//!
//! An erasure cannot get past a damaged sealed file. If no machine and no copy has it, only this lets it continue.

use std::time::Duration;

use etcd_base::retention_types::Point;
use etcd_log::{Index, LogTime};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::handle::Upkeep;

/// The interval at which a request looks whether the files are gone.
const INTERVAL: Duration = Duration::from_millis(100);

/// The history that has to go with a damaged file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DamagedHistory {
    /// The name of the newest damaged file.
    pub file: String,
    /// The last command that goes: that of the next checkpoint.
    pub last_index: Index,
    /// Its logged time.
    pub last_time: LogTime,
}

/// Why history cannot be given up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DamageError {
    #[error("no sealed file is known to be damaged")]
    NoDamage,
    #[error("no checkpoint and no sealed file follow the damage yet; try again after more writes")]
    TooNew,
    #[error("the machine is fetching history; try again later")]
    Fetching,
    #[error("the history up to command {0} would have to go; ask again what goes")]
    OtherEnd(Index),
}

impl Upkeep {
    /// Returns what has to go so that no damaged file is left.
    pub(crate) fn damaged_history(&self) -> Result<DamagedHistory, DamageError> {
        let (file, base) = self.first_point_after_damage()?;
        Ok(DamagedHistory { file, last_index: base.index, last_time: base.time })
    }

    /// Has that deleted if it ends with the command `last`, and waits until it is gone. The deletion outlasts the wait.
    pub(crate) async fn drop_damaged_history(&self, last: Index) -> Result<(), DamageError> {
        let (intact, _) = self.log.intact_since();
        let (_, base) = self.first_point_after_damage()?;
        if base.index != last {
            return Err(DamageError::OtherEnd(base.index));
        }

        self.abandoned_before.send_replace(Some(base.entry));
        while self.abandoned_before.borrow().is_some() {
            sleep(INTERVAL).await;
        }
        // A repair may have been faster.
        if self.log.first() < intact { Err(DamageError::NoDamage) } else { Ok(()) }
    }

    /// Ends a request once its damage is gone, so that it does not apply to any later damage.
    pub(super) fn forget_finished_drop(&self) {
        if self.log.damaged_file().is_none() || self.log.missing().is_some() {
            self.abandoned_before.send_replace(None);
        }
    }

    fn first_point_after_damage(&self) -> Result<(String, Point), DamageError> {
        let file = self.log.damaged_file().ok_or(DamageError::NoDamage)?;
        if self.log.missing().is_some() {
            return Err(DamageError::Fetching);
        }

        let (intact, _) = self.log.intact_since();
        let point = self.status.borrow().points.iter().find(|it| it.entry >= intact).copied();
        // The newest sealed file is never deleted.
        let files = self.log.files();
        let has_successor =
            files.iter().any(|it| it.sealed.is_some() && it.entries.start >= intact);
        match point {
            Some(point) if has_successor => Ok((file, point)),
            Some(_) | None => Err(DamageError::TooNew),
        }
    }
}
