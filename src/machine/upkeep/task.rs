//! The task that owns the [`Phase`]. It decides nothing.
//!
//! ```text
//! a job ends, a tick, a request ─▶ gather the facts ─▶ next phase ─▶ publish the status ─▶ start jobs
//! ```

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_cluster::consensus::Consensus;
use etcd_cluster::peers::Peers;
use etcd_cluster::publishing::log_clock::LogClock;
use etcd_cluster::publishing::published::StateReader;
use etcd_cluster::reads_and_writes::Shutdown;
use etcd_log::{Index, LogStorage};
use etcd_storage::backup::BackupTask;
use etcd_storage::directory::log_stream::LogSource;
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::erasure_pass::Progress;
use etcd_storage::events::{EventFiller, EventStore};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::context::Context;
use super::erase::Eraser;
use super::fetch::{BackfillSource, Fetcher};
use super::handle::{Upkeep, UpkeepParts};
use super::phase::{Effect, Event, Facts, Job, Notice, Phase, Recorded};
use super::plan::TrimPlan;
use super::refill::Refiller;
use super::status::Status;
use super::trim::{TrimError, TrimJobs, Trimmed, Trimmer};

/// The interval of [`Event::Tick`], at which the facts are seen that announce no change, such as the free space.
const TICK: Duration = Duration::from_secs(1);

/// More bytes than a directory grows within a tick.
const AMPLE_BYTES: u64 = 2 << 30;

/// The interval between warnings that trimming fails.
const TRIM_WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// What the upkeep works on.
#[derive(Debug)]
pub(crate) struct UpkeepOptions<L> {
    /// The event store; without one, only the events in the ring can be read here.
    pub events: Option<EventStore>,
    /// The log and its checkpoints, from which gaps in the store are filled.
    pub stored: MachineStorage<L>,
    /// Restores what is missing from the log.
    pub backfill: BackfillSource,
    /// Deletes what is not kept.
    pub(crate) trimmer: Trimmer<L>,
    /// The backup of the log.
    pub backup: Option<BackupTask>,
    /// The applied state.
    pub(crate) published: StateReader,
    /// The log clock.
    pub clock: LogClock,
    /// The consensus engine, which knows the voters.
    pub consensus: Consensus,
    /// The connections to the other machines.
    pub peers: Peers,
    /// The signal that the machine is shutting down.
    pub shutdown: Shutdown,
}

impl Upkeep {
    /// Starts to trim, fetch, erase and refill, until the machine shuts down.
    pub(crate) fn start<L: LogStorage>(options: UpkeepOptions<L>) -> Self {
        let task = Task::new(options);
        let Context { upkeep, stored, events, shutdown, .. } = task.context.clone();
        spawn_until(shutdown.clone(), task.run());
        if let Some(events) = events {
            spawn_until(shutdown.clone(), async move {
                events.keep_up(stored.disk, move || shutdown.has_begun()).await;
            });
        }
        upkeep
    }
}

struct Task<L> {
    phase: Phase,
    status: watch::Sender<Status>,
    context: Context<L>,
    running: FuturesUnordered<BoxFuture<'static, Outcome<L>>>,

    trim: TrimJobs<L>,
    /// The last plan; `None` before the first.
    plan: Option<TrimPlan>,
    /// `None` while a step of an erasure has it.
    eraser: Option<Box<Eraser<L>>>,
    fetcher: Fetcher<L>,
    /// Dropping it stops the download of the running transfer.
    transfer: Option<oneshot::Sender<()>>,

    trim_warning: RateLimit,
    waiting_warning: RateLimit,
}

/// How a job has ended.
enum Outcome<L> {
    Trimmed(Result<Box<Trimmed>, TrimError>),
    /// The eraser comes back, with the failure of its step.
    Erased(Box<Eraser<L>>, Option<String>),
    /// The task keeps nothing of the other jobs.
    Other(Event),
}

impl<L: LogStorage> Task<L> {
    fn new(options: UpkeepOptions<L>) -> Self {
        let UpkeepOptions { events, stored, published, consensus, peers, shutdown, .. } = options;
        let progress = Progress::read(&stored.checkpoints);
        let phase =
            Phase::new(Recorded { done: progress.done, files: progress.files, unfinished: None });
        let status = watch::Sender::new(Status::before_first_plan(&phase));
        let log = LogSource::new(stored.log.clone());
        let parts =
            UpkeepParts::new(status.subscribe(), log, stored.checkpoints.clone(), published);
        let upkeep = Upkeep { parts: Arc::new(parts) };
        let context = Context { upkeep, stored, events, consensus, peers, shutdown };

        let trim = TrimJobs::new(context.clone(), options.trimmer, options.clock, options.backup);
        Self {
            phase,
            status,
            running: FuturesUnordered::new(),
            plan: None,
            eraser: Some(Box::new(Eraser::new(context.clone(), trim.clone(), progress))),
            fetcher: Fetcher::new(context.clone(), trim.clone(), options.backfill),
            transfer: None,
            trim,
            context,
            trim_warning: RateLimit::every(TRIM_WARNING_INTERVAL),
            waiting_warning: RateLimit::default(),
        }
    }

    /// Runs until it is cancelled, or nothing is applied any more.
    async fn run(mut self) {
        let Context { upkeep, consensus, .. } = self.context.clone();
        let mut hurried = upkeep.hurried.subscribe();
        let mut next_tick = consensus.next_beat(TICK);
        let mut event = Event::ErasureChanged;
        loop {
            let facts = self.facts();
            let effects = self.phase.next(event, &facts);
            self.publish();
            for effect in effects {
                self.carry_out(effect);
            }

            event = tokio::select! {
                // In this order, a simulation repeats its run.
                biased;
                () = sleep_until(next_tick) => {
                    next_tick = consensus.next_beat(TICK);
                    Event::Tick
                }
                is_applied = upkeep.published.until_erasure_after(facts.last_erasure) => {
                    if !is_applied {
                        return;
                    }
                    Event::ErasureChanged
                }
                Ok(()) = hurried.changed() => Event::ErasureChanged,
                () = upkeep.checkpoints.until_added() => Event::CheckpointAdded,
                () = upkeep.refill_queue.until_asked() => Event::EventsAwaited,
                Some(outcome) = self.running.next() => self.event_of(outcome),
            };
        }
    }

    fn facts(&self) -> Facts {
        let Context { upkeep, stored, .. } = &self.context;
        let erasures = upkeep.published.erasures();
        let by_users = erasures.iter().filter(|erasure| !erasure.command.retention);
        let hurried: Index = *upkeep.hurried.borrow();
        let footprint = upkeep.published.now().state.footprint();
        let base = self.status.borrow().points.first().map(|base| base.entry);
        let plan = self.plan.as_ref();
        Facts {
            now: Instant::now(),
            last_erasure: erasures.last(),
            urgent_erasure: by_users.map(|erasure| erasure.command.index).fold(hurried, Index::max),
            footprint,
            lacks_entries: upkeep.log.missing().is_some(),
            damaged_file: upkeep.log.damaged_file(),
            base,
            is_disk_full: stored.disk.is_low(),
            is_near_limit: plan.is_some_and(|it| it.step.is_some() || it.headroom < AMPLE_BYTES),
            can_store_events: EventFiller::has_space(&stored.disk),
            do_all_events_fit: plan.is_none_or(|it| it.restores_events),
            are_events_awaited: upkeep.refill_queue.is_awaited(),
        }
    }

    fn publish(&self) {
        self.status.send_modify(|status| {
            status.erasing.clone_from(&self.phase.erasing);
            status.expects_older_history = self.phase.expects_older_history();
        });
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Start(job) => {
                let work = self.work_of(job);
                self.running.push(work);
            }
            Effect::StopTransfer => self.transfer = None,
            Effect::RetryRefill => self.context.upkeep.refill_queue.retry(),
            Effect::Log(notice) => self.log(notice),
        }
    }

    fn work_of(&mut self, job: Job) -> BoxFuture<'static, Outcome<L>> {
        let trim = self.trim.clone();
        let fetcher = self.fetcher.clone();
        match job {
            Job::Trim => async move { Outcome::Trimmed(trim.trim().await.map(Box::new)) }.boxed(),
            Job::PrepareTrim => {
                let step = self.plan.as_ref().and_then(|plan| plan.step.clone());
                ending_with(trim.prepare(step), |()| Event::TrimPrepared)
            }
            Job::AwaitWrite => ending_with(trim.until_written(), |()| Event::Written),
            Job::Erase(step) => {
                let mut eraser = self.eraser.take().expect("one step runs at a time");
                async move {
                    let failure = eraser.run(step).await.err();
                    Outcome::Erased(eraser, failure.map(|error| ErrorChain(&error).to_string()))
                }
                .boxed()
            }
            Job::FetchMissing(waited) => {
                ending_with(fetcher.fetch_missing(waited), Event::MissingAttempted)
            }
            Job::AskForOffers => ending_with(fetcher.ask_for_offers(), Event::Offered),
            Job::PlanFetch(offers) => ending_with(fetcher.plan(offers), Event::FetchPlanned),
            Job::Transfer(transfer) => {
                let (sender, stopped) = oneshot::channel();
                self.transfer = Some(sender);
                ending_with(fetcher.transfer(transfer, stopped), Event::Transferred)
            }
            Job::Refill => {
                let refill = Refiller::refill_next(self.context.clone());
                ending_with(refill, |has_worked| Event::Refilled { has_worked })
            }
        }
    }

    /// Keeps what a job has returned, and returns its event.
    fn event_of(&mut self, outcome: Outcome<L>) -> Event {
        match outcome {
            Outcome::Trimmed(Ok(trimmed)) => {
                let Trimmed { plan, points, refused } = *trimmed;
                self.status.send_modify(|status| {
                    status.history.clone_from(&plan.status);
                    status.points = points;
                    status.disk_for_data = Some(plan.disk_for_data);
                    status.refused = refused;
                });
                self.plan = Some(plan);
                self.context.upkeep.forget_finished_drop();
                Event::Trimmed
            }
            Outcome::Trimmed(Err(error)) => {
                if self.trim_warning.is_due() {
                    tracing::warn!("cannot delete old files: {}", ErrorChain(&error));
                }
                if let Some(plan) = &mut self.plan {
                    plan.step = None;
                }
                Event::Trimmed
            }
            Outcome::Erased(eraser, failure) => {
                let recorded = eraser.recorded();
                self.eraser = Some(eraser);
                Event::Erased { recorded, failure }
            }
            Outcome::Other(event) => event,
        }
    }

    fn log(&self, notice: Notice) {
        match notice {
            Notice::ErasurePostponed(delay) => tracing::info!(
                "values beyond their retention are hidden, and leave the files in {} minutes",
                delay.as_secs() / 60
            ),
            Notice::ErasureFailed(why) => {
                tracing::warn!("cannot remove erased values from the files, trying again: {why}");
            }
            Notice::ErasureDone(erasure) => {
                tracing::info!("removed the values of erasure {erasure} from all files");
            }
            Notice::WaitingFor(names) => {
                if self.waiting_warning.is_due() {
                    tracing::warn!(
                        "waiting for old history from unreachable or lagging machines: {}",
                        names.join(", ")
                    );
                }
            }
        }
    }
}

/// Returns a job whose result goes into an event.
fn ending_with<L: LogStorage, T: 'static>(
    work: impl Future<Output = T> + Send + 'static,
    event: fn(T) -> Event,
) -> BoxFuture<'static, Outcome<L>> {
    work.map(move |result| Outcome::Other(event(result))).boxed()
}

/// Runs a task until the machine shuts down.
fn spawn_until(mut shutdown: Shutdown, work: impl Future<Output = ()> + Send + 'static) {
    task::spawn(async move {
        tokio::select! {
            // Timers must not be polled while the runtime shuts down.
            biased;
            () = shutdown.begun() => {}
            () = work => {}
        }
    });
}
