//! The erasures after a restored point that its series has yet to get, as an encrypted one may for long.
//!
//! The new machine will not know them. So what was fetched is cleaned, like a series that has ended there.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::point_in_time::{Fixed, PointInTime};
use etcd_log::{Index, KeyPath, Value};
use etcd_projections::{Erasures, Redaction, State};
use etcd_storage::backup::{BackupUrl, Cleaning, Relation, StoredSeries};
use etcd_storage::checkpoint::Checkpoint;
use etcd_storage::erasure_pass::Pace;

use super::choice::Earlier;
use crate::backup::{Found, IntactPart, Replay, is_damage};
use crate::log::ToolError;

pub(super) struct LaterErasures<'e> {
    erasures: Erasures,
    /// The series that is intact furthest, and has them.
    longest: &'e Found,
}

impl<'e> LaterErasures<'e> {
    /// Returns those after the command `last` that a series lacks, if there are any.
    pub(super) fn of(
        found: &Found,
        earlier: &'e Earlier,
        last: Index,
    ) -> Result<Option<Self>, ToolError> {
        let erasures = earlier.erasures.after(last.max(found.series.erased()?));
        Ok((!erasures.is_empty()).then_some(Self { erasures, longest: &earlier.longest }))
    }

    /// Cleans the sealed files and checkpoints in a directory, which end with the command `last`.
    pub(super) fn clean(&self, dir: &Path, last: Index) -> Result<(), ToolError> {
        let url = BackupUrl::Folder(dir.to_owned());
        let latest = &self.longest.series;
        let spared = self.spared_values(last)?;
        let mut cleaning = Cleaning {
            series: &StoredSeries::open(url.open()?, &url, ".".to_owned(), &latest.drafts)?,
            relation: Relation::Ended,
            erasures: &self.erasures,
            latest,
            current_value: &|key| spared.get(key).cloned(),
            others: &[],
            pace: &mut Pace::new(|| None, || false),
        };
        Ok(cleaning.run()?)
    }

    /// Cleans a state without history.
    pub(super) fn clean_state(&self, mut then: Checkpoint) -> Result<Checkpoint, ToolError> {
        let is_concerned = |item| Redaction::concerns_item(&self.erasures, &item);
        if !then.state.checkpoint_items().any(is_concerned) {
            return Ok(then);
        }
        let last = then.state.position().index;
        let spared = self.spared_values(last)?;
        let mut replaced = BTreeSet::new();
        for erasure in self.erasures.iter().filter(|erasure| erasure.upto.index >= last) {
            for entry in then.state.tree().keys_in(&erasure.range) {
                if spared.get(entry.key) != Some(entry.value) {
                    replaced.insert(entry.key.clone());
                }
            }
        }

        let redaction = Redaction::new(self.erasures.clone(), Index(0)).with_replaced(replaced);
        then.state = redaction.state(&then.state)?;
        Ok(then)
    }

    /// Returns the values that the erasures have left: those that the keys had at their bounds, from `last` on.
    fn spared_values(&self, last: Index) -> Result<BTreeMap<KeyPath, Value>, ToolError> {
        let bounds: BTreeSet<_> = self.erasures.iter().map(|it| it.upto.index).collect();
        let mut spared = BTreeMap::new();
        for bound in bounds.range(last..) {
            let state = self.state_at(*bound)?;
            for erasure in self.erasures.iter().filter(|it| it.upto.index == *bound) {
                spared.retain(|key, _| !erasure.range.holds(key));
                let keys = state.tree().keys_in(&erasure.range);
                spared.extend(keys.map(|it| (it.key.clone(), it.value.clone())));
            }
        }
        Ok(spared)
    }

    /// Returns the state after a command. If that is damaged, a later one spares less.
    fn state_at(&self, index: Index) -> Result<State, ToolError> {
        let asked = PointInTime::Index(index);
        match Replay::to_point(self.longest, asked, Fixed::Index(index), index) {
            Ok(replay) => Ok(replay.walk.into_state()),
            Err(error) if is_damage(&error) || matches!(error, ToolError::NoLongerKept { .. }) => {
                tracing::warn!(
                    "erasing values that were replaced after command {index} too: {}",
                    ErrorChain(&error)
                );
                Ok(IntactPart::of(self.longest)?.state)
            }
            Err(error) => Err(error),
        }
    }
}
