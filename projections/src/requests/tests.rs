//! Tests of request ids.

use etcd_log::{Batch, Command, KeyPath, LeaseId, RequestHash, Revision, Value};

use super::*;
use crate::model::denied::{Denied, Permission};
use crate::state::State;
use crate::state::snapshot::{CheckpointItem, RestoreError};

fn ask(state: &mut State, id: usize, command: Command) {
    let (id, since) = (format!("r{id}").parse().expect("an id"), state.position().index);
    state.commit(&Batch::new(
        LogTime(1),
        vec![Command::As(IdempotentCommand::new(id, since, command))],
    ));
}

fn knows(state: &State, id: usize) -> bool {
    let id = format!("r{id}").parse().expect("an id");
    state.requests().get(None, &id, LogTime(1)).is_some()
}

#[test]
fn oldest_id_is_evicted_when_there_are_too_many() {
    let (mut state, key) = (State::new(1), KeyPath::clean("/a").expect("a key"));
    for id in 0..Requests::MAX_IDS {
        ask(&mut state, id, Command::Delete { key: key.clone() });
    }
    assert!(knows(&state, 0));
    ask(&mut state, Requests::MAX_IDS, Command::Delete { key: key.clone() });
    assert!(!knows(&state, 0) && knows(&state, 1) && knows(&state, Requests::MAX_IDS));
    assert_eq!(state.requests().len(), Requests::MAX_IDS);
}

/// The way in which sizes are counted is part of the log format.
#[test]
fn oldest_outcomes_are_evicted_when_they_are_large() {
    let (mut state, key) = (State::new(1), KeyPath::clean("/a").expect("a key"));
    let value: Arc<str> = Arc::from("x".repeat(1 << 20));
    for id in 0..40 {
        let (key, value) = (key.clone(), Arc::clone(&value));
        ask(&mut state, id, Command::Set { key, value, ttl: None });
    }
    // Each result has its key, its value and the previous value. Fifteen fit.
    let evicted = |first: &&RequestRecord| first.result == RecordedResult::Evicted;
    assert_eq!(state.requests().records().take_while(evicted).count(), 25);
    assert_eq!(state.requests().records().filter(evicted).count(), 25);
    assert_eq!(state.requests().bytes, 15 * (2 * (1 << 20) + 2));
    assert!((0..40).all(|id| knows(&state, id)));
    // A small result that fits evicts nothing. The next one exceeds the limit.
    let space = Requests::MAX_BYTES - state.requests().bytes;
    let value = Arc::from("y".repeat(space - (1 << 20) - 2));
    ask(&mut state, 40, Command::Set { key: key.clone(), value, ttl: None });
    assert_eq!((state.requests().evicted, state.requests().bytes), (25, Requests::MAX_BYTES));
    ask(&mut state, 41, Command::Create { key, value: Arc::from("y"), ttl: None });
    assert_eq!(state.requests().evicted, 26);
}

/// Checks a table of all refusals. It does not compile if a variant is missing.
macro_rules! check_recorded {
        ($($variant:pat = $example:expr => $is_recorded:literal,)*) => {
            for (refusal, is_recorded) in [$(($example, $is_recorded)),*] {
                let ($($variant)|*) = &refusal;
                let expected = is_recorded.then(|| RecordedResult::Refused(refusal.clone()));
                assert_eq!(recorded(&refusal), expected, "{refusal}");
            }
        };
    }

/// Returns what a request id records of a refusal.
fn recorded(refusal: &Refusal) -> Option<RecordedResult> {
    let mut requests = Requests::default();
    requests.record(&requested(), Err(refusal));
    requests.records().next().map(|first| first.result.clone())
}

fn requested() -> Arc<Requested> {
    let id = "r1".parse().expect("an id");
    Arc::new(Requested { id, hash: RequestHash(1), at: None, by: None })
}

/// This is part of the log format: do not change a row, only add new ones.
#[test]
fn recorded_refusals_are_the_same_in_all_versions() {
    let (key, text) = (KeyPath::root, || Arc::<str>::from("x"));
    let value = || Value::from_encoded(text());
    let (index, time, result) = (Index(1), LogTime(1), RecordedResult::Evicted);
    let first = Arc::new(RequestRecord { request: requested(), index, time, result, changed: 0 });
    let denied = Denied { by: None, wanted: Permission::Everything };
    check_recorded! {
        Refusal::KeyNotFound = Refusal::KeyNotFound => true,
        Refusal::TestFailed { .. } =
            Refusal::TestFailed { found: value(), expected: value() } => true,
        Refusal::NotAFile(_) = Refusal::NotAFile(key()) => true,
        Refusal::NotADirectory(_) = Refusal::NotADirectory(key()) => true,
        Refusal::NotEmpty(_) = Refusal::NotEmpty(key()) => true,
        Refusal::KeyExists(_) = Refusal::KeyExists(key()) => true,
        Refusal::Overtaken { .. } = Refusal::Overtaken { base: index } => false,
        Refusal::NothingToDo = Refusal::NothingToDo => true,
        Refusal::Repeated(_) = Refusal::Repeated(first) => false,
        Refusal::RequestIdUsed = Refusal::RequestIdUsed => false,
        Refusal::RequestForgotten = Refusal::RequestForgotten => false,
        Refusal::Denied(_) = Refusal::Denied(denied) => false,
        Refusal::AccountNotFound(_) = Refusal::AccountNotFound(key()) => true,
        Refusal::RootNeeded = Refusal::RootNeeded => true,
        Refusal::TooManyTokens(_) = Refusal::TooManyTokens(UserName::root()) => true,
        Refusal::OverQuota { .. } = Refusal::OverQuota { prefix: key(), max: 1 } => false,
        Refusal::TreeTooLarge(_) = Refusal::TreeTooLarge(key()) => false,
        Refusal::Compacted(_) = Refusal::Compacted(Revision(2)) => false,
        Refusal::FutureRevision(_) = Refusal::FutureRevision(Revision(2)) => false,
        Refusal::LeaseNotFound(_) = Refusal::LeaseNotFound(LeaseId(1)) => false,
        Refusal::LeaseExists(_) = Refusal::LeaseExists(LeaseId(1)) => false,
        Refusal::LeaseFull(_) = Refusal::LeaseFull(LeaseId(1)) => false,
        Refusal::TooManyLeases = Refusal::TooManyLeases => false,
        Refusal::NotStaged(_) = Refusal::NotStaged(Index(1)) => false,
        Refusal::Erased = Refusal::Erased => false,
        Refusal::Reserved(_) = Refusal::Reserved(key()) => true,
        Refusal::InvalidMachine(_) = Refusal::InvalidMachine(text()) => true,
        Refusal::Mirror(_) = Refusal::Mirror(text()) => false,
        Refusal::OtherHistory(_) = Refusal::OtherHistory(key()) => false,
    }
}

/// A command whose id may have been evicted is rejected, and a new one is not.
#[test]
fn command_with_possibly_evicted_id_is_refused() {
    let (mut state, key) = (State::new(1), KeyPath::clean("/a").expect("a key"));
    for id in 0..=Requests::MAX_IDS {
        ask(&mut state, id, Command::Delete { key: key.clone() });
    }
    assert_eq!(state.requests().forgotten(), Index(1));
    for (since, refused) in [(0, Refusal::RequestForgotten), (1, Refusal::KeyNotFound)] {
        let delete = Command::Delete { key: key.clone() };
        let asked = IdempotentCommand::new("r0".parse().expect("an id"), Index(since), delete);
        let commits = state.commit(&Batch::new(LogTime(1), vec![Command::As(asked)]));
        assert_eq!(commits[0].result, Err(refused), "since {since}");
    }
}

/// A restored state continues like the original one, and impossible records are rejected.
#[test]
fn restored_requests_are_equal_or_refused() {
    let (mut state, key) = (State::new(1), KeyPath::clean("/a").expect("a key"));
    let value: Arc<str> = Arc::from("x".repeat(3 << 20));
    for id in 0..20 {
        let (key, value) = (key.clone(), Arc::clone(&value));
        ask(&mut state, 2 * id, Command::Set { key: key.clone(), value, ttl: None });
        ask(&mut state, 2 * id + 1, Command::TestAndDelete { key, prev_value: Arc::from("") });
    }
    let (header, items) = (state.snapshot_header(), state.checkpoint_items());
    let items: Vec<_> = items.collect();
    let mut restored = State::from_checkpoint(&header, items.clone(), 1).expect("the same");
    for id in 40..50 {
        for state in [&mut state, &mut restored] {
            let (key, value) = (key.clone(), Arc::clone(&value));
            ask(state, id, Command::Set { key, value, ttl: None });
        }
    }
    assert!(state.requests().records().eq(restored.requests().records()));
    assert_eq!(
        (state.digest(), state.requests().bytes),
        (restored.digest(), restored.requests().bytes)
    );

    let first = items.len() - header.requests;
    let wrong: [fn(&mut RequestRecord); 4] = [
        |response| response.index = Index(3),
        |response| response.index = Index(1000),
        |response| response.time = LogTime(2),
        |response| Arc::make_mut(&mut response.request).id = "r2".parse().expect("an id"),
    ];
    for wrong in wrong {
        let mut items = items.clone();
        let CheckpointItem::Request(response) = &mut items[first + 1] else { panic!("{first}") };
        wrong(Arc::make_mut(response));
        let refused = State::from_checkpoint(&header, items, 1).map(drop);
        assert_eq!(refused, Err(RestoreError::Order));
    }
}
