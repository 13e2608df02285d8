//! Retention by prefix: the leader erases the values that are older than a setting, and compacted.
//!
//! Each erasure costs a small store a pass over its files (`upkeep::erase`). So they are rare, and there is none
//! while nothing has been replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_cluster::authentication::Principal;
use etcd_log::{Command, Erase, EraseBound, KeyRange, RaftIndex, Revision};
use etcd_projections::{KeyTree, Position, Retention, compacted, compacted_by_command};
use etcd_storage::backup::BackupTask;
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::erasure_pass::{RetentionNote, RetentionNotes};
use tokio::time::{Instant, sleep};

use super::handle::Node;
use crate::past::PastError;

/// The interval at which the settings are looked at, while there are any.
const INTERVAL: Duration = Duration::from_secs(1);

/// The bounds of the pause after an erasure, which is a quarter of the setting.
const PAUSE: (Duration, Duration) = (Duration::from_mins(1), Duration::from_hours(24));

/// How long work that an erasure would disturb may delay it.
const MAX_DELAY: Duration = Duration::from_hours(1);

/// The timeout of a search, and of an erasure.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How far a setting is enforced.
#[derive(Default)]
struct Enforced {
    upto: Position,
    erased_at: Option<Instant>,
}

impl Enforced {
    /// Lets a pause that has just begun start again. It is for the time after the pass, in which other machines
    /// fetch history and clean their backups.
    fn delay_pause(&mut self) {
        if let Some(begun) = self.erased_at.as_mut().filter(|it| it.elapsed() < INTERVAL * 10) {
            *begun = Instant::now();
        }
    }
}

impl Node {
    /// Enforces the settings whenever this machine leads, until it shuts down.
    pub(super) async fn enforce_retention(self, checkpoints: CheckpointStore) {
        let mut shutdown = self.shutdown();
        tokio::select! {
            // Timers must not be polled while the runtime shuts down.
            biased;
            () = shutdown.begun() => {}
            () = self.enforce_all(&checkpoints) => {}
        }
    }

    async fn enforce_all(&self, checkpoints: &CheckpointStore) {
        let mut notes = RetentionNotes::read(checkpoints);
        let mut enforced = BTreeMap::<KeyRange, Enforced>::new();
        let mut changes = self.inner.published.system_changes();
        let (mut applied, mut undisturbed_at) = (RaftIndex(0), Instant::now());
        loop {
            let settings = self.current().state.tree().retention();
            enforced.retain(|range, _| settings.iter().any(|setting| setting.range == *range));
            self.note_compactions();
            let renewed = self.renew_notes(&notes, &settings, &enforced);
            if renewed != notes {
                notes = renewed;
                store(notes.clone(), checkpoints.clone()).await;
            }

            if settings.is_empty() {
                lock(&self.inner.compactions).forget();
                let Ok(()) = changes.changed().await else { return };
            } else if self.inner.consensus.leads() {
                let is_erasing = self.inner.upkeep.is_erasing();
                let must_wait = self.would_disturb(applied) && undisturbed_at.elapsed() < MAX_DELAY;
                undisturbed_at = if must_wait { undisturbed_at } else { Instant::now() };
                for setting in settings {
                    let enforced = enforced.entry(setting.range.clone()).or_default();
                    let note = notes.0[&setting.range.to_string()];
                    if is_erasing {
                        enforced.delay_pause();
                    } else if !must_wait
                        && let Err(error) = self.enforce(setting, note, enforced).await
                    {
                        tracing::debug!("cannot enforce a retention setting yet: {error}");
                    }
                }
            }
            applied = self.current().applied.unwrap_or_default().index;
            sleep(INTERVAL).await;
        }
    }

    /// Returns a note for each setting: the current position, unless it has yet to reach the one that is noted.
    fn renew_notes(
        &self,
        notes: &RetentionNotes,
        settings: &[Retention],
        enforced: &BTreeMap<KeyRange, Enforced>,
    ) -> RetentionNotes {
        let now = self.current();
        let tree = now.state.tree();
        let current = RetentionNote { position: now.state.position(), revision: tree.revision() };
        let erasures = tree.erasures();

        let mut renewed = RetentionNotes::default();
        for setting in settings {
            let searched = enforced.get(&setting.range).map_or_default(|it| it.upto);
            let erased = setting.erased_upto(&erasures).unwrap_or_default();
            let is_ahead =
                |note: &&RetentionNote| note.position > searched && note.position.index > erased;
            let range = setting.range.to_string();
            let note = *notes.0.get(&range).filter(is_ahead).unwrap_or(&current);
            renewed.0.insert(range, note);
        }
        renewed
    }

    /// Returns whether an erasure would make other work start again: the cleaning of the backup,
    /// or the catching up of a follower that lacks an entry.
    fn would_disturb(&self, entry: RaftIndex) -> bool {
        let inner = &self.inner;
        let backup = inner.backup_task.as_ref().and_then(BackupTask::cleanliness);
        backup.is_some_and(|backup| backup.is_rewriting)
            || inner.consensus.has_follower_before(entry)
    }

    async fn enforce(
        &self,
        setting: Retention,
        note: RetentionNote,
        enforced: &mut Enforced,
    ) -> Result<(), PastError> {
        let pause = Duration::from_secs(setting.seconds / 4).clamp(PAUSE.0, PAUSE.1);
        if enforced.erased_at.is_some_and(|last| last.elapsed() < pause) {
            return Ok(());
        }
        let now = self.time(&self.current());
        let outlived =
            self.inner.past.outlived(setting.clone(), enforced.upto, note, now, TIMEOUT).await?;
        let is_current = self.current().state.tree().retention().contains(&setting);
        let Some((upto, has_values)) = outlived.filter(|_| is_current) else { return Ok(()) };
        if has_values {
            let bound = EraseBound { index: upto.index, event: upto.event };
            let erase = Erase { retention: true, ..Erase::new(setting.range, Some(bound)) };
            self.client(Principal::Owner).propose(Command::Erase(Box::new(erase)), TIMEOUT).await?;
            enforced.erased_at = Some(Instant::now());
        }
        enforced.upto = enforced.upto.max(upto);
        Ok(())
    }

    fn note_compactions(&self) {
        let now = self.current();
        let tree = now.state.tree();
        lock(&self.inner.compactions).note(compacted(tree), tree.revision(), Instant::now());
    }

    /// Returns whether a new setting of so many seconds could not be enforced, because nothing compacts.
    pub(super) fn lacks_compaction(&self, seconds: u64) -> bool {
        self.are_compactions_missing(compacted_by_command, seconds)
    }

    /// Returns whether this machine leads, and has a setting that it cannot enforce.
    pub(super) fn is_retention_stalled(&self) -> bool {
        let settings = self.current().state.tree().retention();
        let Some(shortest) = settings.iter().map(|it| it.seconds).min() else { return false };
        // A restore counts as a compaction here, so that clients have time for their first one.
        self.inner.consensus.leads() && self.are_compactions_missing(compacted, shortest)
    }

    fn are_compactions_missing(
        &self,
        last_compaction: fn(&KeyTree) -> Option<Revision>,
        seconds: u64,
    ) -> bool {
        let now = self.current();
        let tree = now.state.tree();
        let age = Duration::from_secs(seconds);
        // A mirror waits for no compaction.
        tree.mirror().is_none()
            && lock(&self.inner.compactions).are_missing(last_compaction(tree), age, Instant::now())
    }
}

/// Writes the notes. If that fails, they hold until this process ends.
async fn store(notes: RetentionNotes, checkpoints: CheckpointStore) {
    if let Err(error) = blocking(move || notes.write(&checkpoints)).await {
        tracing::warn!("a restart may delay erasures by retention: {}", ErrorChain(&error));
    }
}
