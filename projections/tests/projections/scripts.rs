//! Runs golden scripts: they apply commands, and show the outcomes and the resulting state.
//!
//! ```text
//! set KEY=VALUE… [ttl=S]     testandset KEY FROM TO [ttl=S]      delete KEY      deletedir KEY
//! create KEY VALUE [ttl=S]   testanddelete KEY FROM
//! put_back KEY [base=N] STEP…  a restore; a step is `KEY=VALUE`, `KEY=` (delete) or `KEY/=`
//! stage KEY [after=N] STEP…  put_back_staged KEY AFTER     a restore in several commands
//! sync ID [format=N]   upgrade N   join NAME NODE [port=P]   leave NAME
//! sleep S  at S              the next batch is S seconds later, or at second S
//! request ID [since=N]       the next command has this request id; its first attempt was after
//!                            command N
//! by USER                    the next command has this user
//! user, role, token, auth    access control: see runner/accounts.rs
//! may USER read|below|write KEY   may USER everything   the user `anonymous` is unauthenticated
//! txn JSON  compact N        writes of etcd v3; the JSON is that of the log
//! grant ID S  keepalive ID  revoke ID  extend SECOND      leases; the last is that of a new leader
//! shift TO [from=S] [grace=S] [fast=true]                 shifts the leases, from and to a second
//! attach ID KEY=VALUE…       a transaction that sets keys with a lease
//! range START,END            the keys of a range with created, modified and version; revision
//! tick                       a batch without commands
//! tree  list KEY  ring  since N  from_index N  deadlines  machines  format  requests
//! position  digest
//! restore [ring=N]           convert the state to a checkpoint and back
//! ```
//!
//! Each script is a test. Its first lines state what its output shows.
//!
//! ```text
//! cargo test -p etcd-projections renew
//! UPDATE_GOLDENFILES=1 cargo test -p etcd-projections scripts
//! ```
//!
//! The second command updates the output of all scripts. Compare the changes with the statements in
//! the scripts.

mod accounts;

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use etcd_log::{
    AuthenticatedCommand, Batch, ClusterId, Command, EventNumber, IdempotentCommand, Index,
    InvalidKey, KeyPath, LeaseChange, LeaseId, LeaseShift, LogFormat, LogTime, Machine, NodeId,
    PutLease, RequestHash, RequestId, Restore, RestoreChange, Revision, Stage, StagedRestore,
    TestAndSet, Ttl, Txn, TxnStep, UserName,
};
use etcd_projections::{
    CheckpointItem, Commit, KeyRevisions, RecordedResult, RequestRecord, State, Success,
    TreeChange, TreeEntry, TreeEvent, unknown_variant,
};
use test_each_file::test_each_path;

use crate::scripts_are_tests;
use crate::timeout;

test_each_path! { in "projections/tests/scripts" as golden => run }

fn run(script: &Path) {
    timeout::begin();
    let recorded = goldenscript::run(&mut Runner::new(), script);
    recorded.unwrap_or_else(|error| panic!("{}: {error}", script.display()));
}

#[test]
fn all_scripts_are_tests() {
    scripts_are_tests::check(
        Path::new(env!("CARGO_MANIFEST_DIR")),
        "tests/scripts",
        "scripts::golden",
    );
}

struct Runner {
    state: State,
    /// The time of the next batch, in seconds since the epoch.
    now: u64,
    /// The request id of the next command.
    request: Option<RequestId>,
    /// An index from before its first attempt; by default the current one.
    since: Option<Index>,
    /// The user of the next command.
    by: Option<UserName>,
}

impl Runner {
    fn new() -> Self {
        Self { state: State::new(5), now: 0, request: None, since: None, by: None }
    }

    fn apply(&mut self, mut commands: Vec<Command>) -> String {
        if let Some(id) = self.request.take() {
            let since = self.since.take().unwrap_or(self.state.position().index);
            let asked = |command| asked(id.clone(), since, command);
            commands = commands.into_iter().map(asked).collect();
        }
        if let Some(user) = self.by.take() {
            let signed =
                |command| AuthenticatedCommand { user: user.clone(), command: Box::new(command) };
            commands = commands.into_iter().map(signed).map(Command::By).collect();
        }
        let time = LogTime(self.now * 1_000_000_000);
        let commits = self.state.commit(&Batch::new(time, commands));
        lines(commits.iter().flat_map(shown))
    }

    fn query(&self, query: &Action) -> Result<String, Box<dyn Error>> {
        let state = &self.state;
        Ok(match query {
            Action::Tree => lines(
                state.tree().entries().map(|(key, node)| format!("{key}{}", node_shown(node))),
            ),
            Action::List(directory) => {
                let directory = KeyPath::clean(directory)?;
                let children = state.tree().entries_in(&directory);
                lines(children.map(|(key, node)| format!("{}{}", key.name(), node_shown(node))))
            }
            Action::Ring => lines(state.ring().events().map(|event| event_shown(event))),
            Action::Since(number) if state.ring().holds_from(EventNumber(*number)) => lines(
                state.ring().events_since(EventNumber(*number)).map(|event| event_shown(event)),
            ),
            Action::FromIndex(index) if state.ring().reaches_back_to(Index(*index)) => {
                format!("{}\n", state.ring().first_at(Index(*index)))
            }
            Action::Since(_) | Action::FromIndex(_) => "older than the ring\n".to_owned(),
            Action::Deadlines => lines(
                state.expiry().iter().map(|(deadline, key)| format!("{} {key}", seconds(deadline))),
            ),
            Action::Machines => lines(state.machines().iter().map(|machine| {
                let Machine { name, node, peer_url, client_url } = machine;
                format!("{name} {node} {peer_url} {client_url}")
            })),
            Action::Requests => lines(state.requests().records().map(first_response)),
            Action::May(words) => accounts::may(state, words)?,
            Action::Format => format!("{}\n", state.format()),
            Action::Position => {
                let position = state.position();
                format!("{} {} {}\n", position.index, position.event, seconds(position.time))
            }
            Action::Digest => format!("{}\n", state.digest()),
            Action::Range(range) => lines(state.tree().keys_in(&range.parse()?).map(|found| {
                let KeyRevisions { created, modified, version } = found.revisions;
                let lease = found.lease.map_or_default(|id| format!(" lease {:x}", id.0));
                let revisions = format!("{} {} {version}", created.0, modified.0);
                format!("{}={} {revisions}{lease}", found.key, found.value)
            })),
            Action::Revision => format!("{}\n", state.tree().revision()),
            other => return Err(format!("no query: {other:?}").into()),
        })
    }
}

/// The commands of a script.
#[derive(Debug, goldenscript::Command)]
enum Action {
    Set {
        #[arg(key, optional)]
        ttl: Option<u64>,
        pairs: Vec<(String, String)>,
    },
    #[command(name = "testandset")]
    TestAndSet {
        key: String,
        from: String,
        to: String,
        #[arg(key, optional)]
        ttl: Option<u64>,
    },
    Create {
        key: String,
        value: String,
        #[arg(key, optional)]
        ttl: Option<u64>,
    },
    #[command(name = "testanddelete")]
    TestAndDelete {
        key: String,
        from: String,
    },
    PutBack {
        key: String,
        #[arg(key, optional)]
        base: Option<u64>,
        steps: Vec<(String, String)>,
    },
    Stage {
        key: String,
        #[arg(key, optional)]
        after: Option<u64>,
        steps: Vec<(String, String)>,
    },
    PutBackStaged(String, u64),
    Delete(String),
    #[command(name = "deletedir")]
    DeleteDir(String),
    #[command(name = "deletetree")]
    DeleteTree(String),
    Refresh {
        key: String,
        ttl: u64,
        #[arg(key, optional)]
        from: Option<String>,
    },
    Sync {
        cluster: u64,
        #[arg(key, optional)]
        format: Option<u32>,
    },
    Upgrade(u32),
    Join {
        name: String,
        node: u64,
        #[arg(key, optional)]
        port: Option<u16>,
    },
    Leave(String),
    Request {
        id: String,
        #[arg(key, optional)]
        since: Option<u64>,
    },
    User(Vec<String>),
    Role(Vec<String>),
    Token(Vec<String>),
    Auth(String),
    By(String),
    May(Vec<String>),
    Sleep(u64),
    At(u64),
    Tick,
    Restore {
        #[arg(key, optional)]
        ring: Option<usize>,
    },
    Tree,
    List(String),
    Ring,
    Since(u64),
    FromIndex(u64),
    Deadlines,
    Machines,
    Format,
    Requests,
    Position,
    Digest,
    Txn(String),
    Compact(u64),
    Grant(u64, u64),
    #[command(name = "keepalive")]
    KeepAlive(u64),
    Revoke(u64),
    Extend(u64),
    Shift {
        to: u64,
        #[arg(key, optional)]
        from: Option<u64>,
        #[arg(key, optional)]
        grace: Option<u64>,
        #[arg(key, optional)]
        fast: Option<bool>,
    },
    Attach {
        id: u64,
        pairs: Vec<(String, String)>,
    },
    Range(String),
    Revision,
}

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(
        &mut self,
        action: &Action,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        match action {
            Action::By(user) => self.by = Some(user.parse()?),
            Action::Request { id, since } => {
                self.request = Some(id.parse()?);
                self.since = since.map(Index);
            }
            Action::Sleep(seconds) => self.now += seconds,
            Action::At(second) => self.now = *second,
            Action::Restore { ring } => {
                let items: Vec<CheckpointItem> = self.state.checkpoint_items().collect();
                let header = self.state.snapshot_header();
                self.state = State::from_checkpoint(&header, items, ring.unwrap_or(5))?;
            }
            action => {
                return match self.commands(action)? {
                    Some(commands) => Ok(self.apply(commands)),
                    None => self.query(action),
                };
            }
        }
        Ok(String::new())
    }
}

impl Runner {
    /// Returns the commands of a batch; `None` if the action is a query.
    fn commands(&self, action: &Action) -> Result<Option<Vec<Command>>, Box<dyn Error>> {
        Ok(Some(match action {
            Action::Set { ttl, pairs } => {
                let set = |(key, value): &(String, String)| {
                    let (key, value) = (KeyPath::clean(key)?, Arc::from(&**value));
                    Ok(Command::Set { key, value, ttl: ttl.and_then(Ttl::new) })
                };
                pairs.iter().map(set).collect::<Result<_, InvalidKey>>()?
            }
            Action::TestAndSet { key, from, to, ttl } => {
                let (key, ttl) = (KeyPath::clean(key)?, ttl.and_then(Ttl::new));
                let (prev_value, value) = (Arc::from(&**from), Arc::from(&**to));
                vec![Command::TestAndSet(TestAndSet { key, prev_value, value, ttl })]
            }
            Action::Delete(key) => vec![Command::Delete { key: KeyPath::clean(key)? }],
            Action::DeleteDir(key) => vec![Command::DeleteDir { key: KeyPath::clean(key)? }],
            Action::DeleteTree(key) => vec![Command::DeleteTree { key: KeyPath::clean(key)? }],
            Action::Refresh { key, ttl, from } => {
                let (key, ttl) = (KeyPath::clean(key)?, Ttl::new(*ttl).ok_or("no ttl")?);
                vec![Command::Refresh { key, prev_value: from.as_deref().map(Arc::from), ttl }]
            }
            Action::Create { key, value, ttl } => {
                let (key, value) = (KeyPath::clean(key)?, Arc::from(&**value));
                vec![Command::Create { key, value, ttl: ttl.and_then(Ttl::new) }]
            }
            Action::TestAndDelete { key, from } => {
                let (key, prev_value) = (KeyPath::clean(key)?, Arc::from(&**from));
                vec![Command::TestAndDelete { key, prev_value }]
            }
            Action::PutBack { key, base, steps } => {
                let (key, last) = (KeyPath::clean(key)?, self.state.position().index);
                let base = base.map_or(last, Index);
                let changes = steps.iter().map(step).collect::<Result<_, _>>()?;
                vec![Command::Restore(Restore { key, at: Index(1), base, changes })]
            }
            Action::Stage { key, after, steps } => {
                let (key, after) = (Some(KeyPath::clean(key)?), after.map(Index));
                let changes = steps.iter().map(step).collect::<Result<_, _>>()?;
                vec![Command::Stage(Stage { key, after, changes })]
            }
            Action::PutBackStaged(key, after) => {
                let (key, base) = (Some(KeyPath::clean(key)?), self.state.position().index);
                let (at, after, guard, lag) = (Index(1), Index(*after), None, 0);
                vec![Command::RestoreStaged(StagedRestore { key, at, base, guard, after, lag })]
            }
            Action::Sync { cluster, format } => {
                let format = format.map_or(LogFormat::FIRST, LogFormat);
                vec![Command::Sync { cluster: ClusterId(*cluster), format }]
            }
            Action::Upgrade(format) => vec![Command::Upgrade { format: LogFormat(*format) }],
            Action::Join { name, node, port } => vec![Command::Join(Machine {
                name: Arc::from(&**name),
                node: NodeId(*node),
                peer_url: Arc::from(format!("http://h:{}", port.unwrap_or(7001))),
                client_url: Arc::from("http://h:4001"),
            })],
            Action::Leave(name) => vec![Command::Leave { name: Arc::from(&**name) }],
            Action::User(_) | Action::Role(_) | Action::Token(_) | Action::Auth(_) => {
                vec![accounts::command(action)?]
            }
            Action::Txn(json) => vec![Command::Txn(serde_json::from_str(json)?)],
            Action::Compact(revision) => vec![Command::Compact { revision: Revision(*revision) }],
            Action::Grant(..)
            | Action::KeepAlive(_)
            | Action::Revoke(_)
            | Action::Extend(_)
            | Action::Shift { .. }
            | Action::Attach { .. } => vec![lease_command(action)?],
            Action::Tick => vec![],
            _ => return Ok(None),
        }))
    }
}

/// Returns the command of an action on leases.
fn lease_command(action: &Action) -> Result<Command, Box<dyn Error>> {
    Ok(match action {
        Action::Grant(id, ttl) => lease(*id, LeaseChange::Grant(Ttl::new(*ttl).ok_or("no ttl")?)),
        Action::KeepAlive(id) => lease(*id, LeaseChange::KeepAlive),
        Action::Revoke(id) => lease(*id, LeaseChange::Revoke),
        Action::Extend(second) => Command::ExtendLeases { from: LogTime(second * 1_000_000_000) },
        Action::Shift { to, from, grace, fast } => Command::ShiftLeases(LeaseShift {
            from: LogTime(0).plus_seconds(from.unwrap_or(0)),
            to: LogTime(0).plus_seconds(*to),
            grace: grace.unwrap_or(0),
            fast: fast.unwrap_or(false),
        }),
        Action::Attach { id, pairs } => {
            let lease = PutLease::Lease(LeaseId(*id));
            let put = |(key, value): &(String, String)| {
                let (key, value) = (KeyPath::clean(key)?, Some(Arc::from(&**value)));
                Ok(TxnStep::Put { key, value, lease })
            };
            let steps = pairs.iter().map(put).collect::<Result<_, InvalidKey>>()?;
            Command::Txn(Txn::of(steps))
        }
        _ => return Err("not about leases".into()),
    })
}

fn lease(id: u64, change: LeaseChange) -> Command {
    Command::Lease { id: LeaseId(id), change, from: None }
}

/// Parses a step of a restore.
fn step((key, value): &(String, String)) -> Result<RestoreChange, InvalidKey> {
    let path = KeyPath::clean(key)?;
    Ok(match &**value {
        "" if key.ends_with('/') => RestoreChange::DeleteDir(path),
        "" => RestoreChange::Delete(path),
        value => RestoreChange::Set { key: path, value: Arc::from(value), ttl: None },
    })
}

/// Adds a request id to a command. The hash of a restore covers the key only.
fn asked(id: RequestId, since: Index, command: Command) -> Command {
    Command::As(match &command {
        Command::Restore(Restore { key, .. }) => {
            let hash = RequestHash::of([key.as_str()]);
            IdempotentCommand { id, hash, since, command: Box::new(command) }
        }
        _ => IdempotentCommand::new(id, since, command),
    })
}

fn first_response(first: &RequestRecord) -> String {
    let RequestRecord { request: requested, index, time, result, changed } = first;
    let result = match result {
        RecordedResult::Succeeded(event) => event_shown(event),
        RecordedResult::Refused(rejection) => format!("refused: {rejection}"),
        RecordedResult::Evicted => "evicted".to_owned(),
    };
    let at = requested.at.map_or(String::new(), |at| format!(" to {at}"));
    format!("{}{at} by {index} at {}: {result}; changed {changed}", requested.id, seconds(*time))
}

fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.map(|line| line + "\n").collect()
}

fn shown(commit: &Commit) -> impl Iterator<Item = String> {
    let index = commit.position.index;
    let first = match &commit.result {
        Ok(Success::Staged) => Some(format!("{index} staged")),
        Ok(Success::Txn(txn)) => {
            let branch = if txn.succeeded { "then" } else { "else" };
            Some(format!("{index} {branch}, {}", commit.revision))
        }
        Ok(Success::Tick) => Some(format!("tick at {}", seconds(commit.position.time))),
        Ok(_) => None,
        Err(refusal) => Some(format!("{index} refused: {refusal}")),
    };
    first.into_iter().chain(commit.events().map(|event| event_shown(event)))
}

fn event_shown(event: &TreeEvent) -> String {
    let TreeEvent { number, index, key, change, by, .. } = event;
    let change = match change {
        TreeChange::Set { value, prev, deadline } => {
            let prev = prev.as_ref().map_or("new".to_owned(), |prev| format!("was {prev}"));
            let until = deadline.map_or_default(|deadline| format!(" until {}", seconds(deadline)));
            format!("set {key}={value}{until}, {prev}")
        }
        TreeChange::Delete { prev, deadline } => {
            let until = deadline.map_or_default(|deadline| format!(" until {}", seconds(deadline)));
            format!("delete {key}, was {prev}{until}")
        }
        TreeChange::DeleteDir => format!("delete directory {key}"),
        TreeChange::Expire { prev, deadline } => {
            format!("expire {key}, was {prev} until {}", seconds(*deadline))
        }
        TreeChange::Refresh { deadline } => format!("refresh {key} until {}", seconds(*deadline)),
        change => unknown_variant(change),
    };
    let by = by.as_ref().map_or_default(|user| format!(" by {user}"));
    format!("{number} {index} {change}{by}")
}

fn node_shown(node: &TreeEntry) -> String {
    match node {
        TreeEntry::File { value, deadline: None } => format!("={value}"),
        TreeEntry::File { value, deadline: Some(deadline) } => {
            format!("={value} until {}", seconds(*deadline))
        }
        TreeEntry::Directory => "/".to_owned(),
    }
}

fn seconds(time: LogTime) -> String {
    format!("{}s", time.0 / 1_000_000_000)
}
