//! The plan adds up, pools borrow only what is there, and readers give way.

use etcd_log::{Batch, ClusterId, Command, KeyPath, LogFormat, LogTime};
use etcd_projections::State;
use futures_util::FutureExt as _;
use std::sync::Arc;

use super::plan::MIN_MEMORY;
use super::*;
use crate::util::timeout;

const MIB: usize = 1 << 20;

/// A machine with 512 MiB.
struct Machine {
    memory: Memory,
    state: State,
}

impl Machine {
    /// Returns one with so many keys of a mebibyte.
    fn with(keys: usize) -> Self {
        let mut this = Self { memory: Memory::of(512 << 20), state: State::new(1) };
        this.apply(vec![Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST }]);
        this.write(0..keys);
        this
    }

    fn write(&mut self, keys: impl Iterator<Item = usize>) {
        let value = Arc::<str>::from("v".repeat(MIB));
        let key = |number| KeyPath::clean(&format!("/{number}")).unwrap();
        self.apply(
            keys.map(|it| Command::Set { key: key(it), value: Arc::clone(&value), ttl: None })
                .collect(),
        );
    }

    fn apply(&mut self, commands: Vec<Command>) {
        let commits = self.state.commit(&Batch::new(LogTime(1), commands));
        self.memory.note_state(&self.state);
        self.memory.note_commits(&commits.iter());
    }

    fn reader(&self) -> Hold {
        let reserved = self.memory.try_reserve(Pool::Reads, Hold::BASE_BYTES).unwrap();
        self.memory.hold(self.state.tree(), reserved)
    }
}

fn has_ended(hold: &Hold) -> bool {
    hold.ended().now_or_never().is_some()
}

#[test]
fn pools_add_up_to_the_memory() {
    assert!(Pool::ALL.iter().enumerate().all(|(at, (pool, _))| *pool as usize == at));
    for total in (0..400).map(|step| MIN_MEMORY + step * step * step * (MIB as u64 / 64)) {
        let plan = MemoryPlan::of(total);
        assert_eq!(Pool::ALL.iter().map(|(pool, _)| plan.share(*pool)).sum::<u64>(), total);
        assert!(plan.share(Pool::Copies) >= plan.share(Pool::Data) / 4 * 3, "{plan:?}");
        let lasting = plan.max(Pool::Watches) - plan.share(Pool::Watches);
        assert!(lasting <= plan.share(Pool::Copies), "{plan:?}");
    }
}

#[test]
fn threads_follow_the_cores_as_far_as_the_memory_allows() {
    let threads = |mebibytes: u64, cores| {
        let total = mebibytes << 20;
        let plan = MemoryPlan::with_cores(total, cores, None);
        assert_eq!(Pool::ALL.iter().map(|(pool, _)| plan.share(*pool)).sum::<u64>(), total);
        assert_eq!(plan.share(Pool::Data), MemoryPlan::of(total).share(Pool::Data));
        assert!(plan.share(Pool::Copies) >= plan.share(Pool::Data) / 3 * 2, "{plan:?}");
        (plan.workers(), plan.hashers())
    };
    assert_eq!(
        [1, 2, 8, 96].map(|cores| threads(65_536, cores)),
        [(1, 1), (1, 1), (4, 4), (48, 48)]
    );
    assert_eq!([256, 512, 2048].map(|memory| threads(memory, 96)), [(2, 1), (3, 1), (10, 2)]);
}

#[test]
fn data_has_less_than_half_of_the_memory() {
    let data = |mebibytes: u64| MemoryPlan::of(mebibytes << 20).share(Pool::Data) >> 20;
    assert_eq!([64, 256, 512, 16_576].map(data), [8, 32, 160, 8192]);
}

#[tokio::test]
async fn pool_has_its_share_whatever_the_others_borrow() {
    timeout::begin();
    let Machine { memory, .. } = Machine::with(150);
    let read = memory.try_reserve(Pool::Reads, memory.max_read().try_into().unwrap()).unwrap();
    assert_eq!(read.bytes() >> 20, 12 + 160 + 9);
    let requests: Vec<_> = (0..9).map_while(|_| memory.try_reserve(Pool::Requests, MIB)).collect();
    assert_eq!(requests.len(), 8);
    let mut waiting = Box::pin(memory.reserve(Pool::Requests, MIB));
    assert!((&mut waiting).now_or_never().is_none() && memory.is_exhausted(Pool::Requests));
    drop(read);
    assert_eq!(waiting.await.bytes(), MIB as u64);
}

#[test]
fn reader_learns_what_it_lacks() {
    let machine = Machine::with(150);
    let (first, second) = (machine.reader(), machine.reader());
    assert_eq!(first.add(100 * MIB), Ok(()));
    let shortage = Shortage { needed: 103 << 20, max: machine.memory.max_read() };
    assert_eq!(second.add(100 * MIB), Err(shortage));
    drop(first);
    assert_eq!(second.add(100 * MIB), Ok(()));
    drop(second);
    assert_eq!(machine.memory.used(Pool::Reads), 0);
}

#[test]
fn reader_that_pins_most_is_ended_when_the_memory_runs_out() {
    let mut machine = Machine::with(150);
    let first = machine.reader();
    machine.write(0..150);
    machine.write(0..150);
    assert_eq!(machine.memory.used(Pool::Copies) >> 20, 150, "each of its values counts once");
    let (second, page) = (machine.reader(), machine.reader());
    page.keep_only(2 * MIB);
    machine.write(0..10);
    assert!(!has_ended(&first));
    machine.write(10..30);
    machine.write(30..40);
    assert_eq!([&first, &second, &page].map(has_ended), [true, false, false]);
}

#[test]
fn reader_has_its_allowance_although_no_memory_is_left() {
    let mut machine = Machine::with(150);
    let _replay = machine.memory.take(Pool::Reads, machine.memory.max_read().try_into().unwrap());
    let reader = machine.memory.hold_with_allowance(machine.state.tree(), 16 << 20);
    assert_eq!(reader.add(5 * MIB), Ok(()));
    assert_eq!(reader.add(9 * MIB), Err(Shortage { needed: 17 << 20, max: 16 << 20 }));
    machine.write(0..7);
    assert!(!has_ended(&reader));
    machine.write(7..9);
    assert!(has_ended(&reader));
}

#[test]
fn readers_make_room_for_a_checkpoint() {
    let mut machine = Machine::with(150);
    let checkpoint = machine.memory.hold_for_checkpoint(machine.state.tree());
    let reader = machine.reader();
    reader.add(50 * MIB).unwrap();
    reader.keep_only(0);
    machine.write(0..150);
    assert_eq!([&checkpoint, &reader].map(has_ended), [false, true]);
}
