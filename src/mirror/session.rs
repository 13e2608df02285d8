//! One connection to the source: how the recording continues, and what watches over it.

use std::convert::Infallible;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_log::{GapCause, LogTime, MirrorSource, MirrorStep, Revision};
use etcd_projections::{KeyTree, Mirror, State, is_reserved};
use tokio::time::{sleep, timeout};

use super::halt::{Halt, Unsupported, gap_text};
use super::lifetimes::Unasked;
use super::progress::elapsed;
use super::source::{Member, in_time};
use super::{PROPOSAL_TIMEOUT, Recorder};
use crate::etcd_client::{Watch, WatchItem};
use crate::replica::WriteError;
use crate::util::lock::lock;

/// The interval at which the source is asked for its revision.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a watch may be silent although the source has later revisions.
const SILENCE: Duration = Duration::from_secs(10);

/// From this lag on, the time of a change is not that of its command. It counts again below half of it.
const LATE: Duration = Duration::from_secs(5);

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

    /// Returns the last time at which the mirror had all changes.
    fn current_at(&self) -> LogTime {
        let reached = self.reached();
        lock(&self.0.tracker).current_at(reached)
    }

    /// Returns the time for which changes may be missing.
    pub(super) fn lag(&self) -> Duration {
        elapsed(self.current_at(), self.now())
    }

    /// Returns whether the changes that arrive now have just been made.
    pub(super) fn keeps_up(&self) -> bool {
        self.lag() < LATE / 2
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
            match timeout(SILENCE, watch.next()).await {
                Ok(item) => {
                    if let Ok(WatchItem::Event(event)) = &item {
                        self.received.fetch_max(event.record.modified, Ordering::Relaxed);
                    }
                    return Ok(item?);
                }
                Err(_) if due.0 > self.received.load(Ordering::Relaxed) => {
                    return Err(Halt::Source(format!("the watch does not deliver {due}")));
                }
                Err(_) => {}
            }
        }
    }

    /// Begins a gap, and returns its id.
    pub(super) async fn open_gap(&self, cause: GapCause) -> Result<u64, Halt> {
        let recorder = self.recorder;
        let id = getrandom::u64().expect("the operating system gives random numbers");
        let (after, since) = (recorder.read(KeyTree::revision), recorder.current_at());
        recorder.propose(MirrorStep::OpenGap { id, cause, after, since }).await?;
        let url = &self.member.endpoint.url;
        match cause {
            GapCause::First => tracing::info!("copying the keys of {url}"),
            GapCause::Late => tracing::info!("the changes after {after} arrive late from {url}"),
            _ => {
                tracing::warn!("gap after {after}: {}; listing the keys of {url}", gap_text(cause));
            }
        }
        Ok(id)
    }

    /// Marks the next changes as late, if they may be.
    pub(super) async fn mark_if_late(&self) -> Result<(), Halt> {
        let is_marked =
            || self.recorder.read(|tree| tree.mirror().and_then(Mirror::open_gap).is_some());
        if self.recorder.lag() > LATE && !is_marked() {
            self.open_gap(GapCause::Late).await?;
        }
        Ok(())
    }
}

/// Returns the last time at which the log shows the mirror to have been current.
fn current_by_log(state: &State) -> LogTime {
    let Some(mirror) = state.tree().mirror() else { return LogTime(0) };
    if let Some(gap) = mirror.open_gap() {
        return gap.since;
    }
    let last_change = state.ring().events().filter(|event| !is_reserved(&event.key)).last();
    let last_gap = mirror.gaps.last().and_then(|gap| gap.end).map(|end| end.position.time);
    last_change.map(|event| event.time).max(last_gap).unwrap_or_default().max(mirror.current_at)
}
