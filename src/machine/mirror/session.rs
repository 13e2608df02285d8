//! One connection to the source: how the recording continues, and what watches over it.

use std::convert::Infallible;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::pauses::running_timeout;
use etcd_cluster::reads_and_writes::WriteError;
use etcd_log::{GapCause, MirrorSource, MirrorStep, Revision};
use etcd_projections::{KeyTree, Mirror};
use tokio::time::sleep;

use super::halt::{Halt, Unsupported};
use super::lateness::current_by_log;
use super::lifetimes::Unasked;
use super::progress::elapsed;
use super::source::{Member, in_time};
use super::{PROPOSAL_TIMEOUT, Recorder};
use crate::etcd_client::{Watch, WatchItem};

/// The interval at which the source is asked for its revision.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a watch may be silent although the source has later revisions.
const SILENCE: Duration = Duration::from_secs(10);

/// How often the log notes that the mirror is current, if no change shows that.
const NOTE_INTERVAL: Duration = Duration::from_mins(1);

/// A connection to a member of the source.
pub(super) struct Session<'r> {
    pub(super) recorder: &'r Recorder,
    pub(super) member: Member,
    /// The revision of the last event that the watch has delivered.
    received: AtomicU64,
    pub(super) unasked: Mutex<Unasked>,
}

impl Recorder {
    /// Records until that fails. `last` is what has required a gap before.
    pub(super) async fn run_session(&self, last: Option<&Halt>) -> Halt {
        let Err(halt) = self.try_session(last).await;
        halt
    }

    async fn try_session(&self, last: Option<&Halt>) -> Result<Infallible, Halt> {
        lock(&self.0.tracker).has_listed = false;
        self.barrier.confirm(PROPOSAL_TIMEOUT).await?;
        let logged = current_by_log(&self.published.now().state);
        lock(&self.0.tracker).was_current(logged);
        if self.disk.is_low() {
            return Err(WriteError::DiskFull.into());
        }
        // Also before the connection, so that a mirror which has got credentials is closed at once.
        self.update_source(self.source_step(None)).await?;
        let member = self.connect().await?;
        self.update_source(self.source_step(Some(member.cluster))).await?;
        lock(&self.0.tracker).connected(&member.endpoint.url);
        let unasked = Mutex::new(self.read(Unasked::of));
        let session = Session { recorder: self, member, received: AtomicU64::new(0), unasked };
        let revision = session.poll().await?;
        let gap = session.cause_of_gap(last, revision).await?;
        let start = if gap.is_some() { revision } else { self.read(KeyTree::revision) };
        session.received.store(start.0, Ordering::Relaxed);
        let record = async {
            match gap {
                Some(cause) => session.follow(session.list(cause, start).await?, None).await,
                None => session.follow(session.watch(start).await?, Some(start)).await,
            }
        };
        tokio::select! {
            // After a pause of this process, the backlog is known before the watch is read.
            biased;
            halted = session.keep_polling() => halted,
            halted = session.ask_for_lifetimes() => halted,
            halted = Box::pin(record) => halted,
        }
    }

    async fn update_source(&self, source: MirrorSource) -> Result<(), Halt> {
        let is_known = |known: &Mirror| {
            known.source.urls == source.urls
                && known.source.cluster >= source.cluster
                && known.source.is_protected >= source.is_protected
        };
        if self.read(|tree| tree.mirror().is_some_and(is_known)) {
            return Ok(());
        }
        self.propose(MirrorStep::Source(source)).await
    }
}

impl Session<'_> {
    /// Returns why the keys have to be listed, if they have to. The source has this revision.
    async fn cause_of_gap(
        &self,
        last: Option<&Halt>,
        source: Revision,
    ) -> Result<Option<GapCause>, Halt> {
        let required = match last {
            Some(Halt::Unsupported(key)) if self.still_has(key).await? => {
                return Err(key.clone().into());
            }
            Some(Halt::Unsupported(_)) => Some(GapCause::Unsupported),
            Some(Halt::Gap(cause)) => Some(*cause),
            _ => None,
        };
        let max_backlog = self.recorder.options.max_backlog;
        Ok(self.recorder.read(|tree| {
            let incomplete = tree.mirror().filter(|mirror| !mirror.is_complete());
            let unfinished =
                incomplete.map(|it| it.open_gap().map_or(GapCause::First, |gap| gap.cause));
            let is_far = source.0.saturating_sub(tree.revision().0) > max_backlog;
            unfinished.or(required).or(is_far.then_some(GapCause::Backlog))
        }))
    }

    async fn still_has(&self, unsupported: &Unsupported) -> Result<bool, Halt> {
        let modified = in_time(self.member.endpoint.modified(&unsupported.key)).await?;
        Ok(modified.is_some_and(|found| unsupported.modified.is_none_or(|it| it == found)))
    }

    /// Asks for the revision of the source. It must not be below one that the source has had.
    async fn poll(&self) -> Result<Revision, Halt> {
        let (known, asked_at) = (self.recorder.read(KeyTree::revision), self.recorder.now());
        let revision = self.member.revision().await?;
        if revision < known {
            return Err(Halt::Diverged(format!(
                "etcd is at {revision}, but has been at {}",
                known.0
            )));
        }
        lock(&self.recorder.0.tracker).polled(revision, asked_at);
        Ok(revision)
    }

    /// Ends a watch that falls far behind, and notes in the log when the mirror is current.
    async fn keep_polling(&self) -> Result<Infallible, Halt> {
        let recorder = self.recorder;
        let (mut noted, mut before) = (recorder.current_at(), recorder.reached());
        loop {
            sleep(POLL_INTERVAL).await;
            let backlog =
                self.poll().await?.0.saturating_sub(self.received.load(Ordering::Relaxed));
            if backlog > recorder.options.max_backlog {
                return Err(Halt::Gap(GapCause::Backlog));
            }
            let (Some(revision), true) = (recorder.reached(), recorder.keeps_up()) else {
                continue;
            };
            self.note_success();
            let at = recorder.current_at();
            if let Some(late) = recorder.read(|tree| tree.mirror()?.open_gap().copied()) {
                recorder.offer(MirrorStep::CloseGap { id: late.id, revision }).await?;
            } else if before.replace(revision) == Some(revision) {
                if elapsed(noted, at) < NOTE_INTERVAL {
                    continue;
                }
                recorder.offer(MirrorStep::Current(at)).await?;
            }
            noted = at;
        }
    }

    /// Notes that the recording works.
    pub(super) fn note_success(&self) {
        if lock(&self.recorder.0.tracker).works() {
            tracing::info!("the mirror reads {} again", self.member.endpoint.url);
        }
    }

    /// Watches the changes from a revision on.
    pub(super) async fn watch(&self, first: Revision) -> Result<Watch, Halt> {
        in_time(self.member.endpoint.watch(first.0)).await
    }

    /// Waits for the next item of a watch. Cancelling this call loses nothing.
    pub(super) async fn next(&self, watch: &mut Watch) -> Result<WatchItem, Halt> {
        loop {
            let due = lock(&self.recorder.0.tracker).source_revision();
            let pending = watch.pending_bytes();
            match running_timeout(SILENCE, watch.next()).await {
                Ok(item) => {
                    if let Ok(WatchItem::Event(event)) = &item {
                        self.received.fetch_max(event.record.modified, Ordering::Relaxed);
                    }
                    return Ok(item?);
                }
                // A large event on a slow link.
                Err(_) if watch.pending_bytes() != pending => {}
                Err(_) if due.0 > self.received.load(Ordering::Relaxed) => {
                    return Err(Halt::Source(format!("the watch does not deliver {due}")));
                }
                Err(_) => {}
            }
        }
    }
}
