//! The client's erasures, which only `root` may ask for.

use std::time::Duration;

use etcd_cluster::reads_and_writes::ReadError;
use etcd_log::{Command, Erase, Index, KeyPath, KeyRange};
use etcd_projections::{Permission, Refusal, Retention};

use super::client::Client;
use super::handle::Node;
use super::reads::Freshness;
use crate::past::{Erasable, PastError, PointInTime};

impl Client {
    /// Erases the values that the keys of a range had before a point in time, or before now. Returns the index
    /// of the command; `None` if an earlier erasure has covered all of that.
    ///
    /// # Errors
    ///
    /// If the client is not `root`, the point in time is not kept, or the command is not applied in time.
    pub async fn erase(
        &self,
        range: KeyRange,
        before: Option<PointInTime>,
        timeout: Duration,
    ) -> Result<Option<Index>, PastError> {
        let (_, now, left) = self
            .permit_at(Permission::Everything, &[before], Freshness::Linearizable, timeout)
            .await?;
        let upto = match before {
            Some(before) => Some(self.node.inner.past.erase_bound(before, now, left).await?),
            None => None,
        };
        let receipt = self.propose(Command::Erase(Box::new(Erase::new(range, upto))), left).await?;
        match &receipt.commit.result {
            Ok(_) => Ok(Some(receipt.commit.position.index)),
            Err(Refusal::NothingToDo) => Ok(None),
            Err(refusal) => Err(PastError::Refused(refusal.clone())),
        }
    }

    /// Returns what [`Self::erase`] would remove.
    ///
    /// # Errors
    ///
    /// As there.
    pub async fn dry_erase(
        &self,
        range: KeyRange,
        before: Option<PointInTime>,
        timeout: Duration,
    ) -> Result<Erasable, PastError> {
        let (_, now, left) = self
            .permit_at(Permission::Everything, &[before], Freshness::Linearizable, timeout)
            .await?;
        self.node.inner.past.erasable(range, before, now, left).await
    }

    /// Returns whether some keys below a key have a value, or may have an earlier one in the history that is kept.
    ///
    /// # Errors
    ///
    /// If the client is not `root`, or no leader confirms the read in time.
    pub async fn has_values_below(
        &self,
        key: &KeyPath,
        timeout: Duration,
    ) -> Result<bool, PastError> {
        let (_, _, left) =
            self.permit_at(Permission::Everything, &[], Freshness::Linearizable, timeout).await?;
        let range = KeyRange::below(key);
        if self.node.current().state.tree().count(&range) > 0 {
            return Ok(true);
        }
        match self.node.inner.past.has_replaced(range, left / 2).await {
            Ok(has_values) => Ok(has_values),
            // A history that cannot be searched must not prevent the erasure of what is clearly a key.
            Err(_) => Ok(self.node.current().state.tree().value(key).is_none()),
        }
    }

    /// Returns whether a retention setting of so many seconds would erase nothing, because nothing compacts.
    pub fn lacks_compaction(&self, seconds: u64) -> bool {
        self.node.lacks_compaction(seconds)
    }

    /// Returns the retention settings, each with the last command up to which it has erased.
    pub async fn retention(
        &self,
        timeout: Duration,
    ) -> Result<Vec<(Retention, Option<Index>)>, ReadError> {
        let now = self
            .read_permitted(|_| Permission::Everything, Freshness::Linearizable, timeout)
            .await?;
        let erasures = now.state.tree().erasures();
        let settings = now.state.tree().retention().into_iter().map(|setting| {
            let erased = setting.erased_upto(&erasures);
            (setting, erased)
        });
        Ok(settings.collect())
    }
}

impl Node {
    /// Returns the newest erasure whose values are in no file of this machine.
    pub fn erased(&self) -> Index {
        self.inner.upkeep.erased()
    }
}
