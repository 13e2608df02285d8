//! Runs the golden scripts of the published state and of the recent commits.
//!
//! ```text
//! set KEY=VALUE… [ttl=S] [long=true]     applies an entry; long: as one that takes long
//! delete KEY
//! at S                       sets the time of the next batch
//! blank                      applies an entry without commands
//! jump N                     publishes a state of another machine, N commands and entries ahead
//! listen NAME KEY            waits for events at a key or below it, repeatedly
//! wait NAME [index=N] [entry=N]          waits for a state that contains this command or entry
//! look NAME                  holds the current state
//! shown NAME                 shows the position of a held state, and whether it is the newest
//! place                      shows whether the state is still at the address of the last `place`
//! drop NAME                  drops a listener, a held state or a ticket
//! end                        drops the publisher
//! keep NAME                  takes a ticket for commits from here on
//! of NAME ENTRY [skip=N] [count=N]       shows commits of an entry
//! note N [bytes=N]           applies N entries, each of which sets a key to a value of that size
//! check                      makes a check of the current state
//! compare [entry=N]          compares the state with the check; entry: as one of that entry
//! ```
//!
//! Each script is a test, and its first lines state what its output shows.
//!
//! ```text
//! cargo test --lib publishing::scripts::published_state::wait
//! UPDATE_GOLDENFILES=1 cargo test --lib publishing::scripts
//! ```
//!
//! The second command records all outputs again. Compare the changes with the claims.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::{Arc, Mutex};

use etcd_base::util::lock::lock;
use etcd_base::util::{scripts_are_tests, timeout};
use etcd_log::{Batch, Check, Command, Index, InvalidKey, KeyPath, LogId, LogTime, RaftIndex, Ttl};
use etcd_projections::{Commit, Position, State, TreeChange, TreeEvent, unknown_variant};
use test_each_file::test_each_path;
use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;

use super::filter::Filter;
use super::published::{self, Published, Publisher, StateReader};
use super::recent_commits::Ticket;

/// The number of events in the ring.
const RING: usize = 5;

/// How often the test yields to the waiting tasks before the script continues.
const TURNS: usize = 100;

test_each_path! { in "tests/scripts/published" as published_state => run }

fn run(script: &Path) {
    timeout::begin();
    let recorded = goldenscript::run(&mut Runner::new(), script);
    recorded.unwrap_or_else(|error| panic!("{}: {error}", script.display()));
}

#[test]
fn all_scripts_are_tests() {
    let dir = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    scripts_are_tests::check(
        dir,
        "tests/scripts/published",
        "publishing::scripts::published_state",
    );
}

struct Runner {
    runtime: Runtime,
    /// `None` after `end`.
    publisher: Option<Publisher>,
    reader: StateReader,
    /// The time of the next batch, in seconds.
    now: u64,
    /// The next entry.
    entry: RaftIndex,
    /// The waiting tasks.
    waiting: BTreeMap<String, AbortHandle>,
    kept: BTreeMap<String, Arc<Published>>,
    tickets: BTreeMap<String, Ticket>,
    /// The address of the state at the last `place`.
    place: usize,
    check: Option<Check>,
    /// The number of tasks that have begun to wait.
    waited: usize,
    /// The output of woken tasks, by the order in which they began to wait.
    output: Arc<Mutex<BTreeMap<usize, Vec<String>>>>,
}

/// The commands of a script.
#[derive(Debug, goldenscript::Command)]
enum Action {
    Set {
        #[arg(key, optional)]
        ttl: Option<u64>,
        #[arg(key, optional)]
        long: bool,
        pairs: Vec<(String, String)>,
    },
    Delete(String),
    At(u64),
    Blank,
    Jump(u64),
    Listen {
        name: String,
        key: String,
    },
    Wait {
        name: String,
        #[arg(key, optional)]
        index: u64,
        #[arg(key, optional)]
        entry: u64,
    },
    Look(String),
    Shown(String),
    Place,
    Drop(String),
    End,
    Keep(String),
    Of {
        name: String,
        entry: u64,
        #[arg(key, optional)]
        skip: usize,
        #[arg(key, optional)]
        count: Option<usize>,
    },
    Note {
        entries: u64,
        #[arg(key, optional)]
        bytes: usize,
    },
    Check,
    Compare {
        #[arg(key, optional)]
        entry: Option<u64>,
    },
}

type Output = Result<String, Box<dyn Error>>;

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(&mut self, action: &Action, _context: &goldenscript::Context) -> Output {
        let shown = match action {
            Action::Set { ttl, long, pairs } => {
                let set = |(key, value): &(String, String)| {
                    let (key, value) = (KeyPath::clean(key)?, Arc::from(&**value));
                    Ok(Command::Set { key, value, ttl: ttl.and_then(Ttl::new) })
                };
                let commands = pairs.iter().map(set).collect::<Result<_, InvalidKey>>()?;
                self.apply(Some(commands), *long)?
            }
            Action::Delete(key) => {
                self.apply(Some(vec![Command::Delete { key: KeyPath::clean(key)? }]), false)?
            }
            Action::Blank => self.apply(None, false)?,
            Action::Jump(further) => self.jump(*further)?,
            Action::At(second) => {
                self.now = *second;
                String::new()
            }
            Action::Listen { .. } | Action::Wait { .. } => self.wait(action)?,
            Action::Drop(name) => {
                self.kept.remove(name);
                self.tickets.remove(name);
                self.waiting.remove(name).inspect(AbortHandle::abort);
                String::new()
            }
            Action::End => {
                self.publisher = None;
                String::new()
            }
            Action::Keep(_) | Action::Of { .. } | Action::Note { .. } => self.keep(action)?,
            others => self.look(others)?,
        };
        // Lets woken tasks produce their output.
        self.runtime.block_on(async {
            for _ in 0..TURNS {
                tokio::task::yield_now().await;
            }
        });
        let mut output = lock(&self.output);
        // The order in which tasks are woken is random, so the output is sorted.
        Ok(shown + &lines(std::mem::take(&mut *output).into_values().flatten()))
    }
}

impl Runner {
    fn new() -> Self {
        let runtime = Builder::new_current_thread().build().expect("a runtime of one thread");
        let (publisher, reader) =
            published::channel(State::new(RING), None, etcd_base::memory::Memory::default());
        Self {
            runtime,
            publisher: Some(publisher),
            reader,
            now: 0,
            entry: RaftIndex(1),
            waiting: BTreeMap::new(),
            kept: BTreeMap::new(),
            tickets: BTreeMap::new(),
            place: 0,
            check: None,
            waited: 0,
            output: Arc::default(),
        }
    }

    /// Applies an entry, as the state machine does.
    fn apply(&mut self, commands: Option<Vec<Command>>, takes_long: bool) -> Output {
        let publisher = self.publisher.as_ref().ok_or("nothing is applied any more")?;
        let time = LogTime(self.now * 1_000_000_000);
        let batch = commands.map(|commands| Batch::new(time, commands));
        let id = LogId { index: self.entry, ..LogId::default() };
        self.entry = self.entry.next();
        let (mut ticket, before) = (self.reader.take_ticket(), publisher.now().state.bookmark());
        publisher.apply(id, batch.as_ref(), takes_long);
        let commits = ticket.take_after(before).unwrap_or_default();
        Ok(lines(commits.iter().map(|commit| commit_shown(commit))))
    }

    /// Publishes a state of another machine.
    fn jump(&mut self, further: u64) -> Output {
        let publisher = self.publisher.as_ref().ok_or("nothing is applied any more")?;
        let mut state = publisher.now().state.clone();
        for _ in 0..further {
            let time = LogTime(self.now * 1_000_000_000);
            let key = KeyPath::clean("elsewhere")?;
            let set = Command::Set { key, value: Arc::from("x"), ttl: None };
            state.commit_entry(self.entry, Some(&Batch::new(time, vec![set])));
            self.entry = self.entry.next();
        }
        let last = LogId { index: RaftIndex(self.entry.0 - 1), ..LogId::default() };
        publisher.install(state, Some(last));
        Ok(String::new())
    }

    /// Starts a task that waits for events or for a state.
    fn wait(&mut self, action: &Action) -> Output {
        self.waited += 1;
        let (output, number) = (Arc::clone(&self.output), self.waited);
        let add = move |line| {
            let mut output = lock(&output);
            output.entry(number).or_default().push(line);
        };
        let reader = self.reader.clone();
        let (name, waiting) = match action {
            Action::Listen { name, key } => {
                let listener = reader.listen(&Filter::below(KeyPath::clean(key)?));
                let label = name.clone();
                let listening = self.runtime.spawn(async move {
                    loop {
                        listener.signal().notified().await;
                        add(format!("{label} is woken"));
                    }
                });
                (name, listening)
            }
            Action::Wait { name, index, entry } => {
                let (label, index, entry) = (name.clone(), Index(*index), RaftIndex(*entry));
                let waiting = self.runtime.spawn(async move {
                    let has_reached = |now: &Published| {
                        let applied = now.applied.map_or_default(|id| id.index);
                        now.state.position().index >= index && applied >= entry
                    };
                    let come = reader.wait_for(has_reached).await;
                    let come = come.map_or("nothing more".to_owned(), |now| stand(&now));
                    add(format!("{label} sees {come}"));
                });
                (name, waiting)
            }
            other => return Err(format!("not a wait: {other:?}").into()),
        };
        self.waiting.insert(name.clone(), waiting.abort_handle());
        Ok(String::new())
    }

    /// Runs the commands that show the state.
    fn look(&mut self, action: &Action) -> Output {
        Ok(match action {
            Action::Look(name) => {
                let now = self.reader.now();
                let shown = format!("{}\n", stand(&now));
                self.kept.insert(name.clone(), now.into_shared());
                shown
            }
            Action::Shown(name) => {
                let kept = self.kept.get(name).ok_or("no such state is held")?;
                let is_newest = Arc::ptr_eq(kept, &self.reader.now().into_shared());
                format!("{}{}\n", stand(kept), if is_newest { ", the newest" } else { "" })
            }
            Action::Place => {
                let place = Arc::as_ptr(&self.reader.now().into_shared()).addr();
                let before = std::mem::replace(&mut self.place, place);
                format!("{}\n", if before == place { "where it was" } else { "elsewhere" })
            }
            Action::Check => {
                let now = self.reader.now();
                let Position { index, event, time } = now.state.position();
                let (entry, digest) = (now.applied.map(|id| id.index), now.state.digest());
                self.check = Some(Check { entry, index, event, time, digest });
                String::new()
            }
            Action::Compare { entry } => {
                let mut check = self.check.ok_or("there is no check")?;
                check.entry = entry.map(RaftIndex).or(check.entry);
                let compared = self.reader.compare(&check);
                compared.map_or("it differs\n", |()| "nothing differs\n").to_owned()
            }
            other => return Err(format!("nothing to see: {other:?}").into()),
        })
    }

    /// Runs the commands of the recent commits.
    fn keep(&mut self, action: &Action) -> Output {
        match action {
            Action::Keep(name) => {
                self.tickets.insert(name.clone(), self.reader.take_ticket());
            }
            Action::Of { name, entry, skip, count } => {
                let ticket = self.tickets.get(name).ok_or("no such ticket")?;
                return Ok(match ticket.receipts(RaftIndex(*entry), *skip, count.unwrap_or(1)) {
                    Some(receipts) => lines(receipts.iter().map(|it| commit_shown(&it.commit))),
                    None => "not at hand\n".to_owned(),
                });
            }
            Action::Note { entries, bytes } => {
                let value = Arc::from("v".repeat(*bytes));
                for _ in 0..*entries {
                    let key = KeyPath::root().child(&self.entry.0.to_string());
                    let set = Command::Set { key, value: Arc::clone(&value), ttl: None };
                    self.apply(Some(vec![set]), false)?;
                }
            }
            other => return Err(format!("nothing to keep: {other:?}").into()),
        }
        Ok(String::new())
    }
}

fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.map(|line| line + "\n").collect()
}

fn stand(published: &Published) -> String {
    let Position { index, event, .. } = published.state.position();
    let applied = published.applied.map_or("nothing".to_owned(), |id| id.index.to_string());
    format!("{index} {event}, applied {applied}")
}

#[deny(clippy::wildcard_enum_match_arm)]
fn commit_shown(commit: &Commit) -> String {
    let event = match (&commit.result, commit.events().next()) {
        (Err(why), _) => return format!("{} refused: {why}", commit.position.index),
        (Ok(_), None) => return "a tick".to_owned(),
        (Ok(_), Some(event)) if event.size() > 1000 => return "an event of many bytes".to_owned(),
        (Ok(_), Some(event)) => event,
    };
    let TreeEvent { number, index, key, change, .. } = &**event;
    let change = match change {
        TreeChange::Set { value, .. } => format!("set {key}={value}"),
        TreeChange::Delete { .. } => format!("delete {key}"),
        TreeChange::DeleteDir => format!("delete directory {key}"),
        TreeChange::Expire { .. } => format!("expire {key}"),
        TreeChange::Refresh { .. } => format!("refresh {key}"),
        change => unknown_variant(change),
    };
    format!("{number} {index} {change}")
}
