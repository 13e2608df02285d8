//! Runs the golden scripts of the proposer and of watches, with real machines on logs in memory.
//!
//! ```text
//! start [machines=N] [ring=N] [checkpoint=BYTES]        starts a group, without showing its
//!                                    first entries; checkpoint: every so many bytes of batches
//! introduce                          writes into the log: a sync, and a join of each machine
//! stop [on=n1]  restart [on=n1]      keeps the machine's disk
//! set KEY=VALUE… [ttl=S] [limit=MS] [bytes=N] [only_in=TERM] [id=ID]    one request for each key, all
//!                                    at once; id: the request id
//! delete KEY                         sends a request
//! many N KEY [ttl=S] [bytes=N] [batch=N] [every=MS]     sets KEY/1, KEY/2, …; batch: at a time
//! group KEY=VALUE… [bytes=N]         forwards commands, as another machine does
//! cancel KEY                         cancels a request
//! sleep MS                           advances the time; otherwise only a sync does, by a microsecond
//! pause  resume                      makes the disk of a machine hang
//! step                               lets a hanging disk complete the writes so far
//! cut ONE OTHER  heal                disconnects two machines; reconnects all
//! roles  get KEY…  ring  log         shows the roles, values, events, new log entries
//! expired                            shows how many keys have expired at which logged time
//! checkpoint                         writes a checkpoint of the applied state
//! keep_from N                        drops the history before entry N
//! watch NAME [KEY] [from=INDEX] [after=NUMBER] [children=true] [only=ACTION]
//! next NAME [count=N]  rest NAME     shows available events, and whether log or ring had them
//! follow NAME                        shows all events from now on
//! seen NAME                          shows the position of a watch
//! drop NAME                          drops a watch
//! close                              shuts a machine down
//! ```
//!
//! `v3` and `commits` have further ones. Commands are sent to n1, or to another machine with `on=n2`. A response is
//! shown below the command during which it arrived.
//!
//! Each script is a test, and its first lines state what its output shows.
//!
//! ```text
//! cargo test --lib scripts::proposer::batch
//! UPDATE_GOLDENFILES=1 cargo test --lib node::scripts
//! ```
//!
//! The second command records all outputs again. Compare the changes with the claims.

mod action;
mod commits;
mod disk;
mod hints;
mod network;
mod shown;
mod v3;
mod world;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::{Command, EventNumber, Index, KeyPath, LogId, RaftIndex, Term, Ttl};
use etcd_projections::{TreeEntry, TreeEvent};
use test_each_file::test_each_path;
use tokio::task::AbortHandle;

use super::Node;
use crate::past::{CommitStream, RangeWatch, Seen, Start, Watch};
use crate::peers::Response;
use crate::replica::authored;
use crate::security::Principal;
use crate::state::filter::{Actions, Filter};
use crate::storage::checkpoint::Checkpoint;
use crate::util::lock::lock;
use crate::util::{scripts_are_tests, timeout};
use action::Action;
use world::World;

/// The default timeout of a request, in milliseconds.
const TIMEOUT_MILLIS: u64 = 10_000;

/// The default number of events in a ring.
const RING: usize = 5;

test_each_path! { in "tests/scripts/proposer" as proposer => run }
test_each_path! { in "tests/scripts/watch" as watch => run }

fn run(script: &Path) {
    timeout::begin();
    let recorded = goldenscript::run(&mut Runner::new(), script);
    recorded.unwrap_or_else(|error| panic!("{}: {error}", script.display()));
}

#[test]
fn all_scripts_are_tests() {
    for (folder, module) in [
        ("tests/scripts/proposer", "node::scripts::proposer"),
        ("tests/scripts/watch", "node::scripts::watch"),
    ] {
        scripts_are_tests::check(Path::new(env!("CARGO_MANIFEST_DIR")), folder, module);
    }
}

struct Runner {
    world: World,
    /// The pending requests, by their keys.
    waiting: BTreeMap<String, AbortHandle>,
    watches: BTreeMap<String, Watch>,
    ranges: BTreeMap<String, RangeWatch>,
    streams: BTreeMap<String, CommitStream>,
    /// The number of requests whose responses arrive later.
    requests: usize,
}

type Output = Result<String, Box<dyn Error>>;

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(&mut self, action: &Action, _context: &goldenscript::Context) -> Output {
        let shown = match action {
            Action::Start { machines, ring, checkpoint } => {
                let bytes = checkpoint.unwrap_or(usize::MAX);
                self.world.found(machines.unwrap_or(1), ring.unwrap_or(RING), bytes);
                String::new()
            }
            Action::Set { .. } | Action::Delete { .. } | Action::Many { .. } => self.ask(action)?,
            Action::Group { bytes, on, pairs } => self.group(pairs, *bytes, on.as_ref())?,
            Action::Introduce => {
                self.world.introduce();
                String::new()
            }
            Action::Cancel(key) => {
                self.waiting.remove(key).ok_or("it does not wait")?.abort();
                String::new()
            }
            Action::Watch { .. }
            | Action::Next { .. }
            | Action::Rest(_)
            | Action::Follow(_)
            | Action::Seen(_)
            | Action::Drop(_) => self.watch(action)?,
            Action::Txn { bytes, pairs } => self.txn(pairs, *bytes)?,
            Action::Commits(name) => self.stream_commits(name)?,
            Action::Read { name, count } => self.read_commits(name, count.unwrap_or(1))?,
            Action::Grant(id) => self.lease(*id, true)?,
            Action::KeepAlive(id) => self.lease(*id, false)?,
            Action::Range { .. } | Action::Changes(_) | Action::Unread { .. } => {
                self.watch_range(action)?
            }
            Action::Roles
            | Action::Get { .. }
            | Action::Ring { .. }
            | Action::Expired { .. }
            | Action::Log { .. }
            | Action::Checkpoint { .. } => self.look(action)?,
            others => self.change_environment(others),
        };
        self.world.run(async {});
        Ok(shown + &self.world.output())
    }
}

fn on(on: Option<&String>) -> &str {
    on.map_or("n1", |on| on)
}

fn set(key: &str, value: &str, ttl: Option<u64>, bytes: Option<usize>) -> Result<Command, String> {
    let value = bytes.map_or_else(|| value.to_owned(), |bytes| "v".repeat(bytes));
    let key = KeyPath::clean(key).map_err(|error| error.to_string())?;
    Ok(Command::Set { key, value: Arc::from(value), ttl: ttl.and_then(Ttl::new) })
}

impl Runner {
    fn new() -> Self {
        Self {
            world: World::new(),
            waiting: BTreeMap::new(),
            watches: BTreeMap::new(),
            ranges: BTreeMap::new(),
            streams: BTreeMap::new(),
            requests: 0,
        }
    }

    /// Returns the number for another request.
    fn another(&mut self) -> usize {
        self.requests += 1;
        self.requests
    }

    fn node(&self, name: &str) -> Node {
        self.world.machines[name].node().clone()
    }

    /// Runs the commands that change the machines or their environment.
    fn change_environment(&mut self, action: &Action) -> String {
        let world = &mut self.world;
        match action {
            Action::Stop { on: name } => world.stop(on(name.as_ref())),
            Action::Restart { on: name } => world.start(on(name.as_ref())),
            Action::Sleep(millis) => world.pass(Duration::from_millis(*millis)),
            Action::Pause { on: name } => world.machines[on(name.as_ref())].log.pause(),
            Action::Resume { on: name } => {
                world.run(async { world.machines[on(name.as_ref())].log.resume() });
            }
            Action::Step => world.run(async {
                world.machines["n1"].log.resume();
                world.machines["n1"].log.pause();
            }),
            Action::Cut { one, other } => world.network.cut(one, other),
            Action::Heal => world.network.heal(),
            Action::KeepFrom { entry, on: name } => {
                world.machines[on(name.as_ref())].log.keep_from(RaftIndex(*entry));
            }
            Action::Close { on: name } => world.machines[on(name.as_ref())].node().close(),
            other => unreachable!("{other:?} is handled elsewhere"),
        }
        String::new()
    }

    /// Sends writes without waiting for their responses.
    fn ask(&mut self, action: &Action) -> Output {
        match action {
            Action::Set { ttl, limit, bytes, only_in, id, by, on: name, pairs } => {
                for (key, value) in pairs {
                    let mut command = set(key, value, *ttl, *bytes)?;
                    if let Some(id) = id {
                        command = self.node(on(name.as_ref())).once(id.parse()?, command);
                    }
                    let by = by.as_ref().map(|by| by.parse()).transpose()?;
                    let command = authored(by, command);
                    let limit = Duration::from_millis(limit.unwrap_or(TIMEOUT_MILLIS));
                    self.request(on(name.as_ref()), key, command, limit, only_in.map(Term));
                }
            }
            Action::Delete { key, on: name } => {
                let command = Command::Delete { key: KeyPath::clean(key)? };
                let limit = Duration::from_millis(TIMEOUT_MILLIS);
                self.request(on(name.as_ref()), key, command, limit, None);
            }
            Action::Many { .. } => self.many(action)?,
            other => unreachable!("{other:?} is no request"),
        }
        Ok(String::new())
    }

    /// Sends many writes, and summarizes the responses once all have arrived.
    fn many(&mut self, action: &Action) -> Result<(), Box<dyn Error>> {
        let Action::Many { count, key, ttl, bytes, batch, every, on: name } = action else {
            unreachable!("{action:?} is not many");
        };
        let node = self.node(on(name.as_ref()));
        let (request, responses) = (self.another(), Arc::new(Mutex::new(BTreeMap::new())));
        let numbers: Vec<_> = (1..=*count).collect();
        for numbers in numbers.chunks(batch.unwrap_or(*count)) {
            for number in numbers.iter().copied() {
                let command = set(&format!("{key}/{number}"), "x", *ttl, *bytes)?;
                let (node, output) = (node.clone(), self.world.output.clone());
                let (responses, key, count) = (Arc::clone(&responses), key.clone(), *count);
                self.world.spawn(async move {
                    let response =
                        node.propose(command, Duration::from_millis(TIMEOUT_MILLIS)).await;
                    let mut all = lock(&responses);
                    all.insert(number, response);
                    if all.len() == count {
                        let all: Vec<_> = all.values().cloned().collect();
                        for line in shown::responses(&all) {
                            output.add(request, format!("{key}: {line}"));
                        }
                    }
                });
            }
            self.world.pass(Duration::from_millis(every.unwrap_or(0)));
        }
        Ok(())
    }

    fn request(
        &mut self,
        name: &str,
        key: &str,
        command: Command,
        timeout: Duration,
        only_in: Option<Term>,
    ) {
        let (node, output, label) = (self.node(name), self.world.output.clone(), key.to_owned());
        let request = self.another();
        let waiting = self.world.spawn(async move {
            let response = match only_in {
                Some(term) => node.inner.proposer.propose_in(term, command, timeout).await,
                None => node.propose(command, timeout).await,
            };
            output.add(request, format!("{label}: {}", shown::response(&response)));
        });
        self.waiting.insert(key.to_owned(), waiting);
    }

    fn group(
        &mut self,
        pairs: &[(String, String)],
        bytes: Option<usize>,
        name: Option<&String>,
    ) -> Output {
        let commands: Result<Vec<_>, _> =
            pairs.iter().map(|(key, value)| set(key, value, None, bytes)).collect();
        let (node, output, commands) = (self.node(on(name)), self.world.output.clone(), commands?);
        let keys = pairs.iter().map(|(key, _)| &**key).collect::<Vec<_>>().join(" ");
        let request = self.another();
        self.world.spawn(async move {
            let response = match node.inner.proposer.propose_group(commands, true).await {
                Ok(Response::Applied(at)) => format!("{keys}: in {}, after {}", at.entry, at.skip),
                Ok(other) => format!("{keys}: {other:?}"),
                Err(why) => format!("{keys}: {}", super::WriteError::from(why)),
            };
            output.add(request, response);
        });
        Ok(String::new())
    }

    /// Runs the commands that show the state of the machines.
    fn look(&mut self, action: &Action) -> Output {
        Ok(match action {
            // In the runtime, so that the paused clock applies.
            Action::Roles => self.world.run(async {
                lines(self.world.machines.keys().map(|name| {
                    let role = self.world.consensus(name).map(shown::role);
                    format!("{name} {}", role.as_deref().unwrap_or("is stopped"))
                }))
            }),
            Action::Get { on: name, keys } => {
                let now = self.node(on(name.as_ref())).now();
                let keys =
                    keys.iter().map(|key| KeyPath::clean(key)).collect::<Result<Vec<_>, _>>()?;
                lines(keys.iter().map(|key| match now.state.tree().entry(key) {
                    Some(TreeEntry::File { value, .. }) => format!("{key}={value}"),
                    Some(TreeEntry::Directory) => format!("{key} is a directory"),
                    None => format!("{key} does not exist"),
                }))
            }
            Action::Ring { on: name } => {
                let now = self.node(on(name.as_ref())).now();
                lines(now.state.ring().events().map(|event| shown::event(event)))
            }
            Action::Expired { on: name } => {
                let now = self.node(on(name.as_ref())).now();
                lines(shown::expired(now.state.ring().events()))
            }
            Action::Log { on: name } => {
                let machine =
                    self.world.machines.get_mut(on(name.as_ref())).ok_or("no such machine")?;
                let entries = machine.log.since(machine.seen);
                machine.seen = entries.last().map_or(machine.seen, |last| last.id.index.next());
                lines(entries.iter().map(|entry| shown::entry(entry)))
            }
            Action::Checkpoint { on: name } => {
                let machine = &self.world.machines[on(name.as_ref())];
                let now = machine.node().now();
                let membership = machine.node().inner.consensus.membership();
                let (membership, state) = ((Some(LogId::default()), membership), now.state.clone());
                let applied = now.applied;
                machine.checkpoints().write(&Checkpoint { applied, membership, state })?;
                format!("at {}\n", now.state.position().index)
            }
            other => unreachable!("{other:?} is nothing to look at"),
        })
    }

    fn watch(&mut self, action: &Action) -> Output {
        match action {
            Action::Watch { name, key, from, after, children, only, on: machine } => {
                let node = self.node(on(machine.as_ref()));
                let prefix = key.as_ref().map_or(Ok(KeyPath::root()), |key| KeyPath::clean(key))?;
                let only = only.as_ref().map(|name| Actions::NONE.with(name).ok_or("no action"));
                let filter = Filter {
                    children: children.unwrap_or_default(),
                    actions: only.transpose()?.unwrap_or(Actions::ALL),
                    ..Filter::below(prefix)
                };
                let start = match (from, after) {
                    (Some(index), _) => Start::Index(Index(*index)),
                    (None, Some(number)) => Start::After(EventNumber(*number)),
                    (None, None) => Start::Now,
                };
                let timeout = Duration::from_millis(TIMEOUT_MILLIS);
                let client = node.client(Principal::Owner);
                let watch = self.world.run(client.watch(filter, start, timeout))?;
                self.watches.insert(name.clone(), watch);
            }
            Action::Drop(name) => drop(self.watches.remove(name)),
            Action::Next { name, count } => {
                let results = self.take(name, count.unwrap_or(1))?;
                return Ok(lines(results.into_iter().map(|result| match result {
                    Received::Event(event, from) => format!("{} ({from})", shown::event(&event)),
                    Received::Nothing => "waits".to_owned(),
                    Received::End(error) => error,
                })));
            }
            Action::Rest(name) => return Ok(runs(self.take(name, usize::MAX)?)),
            Action::Seen(name) => {
                let watch = self.watches.get_mut(name).ok_or("no such watch")?;
                return Ok(match watch.seen() {
                    Seen::Upto(position) => format!("up to {}\n", position.event),
                    Seen::NothingBefore(index) => format!("nothing before {index}\n"),
                });
            }
            Action::Follow(name) => {
                let mut watch = self.watches.remove(name).ok_or("no such watch")?;
                let (output, name, request) =
                    (self.world.output.clone(), name.clone(), self.another());
                self.world.spawn(async move {
                    loop {
                        match watch.next().await {
                            Ok(event) => {
                                output.add(request, format!("{name}: {}", shown::event(&event)));
                            }
                            Err(error) => return output.add(request, format!("{name}: {error}")),
                        }
                    }
                });
            }
            other => unreachable!("{other:?} is no watch"),
        }
        Ok(String::new())
    }

    /// Reads the events of a watch until it has to wait.
    fn take(&mut self, name: &str, count: usize) -> Result<Vec<Received>, Box<dyn Error>> {
        let watch = self.watches.get_mut(name).ok_or("no such watch")?;
        let mut all = Vec::new();
        while all.len() < count {
            let from = if watch.is_behind() { "log" } else { "ring" };
            all.push(match self.world.at_once(watch.next()) {
                Some(Ok(event)) => Received::Event(event, from),
                Some(Err(error)) => Received::End(error.to_string()),
                None => Received::Nothing,
            });
            if !matches!(all.last(), Some(Received::Event(..))) {
                break;
            }
        }
        Ok(all)
    }
}

/// The result of reading a watch.
enum Received {
    /// An event, and its source.
    Event(Arc<TreeEvent>, &'static str),
    Nothing,
    End(String),
}

/// Summarizes the results of a watch: one line for consecutive events from the same source.
fn runs(results: Vec<Received>) -> String {
    let mut shown = Vec::new();
    let mut run: Option<(EventNumber, EventNumber, &str)> = None;
    let line = |(first, last, from)| format!("{first} to {last} ({from})");
    for result in results {
        match result {
            Received::Event(event, from) => {
                let number = event.number;
                run = match run {
                    Some((first, last, same)) if last.next() == number && same == from => {
                        Some((first, number, from))
                    }
                    before => {
                        shown.extend(before.map(line));
                        Some((number, number, from))
                    }
                };
            }
            Received::Nothing => shown.extend(run.take().map(line)),
            Received::End(error) => {
                shown.extend(run.take().map(line));
                shown.push(error);
            }
        }
    }
    lines(shown.into_iter())
}

fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.map(|line| line + "\n").collect()
}
