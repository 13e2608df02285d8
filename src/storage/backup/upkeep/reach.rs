//! Whether the backup still has the history that its settings would keep.
//!
//! A series records its own reach, which shows the loss of single files. But that record goes with an emptied
//! destination, and moves when a full one is shortened. So the data directory has the reach of all series together,
//! and only the retention moves that. A loss therefore ends once the retention would have deleted that history too.
//!
//! *Limits*: a gap between two series is no loss. If the retention has run without this record, as under an earlier
//! release, a loss is reported until it next finds the backup as old or as large as its setting.

use etcd_log::Index;

use super::{Current, Upkeep};
use crate::backup::BackupError;
use crate::backup::task::Place;

impl Upkeep {
    /// Compares the reach of the machine's series with the recorded one, and publishes a loss.
    pub(super) fn check_reach(
        &mut self,
        place: &Place,
        current: &Current,
    ) -> Result<(), BackupError> {
        let file = place.reach_file();
        let mut reach = current.expected_reach;
        // An earlier series does not make up for what the current one has given up.
        let is_shortened = current.listing.start > Index(0);
        if !is_shortened && file.reach().is_none_or(|recorded| recorded < reach) {
            for (_, listing) in self.earlier_series(place)? {
                reach = reach.min(listing.reach().unwrap_or(reach));
            }
        }

        let recorded = file.reach().unwrap_or(reach);
        let cause = if self.has_given_up_history {
            "its destination is too small; enlarge that, or lower --backup-retain"
        } else {
            "its destination was full, or files were deleted"
        };
        let loss = (reach > recorded)
            .then(|| format!("{}: {cause}", lacking_text(reach, current.expected_reach)));
        self.has_given_up_history &= loss.is_some();
        self.task.shared.facts().checked.loss = loss;
        Ok(file.update(recorded, place.mount.as_ref())?)
    }
}

/// Says what all series together lack. It also names the reach of the current one, which the status shows.
fn lacking_text(of_all: Index, of_current: Index) -> String {
    if of_all < of_current {
        format!("lacks history before {of_current} (an earlier series begins at {of_all})")
    } else {
        format!("lacks history before {of_all}")
    }
}

/// Records that the settings no longer keep the history before a command. It has to precede the deletion, which
/// would count as a loss after a crash.
pub(super) fn release_history(place: &Place, before: Index) -> Result<(), BackupError> {
    let file = place.reach_file();
    let reach = before.max(file.reach().unwrap_or_default());
    Ok(file.update(reach, place.mount.as_ref())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_names_the_reach_that_the_status_shows() {
        assert_eq!(lacking_text(Index(194), Index(194)), "lacks history before #194");
        assert_eq!(
            lacking_text(Index(130), Index(194)),
            "lacks history before #194 (an earlier series begins at #130)"
        );
    }
}
