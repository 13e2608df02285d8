//! Whether anything compacts. Retention by prefix erases only what is compacted, and never compacts by itself.

use std::time::Duration;

use etcd_log::Revision;
use tokio::time::Instant;

/// The shortest time without a compaction that counts as their end. Kubernetes compacts every five minutes.
const MIN_PATIENCE: Duration = Duration::from_hours(1);

/// What a machine knows of the compactions of its cluster.
#[derive(Debug, Default)]
pub(super) struct Compactions {
    /// Whether this machine compacts while it leads.
    pub(super) are_automatic: bool,
    /// The compacted revision, and since when it has stayed behind the current one.
    behind: Option<(Revision, Instant)>,
}

impl Compactions {
    /// Notes the compacted and the current revision.
    pub(super) fn note(&mut self, compacted: Option<Revision>, current: Revision, now: Instant) {
        match compacted {
            Some(compacted) if compacted < current => {
                if self.behind.is_none_or(|(known, _)| known != compacted) {
                    self.behind = Some((compacted, now));
                }
            }
            _ => self.forget(),
        }
    }

    /// Forgets what was noted, since nothing will be for a while.
    pub(super) fn forget(&mut self) {
        self.behind = None;
    }

    /// Returns whether nothing has ever compacted, or nothing has for longer than values of this `age` are kept.
    pub(super) fn are_missing(
        &self,
        compacted: Option<Revision>,
        age: Duration,
        now: Instant,
    ) -> bool {
        if self.are_automatic {
            return false;
        }
        match (compacted, self.behind) {
            (None, _) => true,
            (Some(compacted), Some((known, since))) => {
                compacted == known && now - since >= age.max(MIN_PATIENCE)
            }
            (Some(_), None) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compactions_are_missing_once_they_have_ended_while_keys_change() {
        let start = Instant::now();
        let after = |hours| start + Duration::from_hours(hours);
        let mut compactions = Compactions::default();
        assert!(compactions.are_missing(None, Duration::ZERO, start));

        let compacted = Some(Revision(5));
        compactions.note(compacted, Revision(5), start);
        assert!(!compactions.are_missing(compacted, Duration::ZERO, after(9)));

        compactions.note(compacted, Revision(6), after(9));
        assert!(!compactions.are_missing(compacted, Duration::ZERO, after(9)));
        compactions.note(compacted, Revision(7), after(10));
        assert!(compactions.are_missing(compacted, Duration::ZERO, after(10)));
        assert!(!compactions.are_missing(compacted, Duration::from_hours(24), after(10)));
        assert!(!compactions.are_missing(Some(Revision(6)), Duration::ZERO, after(10)));

        compactions.are_automatic = true;
        assert!(!compactions.are_missing(None, Duration::ZERO, after(10)));
    }
}
