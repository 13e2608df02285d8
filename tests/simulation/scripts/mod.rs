//! Golden scripts of elections, handovers, overlapping batches, the read barrier and members. They run
//! real machines, and record the messages between them and every change of a role.
//!
//! ```text
//! cluster NAME… [seed=N] [data_limit=BYTES]     the first founds it, the others join, until all vote
//! add NAME [replica=true] [added=true]              a new machine joins; added: after `announce`
//! retire NAME                  the machine prepares its stop, as at SIGTERM
//! kill NAME…   restart NAME…   unsynced writes are lost
//! cut NAME [OTHER]             drop messages in both directions; without OTHER, to all machines
//! lose NAME OTHER              drop messages from the first to the second
//! latency MS                   of each message from here on; before `cluster`, from the start
//! heal                         deliver all messages again
//! hang NAME   wake NAME        the syncs of its disk hang; continue
//! jump NAME MS                 its clock jumps forward
//! run MS                       let time pass
//! until NAME leads [in TERM] | follows OTHER | has no leader | has no majority | is down
//! until NAME voters NAME… | has a learner           the membership as this machine has it
//! write NAME KEY=VALUE [limit=MS] [later=true]      later: do not wait for the response
//!     [bytes=N] [restore=true]                      the value is repeated; the command is a restore
//! fill NAME N                  so many writes, one after another, which are not recorded
//! read NAME KEY [limit=MS] [later=true] [stale=true] [times=N]
//! leave NAME OTHER [later=true]                     ask the first to remove the second
//! lead NAME OTHER [later=true]   promote NAME OTHER     … to hand over to the second, to promote it
//! announce NAME OTHER [learner=true] [at=HOST]      … to add it before its start
//! update NAME OTHER at=HOST                         … to set its peer URL
//! members NAME                 print the members as the machine lists them
//! appends true                 record appends and heartbeats from here on
//! state                        print the term, last entry and applied index of each machine
//! ```
//!
//! In `until`, the name `any` stands for any machine. A message is recorded where it is sent, with
//! a mark if it is lost.
//!
//! The clock is the runtime's, which advances when all tasks are idle, and random times come from
//! the seed, so a script always gives the same output.
//!
//! A machine that gets no majority of pre-votes sends the request to its configured addresses too,
//! and then to the leader that a response names. These look like further pre-votes, but only serve
//! to find the leader.
//!
//! Each script is a test. Its first lines say what its output proves.
//!
//! ```text
//! cargo test --test simulation scripts::election::dead_leader_is_replaced
//! UPDATE_GOLDENFILES=1 cargo test --test simulation scripts::
//! ```
//!
//! The second command records all scripts again. Check each difference against the claims of its
//! script.

mod cluster;
mod disk;
#[path = "../../support/scripts_are_tests.rs"]
mod scripts_are_tests;
mod text_form;
mod wire;

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Cluster, FirstStart};
use etcd::node::{Freshness, MemberAction};
use etcd::security::Principal;
use etcd_log::{Command, Index, KeyPath, MemberChange, MemberRole, NodeId, Restore, RestoreChange};
use etcd_projections::TreeEntry;
use test_each_file::test_each_path;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use super::timeout;

/// The default timeout of a request, in milliseconds.
const TIMEOUT_MILLIS: u64 = 5_000;

test_each_path! { in "tests/scripts/election" as election => run }
test_each_path! { in "tests/scripts/read_barrier" as read_barrier => run }
test_each_path! { in "tests/scripts/members" as members => run }
test_each_path! { in "tests/scripts/handover" as handover => run }
test_each_path! { in "tests/scripts/overlap" as overlap => run }

fn run(script: &Path) {
    timeout::begin();
    let recorded = goldenscript::run(&mut Runner::new(), script);
    recorded.unwrap_or_else(|error| panic!("{}: {error}", script.display()));
}

#[test]
fn all_scripts_are_tests() {
    for of in ["election", "read_barrier", "members", "handover", "overlap"] {
        let (folder, module) = (format!("tests/scripts/{of}"), format!("scripts::{of}"));
        scripts_are_tests::check(Path::new(env!("CARGO_MANIFEST_DIR")), &folder, &module);
    }
}

#[derive(Debug, goldenscript::Command)]
enum Action {
    Cluster {
        #[arg(key, optional)]
        seed: Option<u64>,
        #[arg(key, optional)]
        data_limit: Option<u64>,
        names: Vec<String>,
    },
    Add {
        name: String,
        #[arg(key, optional)]
        replica: bool,
        #[arg(key, optional)]
        added: bool,
    },
    Retire(String),
    Kill(Vec<String>),
    Restart(Vec<String>),
    Cut(String, Option<String>),
    Lose(String, String),
    Heal,
    Hang(String),
    Wake(String),
    Jump(String, u64),
    Run(u64),
    Until(Vec<String>),
    Write {
        name: String,
        #[arg(key, optional)]
        limit: Option<u64>,
        #[arg(key, optional)]
        later: bool,
        #[arg(key, optional)]
        bytes: Option<usize>,
        #[arg(key, optional)]
        restore: bool,
        pairs: Vec<(String, String)>,
    },
    Fill(String, usize),
    Read {
        name: String,
        key: String,
        #[arg(key, optional)]
        limit: Option<u64>,
        #[arg(key, optional)]
        later: bool,
        #[arg(key, optional)]
        stale: bool,
        #[arg(key, optional)]
        times: Option<usize>,
    },
    Leave {
        name: String,
        other: String,
        #[arg(key, optional)]
        later: bool,
    },
    Lead {
        name: String,
        other: String,
        #[arg(key, optional)]
        later: bool,
    },
    Promote(String, String),
    Announce {
        name: String,
        other: String,
        #[arg(key, optional)]
        learner: bool,
        #[arg(key, optional)]
        at: Option<String>,
    },
    Update {
        name: String,
        other: String,
        #[arg(key)]
        at: String,
    },
    Members(String),
    Appends(bool),
    Latency(u64),
    State,
}

struct Runner {
    cluster: Cluster,
    /// All machines run in one thread, on one clock.
    runtime: Arc<Runtime>,
}

impl Runner {
    fn new() -> Self {
        let runtime = Builder::new_current_thread().enable_all().start_paused(true).build();
        Self { cluster: Cluster::default(), runtime: Arc::new(runtime.unwrap()) }
    }

    async fn act(&mut self, action: &Action) -> Result<(), Box<dyn Error>> {
        let cluster = &mut self.cluster;
        match action {
            Action::Cluster { seed, data_limit, names } => {
                (cluster.seed, cluster.data_limit) = (seed.unwrap_or(1), *data_limit);
                self.found(names).await?;
            }
            Action::Add { name, replica: true, .. } => {
                cluster.add(node(name)?, FirstStart::JoinAsReplica);
            }
            Action::Add { name, added: true, .. } => {
                cluster.add(node(name)?, FirstStart::JoinAsAdded);
            }
            Action::Add { name, .. } => cluster.add(node(name)?, FirstStart::Join),
            Action::Retire(name) => self.retire(name).await?,
            Action::Kill(names) => {
                names.iter().try_for_each(|name| node(name).map(|node| cluster.kill(node)))?;
            }
            Action::Restart(names) => {
                names.iter().try_for_each(|name| node(name).map(|node| cluster.start(node)))?;
            }
            Action::Cut(name, other) => self.cut(node(name)?, other.as_deref())?,
            Action::Lose(from, to) => cluster.wire.lose(node(from)?, node(to)?),
            Action::Heal => cluster.wire.heal(),
            Action::Hang(name) => cluster.disk(node(name)?).hang(true),
            Action::Wake(name) => cluster.disk(node(name)?).hang(false),
            Action::Jump(name, time) => cluster.jump(node(name)?, Duration::from_millis(*time)),
            Action::Run(time) => cluster.run(Duration::from_millis(*time)).await,
            Action::Until(words) => self.until(words).await?,
            Action::Write { name, limit, later, bytes, restore, pairs } => {
                let writing = pairs.iter().map(|(key, value)| {
                    let command = write_of(key, &value.repeat(bytes.unwrap_or(1)), *restore)?;
                    self.write(name, &format!("{key}={value}"), command, *limit)
                });
                let writing = writing.collect::<Result<_, _>>()?;
                self.finish(writing, *later).await?;
            }
            Action::Fill(name, count) => self.fill(name, *count).await?,
            Action::Read { name, key, limit, later, stale, times } => {
                let times = 0..times.unwrap_or(1);
                let reading = times.map(|_| self.read(name, key, *limit, *stale));
                let reading = reading.collect::<Result<_, _>>()?;
                self.finish(reading, *later).await?;
            }
            Action::Leave { name, other, later } => {
                let leaving = self.leave(name, other)?;
                self.finish(vec![leaving], *later).await?;
            }
            Action::Lead { name, other, later } => {
                self.manage(name, other, MemberAction::Lead, *later).await?;
            }
            Action::Promote(name, other) => self.change(name, other, MemberChange::Promote).await?,
            Action::Announce { name, other, learner, at } => {
                let role = if *learner { MemberRole::Learner } else { MemberRole::Voter };
                let peer_urls = urls(at.as_ref().unwrap_or(other));
                self.change(name, other, MemberChange::Add { peer_urls, role }).await?;
            }
            Action::Update { name, other, at } => {
                self.change(name, other, MemberChange::Update { peer_urls: urls(at) }).await?;
            }
            Action::Members(name) => self.members(name).await?,
            Action::Latency(millis) => cluster.wire.set_latency(Duration::from_millis(*millis)),
            Action::Appends(shows) => cluster.wire.show_appends(*shows),
            Action::State => {}
        }
        Ok(())
    }

    /// Creates the cluster. The messages of its formation are not recorded.
    async fn found(&mut self, names: &[String]) -> Result<(), Box<dyn Error>> {
        let votes = |cluster: &Cluster, me| {
            cluster.process(me).is_some_and(|(node, _)| {
                node.has_vote()
                    && node.now().state.machines().iter().any(|machine| machine.node == me)
            })
        };
        for (place, name) in names.iter().enumerate() {
            let me = node(name)?;
            self.cluster.add(me, if place == 0 { FirstStart::Create } else { FirstStart::Join });
            self.cluster.until(|cluster| votes(cluster, me)).await?;
        }
        self.cluster.run(Duration::from_secs(2)).await;
        let _trace = self.cluster.wire.take_trace();
        Ok(())
    }

    async fn retire(&mut self, name: &str) -> Result<(), Box<dyn Error>> {
        let (server, _) = self.cluster.process(node(name)?).ok_or("the machine is down")?;
        let timeout = Duration::from_millis(TIMEOUT_MILLIS);
        let retiring = tokio::spawn(async move { server.retire(timeout).await });
        Ok(self.finish(vec![retiring], false).await?)
    }

    fn cut(&self, name: NodeId, other: Option<&str>) -> Result<(), Box<dyn Error>> {
        let others = match other {
            Some(other) => vec![node(other)?],
            None => self.cluster.names(),
        };
        for other in others.into_iter().filter(|other| *other != name) {
            self.cluster.wire.lose(name, other);
            self.cluster.wire.lose(other, name);
        }
        Ok(())
    }

    async fn until(&mut self, words: &[String]) -> Result<(), Box<dyn Error>> {
        let (first, rest) = words.split_first().ok_or("until needs a condition")?;
        let rest = rest.join(" ");
        if first == "any" {
            let is = |cluster: &Cluster| cluster.names().iter().any(|me| cluster.is(*me, &rest));
            self.cluster.until(is).await?;
        } else {
            let me = node(first)?;
            self.cluster.until(|cluster| cluster.is(me, &rest)).await?;
        }
        Ok(())
    }

    fn write(
        &self,
        name: &str,
        pair: &str,
        command: Command,
        limit: Option<u64>,
    ) -> Result<JoinHandle<()>, Box<dyn Error>> {
        let (server, _) = self.cluster.process(node(name)?).ok_or("the machine is down")?;
        let wire = self.cluster.wire.clone();
        let what = format!("{name} is asked to set {pair}");
        let limit = Duration::from_millis(limit.unwrap_or(TIMEOUT_MILLIS));
        Ok(tokio::spawn(async move {
            wire.note(match server.client(Principal::Owner).propose(command, limit).await {
                Ok(receipt) => format!("{what}: done as {}", receipt.commit.position.index),
                Err(error) => format!("{what}: {error}"),
            });
        }))
    }

    async fn fill(&mut self, name: &str, count: usize) -> Result<(), Box<dyn Error>> {
        for _ in 0..count {
            let writing = self.write(name, "", write_of("fill", "x", false)?, None)?;
            self.finish(vec![writing], false).await?;
        }
        let _trace = self.cluster.wire.take_trace();
        Ok(())
    }

    fn read(
        &self,
        name: &str,
        key: &str,
        limit: Option<u64>,
        stale: bool,
    ) -> Result<JoinHandle<()>, Box<dyn Error>> {
        let (server, _) = self.cluster.process(node(name)?).ok_or("the machine is down")?;
        let wire = self.cluster.wire.clone();
        let what = format!("{name} is asked for {key}");
        let key = KeyPath::clean(key)?;
        let limit = Duration::from_millis(limit.unwrap_or(TIMEOUT_MILLIS));
        let freshness = if stale { Freshness::Stale } else { Freshness::Linearizable };
        Ok(tokio::spawn(async move {
            let found = server.client(Principal::Owner).read(&key, freshness, limit).await;
            let found = found.map(|published| match published.state.tree().entry(&key) {
                Some(TreeEntry::File { value, .. }) => value.to_string(),
                Some(TreeEntry::Directory) => "a directory".to_owned(),
                None => "not there".to_owned(),
            });
            let found = found.unwrap_or_else(|error| error.to_string());
            wire.note(format!("{what}: {found}"));
        }))
    }

    fn leave(&self, name: &str, other: &str) -> Result<JoinHandle<()>, Box<dyn Error>> {
        let (server, _) = self.cluster.process(node(name)?).ok_or("the machine is down")?;
        let wire = self.cluster.wire.clone();
        let what = format!("{name} is asked to remove {other}");
        let other = Arc::<str>::from(other);
        Ok(tokio::spawn(async move {
            let left = server
                .client(Principal::Owner)
                .leave(&other, Duration::from_millis(TIMEOUT_MILLIS))
                .await;
            let left = left.map_or_else(|error| error.to_string(), |()| "done".to_owned());
            wire.note(format!("{what}: {left}"));
        }))
    }

    async fn change(
        &mut self,
        name: &str,
        other: &str,
        change: MemberChange,
    ) -> Result<(), Box<dyn Error>> {
        self.manage(name, other, MemberAction::Change(change), false).await
    }

    async fn manage(
        &mut self,
        name: &str,
        other: &str,
        action: MemberAction,
        later: bool,
    ) -> Result<(), Box<dyn Error>> {
        let (server, _) = self.cluster.process(node(name)?).ok_or("the machine is down")?;
        let what = format!("{name} is asked to {} {other}", text_form::action(&action));
        let (wire, other) = (self.cluster.wire.clone(), node(other)?);
        let managing = tokio::spawn(async move {
            let (client, timeout) =
                (server.client(Principal::Owner), Duration::from_millis(TIMEOUT_MILLIS));
            let done = client.manage_member(other, action, timeout).await;
            let done = done.map_or_else(|error| error.to_string(), |()| "done".to_owned());
            wire.note(format!("{what}: {done}"));
        });
        Ok(self.finish(vec![managing], later).await?)
    }

    async fn members(&self, name: &str) -> Result<(), Box<dyn Error>> {
        let (server, _) = self.cluster.process(node(name)?).ok_or("the machine is down")?;
        let (client, timeout) =
            (server.client(Principal::Owner), Duration::from_millis(TIMEOUT_MILLIS));
        for member in client.members(Freshness::Stale, timeout).await? {
            let started = if member.name.is_some() { "started" } else { "unstarted" };
            let role = if member.is_learner { "learner" } else { "voter" };
            let urls = member.peer_urls.join(" ");
            self.cluster.wire.note(format!("n{}: {started} {role} at {urls}", member.node.0));
        }
        Ok(())
    }

    /// Waits until all requests are answered, unless `later` is set.
    async fn finish(&mut self, requests: Vec<JoinHandle<()>>, later: bool) -> Result<(), String> {
        if later {
            return Ok(());
        }
        self.cluster.until(|_| requests.iter().all(JoinHandle::is_finished)).await
    }
}

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(
        &mut self,
        action: &Action,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let runtime = Arc::clone(&self.runtime);
        runtime.block_on(async {
            self.act(action).await?;
            let mut trace = self.cluster.wire.take_trace();
            if matches!(action, Action::State | Action::Cluster { .. }) {
                trace.push_str(&self.cluster.state());
            }
            Ok(trace)
        })
    }
}

/// Returns a command that sets a key.
fn write_of(key: &str, value: &str, is_restore: bool) -> Result<Command, Box<dyn Error>> {
    let (key, value) = (KeyPath::clean(key)?, Arc::from(value));
    if !is_restore {
        return Ok(Command::Set { key, value, ttl: None });
    }
    let changes = vec![RestoreChange::Set { key: key.clone(), value, ttl: None }];
    Ok(Command::Restore(Restore { key, at: Index(1), base: Index(4), changes }))
}

/// Returns the peer URLs of a host.
fn urls(host: &str) -> Vec<Arc<str>> {
    vec![format!("http://{host}:7001").into()]
}

/// Parses the name of a machine: `n3` is machine 3.
fn node(name: &str) -> Result<NodeId, Box<dyn Error>> {
    let number = name.strip_prefix('n').and_then(|number| number.parse().ok());
    Ok(NodeId(number.ok_or_else(|| format!("{name} is not the name of a machine"))?))
}
