//! The machines and their time, which passes only while the test waits for something, or skips it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use etcd_base::health::{Code, Condition};
use etcd_cluster::authentication::Principal;
use etcd_log::{Retain, Wal};
use etcd_machine::operations::Client;
use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::LARGE_VOLUME;
use super::host::{Host, Serving};
use super::threads::Threads;
use super::volume::{Volume, bytes_in};
use crate::config::Config;
use crate::dice::Dice;
use crate::links::Links;
use crate::machine_storage::EPOCH;
use crate::processes::Processes;

/// The length of a turn, and so the latency of links and disks.
const TICK: Duration = Duration::from_millis(25);

/// The interval at which the directories are measured.
const MEASURE_INTERVAL: Duration = Duration::from_millis(200);

/// The share of a volume at which a kubelet evicts, and how long a directory may exceed it without a setting.
/// Here a replay takes no time, so a machine notices its events only with its next plan.
const MAX_PERCENT: u64 = 85;
const MAX_TIME_OVER: Duration = Duration::from_millis(1500);

/// The timeout of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// The simulated time within which anything must happen. The longest timers of a machine take a minute.
const PATIENCE: Duration = Duration::from_mins(3);

/// What the operator gives each machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) retain: Option<Retain>,
    pub(super) volume_bytes: u64,
    pub(super) has_backup: bool,
    pub(super) is_encrypted: bool,
}

impl Setup {
    /// Returns a retention with which a restore has all that is promised.
    pub(super) fn backup_retain(self) -> Retain {
        match self.retain {
            Some(Retain::Bytes(bytes)) => Retain::Bytes(3 * bytes),
            Some(retain) => retain,
            None => Retain::Forever,
        }
    }
}

pub(super) struct Cluster {
    pub(super) setup: Setup,
    processes: Processes,
    hosts: BTreeMap<String, Arc<Host>>,
    pub(super) volumes: BTreeMap<String, Volume>,
    /// When a machine crashes and starts again, whatever it does then.
    pub(super) next_crash: Option<Duration>,
    /// How far the clock of a machine that starts is ahead.
    pub(super) clock_ahead: Duration,
    /// The largest share of its volume that a directory has had.
    pub(super) peak_percent: u64,
    links: Links,
    threads: Threads,
    dice: Dice,
    added: usize,
    measured: Duration,
}

impl Cluster {
    pub(super) fn new(seed: u64, setup: Setup) -> Self {
        let mut processes = Processes::new(seed);
        processes.set_tick(TICK);
        Self {
            setup,
            processes,
            hosts: BTreeMap::new(),
            volumes: BTreeMap::new(),
            next_crash: None,
            clock_ahead: Duration::ZERO,
            peak_percent: 0,
            links: Links::new(Arc::new(Config::default()), Dice::new(seed)),
            threads: Threads::default(),
            dice: Dice::new(!seed),
            added: 0,
            measured: Duration::ZERO,
        }
    }

    /// The time since 1970.
    pub(super) fn now(&self) -> Duration {
        EPOCH + self.processes.elapsed()
    }

    /// The names of the running machines.
    pub(super) fn names(&self) -> Vec<String> {
        self.hosts.keys().cloned().collect()
    }

    /// Adds an empty volume, and returns the name of its machine.
    pub(super) fn add(&mut self) -> String {
        self.added += 1;
        let name = format!("m{:02}", self.added);
        self.volumes.insert(name.clone(), Volume::new());
        name
    }

    pub(super) fn start(&mut self, name: &str) {
        let volume = &self.volumes[name];
        volume.set_size(self.setup.volume_bytes);
        let host = Arc::new(Host {
            name: name.to_owned(),
            data: volume.data(),
            setup: self.setup,
            backup: volume.backup(),
            others: self.volumes.keys().filter(|it| *it != name).cloned().collect(),
            links: self.links.clone(),
            seed: self.dice.number(),
            now: self.now() + self.clock_ahead,
            wal: OnceLock::new(),
            serving: OnceLock::new(),
        });
        let program = Arc::downgrade(&host);
        self.processes.host(name, move || program.upgrade().unwrap().run());
        self.hosts.insert(name.to_owned(), host);
    }

    /// Takes the step of a clean stop that concerns the backup.
    pub(super) fn finish_backup(&mut self, name: &str) {
        let node = self.serving(name).node.clone();
        self.request(name, |_| {
            let node = node.clone();
            async move { node.finish_backup(Instant::now() + TIMEOUT).await }.never_error()
        });
    }

    pub(super) fn crash(&mut self, name: &str) {
        self.processes.crash(name);
        if let Some(wal) = self.hosts.remove(name).unwrap().wal.get() {
            wal.close().unwrap();
        }
    }

    /// Waits until a machine serves clients.
    pub(super) fn serving(&mut self, name: &str) -> &Serving {
        self.until(|it| it.hosts[name].serving.get().map(drop).ok_or((name, "does not start")));
        self.hosts[name].serving.get().unwrap()
    }

    pub(super) fn client(&mut self, name: &str) -> Client {
        self.serving(name).node.client(Principal::Owner)
    }

    pub(super) fn conditions(&mut self, name: &str) -> Vec<Condition> {
        let serving = self.serving(name);
        let _entered = serving.runtime.enter();
        serving.node.conditions()
    }

    pub(super) fn wal(&mut self, name: &str) -> Wal {
        self.serving(name);
        self.hosts[name].wal.get().unwrap().clone()
    }

    /// Sends a request to a machine, and again until it succeeds.
    pub(super) fn request<T, E, F>(&mut self, name: &str, send: impl Fn(Client) -> F) -> T
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        T: Send + 'static,
        E: Debug + Send + 'static,
    {
        self.until(|cluster| {
            let request = send(cluster.client(name)).boxed();
            let task = cluster.serving(name).runtime.spawn(request);
            let deadline = cluster.now() + PATIENCE;
            while !task.is_finished() {
                assert!(cluster.now() < deadline, "{name} does not respond");
                cluster.step();
            }
            let response =
                task.now_or_never().unwrap().map_err(|_| format!("{name} has crashed"))?;
            response.map_err(|error| format!("{name} responds with {error:?}"))
        })
    }

    /// Lets time pass until an attempt succeeds.
    pub(super) fn until<T, E: Debug>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, E>,
    ) -> T {
        let begun = self.now();
        loop {
            let error = match attempt(self) {
                Ok(result) => return result,
                Err(error) => error,
            };
            let waited = self.now().saturating_sub(begun);
            assert!(waited < PATIENCE, "after {waited:?}: {error:?}");
            self.run(TICK + waited / 4);
        }
    }

    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            self.step();
        }
    }

    /// Lets a long time pass at once. The processes stay, with all that they remember.
    pub(super) fn skip(&mut self, time: Duration) {
        // A process that was just started reads its clock first.
        self.step();
        self.volumes.values().for_each(|volume| volume.date_files(self.now()));
        self.processes.skip(time);
        self.next_crash = self.next_crash.map(|at| at + time);
        self.step();
    }

    fn step(&mut self) {
        let now = self.now();
        if self.next_crash.take_if(|at| *at <= now).is_some() {
            let name = self.dice.pick(&self.names()).clone();
            eprintln!("  {name} crashes");
            self.crash(&name);
            self.start(&name);
        }
        self.links.deliver(self.processes.elapsed());
        self.processes.step(|_| false).unwrap();
        self.threads.wait_until_idle();
        if now >= self.measured + MEASURE_INTERVAL {
            self.measured = now;
            self.check_sizes();
            self.check_deletions();
        }
    }

    /// No fault of the year makes a plan wrong, so the check before a deletion must never refuse one.
    fn check_deletions(&self) {
        for serving in self.hosts.values().filter_map(|host| host.serving.get()) {
            let _entered = serving.runtime.enter();
            let conditions = serving.node.conditions();
            let refusal = conditions.iter().find(|it| it.is_any(&[Code::DeletionRefused]));
            assert_eq!(refusal, None);
        }
    }

    fn check_sizes(&mut self) {
        if self.setup.volume_bytes == LARGE_VOLUME {
            return;
        }
        for (name, volume) in &mut self.volumes {
            let percent = 100 * bytes_in(&volume.data()) / self.setup.volume_bytes;
            let is_over = percent >= MAX_PERCENT && self.setup.retain.is_none();
            volume.time_over =
                if is_over { volume.time_over + MEASURE_INTERVAL } else { Duration::ZERO };
            assert!(
                percent < 100 && volume.time_over <= MAX_TIME_OVER,
                "{name} takes {percent} % of its volume"
            );
            self.peak_percent = self.peak_percent.max(percent);
        }
    }
}

impl Drop for Cluster {
    /// Closes the logs before their files go.
    fn drop(&mut self) {
        for name in self.names() {
            eprintln!("{name} ends with {}", self.volumes[&name].describe());
            self.crash(&name);
        }
    }
}
