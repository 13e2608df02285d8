//! Tests of what the store costs: each value is on disk once, and each block is decoded once.

use std::{fs, thread};

use etcd_log::{ClusterId, Command, EventNumber, Index, KeyPath, KeyRange, LogTime, Revision};
use etcd_log::{PutLease, Txn, TxnStep, Value};
use etcd_projections::Position;

use super::encoding::encode;
use super::fixtures::{read_all, stored};
use super::test_store::{TestStore, noise, put};
use super::{Effect, EventSpan, EventStore, Interest};
use crate::directory::disk_space::DiskSpace;

const KEYS: usize = 300;
const VALUE_BYTES: usize = 8000;

/// Writes values for some numbers, to keys in no order.
fn overwrite(test: &mut TestStore, numbers: std::ops::Range<usize>) {
    for number in numbers {
        let key = usize::from_str_radix(&noise(number, 16)[..6], 16).unwrap() % KEYS;
        test.apply(vec![put(&format!("/k/{key}"), &noise(number, VALUE_BYTES))]);
    }
}

/// Checks that all records from the oldest stored one on are complete.
fn assert_complete(test: &TestStore) {
    let oldest = test.oldest();
    let mut expected = stored(&test.history);
    expected.retain(|record| record.position > oldest);
    let (found, gap) = read_all(test.store.after(oldest, Interest::All), 1 << 20);
    assert!(gap.is_none() && found == expected, "{gap:?}, {} records", found.len());
}

#[test]
fn each_value_is_stored_once() {
    let mut test = TestStore::new(1 << 20);
    overwrite(&mut test, 0..2000);
    test.apply(vec![Command::Txn(Txn::of(vec![TxnStep::Delete(KeyRange::all())]))]);
    test.flush(Index(0));
    test.keep_up(32);
    let (bytes, values) = (test.disk_bytes(), 2000 * VALUE_BYTES / 2);
    assert!(bytes < values * 12 / 10, "{bytes} bytes for {values} of compressed values");
    assert_complete(&test);
    // A start compares its records with the files, without reading the values that they refer to.
    test.restart(500);
    let store = test.store.clone();
    test.flush(Index(0));
    assert_eq!((store.cache.misses(), test.disk_bytes()), (0, bytes));
    assert_complete(&test);
}

#[test]
fn retention_keeps_the_previous_values_and_little_else() {
    const KEPT: usize = 1200;
    let mut test = TestStore::new(256 << 10);
    let mut has_base = false;
    for round in 0..40 {
        overwrite(&mut test, round * 100..(round + 1) * 100);
        let oldest = Index(test.state.position().index.0.saturating_sub(KEPT as u64));
        test.flush(oldest);
        test.keep_up(32);
        // The kept values, the previous one of each key, and expired files up to the next compaction.
        let (bytes, values) = (test.disk_bytes(), (KEPT + KEYS + KEPT / 4) * VALUE_BYTES / 2);
        assert!(bytes < values * 125 / 100, "{bytes} bytes for {values} in round {round}");
        assert!(test.oldest().index <= oldest);
        has_base |= test.files("values").len() == 1;
        if round % 8 == 7 {
            test.restart(0);
            assert_complete(&test);
        }
    }
    assert!(has_base && test.oldest().index > Index(2500));
    // Without further references, all that has expired is deleted.
    let oldest = test.state.position().index.next();
    test.flush(oldest.next());
    assert_eq!(test.disk_bytes(), 0);
}

#[test]
fn record_whose_previous_value_is_lost_is_restored_with_it() {
    let mut test = TestStore::new(256 << 10);
    overwrite(&mut test, 0..400);
    test.flush(Index(0));
    fs::remove_file(&test.files("events")[0]).unwrap();
    test.restart(0);
    let oldest = test.oldest();
    let kept = &test.history[test.history.partition_point(|(before, _)| *before <= oldest) - 1..];
    let mut expected = stored(kept);
    expected.retain(|record| record.position > oldest);
    let mut repairs = 0;
    loop {
        let (found, gap) = read_all(test.store.after(oldest, Interest::All), 1 << 20);
        assert!(expected.starts_with(&found), "a wrong record");
        let Some(gap) = gap else { break };
        repairs += 1;
        assert!(repairs <= test.files("events").len() + 1, "the gap at {gap:?} returns");
        let mut filler = test.store.fill(oldest, DiskSpace::default()).unwrap();
        for (before, records) in kept {
            filler.push(*before, records.clone());
        }
        filler.finish();
    }
    assert!(repairs > 0);
}

#[test]
fn runs_of_very_different_sizes_are_merged_too() {
    let mut test = TestStore::new(1 << 20);
    for keys in [100, 1, 1, 1, 1, 1].repeat(20) {
        test.apply((0..keys).map(|key| put(&format!("/{key}"), "v")).collect());
        test.flush(Index(0));
        test.keep_up(1);
    }
    assert!((2..=48).contains(&test.files("index").len()), "{:?}", test.files("index"));
}

#[test]
fn large_entry_is_read_in_parts_and_does_not_stay_in_memory() {
    let mut test = TestStore::new(1 << 20);
    // The last few records fill no block, so the entry stays pending.
    test.apply((0..5000).map(|key| put(&format!("/{key}"), "v")).collect());
    let (store, all) = (test.store.clone(), stored(&test.history));
    let is_pending = || store.pending().ranges().next().is_some();
    assert!(is_pending());
    let mut newest_first = store.before(store.newest(), Interest::All);
    assert_eq!(newest_first.next(usize::MAX).unwrap().unwrap().stored.len(), super::BLOCK_RECORDS);
    assert_eq!(read_all(store.after(Position::default(), Interest::All), usize::MAX).0, all);
    let backwards = read_all(store.before(store.newest(), Interest::All), usize::MAX).0;
    assert!(backwards.iter().rev().eq(&all));

    let large = "v".repeat(1 << 20);
    let puts = (0..17).map(|key| put(&format!("/{key}"), &large));
    test.apply(puts.chain([put("/last", "v")]).collect());
    assert!(!is_pending());
}

#[test]
fn reader_without_previous_values_reads_no_earlier_blocks() {
    let mut test = TestStore::new(1 << 20);
    let round = |test: &mut TestStore, step: usize| {
        for number in (0..1000).step_by(step) {
            test.apply(vec![put(&format!("/{number}"), &noise(number + step, 1024))]);
        }
        test.flush(Index(0));
        test.state.position()
    };
    let loaded = round(&mut test, 1);
    round(&mut test, 100);
    let blocks = [false, true].map(|needs_previous| {
        let (range, directory) = (KeyRange::all(), KeyPath::top());
        let reader = test.store.after(loaded, Interest::Range { range, directory, needs_previous });
        test.cost_of(|| assert_eq!(read_all(reader, 1 << 20).0.len(), 10)).0
    });
    assert!(blocks[0] == 1 && blocks[1] > 5, "{blocks:?}");
}

#[test]
fn many_readers_decode_each_block_once() {
    let mut test = TestStore::new(1 << 20);
    for round in 0..40 {
        let value = format!("{round:0100}");
        test.apply((0..300).map(|key| put(&format!("/w/{key}-x"), &value)).collect());
    }
    test.flush(Index(0));
    let store = &test.store;
    let (blocks, _) = test.cost_of(|| drop(read_all(store.after(test.oldest(), Interest::All), 1)));
    let newest = (test.state.position().event, test.state.tree().revision());
    let resume = |watch: u64| {
        // It has seen the rounds before this one.
        let round = watch % 40;
        let after = store.position_at_revision(Revision(1 + round * 300), test.oldest(), newest);
        let (start, end) = (format!("/w/{watch}-"), format!("/w/{watch}."));
        let range = KeyRange::new(start.as_bytes(), Some(end.as_bytes())).unwrap();
        let interest = Interest::Range {
            range,
            directory: KeyPath::clean("/w").unwrap(),
            needs_previous: true,
        };
        let (mut reader, mut revisions) = (store.after(after.unwrap(), interest), Vec::new());
        while let Some(chunk) = reader.next_many(1 << 20).unwrap() {
            revisions.extend(chunk.stored.iter().map(|it| it.change().unwrap().revision().0));
        }
        assert_eq!(revisions, (round..40).map(|it| 2 + it * 300 + watch).collect::<Vec<_>>());
    };
    let cost = test.cost_of(|| {
        thread::scope(|scope| {
            for first in 0..4 {
                scope.spawn(move || (first..300).step_by(4).for_each(resume));
            }
        });
    });
    assert!(blocks > 20, "{blocks}");
    assert_eq!(cost, (blocks, 0));
}

#[test]
fn binary_values_are_stored_as_bytes() {
    let mut test = TestStore::new(1 << 20);
    let (key, value) = (KeyPath::clean("/k").unwrap(), Value::binary(&b"\xff\x00\xfe"[..]));
    let set = Txn::of(vec![TxnStep::put(key, Some(value), PutLease::None)]);
    test.apply(vec![Command::Txn(set.clone()), Command::Txn(set)]);
    let records = stored(&test.history);
    let [.., before, last] = &records[..] else { panic!("there are records") };
    let mut raw = Vec::new();
    encode(&mut raw, before.position, last, None);
    assert!(raw.ends_with(b"\x03\xff\x00\xfe\x03\xff\x00\xfe"), "{raw:?}");
    test.flush(Index(0));
    assert_complete(&test);
}

/// Release 0.5.4 wrote the file. Each revision from 2 to 31 sets `/k/N`, where N is its remainder by 3,
/// to its five digits, 2000 times.
#[test]
fn files_of_format_0_are_read_and_indexed() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("old.events"), include_bytes!("format-0.events")).unwrap();
    let cluster = ClusterId(0x501c_9e44_c6c0_1212);
    let far = Position { index: Index(99), event: EventNumber(99), time: LogTime(u64::MAX) };
    let end = EventStore::open(dir.path(), cluster, far).unwrap().ranges()[0].end;
    let store = EventStore::open(dir.path(), cluster, end).unwrap();
    while store.index_by(1, &DiskSpace::default(), &|| false).unwrap() {}
    assert!(store.index_usage().0 > 1);
    for revision in 2..29 {
        let newest = (end.event, Revision(31));
        let then = store.position_at_revision(Revision(revision), Position::default(), newest);
        let key = KeyRange::of(&KeyPath::clean(&format!("/k/{}", revision % 3)).unwrap());
        let span = EventSpan { after: then.unwrap().event, upto: end.event };
        let (event, effect) = store.first_change(&key, span, || false).unwrap().unwrap();
        let found = store.replaced_by(event, true).unwrap();
        assert_eq!((effect, found.revisions.modified), (Effect::Updated, Revision(revision)));
        assert_eq!(found.value.to_string(), format!("{revision:05}").repeat(2000));
    }
}
