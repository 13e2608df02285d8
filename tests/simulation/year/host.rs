//! A machine with all its files, assembled as in a server process. Its sizes are a 128th of the defaults.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use etcd_base::memory::Memory;
use etcd_base::metrics::Metrics;
use etcd_base::retention_types::Settings;
use etcd_base::util::clock::Clock;
use etcd_cluster::consensus::{Environment, NodeIdentity, Timing};
use etcd_log::{LogFormat, LogStorage as _, LogTime, Machine, Retain, Wal, WalOptions};
use etcd_machine::join::{Accepted, Applicant, join};
use etcd_machine::operations::Limits;
use etcd_machine::operations::Node;
use etcd_machine::operations::assemble::{self, NodeParts, StartPoint};
use etcd_machine::upkeep::BackfillSource;
use etcd_storage::backup::{BackupSource, BackupTask, BackupUrl, Continuous, Drafts};
use etcd_storage::checkpoint::{CheckpointDistance, CheckpointStore};
use etcd_storage::directory::clock_file::ClockFile;
use etcd_storage::directory::data_dir::{DataDir, Identity};
use etcd_storage::directory::disk_space::{DiskSpace, Reserve};
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::directory::recovery::start_state;
use etcd_storage::events::EventStore;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::backups::recipient;
use super::cluster::Setup;
use super::destination;
use super::volume::measure;
use crate::links::Links;
use crate::machine::{described, listen};
use crate::processes::Failure;
use crate::real_log::fail;

/// What stands for a mebibyte.
pub(super) const MIB: u64 = 8 << 10;

pub(super) const SEGMENT: u64 = 8 * MIB;
pub(super) const RESERVE: u64 = 64 * MIB;

/// The least log between two checkpoints.
pub(super) const DISTANCE: u64 = 64 * MIB;

/// The number of events in memory, and so in a checkpoint.
const RING: usize = 8;

const HEARTBEAT: Duration = Duration::from_millis(250);
pub(super) const BACKUP_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const CHECK_INTERVAL: Duration = Duration::from_mins(5);

/// One start of a machine.
pub(super) struct Host {
    pub(super) name: String,
    pub(super) data: PathBuf,
    pub(super) setup: Setup,
    pub(super) backup: PathBuf,
    /// The names of the other machines.
    pub(super) others: Vec<String>,
    pub(super) links: Links,
    pub(super) seed: u64,
    /// Its clock at the start.
    pub(super) now: Duration,
    pub(super) wal: OnceLock<Wal>,
    pub(super) serving: OnceLock<Serving>,
}

/// A machine that serves clients.
pub(super) struct Serving {
    pub(super) node: Node,
    pub(super) backup: BackupTask,
    pub(super) runtime: Handle,
}

fn address(name: &str) -> String {
    format!("{name}:7001")
}

impl Host {
    /// Runs until the machine crashes or is removed.
    pub(super) async fn run(self: Arc<Self>) -> Result<(), Failure> {
        let environment = self.environment();
        let dir = DataDir::open(&self.data)?;
        let identity = self.identify(&dir, &environment.hints).await?;
        let parts = self.parts(&dir, &identity, environment)?;
        let backup = parts.backup_task.clone().unwrap();
        let (node, consensus) = Box::pin(assemble::start(parts)).await?;
        tokio::spawn(listen(self.links.clone(), address(&self.name), node.clone()));
        let checked = node.clone();
        tokio::spawn(async move {
            node.introduce().await;
            node.until_in_role().await;
            self.serving.get_or_init(|| Serving { node, backup, runtime: Handle::current() });
        });
        tokio::select! {
            failure = consensus.failure() => Err(failure.into()),
            outdated = checked.until_outdated() => Err(outdated.into()),
            () = consensus.until_removed() => Ok(()),
        }
    }

    fn environment(&self) -> Environment {
        let started = Instant::now();
        let now = self.now;
        let election = (4 * HEARTBEAT, 8 * HEARTBEAT);
        Environment {
            network: self.links.of(&self.name),
            hints: self.others.iter().map(|name| address(name)).collect(),
            timing: Timing { heartbeat: HEARTBEAT, election, seed: Some(self.seed) },
            clock: Clock::new(move || {
                LogTime((now + started.elapsed()).as_nanos().try_into().unwrap())
            }),
            metrics: Metrics::default(),
        }
    }

    fn described(&self) -> Machine {
        described(&self.name, &address(&self.name))
    }

    /// Returns the stored identity, or creates a cluster, or joins one.
    async fn identify(&self, dir: &DataDir, through: &[String]) -> Result<Identity, Failure> {
        if let Some(known) = dir.identity()? {
            return Ok(known);
        }
        let machine = self.described();
        let mut identity = Identity { node: machine.node, ..Identity::founder(&self.name) };
        if !through.is_empty() {
            let applicant = Applicant { machine, reads: LogFormat::NEWEST, is_replica: false };
            let accepted = join(&applicant, through, self.links.of(&self.name)).await?;
            let Accepted::Joined(cluster) = accepted else { panic!("no member was added") };
            identity = Identity { cluster, joined: true, ..identity };
        }
        dir.claim(&identity, LogFormat::FIRST)?;
        Ok(identity)
    }

    fn backup_task(&self, dir: &DataDir, source: BackupSource) -> BackupTask {
        let continuous = self.setup.has_backup.then(|| Continuous {
            url: BackupUrl::Folder(self.backup.clone()),
            interval: BACKUP_INTERVAL,
            retain: self.setup.backup_retain(),
            check_interval: CHECK_INTERVAL,
        });
        let recipient = self.setup.is_encrypted.then(recipient);
        BackupTask::new(source, Drafts::Within(dir.drafts()), recipient, continuous)
            .simulated(destination::open, MIB)
    }

    fn parts(
        &self,
        dir: &DataDir,
        identity: &Identity,
        environment: Environment,
    ) -> Result<NodeParts<Wal>, Failure> {
        let (log, _) = Wal::open_despite_damage(&WalOptions {
            segment_bytes: SEGMENT.try_into()?,
            cache_bytes: SEGMENT.try_into()?,
            retain: Retain::Forever,
            ..WalOptions::new(dir.wal(), dir.archive(), identity.node, Arc::new(|it| fail(&it)))
        })?;
        let filled = self.wal.get_or_init(|| log.clone()).clone();
        let checkpoints = CheckpointStore::new(dir.checkpoints(), RING);
        let (checkpoint, file) = start_state(dir, &checkpoints, &log, RING)?;
        let events =
            EventStore::open(&dir.events(), identity.cluster, checkpoint.state.position())?;
        let starts_after =
            checkpoint.applied.min(log.reader().last_archived().max(log.state().purged));
        let reserve = Reserve { free: RESERVE, ballast: RESERVE };
        let disk = DiskSpace::watch_with(self.data.clone(), reserve, measure);
        let checkpoints = checkpoints.with_disk(disk.clone());
        let retention = Settings { retain: self.setup.retain, segment_bytes: SEGMENT };
        let source = BackupSource {
            cluster: identity.cluster,
            replaces: Vec::new(),
            node: identity.node,
            dir: self.data.clone(),
            log: log.reader(),
            checkpoints: checkpoints.clone(),
            end: None,
        };
        Ok(NodeParts {
            identity: NodeIdentity {
                cluster: identity.cluster,
                machine: Machine { node: identity.node, ..self.described() },
                reads: LogFormat::NEWEST,
                compatible_with: None,
                creates_cluster: !identity.joined,
            },
            environment,
            backup_task: Some(self.backup_task(dir, source)),
            stored: MachineStorage { log, checkpoints, disk },
            start: StartPoint { checkpoint, file, starts_after },
            backfill: BackfillSource(Arc::new(move || Some(Box::new(filled.backfill()?)))),
            checkpoint_distance: CheckpointDistance::Growing {
                min_bytes: DISTANCE,
                retain: retention.policy(),
            },
            retention,
            events: Some(events.with_min_file_bytes(4 * MIB)),
            clock_file: Some(ClockFile::of(&self.data)),
            peer_auto_tls: None,
            limits: Limits { footprint: u64::MAX, capacity: None, quota: None },
            memory: Memory::of(16 << 30),
        })
    }
}
