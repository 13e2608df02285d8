//! The task that changes the old files of a continuous backup: erasures and retention, one at a time. It runs
//! beside the one that copies, so new commands are backed up however long it takes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_log::{LogTime, NodeId};

use super::BackupError;
use super::retain::before;
use super::store::BackupUrl;
use super::task::{BackupTask, WARNING_INTERVAL};
use crate::redaction::{EraseError, Pace, Progress};
use crate::retention::AgeClock;
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;
use crate::util::lock::lock;
use crate::util::rate_limit::RateLimit;

/// The longest interval at which the task looks for work.
const INTERVAL: Duration = Duration::from_secs(10);

/// How many times as long as a failed attempt the pause after it is.
const PAUSE_FACTOR: u32 = 10;

/// How often retention is applied within its age. Each time lists all files of the backup.
const RETENTION_ROUNDS: u32 = 200;

/// What the task remembers between its rounds.
struct Upkeep {
    task: BackupTask,
    url: BackupUrl,
    /// The members when the backup was last found clean. Nothing cleans the series of one that is removed.
    members: BTreeSet<NodeId>,
    /// The end of the backup when retention was last applied.
    retained: LogTime,
    ages: AgeClock,
    started: Instant,
    warning_limit: RateLimit,
}

impl BackupTask {
    /// Removes erased values and old history from the continuous backup, until `must_stop` holds. Ages count on
    /// from a time that is `reached`.
    pub async fn maintain(
        self,
        reached: LogTime,
        members: impl Fn() -> BTreeSet<NodeId>,
        must_stop: impl Fn() -> bool + Clone + Send + 'static,
    ) {
        let Some((url, interval)) = self.always.clone() else { return };
        let mut upkeep = Upkeep {
            ages: AgeClock::new(self.retain.unwrap_or_default(), reached),
            task: self,
            url,
            members: BTreeSet::new(),
            retained: LogTime(0),
            started: Instant::now(),
            warning_limit: RateLimit::every(WARNING_INTERVAL),
        };
        while !must_stop() {
            let log = upkeep.task.log.clone();
            let mut pace = Pace::new(move || log.state().last, must_stop.clone());
            let members = members();
            let pause;
            (pause, upkeep) = blocking(move || (upkeep.round(members, &mut pace), upkeep)).await;
            if !must_stop() {
                tokio::time::sleep(interval.min(INTERVAL) + pause).await;
            }
        }
    }
}

impl Upkeep {
    /// Returns how much longer than usual the pause before the next round is.
    fn round(&mut self, members: BTreeSet<NodeId>, pace: &mut Pace) -> Duration {
        // Retention comes first, since an erasure may have to read all that it leaves. It needs the first copy.
        let is_starting = lock(&self.task.copied).0 == 0 && self.started.elapsed() < INTERVAL;
        if is_starting && self.task.retain.is_some() {
            return Duration::ZERO;
        }
        if let Err(error) = self.retain()
            && self.warning_limit.is_due()
        {
            tracing::warn!("cannot apply --backup-retain to {}: {}", self.url, ErrorChain(&error));
        }
        let begun = Instant::now();
        let obstacle = match self.clean(members, pace) {
            Err(BackupError::Erase(EraseError::Stopped)) => return Duration::ZERO,
            Ok(()) | Err(BackupError::Erase(EraseError::Waiting(_))) => None,
            Err(error) => Some(ErrorChain(&error).to_string()),
        };
        let previous =
            std::mem::replace(&mut lock(&self.task.cleanliness).obstacle, obstacle.clone());
        if let (Some(why), None) = (&obstacle, previous) {
            tracing::warn!("the backup still has erased values: {why}");
        }
        obstacle.map_or(Duration::ZERO, |_| begun.elapsed() * PAUSE_FACTOR)
    }

    fn clean(&mut self, members: BTreeSet<NodeId>, pace: &mut Pace) -> Result<(), BackupError> {
        let progress = Progress::read(&self.task.checkpoints);
        let is_behind = progress.done > lock(&self.task.cleanliness).done;
        if is_behind || (progress.done.0 > 0 && !self.members.is_subset(&members)) {
            self.task.clean(&self.url, &progress, &members, pace)?;
        }
        self.members = members;
        Ok(())
    }

    fn retain(&mut self) -> Result<(), BackupError> {
        let Some(age) = self.task.retain else { return Ok(()) };
        // Only what this process has copied or compared counts: the files may be those of another one.
        let last = *lock(&self.task.copied);
        let is_due = |end: &LogTime| before(*end, age / RETENTION_ROUNDS) > self.retained;
        let Some(end) = self.task.time_of(last)?.map(|end| self.ages.trusted(end)).filter(is_due)
        else {
            return Ok(());
        };
        self.retained = end;
        self.task.apply_retention(last, end)
    }
}
