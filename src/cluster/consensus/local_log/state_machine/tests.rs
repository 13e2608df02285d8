//! Tests of what applying leaves in the event store. They have one thread, so the store's task runs only
//! while applying waits.

use std::path::Path;
use std::sync::Arc;

use etcd_base::util::timeout;
use etcd_log::{Batch, ClusterId, Command, Entry, KeyPath, LogTime, MemoryLog, Payload, RaftIndex};
use etcd_projections::{Position, State};
use etcd_storage::checkpoint::{CheckpointDistance, CheckpointFile, CheckpointStore};
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::events::{EventStore, EventWriter};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::*;
use crate::consensus::types::from_entry;
use crate::publishing::published;

fn open_events(dir: &Path, newest: Position) -> EventStore {
    EventStore::open(&dir.join("events"), ClusterId(1), newest).unwrap()
}

fn start(
    dir: &Path,
    distance: u64,
    written: impl Fn(&Checkpoint<Position>, &CheckpointFile) + Send + 'static,
) -> (StateMachine, EventStore) {
    let (start, disk) = (Checkpoint::empty(State::new(1)), DiskSpace::default());
    let events = open_events(dir, Position::default());
    let recording = Some(Arc::new(EventWriter::start(events.clone(), disk.clone()).unwrap()));
    let publisher =
        published::channel(start.state.clone(), None, etcd_base::memory::Memory::default())
            .0
            .storing(recording.clone());
    let store = CheckpointStore::new(dir.join("checkpoints"), 1);
    let stored = MachineStorage { log: MemoryLog::new(), checkpoints: store.clone(), disk };
    let distance = CheckpointDistance::Fixed(distance);
    let writer =
        CheckpointWriter::start(stored, distance, recording, move |checkpoint, file, _took| {
            written(checkpoint, file);
        });
    let checkpoints = Checkpoints::new(store, &start, None);
    (StateMachine::new(start.membership, publisher, checkpoints, writer), events)
}

/// Returns entries that overwrite a key with a value of this length, each this many times.
fn entries(
    length: usize,
    commands: &[usize],
) -> impl Stream<Item = io::Result<EntryResponder<TypeConfig>>> {
    let (key, value) = (KeyPath::clean("/key").unwrap(), "v".repeat(length));
    let set = Command::Set { key, value: value.as_str().into(), ttl: None };
    let entry = |(index, commands): (u64, &usize)| {
        let batch = Arc::new(Batch::new(LogTime(1), vec![set.clone(); *commands]));
        let id = LogId { index: RaftIndex(index), ..LogId::default() };
        Ok((from_entry(&Entry { id, payload: Payload::Batch(batch) }), None))
    };
    futures_util::stream::iter((0..).zip(commands).map(entry).collect::<Vec<_>>())
}

/// A start and a machine that catches up apply entries faster than their events are compressed.
#[tokio::test(start_paused = true)]
async fn long_replay_leaves_no_gap() {
    timeout::begin();
    let many_small = vec![1; 50];
    let one_beyond_the_limit = vec![1, 40, 1, 1];
    for commands in [many_small, one_beyond_the_limit] {
        let dir = TempDir::new().unwrap();
        let (mut machine, events) = start(dir.path(), u64::MAX, |_, _| {});
        machine.apply(entries(1 << 20, &commands)).await.unwrap();
        assert_eq!(events.ranges(), [Position::default()..events.newest()]);
    }
}

/// The process may be killed right after it has written the checkpoint.
#[tokio::test(start_paused = true)]
async fn events_are_in_files_before_their_checkpoint() {
    timeout::begin();
    let (dir, (sender, mut found)) = (TempDir::new().unwrap(), mpsc::unbounded_channel());
    let path = dir.path().to_owned();
    let (mut machine, events) = start(dir.path(), 1, move |checkpoint, _| {
        sender.send(open_events(&path, checkpoint.state).ranges()).unwrap();
    });
    machine.apply(entries(10, &[1, 1])).await.unwrap();
    assert_eq!(found.recv().await.unwrap(), [Position::default()..events.newest()]);
}

#[tokio::test(start_paused = true)]
async fn compared_placeholder_stops_the_machine_unless_it_is_inherited() {
    timeout::begin();
    let commands = [
        r#"{"setBytes":{"key":"/lock","value":{"erased":{"index":8},"bytes":5}}}"#,
        r#"{"testAndSet":{"key":"/lock","prevValue":"token","value":"next"}}"#,
    ];
    let [erased, compare] = commands.map(|it| serde_json::from_str(it).unwrap());
    let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat::BYTES };
    let batch = Arc::new(Batch::new(LogTime(1), vec![sync, erased, compare]));
    let entry = Entry { id: LogId::default(), payload: Payload::Batch(batch) };
    let apply_in = async |cluster| {
        let dir = TempDir::new().unwrap();
        let mut machine =
            start(dir.path(), u64::MAX, |_, _| {}).0.of_machine(cluster, LogFormat::NEWEST);
        machine.apply(futures_util::stream::iter([Ok((from_entry(&entry), None))])).await
    };
    let error = apply_in(ClusterId(1)).await.unwrap_err().to_string();
    assert!(error.contains("#3 compares an erased value"), "{error}");
    apply_in(ClusterId(2)).await.unwrap();
}
