//! What the status of a machine says of its backup.

use etcd_log::Index;

use super::{Current, Upkeep};
use crate::backup::BackupError;
use crate::backup::shared::Checked;

impl Upkeep {
    /// Publishes what is known of the series.
    pub(super) fn report(&mut self, current: &Current) -> Result<(), BackupError> {
        let mut checked = Checked::default();
        let mut newest_base = Index(0);
        if let Some(run) = self.checker.restorable(&current.listing) {
            let reach = run.reach().unwrap_or_default();
            checked.oldest = Some(reach.max(Index(1)));
            checked.oldest_time = self.checker.oldest_time(&current.series, &run)?;
            checked.verified = self.checker.verified(&run).or(self.task.checked().verified);
            if reach > current.expected_reach {
                let cause = self.cause_of_loss(current);
                checked.damage = Some(format!("lacks history before {reach}: {cause}"));
            }
            newest_base = run.bases.last().map_or(Index(0), |base| base.index);
        } else {
            checked.unusable = Some(self.cause_of_loss(current));
        }

        let mut facts = self.task.shared.facts();
        // The writer may have turned to another series meanwhile.
        if facts.ownership == self.ownership {
            checked.loss = facts.checked.loss.take();
            checked.failure = facts.checked.failure.take();
            facts.checked = checked;
            facts.newest_base = newest_base;
        }
        Ok(())
    }

    fn cause_of_loss(&self, Current { series, listing, .. }: &Current) -> String {
        match listing.files().filter(|file| self.checker.is_unusable(file)).last() {
            Some(file) if self.checker.is_unreadable(file) => {
                format!("{} cannot be read", series.location_of(&file.name))
            }
            Some(file) => format!("{} is damaged", series.location_of(&file.name)),
            None => format!("files are missing in {}", series.location),
        }
    }
}
