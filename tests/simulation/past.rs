//! Reads of the past: clients restore directories to earlier points in time. At the end, the past
//! states that a machine serves must equal a replay of its log, and its event history that of all
//! others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::authentication::Principal;
use etcd_log::{Batch, Command, Entry, Index, KeyPath, RequestId};
use etcd_machine::operations::{
    Client, Freshness, HistoryQuery, Node, PastError, PointInTime, UndoOutcome, UndoQuery,
    WriteError,
};
use etcd_machine::operations::{Traversal, TreeView};
use etcd_projections::{KeyTree, Refusal, State, TreeEntry, TreeEvent};
use etcd_storage::erasure_pass::{LogFiles, Progress};

use super::world::World;

/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a retry of a request that needs more of the log to be read.
const PAUSE: Duration = Duration::from_millis(100);

/// The number of points in time that are compared.
const POINTS: u64 = 8;

/// The files below a directory: values by key.
type Files = BTreeMap<String, String>;

fn values(pairs: &[(&str, &str)]) -> Files {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Writes into a directory of its own, restores it to an earlier index, and checks the result.
pub(crate) async fn restore_own_directory(world: &World, name: &str, node: &Client) {
    let top = KeyPath::clean(&format!("/own/{}", world.unique())).unwrap();
    let set = |key: &str, value: &str| {
        let key = KeyPath::clean(&format!("{top}/{key}")).unwrap();
        Command::Set { key, value: Arc::from(value), ttl: None }
    };
    let delete = Command::Delete { key: top.child("b") };
    let (before, after) =
        ([set("a", "1"), set("b", "2")], [set("a", "3"), delete, set("c/d", "4")]);
    let (then, now) = (values(&[("/a", "1"), ("/b", "2")]), values(&[("/a", "3"), ("/c/d", "4")]));
    let Some(at) = write(node, before).await else { return };
    if write(node, after).await.is_none() {
        return;
    }
    let point = PointInTime::Index(at);
    let query = UndoQuery::of(top.clone(), point);
    let id: Option<RequestId> = world.dice().one_in(2).then(|| world.unique().parse().unwrap());
    let restored = node.undo(query.clone(), id.clone(), TIMEOUT).await;
    if let (Ok(first), Some(id)) = (&restored, id)
        && let Ok(again) = node.undo(query, Some(id), TIMEOUT).await
        && again
            != (UndoOutcome {
                is_repeated: true,
                position: None,
                review: again.review.clone(),
                ..first.clone()
            })
    {
        world.violation(format_args!("{name} restored {top}: {first:?}, and then {again:?}"));
    }
    let expected = match &restored {
        Ok(restored) if restored.changed == 3 => vec![then],
        Err(PastError::Write(WriteError::Unknown)) => vec![then, now],
        Ok(_) => Vec::new(),
        Err(_) => vec![now],
    };
    let Ok(published) = node.read(&top, Freshness::Linearizable, TIMEOUT).await else { return };
    let found = files(published.state.tree(), &top);
    if !expected.contains(&found) {
        world.violation(format_args!("{name} restored {top}: {restored:?}, and has {found:?}"));
    }
}

/// Sends the commands one after the other. Returns the last index if all succeeded.
async fn write(node: &Client, commands: impl IntoIterator<Item = Command>) -> Option<Index> {
    let mut last = None;
    for command in commands {
        let commit = node.propose(command, TIMEOUT).await.ok()?.commit;
        // Authentication was enabled in between: the write had no effect.
        if let Err(Refusal::Denied(_)) = commit.result {
            return None;
        }
        last = Some(commit.position.index);
    }
    last
}

fn files(tree: &KeyTree, top: &KeyPath) -> Files {
    let files = tree.files_below(top).filter_map(|(key, node)| match node {
        TreeEntry::File { value, .. } => Some((key.as_str(), value)),
        TreeEntry::Directory => None,
    });
    files.map(|(key, value)| (key[top.as_str().len()..].to_owned(), value.to_string())).collect()
}

/// After the clients have stopped, compares what a machine serves of the past with its log.
pub(crate) async fn compare(world: World, name: String, node: Node) {
    // A log with fetched, redacted entries before original ones cannot be replayed until its own pass.
    while !world.is_quiet()
        || Progress::read(&world.stored(&name).checkpoint_store()).files == LogFiles::Mixed
    {
        tokio::time::sleep(PAUSE).await;
    }
    if world.is_damaged(&name) {
        // No check in the log has revealed the damage yet.
        return world.past_was_compared(&name);
    }
    let newest = node.now().state.position();
    let node = node.client(Principal::Owner);
    let Some(log) = log_of(&world, &name, newest.index) else {
        // The history is still being fetched, or was lost with the only machine that had it.
        return world.past_was_compared(&name);
    };
    let some = (0..POINTS).map(|_| Index(world.dice().number() % (newest.index.0 + 1)));
    for (index, tree) in replayed(&log, &some.collect()) {
        let Some(was) = read_tree(&world, &name, &node, index).await else { return };
        let stays = |(key, _): &(&KeyPath, &TreeEntry)| !crate::erasures::is_erasable(key);
        let found: Vec<_> = was.iter().filter(stays).collect();
        let expected: Entries = tree
            .files_below(&KeyPath::root())
            .map(|(key, file)| (key.clone(), file.clone()))
            .collect();
        let expected: Vec<_> = expected.iter().filter(stays).collect();
        if found != expected {
            let wrong: Vec<_> = found.iter().filter(|it| !expected.contains(it)).collect();
            let missing: Vec<_> = expected.iter().filter(|it| !found.contains(it)).collect();
            return world
                .violation(format_args!("{name} has {wrong:?} after {index}, not {missing:?}"));
        }
    }
    let Some(events) = history(&world, &name, &node).await else { return };
    let numbers = events.iter().map(|event| event.number.0);
    let count = events.len() as u64;
    if !numbers.clone().eq(1..=count) || count < newest.event.0 {
        let numbers: Vec<_> = numbers.collect();
        return world.violation(format_args!("the history of {name} has gaps: {numbers:?}"));
    }
    for event in &events {
        world.happened(&name, event);
    }
    world.past_was_compared(&name);
}

/// The log of a machine, if it contains this index on disk.
fn log_of(world: &World, name: &str, newest: Index) -> Option<Vec<Arc<Entry>>> {
    let log = world.stored(name).disk().history()?;
    let commands: usize =
        log.iter().filter_map(|entry| entry.batch()).map(|it| it.commands.len()).sum();
    (commands as u64 >= newest.0).then_some(log)
}

/// Replays a log and returns the trees after these indexes.
fn replayed(log: &[Arc<Entry>], points: &BTreeSet<Index>) -> BTreeMap<Index, KeyTree> {
    let (mut state, mut found) = (State::new(1), BTreeMap::new());
    let mut apply = |batch: &Batch| {
        state.commit(batch);
        let index = state.position().index;
        if points.contains(&index) {
            found.entry(index).or_insert_with(|| state.tree().clone());
        }
    };
    if points.contains(&Index(0)) {
        apply(&Batch::new(etcd_log::LogTime(0), Vec::new()));
    }
    for batch in log.iter().filter_map(|entry| entry.batch()) {
        if batch.commands.is_empty() {
            apply(batch);
        }
        // One command at a time, with the expiries before the first, as when a batch is applied at
        // once.
        for command in &batch.commands {
            apply(&Batch::new(batch.time, vec![command.clone()]));
        }
    }
    found
}

/// Files with their values and deadlines.
pub(crate) type Entries = BTreeMap<KeyPath, TreeEntry>;

/// Returns the files below the key of a view.
pub(crate) fn files_of(view: &TreeView) -> Result<Entries, PastError> {
    let steps = view.files(Traversal::default()).filter_map(Result::transpose);
    steps.map(|step| step.map(|(key, file)| (key, file.into_owned()))).collect()
}

/// Reads the tree at an index from a machine. Retries while the log is being read.
async fn read_tree(world: &World, name: &str, node: &Client, index: Index) -> Option<Entries> {
    loop {
        let root = KeyPath::root();
        let view = node
            .view_at(PointInTime::Index(index), &root, Freshness::Stale, TIMEOUT, files_of)
            .await;
        match view {
            Ok((_, files)) => return Some(files),
            Err(PastError::NotStored { .. } | PastError::Unavailable(_)) => {
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => {
                world
                    .violation(format_args!("{name} cannot read the state after {index}: {error}"));
                return None;
            }
        }
    }
}

/// Reads the whole event history from a machine. Retries while the log is being read.
async fn history(world: &World, name: &str, node: &Client) -> Option<Vec<Arc<TreeEvent>>> {
    let key = KeyPath::root();
    let query = HistoryQuery { key, recursive: true, from: None, to: None, reverse: false };
    loop {
        match history_once(node, query.clone(), Freshness::Stale).await {
            Ok(events) => return Some(events),
            Err(PastError::NotStored { .. } | PastError::Unavailable(_)) => {
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => {
                world.violation(format_args!("{name} cannot read its history: {error}"));
                return None;
            }
        }
    }
}

pub(crate) async fn history_once(
    node: &Client,
    query: HistoryQuery,
    freshness: Freshness,
) -> Result<Vec<Arc<TreeEvent>>, PastError> {
    let (mut found, mut events) = (Vec::new(), node.history(query, freshness, TIMEOUT).await?);
    while let Some(chunk) = events.next().await? {
        found.extend(chunk);
    }
    Ok(found)
}
