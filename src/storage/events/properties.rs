//! Property tests: for any history and any layout of files, a reader returns exactly the records.

#[path = "../../../tests/support/arbitrary_logs.rs"]
mod arbitrary_logs;

use std::fs;

use etcd_log::{EventNumber, Index, LogTime};
use etcd_projections::Position;
use proptest::prelude::*;
use proptest::sample::Index as Any;

use super::fixtures::{history, open, push, read_all, record, recorder, stored};
use super::{EventStore, Interest, Record};
use crate::directory::disk_space::DiskSpace;
use arbitrary_logs::{log, prefix};

fn interest() -> impl Strategy<Value = Interest> {
    prop_oneof![1 => Just(Interest::All), 4 => prefix().prop_map(Interest::Below)]
}

fn expected(all: &[Record], interest: &Interest, fits: impl Fn(Position) -> bool) -> Vec<Record> {
    let expected = all.iter().filter(|stored| interest.wants(stored) && fits(stored.position));
    expected.cloned().collect()
}

/// Writes a history to small files. `ends` tells after which entries a block ends, in a cycle.
/// Records after the last block stay in memory.
fn divided(
    dir: &std::path::Path,
    history: &[(Position, Vec<Record>)],
    ends: &[bool],
) -> EventStore {
    let store = open(dir, history);
    let mut recorder = recorder(&store);
    recorder.close_at(500);
    for (entry, ends) in history.iter().zip(ends.iter().cycle()) {
        push(&store, std::slice::from_ref(entry));
        if *ends {
            store.pending().request_flush();
        }
        recorder.run();
    }
    store
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Reading forward and backward from any position returns all records of interest, in order.
    #[test]
    fn readers_return_all_records_in_order(
        log in log(),
        ends in proptest::collection::vec(any::<bool>(), 1..8),
        interest in interest(),
        from in any::<Any>(),
        bytes in 1..2000_usize,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let history = history(&log);
        let all = stored(&history);
        let store = divided(dir.path(), &history, &ends);
        let at = from.index(all.len() + 1).checked_sub(1);
        let at = at.map_or(Position::default(), |at| all[at].position);
        let (forward, gap) = read_all(store.after(at, interest.clone()), bytes);
        prop_assert_eq!(gap, None);
        prop_assert_eq!(forward, expected(&all, &interest, |position| position > at));
        let (mut backward, gap) = read_all(store.before(at, interest.clone()), bytes);
        prop_assert_eq!(gap, None);
        backward.reverse();
        prop_assert_eq!(backward, expected(&all, &interest, |position| position <= at));
        prop_assert!(store.reaches_back_to(Index(1)));
    }

    /// Each chunk tells correctly up to which position it is complete.
    #[test]
    fn chunks_report_their_position(
        log in log(),
        ends in proptest::collection::vec(any::<bool>(), 1..8),
        interest in interest(),
        bytes in 1..500_usize,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let history = history(&log);
        let all = stored(&history);
        let store = divided(dir.path(), &history, &ends);
        let newest = all.last().map_or(Position::default(), |last| last.position);
        let (mut found, mut reader) = (Vec::new(), store.after(Position::default(), interest.clone()));
        while let Some(chunk) = reader.next(bytes).unwrap() {
            found.extend(chunk.stored);
            prop_assert_eq!(&found, &expected(&all, &interest, |at| at <= chunk.reached));
        }
        let (mut found, mut reader) = (Vec::new(), store.before(newest, interest.clone()));
        while let Some(chunk) = reader.next(bytes).unwrap() {
            found.splice(0..0, chunk.stored.into_iter().rev());
            prop_assert_eq!(&found, &expected(&all, &interest, |at| at > chunk.reached));
        }
    }

    /// Every command, event and time is found at its position.
    #[test]
    fn commands_and_times_are_found(
        log in log(),
        ends in proptest::collection::vec(any::<bool>(), 1..8),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let history = history(&log);
        let all = stored(&history);
        let store = divided(dir.path(), &history, &ends);
        let newest = all.last().map_or(Position::default(), |last| last.position);
        for index in 0..=newest.index.0 + 1 {
            // A command may have several events, and keys may expire after them.
            let is_of = |it: &&Record| it.position.index.0 == index && !it.is_from_clock();
            let last = all.iter().rfind(is_of).map(|it| it.position);
            let expected = if index == 0 { Some(Position::default()) } else { last };
            prop_assert_eq!(store.position_at_index(Index(index)), expected);
        }
        for number in 1..=newest.event.0 + 1 {
            let mut before = Position::default();
            let found = all.iter().find(|it| {
                let is_it = it.position.event.0 == number;
                before = if is_it { before } else { it.position };
                is_it
            });
            let before = if found.is_some() { before } else { newest };
            prop_assert_eq!(store.position_before_event(EventNumber(number)), Some(before));
        }
        for time in (0..=newest.time.0 + 500_000_000).step_by(250_000_000).map(LogTime) {
            let positions = all.iter().map(|it| it.position).take_while(|at| at.time <= time);
            let last = positions.last().unwrap_or_default();
            prop_assert_eq!(store.position_at_time(time), Some(last), "{:?}", time);
        }
    }

    /// A machine that restarts and replays part of its log writes nothing twice.
    #[test]
    fn replay_writes_nothing_twice(
        log in log(),
        ends in proptest::collection::vec(any::<bool>(), 1..8),
        from in any::<Any>(),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let history = history(&log);
        drop(divided(dir.path(), &history, &ends));
        let before = record(dir.path(), &history).bytes();
        let again = &history[from.index(history.len())..];
        let store = record(dir.path(), again);
        prop_assert_eq!(store.bytes(), before);
        let (found, gap) = read_all(store.after(Position::default(), Interest::All), 1000);
        prop_assert_eq!((found, gap), (stored(&history), None));
        prop_assert!(store.next_block(Position::default()).batches.is_empty());
    }

    /// If the log and the files differ, the log wins.
    #[test]
    fn log_overrides_files(one in log(), other in log(), common in any::<Any>()) {
        let dir = tempfile::tempdir().unwrap();
        let common = &one[..common.index(one.len())];
        let other: Vec<_> = common.iter().chain(&other).cloned().collect();
        let other = history(&other);
        record(dir.path(), &history(&one));
        // Files are not used after the position of the machine until they are compared.
        let store = open(dir.path(), &other[common.len()..]);
        let at = other.get(common.len()).map_or(Position::default(), |(before, _)| *before);
        let (found, _) = read_all(store.after(Position::default(), Interest::All), 1000);
        prop_assert!(found.iter().all(|stored| stored.position <= at));
        let store = record(dir.path(), &other);
        let (found, gap) = read_all(store.after(Position::default(), Interest::All), 1000);
        prop_assert_eq!((found, gap), (stored(&other), None));
    }

    /// Dropped records are a gap for readers in both directions, until a replay fills it.
    #[test]
    fn gaps_are_reported_and_filled(log in log(), first in any::<Any>(), second in any::<Any>()) {
        let dir = tempfile::tempdir().unwrap();
        let history = history(&log);
        let (first, second) = (first.index(history.len()), second.index(history.len()));
        let (from, to) = (first.min(second), first.max(second));
        let store = open(dir.path(), &history);
        push(&store, &history[..from]);
        push(&store, &history[to..]);
        recorder(&store).finish();
        let left_out = stored(&history[from..to]);
        let (mut found, gap) = read_all(store.after(Position::default(), Interest::All), 1000);
        let newest = store.pending().newest();
        let is_open = !left_out.is_empty() && newest > history[from].0;
        prop_assert_eq!(gap.map(|gap| gap.at), is_open.then_some(history[from].0));
        let (mut older, _) = read_all(store.before(newest, Interest::All), 1000);
        older.reverse();
        if is_open {
            found.extend(left_out);
            found.extend(older);
            prop_assert_eq!(found, stored(&history));
        }
        // A replay of that part of the log fills the gap.
        let mut filler = store.fill(history[from].0, DiskSpace::default()).unwrap();
        for (before, records) in &history[from..] {
            filler.push(*before, records.clone());
        }
        filler.finish();
        let (found, gap) = read_all(store.after(Position::default(), Interest::All), 1000);
        let applied = expected(&stored(&history), &Interest::All, |position| position <= newest);
        prop_assert_eq!((found, gap), (applied, None));
        // The next file still begins where it did, so nothing is written twice.
        let files = || fs::read_dir(dir.path()).unwrap().count();
        let before = files();
        let store = record(dir.path(), &history);
        prop_assert!(files() <= before + 2);
        let (found, gap) = read_all(store.after(Position::default(), Interest::All), 1000);
        prop_assert_eq!((found, gap), (stored(&history), None));
        prop_assert!(store.ranges().len() <= 1);
    }
}
