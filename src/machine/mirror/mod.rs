//! The mirror: records the changes of an etcd in this cluster's log, and only reads there.
//!
//! ```text
//! connect ─▶ is the next revision still there? ─ no ─▶ list the keys: a gap ─┐
//!    ▲              │ yes                                                    │
//!    │              ▼                                                        │
//!    └─ failure ─ watch: one command for each revision ◀─────────────────────┘
//!                   │ another history
//!                   ▼
//!                 stop for good, and keep serving the past
//! ```
//!
//! Only the leader records. Its position is the revision of the state, so nothing else has to survive a crash or an
//! election. After any failure it begins again from there, and the fold refuses what it has already.
//!
//! | file | job |
//! |---|---|
//! | `source` | chooses a member, and checks its cluster |
//! | `session` | one connection: decides how to continue, and polls the revision of the source |
//! | `follow`, `list` | turn the watch, or pages of keys, into commands |
//! | `verify`, `schedule` | compare all keys at one revision, whenever that is due |
//! | `restore` | notices a restore of the source, and reads what it has since |
//! | `lifetimes` | asks for those of leases |
//! | `progress`, `lateness` | how far behind the mirror is, and the gaps that mark it |
//!
//! The source, the gaps and a divergence are keys of the system, so checkpoints and backups need nothing new.
//!
//! * The mirror watches all keys, without a filter. Only then does each revision follow the previous one, which shows
//!   a lost revision.
//! * It resumes *at* the last revision and compares its events, and then compares all keys. A restored etcd keeps its
//!   cluster id, its member ids and its term, so those prove nothing.
//! * It asks for no fragments, previous values, hashes or snapshots, and drops a watch that is far behind. Each of
//!   these costs etcd seconds, in which writes may wait.
//! * Its first copy has no history (`list`).

mod changes;
mod follow;
mod halt;
mod lateness;
mod lifetimes;
mod list;
mod progress;
mod restore;
mod schedule;
mod session;
mod source;
mod verify;

use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_cluster::consensus::Consensus;
use etcd_cluster::publishing::log_clock::LogClock;
use etcd_cluster::publishing::published::StateReader;
use etcd_cluster::reads_and_writes::data_limit::DataLimits;
use etcd_cluster::reads_and_writes::{Barrier, Proposed, Proposer, Views, WriteError};
use etcd_log::{ClusterId, Command, GapCause, LogTime, MirrorSource, MirrorStep, Revision};
use etcd_projections::{Commit, KeyTree, Refusal};
use etcd_storage::directory::disk_space::DiskSpace;
use tokio::time::{Instant, sleep};

use crate::etcd_client::Connection;
use crate::past::Past;
use halt::Halt;
use progress::Tracker;
use source::Asker;

pub(crate) use lateness::mark_of_absence;
pub(crate) use progress::Progress;
pub use verify::{Comparison, Difference, VerifyError};

/// How long a command may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_mins(1);

/// The interval at which a machine checks whether it leads.
const LEADER_INTERVAL: Duration = Duration::from_millis(100);

/// The bounds of the pause after a failure. It doubles with each one that follows soon.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(4));

/// The bounds of the pause after the data has not fitted. It is ten times as long as the attempt.
const LONG_PAUSE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_mins(10));

/// The settings of a mirror.
#[derive(Clone, Debug)]
pub struct MirrorOptions {
    /// The etcd.
    pub source: Connection,
    /// The most revisions to catch up with. For each thousand of them, etcd reads all the rest under a lock.
    pub max_backlog: u64,
    /// Whether the mirror refuses clients without credentials, as its source does.
    pub is_protected: bool,
    /// Whether other users of this computer could not reach the source at the start.
    pub has_private_socket: bool,
}

/// What a mirror needs of its machine.
#[derive(Debug)]
pub(crate) struct MirrorContext {
    pub options: MirrorOptions,
    pub consensus: Consensus,
    pub(crate) published: StateReader,
    pub clock: LogClock,
    pub disk: DiskSpace,
    pub(crate) data_limits: DataLimits,
    pub(crate) proposer: Proposer,
    pub(crate) barrier: Barrier,
    pub views: Views,
    pub past: Past,
}

/// What a machine with `--mirror` does. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Recorder(Arc<RecorderState>);

#[derive(Debug)]
struct RecorderState {
    context: MirrorContext,
    tracker: Mutex<Tracker>,
    asker: tokio::sync::Mutex<Asker>,
    /// Locked during a comparison.
    comparing: tokio::sync::Mutex<()>,
}

impl Deref for Recorder {
    type Target = MirrorContext;

    fn deref(&self) -> &MirrorContext {
        &self.0.context
    }
}

impl Recorder {
    pub(crate) fn new(context: MirrorContext) -> Self {
        let (tracker, asker, comparing) = Default::default();
        Self(Arc::new(RecorderState { context, tracker, asker, comparing }))
    }

    /// Returns the command that makes the cluster a mirror of this source, or updates what it knows of it.
    pub(crate) fn source_step(&self, cluster: Option<ClusterId>) -> MirrorSource {
        let source = &self.options.source;
        let urls = source.complete_urls().join(",").into();
        MirrorSource { urls, cluster, is_protected: self.options.is_protected }
    }

    /// Returns how far this machine is with recording.
    pub(crate) fn progress(&self) -> Progress {
        let (reached, now) = (self.reached(), self.now());
        lock(&self.0.tracker).progress(reached, now)
    }

    /// Records whenever this machine leads, for ever.
    pub(crate) async fn run(self) {
        loop {
            while !self.may_record() {
                sleep(LEADER_INTERVAL).await;
            }
            let until_replaced = async {
                while self.may_record() {
                    sleep(LEADER_INTERVAL).await;
                }
            };
            tokio::select! {
                () = until_replaced => {}
                () = self.record() => {}
                () = self.verify_when_due() => {}
                () = self.notice_restores() => {}
            }
            *lock(&self.0.tracker) = Tracker::default();
            self.log_divergence();
        }
    }

    /// Logs why the recording has ended for good, if it has. The task that has found it cannot: that is cancelled
    /// as soon as its command is applied.
    fn log_divergence(&self) {
        if let Some(evidence) = self.read(|tree| tree.mirror()?.diverged.clone()) {
            tracing::error!(
                "the mirror has stopped, because etcd has another history: {evidence}; keep this directory, return lost writes with etcd undo --lost, and start a new mirror in another one"
            );
        }
    }

    fn may_record(&self) -> bool {
        self.consensus.leads()
            && self.read(|it| it.mirror().is_some_and(|it| it.diverged.is_none()))
    }

    /// Connects again and again.
    async fn record(&self) {
        let (mut last, mut pause) = (None::<Halt>, PAUSE.0);
        let warning = RateLimit::every(Duration::from_mins(1));
        loop {
            let begun = Instant::now();
            let halt = Box::pin(self.run_session(last.as_ref())).await;
            let text = halt.to_string();
            let is_new = lock(&self.0.tracker).halted(&text);
            if let Halt::Diverged(evidence) = &halt {
                // After a failure, the next connection finds it again.
                let _may_fail = self.record_divergence(evidence).await;
            } else if warning.is_due() || is_new {
                tracing::warn!("the mirror does not follow: {text}");
            }
            pause = if begun.elapsed() > PAUSE.1 { PAUSE.0 } else { PAUSE.1.min(2 * pause) };
            let wait = match halt {
                Halt::Write(WriteError::DataLimit) => {
                    (10 * begun.elapsed()).clamp(LONG_PAUSE.0, LONG_PAUSE.1)
                }
                _ => pause,
            };
            let will_list = halt.needs_gap() || self.reached().is_none();
            let next_listing = lock(&self.0.tracker).next_listing.filter(|_| will_list);
            let wait = wait.max(next_listing.map_or(wait, |next| next - Instant::now()));
            // If the log cannot be written now, the next change that arrives is marked.
            let _may_fail = self.mark_if_late_in(wait).await;
            sleep(wait).await;
            // What requires a gap still does after a failed connection.
            last = if halt.needs_gap() { Some(halt) } else { last.filter(|_| !self.was_listed()) };
        }
    }

    fn was_listed(&self) -> bool {
        lock(&self.0.tracker).has_listed
    }

    /// Stops the recording for good.
    async fn record_divergence(&self, evidence: &str) -> Result<(), Halt> {
        let _may_fail = self.mark_late().await;
        self.offer(MirrorStep::Diverged(evidence.into())).await.inspect_err(|why| {
            tracing::error!("cannot record that etcd has another history ({evidence}): {why}");
        })
    }

    /// Reads the current keys.
    fn read<T>(&self, read: impl FnOnce(&KeyTree) -> T) -> T {
        read(self.published.now().state.tree())
    }

    /// Returns the revision of the source that the keys have; `None` while they are being listed.
    fn reached(&self) -> Option<Revision> {
        self.read(|tree| tree.mirror()?.is_complete().then(|| tree.revision()))
    }

    fn now(&self) -> LogTime {
        self.clock.now(self.published.logged())
    }

    /// Refuses a command for which the disk or the memory has no room. The end of the recording is always noted.
    fn admit(&self, command: &Command) -> Result<(), WriteError> {
        match command {
            Command::Mirror(
                MirrorStep::OpenGap { cause: GapCause::Late, .. } | MirrorStep::Diverged(_),
            ) => Ok(()),
            _ if self.disk.is_low() => Err(WriteError::DiskFull),
            _ => self.data_limits.admit(command),
        }
    }

    /// Proposes a step, which must succeed.
    async fn propose(&self, step: MirrorStep) -> Result<(), Halt> {
        let commit = self.commit(Command::Mirror(step)).await?;
        commit.result.as_ref().map(drop).map_err(|refusal| refusal.clone().into())
    }

    /// Proposes a step that may find nothing to do.
    async fn offer(&self, step: MirrorStep) -> Result<(), Halt> {
        match &self.commit(Command::Mirror(step)).await?.result {
            Ok(_) | Err(Refusal::NothingToDo) => Ok(()),
            Err(refusal) => Err(refusal.clone().into()),
        }
    }

    async fn commit(&self, command: Command) -> Result<Arc<Commit>, WriteError> {
        self.admit(&command)?;
        let timeout = (Instant::now(), PROPOSAL_TIMEOUT);
        Ok(self.proposer.propose(command, timeout, &Proposed::default()).await?.commit)
    }
}
