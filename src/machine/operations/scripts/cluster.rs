//! The commands for machines, faults and time. A script begins with one of the first two.
//!
//! ```text
//! start [machines=N]           a Raft group without any command; messages and syncs take no time
//! cluster NAME… [latency=MS] [seed=N]      the first creates it, the others join. Messages and syncs
//!                              take a millisecond; messages and changes of roles are recorded
//!     both: [ring=EVENTS] [checkpoint=BYTES] [data_limit=BYTES]
//! introduce                    after `start`: logs a sync, and a join of each machine
//! add NAME [replica=true] [added=true]     a new machine joins; added: after `announce`
//! retire NAME   close NAME     the machine prepares its stop, as at SIGTERM; ends its watches
//! kill NAME…   restart NAME…   unsynced writes are lost
//! lose NAME OTHER              loses the messages from the first to the second
//! cut NAME [OTHER]             … in both directions; without OTHER, to all machines
//! disconnect NAME [OTHER]      breaks and refuses connections instead, which the machines notice
//! refuse NAME OTHER            … only those that the first opens
//! heal                         repairs all links
//! latency MS                   of each message from here on
//! appends true                 records appends and heartbeats from here on
//! hang NAME   wake NAME        the syncs of its disk hang; continue
//! step NAME                    its hanging disk completes the writes so far
//! miss_commits NAME            its log hears of no further commit
//! copy NAME   set_back NAME    copies its disk; puts that copy back after a kill
//! keep_from NAME N             drops its history before entry N
//! jump NAME MS                 its clock jumps forward
//! sleep MS                     lets time pass
//! until NAME leads [in TERM] | follows OTHER | has no leader | has no majority | is down
//! until NAME voters NAME… | has a learner          NAME may be `any`
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Command, Entry, LogFormat, LogId, Membership, NodeId, Payload, RaftIndex};
use tokio::time::{Instant, sleep};

use super::args::{Args, machine};
use super::disk::Disk;
use super::host::{CLUSTER, FirstStart, Host, Settings, address};
use super::network::{Link, Network};
use super::transcript::Transcript;
use super::{Fallible, TIMEOUT, text_form};
use crate::operations::Node;

/// How many times a script yields to other tasks: more than any work needs that does not wait for time.
const TURNS: usize = 3000;

/// With this seed, the first machine of a preset group is the first to stand for election.
const PRESET_SEED: u64 = 5;

/// The interval at which conditions and roles are checked.
const TICK: Duration = Duration::from_millis(1);

/// The longest time a script waits for a condition.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// All machines of a script.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) network: Network,
    hosts: BTreeMap<NodeId, Arc<Host>>,
    settings: Settings,
    /// The last recorded role of each machine.
    roles: BTreeMap<NodeId, String>,
    /// The last recorded membership, as the leader has it.
    group: String,
}

impl Cluster {
    pub(super) async fn execute(&mut self, name: &str, args: &mut Args<'_>) -> Fallible {
        match name {
            "start" => {
                self.configure(args)?;
                self.start(args.option("machines")?.unwrap_or(1)).await;
            }
            "introduce" => self.introduce().await?,
            "add" if args.flag("replica")? => self.add(args.machine()?, FirstStart::JoinAsReplica),
            "add" if args.flag("added")? => self.add(args.machine()?, FirstStart::JoinAsAdded),
            "add" => self.add(args.machine()?, FirstStart::Join),
            "retire" => {
                let node = self.node(args.machine()?)?;
                let retiring = tokio::spawn(async move { node.retire(TIMEOUT).await });
                self.until(|_| retiring.is_finished()).await?;
            }
            "close" => self.node(args.machine()?)?.close(),
            "kill" => args.machines()?.iter().for_each(|me| self.hosts[me].kill()),
            "restart" => args.machines()?.iter().for_each(|me| self.restart(*me)),
            "lose" => self.network.links().lossy.extend([[args.machine()?, args.machine()?]]),
            "cut" => self.network.links().lossy.extend(self.links(args)?),
            "disconnect" => {
                for link in self.links(args)? {
                    self.network.links().disconnect(link);
                }
            }
            "refuse" => self.network.links().disconnect([args.machine()?, args.machine()?]),
            "heal" => self.network.links().heal(),
            "latency" => self.network.links().latency = args.millis()?,
            "appends" => self.network.links().shows_appends = args.word()?.parse()?,
            "hang" => self.host(args.machine()?).disk.hang(),
            "wake" => self.host(args.machine()?).disk.wake(),
            "step" => self.host(args.machine()?).disk.step(),
            "miss_commits" => self.host(args.machine()?).disk.miss_commits(),
            "copy" => self.host(args.machine()?).disk.copy(),
            "set_back" => self.host(args.machine()?).disk.set_back(),
            "keep_from" => {
                self.host(args.machine()?).disk.keep_from(RaftIndex(args.word()?.parse()?));
            }
            "jump" => self.host(args.machine()?).jump(args.millis()?),
            "sleep" => self.sleep(args.millis()?).await,
            "until" => {
                let name = args.word()?;
                let machines = if name == "any" { self.names() } else { vec![machine(name)?] };
                let what = args.words().join(" ");
                self.until(|cluster| machines.iter().any(|me| cluster.is(*me, &what))).await?;
            }
            _ => return Err("unknown command".into()),
        }
        Ok(())
    }

    /// Starts a preset Raft group, and lets it elect a leader. Its first entries are not shown.
    pub(super) async fn start(&mut self, machines: u64) {
        self.settings.seed = PRESET_SEED;
        let names = (1..=machines).map(NodeId);
        let nodes = names.clone().map(|me| (me, address(me).into())).collect();
        let group = Membership { voters: vec![names.clone().collect()], nodes };
        for me in names {
            let first = Entry { id: LogId::default(), payload: Payload::Membership(group.clone()) };
            self.add_with(me, FirstStart::Preset, Disk::with(first));
            until_idle().await;
        }
        self.sleep(Duration::from_secs(1)).await;
        for host in self.hosts.values() {
            host.disk.new_entries();
        }
    }

    /// Creates a cluster as its operator would. The messages of that are not shown.
    pub(super) async fn bootstrap(&mut self, args: &mut Args<'_>) -> Fallible {
        self.configure(args)?;
        self.settings.seed = args.option("seed")?.unwrap_or(1);
        self.settings.sync_time = Duration::from_millis(1);
        self.network.links().latency = Duration::from_millis(args.option("latency")?.unwrap_or(1));
        self.network.links().is_traced = true;
        for me in args.machines()? {
            self.add(me, if self.hosts.is_empty() { FirstStart::Create } else { FirstStart::Join });
            let votes = |node: Node| {
                node.has_vote() && node.now().state.machines().iter().any(|it| it.node == me)
            };
            self.until(|cluster| cluster.node(me).is_ok_and(votes)).await?;
        }
        self.sleep(Duration::from_secs(2)).await;
        self.transcript().take();
        Ok(())
    }

    pub(super) fn names(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    pub(super) fn host(&self, me: NodeId) -> &Host {
        &self.hosts[&me]
    }

    pub(super) fn restart(&self, me: NodeId) {
        self.hosts[&me].start(self.names());
    }

    pub(super) fn node(&self, me: NodeId) -> Result<Node, String> {
        self.network.links().up.get(&me).cloned().ok_or_else(|| format!("n{} is down", me.0))
    }

    pub(super) fn transcript(&self) -> &Transcript {
        &self.network.transcript
    }

    /// Lets time pass.
    pub(super) async fn sleep(&mut self, time: Duration) {
        if !self.network.links().is_traced {
            return sleep(time).await;
        }
        for _ in 0..time.as_millis() / TICK.as_millis() {
            self.tick().await;
        }
    }

    /// Lets time pass until a condition holds.
    pub(super) async fn until(&mut self, holds: impl Fn(&Self) -> bool) -> Fallible {
        let begun = Instant::now();
        while !holds(self) {
            if begun.elapsed() > WAIT_TIMEOUT {
                let lines = self.transcript().take().join("\n");
                return Err(format!("the condition was not reached:\n{lines}").into());
            }
            self.sleep(TICK).await;
        }
        Ok(())
    }

    fn configure(&mut self, args: &mut Args<'_>) -> Fallible {
        self.settings.ring = args.option("ring")?;
        self.settings.checkpoint_bytes = args.option("checkpoint")?;
        self.settings.data_limit = args.option("data_limit")?;
        Ok(())
    }

    fn add(&mut self, me: NodeId, first_start: FirstStart) {
        self.add_with(me, first_start, Disk::default());
    }

    fn add_with(&mut self, me: NodeId, first_start: FirstStart, disk: Disk) {
        let host = Arc::new(Host::new(me, first_start, disk, self.settings, self.network.clone()));
        host.start(self.names());
        self.hosts.insert(me, host);
    }

    /// Writes the members into the log, in one batch: the group already matches them.
    pub(super) async fn introduce(&self) -> Fallible {
        let mut commands = vec![Command::Sync { cluster: CLUSTER, format: LogFormat::NEWEST }];
        commands.extend(self.hosts.values().map(|host| Command::Join(host.machine())));
        let placed = self.node(NodeId(1))?.inner.proposer.propose_group(commands).await;
        placed.expect("the first machine leads");
        Ok(())
    }

    /// Parses `NAME [OTHER]` as the links between them, in both directions.
    fn links(&self, args: &mut Args<'_>) -> Fallible<Vec<Link>> {
        let mut named = args.machines()?;
        let me = named.remove(0);
        let mut others = if named.is_empty() { self.names() } else { named };
        others.retain(|other| *other != me);
        Ok(others.into_iter().flat_map(|other| [[me, other], [other, me]]).collect())
    }

    /// Lets one tick pass, and records changed roles and memberships.
    async fn tick(&mut self) {
        sleep(TICK).await;
        for me in self.names() {
            let Ok(node) = self.node(me) else {
                self.roles.remove(&me);
                continue;
            };
            let consensus = &node.inner.consensus;
            let role = text_form::role(consensus);
            if self.roles.get(&me) != Some(&role) {
                self.transcript().note(format!("n{} {role}", me.0));
                self.roles.insert(me, role);
            }
            let group = consensus.leads().then(|| text_form::group(&consensus.membership()));
            if let Some(group) = group.filter(|group| *group != self.group) {
                self.transcript().note(format!("n{} has the members: {group}", me.0));
                self.group = group;
            }
        }
    }

    /// Returns whether a machine has this role, or its membership has this property.
    fn is(&self, me: NodeId, what: &str) -> bool {
        let Ok(node) = self.node(me) else { return what == "is down" };
        let group = text_form::group(&node.inner.consensus.membership());
        match what {
            voters if voters.starts_with("voters ") => group == voters,
            "has a learner" => group.contains("learners"),
            role => text_form::role(&node.inner.consensus).starts_with(role),
        }
    }
}

/// The network and the machines refer to each other, and would never be freed.
impl Drop for Cluster {
    fn drop(&mut self) {
        for host in self.hosts.values() {
            host.kill();
        }
    }
}

/// Waits until all tasks are idle, or wait for time.
pub(super) async fn until_idle() {
    for _ in 0..TURNS {
        tokio::task::yield_now().await;
    }
}
