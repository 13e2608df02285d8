//! A read model that begins anywhere in a random log has the keys of the store, after each step.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::io::Write as _;

use etcd_log::recording::first_state::write_state;
use etcd_log::{
    Batch, End, History, Index, KeyRange, Part, RecordedBatch, RecordedEnd, RecordedPart,
};
use etcd_projections::{
    Bookmark, Commit, FeedError, FeedStart, Key, KeyState, ModelError, Position, ReadModel,
    ReplayError, State, feed, feed_past,
};
use proptest::prelude::*;
use proptest::sample::{self, select};
use tempfile::NamedTempFile;

use crate::erasure::{Stored, mark, range, storable_log};

/// A copy of the keys, with what it has seen on the way.
#[derive(Clone, Debug, Default)]
struct Replica {
    start: FeedStart,
    prefix: &'static str,
    keys: BTreeMap<Key, KeyState>,
    bookmark: Bookmark,
    /// The position and the keys of its first state.
    first: Option<(Position, Vec<KeyState>)>,
    signals: usize,
}

impl ReadModel for Replica {
    fn bookmark(&self) -> Bookmark {
        self.bookmark
    }

    fn feed_start(&self) -> FeedStart {
        self.start
    }

    fn key_prefix(&self) -> &[u8] {
        self.prefix.as_bytes()
    }

    fn begin_state(&mut self, position: Position) -> Result<(), ModelError> {
        self.keys.clear();
        self.first = Some((position, Vec::new()));
        Ok(())
    }

    fn load_key(&mut self, key: &KeyState) -> Result<(), ModelError> {
        self.first.as_mut().unwrap().1.push(key.clone());
        self.keys.insert(key.key.clone(), key.clone());
        Ok(())
    }

    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        assert!(commit.position > self.bookmark.position);
        for change in commit.client_changes() {
            let before = self.keys.remove(&change.key()).map(|key| key.value);
            assert_eq!(before, change.before().map(|key| key.value));
            self.keys.extend(change.after().map(|after| (change.key(), after)));
        }
        if let Some(refresh) = commit.refresh()
            && let Some(key) = self.keys.get_mut(&refresh.key())
        {
            key.deadline = Some(refresh.deadline());
        }
        Ok(())
    }

    fn flush(&mut self, bookmark: Bookmark) -> Result<(), ModelError> {
        self.bookmark = bookmark;
        Ok(())
    }

    fn caught_up(&mut self) -> Result<(), ModelError> {
        self.signals += 1;
        Ok(())
    }
}

impl Replica {
    fn assert_is_of(&self, state: &State) {
        // Old log formats have other rules for revisions and leases, which `commits` tests.
        let content = |key: &KeyState| (key.key.clone(), key.value.clone(), key.deadline);
        let expected: Vec<_> = keys(state, self.prefix).iter().map(content).collect();
        assert_eq!(self.keys.values().map(content).collect::<Vec<_>>(), expected);
        assert_eq!(self.bookmark, state.bookmark());
    }
}

fn keys(state: &State, prefix: &str) -> Vec<KeyState> {
    let all = state.tree().keys_in(&KeyRange::all()).map(|found| KeyState::from(&found));
    all.filter(|key| key.key.as_bytes().starts_with(prefix.as_bytes())).collect()
}

/// Records the batches from one on, up to another. The first state is the one before the batch `state`.
fn record(stored: &Stored, from: usize, state: usize, to: usize) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    let next = |at: usize| stored.states[at].position().index.next();
    if state > 0 {
        let part = RecordedPart { part: Part { from: next(from) } };
        writeln!(file, "{}", serde_json::to_string(&part).unwrap()).unwrap();
        let first = &stored.states[state];
        write_state(&mut file, first.first_state_header(), &mut first.first_state_items()).unwrap();
    }
    for (at, batch) in (from..to).zip(&stored.log[from..to]) {
        let line = RecordedBatch::new(next(at), batch);
        writeln!(file, "{}", serde_json::to_string(&line).unwrap()).unwrap();
    }
    let last = &stored.states[to];
    let Position { index, time, .. } = last.position();
    let end = RecordedEnd { end: End { index, time, digest: Some(last.digest()) } };
    writeln!(file, "{}", serde_json::to_string(&end).unwrap()).unwrap();
    file
}

fn open(file: &NamedTempFile) -> History {
    History::open(file.path()).unwrap()
}

/// Returns the state directly after a command, or after the skip that has taken its index.
fn state_after(log: &[Batch], index: Index) -> State {
    let mut state = State::new(1);
    for batch in log {
        let left = index.0.saturating_sub(state.position().index.0);
        if left > 0 {
            state.commit(&batch.first(usize::try_from(left).unwrap()));
        }
    }
    state
}

proptest! {
    /// The end marker has the digest of the whole history, so this also shows that a first state lacks nothing.
    #[test]
    fn every_start_in_a_trimmed_log_gives_the_keys_of_the_store(
        log in storable_log(), cuts: [sample::Index; 3], prefix in select(vec!["", "/a", "/a/"]),
    ) {
        let stored = Stored::of(log);
        let end = stored.log.len();
        let state = cuts[0].index(end + 1);
        let file = record(&stored, cuts[1].index(state + 1), state, end);
        let later = &stored.states[state + cuts[2].index(end + 1 - state)];
        let Position { index, time, .. } = later.position();
        let index = Index(index.0.saturating_sub(1)).max(stored.states[state].position().index);

        for start in [FeedStart::Oldest, FeedStart::Index(index), FeedStart::Time(time), FeedStart::Now] {
            let mut replica = Replica { start, prefix, ..Replica::default() };
            let last = feed(open(&file), &mut replica).unwrap();
            prop_assert_eq!(last.bookmark(), stored.live().bookmark());
            replica.assert_is_of(stored.live());
            prop_assert_eq!(replica.signals, 1);

            let expected = match start {
                FeedStart::Index(index) if index > stored.states[state].position().index => {
                    state_after(&stored.log, index)
                }
                FeedStart::Time(time) => {
                    stored.states.iter().rfind(|it| it.position().time <= time).unwrap().clone()
                }
                FeedStart::Now => stored.live().clone(),
                _ => stored.states[state].clone(),
            };
            prop_assert_eq!(replica.first, Some((expected.position(), keys(&expected, prefix))));
        }
    }

    #[test]
    fn model_goes_from_one_log_to_the_next_by_its_bookmark(log in storable_log(), cuts: [sample::Index; 2]) {
        let stored = Stored::of(log);
        let end = stored.log.len();
        let middle = cuts[0].index(end + 1);
        let overlap = cuts[1].index(middle + 1);
        let (past, rest) = (record(&stored, 0, 0, middle), record(&stored, overlap, overlap, end));

        let mut replica = Replica::default();
        // The second round is that of a program that starts again.
        for round in 1..=2 {
            feed_past(open(&past), &mut replica).unwrap();
            feed(open(&rest), &mut replica).unwrap();
            replica.assert_is_of(stored.live());
            prop_assert_eq!((replica.signals, &replica.first), (round, &None));
        }
        if stored.states[middle].position() < stored.live().position() {
            let refused = feed(open(&past), &mut replica).unwrap_err();
            prop_assert!(matches!(refused, FeedError::UnknownBookmark(_)), "{}", refused);
        }
    }

    /// The file still has the values, as that of a machine that has not cleaned it yet.
    #[test]
    fn first_state_has_no_value_that_a_later_erasure_covers(
        mut log in storable_log(), range in range(), cut: sample::Index,
    ) {
        mark(&mut log);
        let mut stored = Stored::of(log);
        let (before, index) = (stored.live().clone(), cut.get(&stored.states).position().index);
        stored.erase(&range, before.position());
        let file = record(&stored, 0, 0, stored.log.len());

        let mut replica = Replica { start: FeedStart::Index(index), ..Replica::default() };
        feed(open(&file), &mut replica).unwrap();
        replica.assert_is_of(stored.live());
        let (_, first) = replica.first.unwrap();
        let then = keys(&state_after(&stored.log, index), "");
        prop_assert_eq!(first.len(), then.len());
        for (found, original) in first.iter().zip(then) {
            let key = original.key.path();
            if range.holds(key) && before.tree().value(key) != Some(&original.value) {
                prop_assert!(found.value.is_erased(), "{:?}", found);
            } else if !range.holds(key) {
                prop_assert_eq!(found, &original);
            }
        }
    }
}

fn three_sets() -> Stored {
    let set = |value: u64| {
        let commands = format!(r#"[{{"set":{{"key":"/a","value":"{value}"}}}}]"#);
        Batch::new(etcd_log::LogTime(value), serde_json::from_str(&commands).unwrap())
    };
    Stored::of((1..=3).map(set).collect())
}

#[test]
fn model_is_never_fed_half_a_history() {
    /// Counts commits, and cannot take a first state.
    struct Counter(FeedStart, usize);

    impl ReadModel for Counter {
        fn feed_start(&self) -> FeedStart {
            self.0
        }

        fn apply(&mut self, _: &Commit) -> Result<(), ModelError> {
            self.1 += 1;
            Ok(())
        }
    }

    let trimmed = record(&three_sets(), 1, 2, 3);
    let mut counter = Counter(FeedStart::Beginning, 0);
    let refused = feed(open(&trimmed), &mut counter).unwrap_err();
    assert!(matches!(refused, FeedError::Replay(ReplayError::Gap { .. })), "{refused}");
    assert!(refused.to_string().contains("FeedStart::Oldest"), "{refused}");

    counter.0 = FeedStart::Oldest;
    let refused = feed(open(&trimmed), &mut counter).unwrap_err();
    assert!(matches!(refused, FeedError::Model(_)), "{refused}");
    assert_eq!(counter.1, 0);
}

#[test]
fn start_or_bookmark_outside_the_log_is_refused() {
    let stored = three_sets();
    let trimmed = record(&stored, 2, 2, 3);
    let starting = |start| Replica { start, ..Replica::default() };
    for (mut replica, expected) in [
        (starting(FeedStart::Index(Index(1))), "the oldest state is after command #2"),
        (starting(FeedStart::Time(etcd_log::LogTime(1))), "the oldest state is after command #2"),
        (starting(FeedStart::Index(Index(4))), "the newest command is #3"),
        (
            Replica { bookmark: stored.states[1].bookmark(), ..starting(FeedStart::Oldest) },
            "the oldest state is after command #2",
        ),
    ] {
        let refused = feed(open(&trimmed), &mut replica).unwrap_err().to_string();
        assert!(refused.ends_with(expected), "{refused}");
        assert!(replica.first.is_none() && replica.keys.is_empty() && replica.signals == 0);
    }
}
