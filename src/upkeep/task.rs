//! Starts the tasks.

use std::sync::Arc;

use etcd_log::LogStorage;

use super::erase::Eraser;
use super::fetch::{BackfillSource, Fetcher};
use super::handle::{Upkeep, UpkeepParts};
use super::refill::Gaps;
use super::starts::WrongCheckpoints;
use super::status::{ErasureState, Kept};
use super::trim::{Keeper, KeeperTask};
use crate::backup::BackupTask;
use crate::consensus::Consensus;
use crate::peers::Peers;
use crate::replica::Shutdown;
use crate::state::log_clock::LogClock;
use crate::state::published::StateReader;
use crate::storage::events::EventStore;
use crate::storage::log_stream::LogSource;
use crate::storage::machine_storage::MachineStorage;
use crate::util::task;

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
    pub keeper: Keeper<L>,
    /// The backup of the log.
    pub backup: Option<BackupTask>,
    /// The applied state.
    pub published: StateReader,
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
    /// Starts to trim, fetch, erase and refill.
    pub(crate) fn start<L: LogStorage>(options: UpkeepOptions<L>) -> Self {
        let UpkeepOptions { events, published, consensus, peers, shutdown, .. } = options;
        let MachineStorage { log, checkpoints, disk } = options.stored.clone();
        let parts = UpkeepParts {
            events,
            gaps: Gaps::default(),
            erasure: ErasureState::default(),
            kept: Kept::default(),
            log: LogSource::new(log),
            checkpoints,
            wrong_checkpoints: WrongCheckpoints::default(),
            disk,
            published,
            consensus,
            peers,
            shutdown,
        };
        let upkeep = Self { parts: Arc::new(parts) };
        let keeper = KeeperTask {
            upkeep: upkeep.clone(),
            stored: options.stored,
            clock: options.clock,
            backup: options.backup,
            keeper: Arc::new(options.keeper.into()),
        };
        upkeep.spawn(Eraser::new(keeper.clone()).run());
        upkeep.spawn(Fetcher::new(keeper.clone(), options.backfill).run());
        upkeep.spawn(keeper.run());
        task::spawn(upkeep.clone().fill_gaps());
        if let Some(events) = upkeep.events.clone() {
            let (disk, shutdown) = (upkeep.disk.clone(), upkeep.shutdown.clone());
            upkeep.spawn(async move { events.keep_up(disk, move || shutdown.has_begun()).await });
        }
        upkeep
    }

    /// Runs a task until the machine shuts down.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut shutdown = self.shutdown.clone();
        task::spawn(async move {
            tokio::select! {
                // Timers must not be polled while the runtime shuts down.
                biased;
                () = shutdown.begun() => {}
                () = work => {}
            }
        });
    }
}
