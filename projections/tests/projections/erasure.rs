//! Erasures in random logs: what redaction removes, and what it has to keep.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;

use etcd_log::{
    AuthenticatedCommand, Batch, Command, Digest, Erase, EraseBound, Index, KeyPath, KeyRange,
    LogFormat, LogTime, RestoreChange, Stage, StagedRestore, UserName, Value, pack, unpack,
};
use etcd_projections::{CheckpointItem, Commit, Position, Redaction, State, Survey, is_reserved};
use proptest::prelude::*;
use proptest::sample::{self, select};

use crate::random_log;

/// A log, and a checkpoint before each batch and after the last one.
#[derive(Clone)]
pub(crate) struct Stored {
    pub(crate) log: Vec<Batch>,
    pub(crate) states: Vec<State>,
}

impl Stored {
    pub(crate) fn of(log: Vec<Batch>) -> Self {
        let mut stored = Self { log: Vec::new(), states: vec![State::new(1000)] };
        for batch in log {
            stored.append(batch);
        }
        stored
    }

    pub(crate) fn live(&self) -> &State {
        self.states.last().unwrap()
    }

    pub(crate) fn append(&mut self, batch: Batch) {
        let mut state = self.live().clone();
        state.commit(&batch);
        self.states.push(state);
        self.log.push(batch);
    }

    pub(crate) fn erase(&mut self, range: &KeyRange, Position { index, event, .. }: Position) {
        let erase = Erase::new(range.clone(), Some(EraseBound { index, event }));
        let command = Box::new(Command::Erase(Box::new(erase)));
        let erase = Command::By(AuthenticatedCommand { user: UserName::root(), command });
        self.append(Batch::new(LogTime(0), vec![Command::Upgrade { format: LogFormat(9) }, erase]));
    }

    /// Redacts in spans of some batches, and stops after some batches, as a crash does.
    pub(crate) fn redact(&mut self, span: usize, floor: Index, mut batches: usize) {
        let mut redaction = Redaction::new(self.live().tree().erasures(), floor);
        for start in (0..self.log.len()).step_by(span).rev() {
            let (mut state, mut survey) = (self.states[start].clone(), Survey::default());
            let span = start..self.log.len().min(start + span);
            for batch in &self.log[span.clone()] {
                redaction.survey(&mut survey, batch, &state.commit(batch));
            }
            redaction.enter(survey);
            for at in span.rev() {
                let Some(left) = batches.checked_sub(1) else { return };
                batches = left;
                if let Some(batch) =
                    redaction.batch(&self.log[at], self.states[at].position().index)
                {
                    assert!(batch.is_redacted());
                    assert_eq!(serde_json::from_str::<Batch>(&json(&batch)).unwrap(), batch);
                    let mut packed = Vec::new();
                    pack(&mut packed, &batch);
                    self.log[at] = unpack(&packed).unwrap();
                }
            }
            let state = &mut self.states[start];
            if start == 0
                || redaction.is_complete(state.position().index, state.staged().total_bytes() > 0)
            {
                return;
            }
            let items = state.checkpoint_items().filter_map(|item| redaction.item(item));
            *state =
                State::from_checkpoint(&redaction.header(&state.snapshot_header()), items, 1000)
                    .unwrap();
        }
    }

    /// Checks that a replay from each checkpoint passes the same positions, and ends in the live state.
    pub(crate) fn check_replays(&self, span: usize) {
        for start in (0..self.log.len()).step_by(span) {
            let mut state = self.states[start].clone();
            for (batch, expected) in self.log.iter().zip(&self.states[1..]).skip(start) {
                state.commit(batch);
                assert_eq!(state.position(), expected.position(), "after {batch:?}");
            }
            state.check_placeholders().unwrap();
            assert_eq!(state.digest(), self.live().digest());
            assert_eq!(without_ring(&state), without_ring(self.live()));
        }
    }

    fn commits(&self) -> Vec<Commit> {
        let mut state = State::new(1);
        self.log.iter().flat_map(|batch| state.commit(batch)).collect()
    }

    /// Returns all that is stored, as text.
    pub(crate) fn text(&self, span: usize) -> String {
        let states = self.states.iter().step_by(span).chain([self.live()]);
        let states = states
            .map(|it| json(&(it.snapshot_header(), it.checkpoint_items().collect::<Vec<_>>())));
        states.chain([json(&self.log)]).collect()
    }
}

fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap()
}

fn without_ring(state: &State) -> Vec<CheckpointItem> {
    state.checkpoint_items().filter(|item| !matches!(item, CheckpointItem::Event(_))).collect()
}

fn key(path: &str) -> KeyPath {
    KeyPath::clean(path).unwrap()
}

/// Random logs without a user on commands of machines, which no file can hold.
pub(crate) fn storable_log() -> impl Strategy<Value = Vec<Batch>> {
    random_log::log().prop_map(|mut log| {
        for command in log.iter_mut().flat_map(|batch| &mut batch.commands) {
            if serde_json::from_str::<Command>(&json(command)).is_err() {
                *command = command.inner().clone();
            }
        }
        log
    })
}

pub(crate) fn range() -> impl Strategy<Value = KeyRange> {
    select(vec![KeyRange::all(), KeyRange::of(&key("/b")), KeyRange::with_prefix(&key("/a"))])
}

/// Gives each write a value of its own. Returns them with their batches and keys.
pub(crate) fn mark(log: &mut [Batch]) -> Vec<(usize, KeyPath, Value)> {
    let mut marked = Vec::new();
    for (at, batch) in log.iter_mut().enumerate() {
        for command in &mut batch.commands {
            command.replace_values(&mut |key, _| {
                let value = Value::from(format!("<{}>", marked.len()));
                marked.push((at, key.clone(), value.clone()));
                Some(value)
            });
        }
    }
    marked
}

proptest! {
    #[test]
    #[ignore = "slow_computing"]
    fn replay_ends_in_the_same_state_after_each_step(
        log in storable_log(), range in range(), span in 3..12_usize, bound: sample::Index, crash: sample::Index,
    ) {
        let mut stored = Stored::of(log);
        stored.erase(&range, bound.get(&stored.commits()).position);
        let mut undisturbed = stored.clone();
        undisturbed.redact(span, Index(0), usize::MAX);
        stored.redact(span, Index(0), crash.index(stored.log.len()));
        stored.check_replays(span);
        stored.redact(span, Index(0), usize::MAX);
        stored.check_replays(span);
        assert_eq!(stored.log, undisturbed.log);
    }

    /// The second erasure starts from what the first has left, as those of a retention do.
    #[test]
    #[ignore = "slow_computing"]
    fn exactly_the_covered_values_are_gone(
        mut log in storable_log(), range in range(), span in 3..12_usize, bounds: [sample::Index; 2],
    ) {
        let marked = mark(&mut log);
        let original = Stored::of(log);
        let (mut stored, mut floor) = (original.clone(), Index(0));
        for bound in BTreeSet::from(bounds.map(|bound| bound.index(original.states.len()))) {
            let then = &original.states[bound];
            stored.erase(&range, then.position());
            // One with the bound of the first is refused, and starts no pass.
            if stored.live().tree().erasures().last() == stored.live().position().index {
                stored.redact(span, std::mem::replace(&mut floor, then.position().index), usize::MAX);
            }
            stored.check_replays(span);
            let text = stored.text(span);
            for (at, key, value) in &marked {
                let is_covered = *at < bound && range.holds(key) && !is_reserved(key);
                let is_stored = text.contains(&value.to_string());
                if is_covered && then.tree().value(key) != Some(value) {
                    assert!(!is_stored, "{key} = {value} is kept");
                } else {
                    let is_refused = stored.log[*at].commands.iter().any(|it| *it.inner() == Command::Refused {});
                    assert!(is_stored || is_refused, "{key} = {value} is lost");
                }
            }
        }
    }
}

fn log_of(commands: &str) -> Stored {
    let sync = r#"{"sync":{"cluster":"1","format":9}}"#;
    let commands =
        [sync].into_iter().chain(commands.lines()).map(|it| serde_json::from_str(it).unwrap());
    Stored::of(commands.map(|command| Batch::new(LogTime(1), vec![command])).collect())
}

/// Two histories that differ in a password leave the same bytes, if their salts differ accordingly. So no
/// guess can be confirmed.
#[test]
fn nothing_that_is_left_depends_on_the_erased_value() {
    let left = ["hunter2", "letmein"].map(|password| {
        let hash = etcd_log::RequestHash::of([password]);
        let commands = r#"{"as":{"id":"r","hash":"HASH","since":0,"do":{"set":{"key":"/p","value":"WORD"}}}}
            {"testAndSet":{"key":"/p","prevValue":"wrong","value":"WORD"}}
            {"refresh":{"key":"/p","prevValue":"WORD","ttl":9}}
            {"txn":{"if":[{"range":"/p,/q","target":{"value":"WORD"},"result":"less"}]}}
            {"testAndDelete":{"key":"/p","prevValue":"WORD"}}"#;
        let mut stored = log_of(&commands.replace("WORD", password).replace("HASH", &hash.to_string()));
        let (Position { index, event, time }, digest) = (stored.live().position(), stored.live().digest());
        let check = Some(etcd_log::Check { entry: None, index, event, time, digest });
        stored.append(Batch { check, ..Batch::default() });
        let mut again = stored.clone();
        for stored in [&mut stored, &mut again] {
            stored.erase(&KeyRange::all(), stored.live().position());
        }
        assert_ne!(stored.live().digest(), again.live().digest(), "the salt hides the digest");
        stored.redact(1, Index(0), usize::MAX);
        stored.text(1).replace(&stored.live().digest().to_string(), "random")
    });
    assert_eq!(left[0], left[1]);
}

#[test]
fn original_comparison_after_a_redacted_write_is_detected() {
    let txn = r#"{"txn":{"if":[{"range":"/a,/q","target":{"value":"x"},"result":"less"}]}}"#;
    for comparison in [
        r#"{"testAndSet":{"key":"/p","prevValue":"x","value":"y"}}"#,
        r#"{"by":{"user":"root","do":{"testAndDelete":{"key":"/p","prevValue":"x"}}}}"#,
        r#"{"refresh":{"key":"/p","prevValue":"x","ttl":9}}"#,
        txn,
        &r#"{"txn":{"then":[NESTED]}}"#.replace("NESTED", txn),
    ] {
        let set = r#"{"set":{"key":"/p","value":"x"}}"#;
        let mut stored = log_of(&[set, comparison, set].join("\n"));
        let original = stored.log[2].clone();
        stored.erase(&KeyRange::all(), stored.live().position());
        stored.redact(1, Index(0), usize::MAX);
        stored.log[2] = original;
        // The placeholder comes from the log, or from a checkpoint.
        for start in [0, 2] {
            let mut state = stored.states[start].clone();
            for batch in &stored.log[start..] {
                state.commit(batch);
            }
            assert_eq!(
                state.check_placeholders().map_err(|it| it.index),
                Err(Index(3)),
                "{comparison}"
            );
        }
    }
}

#[test]
fn machines_that_have_diverged_still_differ_after_an_erasure() {
    let mut one = log_of(r#"{"set":{"key":"/a","value":"1"}}"#);
    let mut other = log_of(r#"{"set":{"key":"/a","value":"2"}}"#);
    one.erase(&KeyRange::all(), one.live().position());
    other.append(one.log.last().unwrap().clone());
    assert!(!one.live().digest().agrees_with(other.live().digest()));
    assert_ne!(one.live().digest(), Digest::ERASED);
}

#[test]
fn staged_value_goes_when_it_is_replaced_or_was_never_written() {
    let stage = |value: &str| {
        let changes = [RestoreChange::set(key("/a"), value.into(), None)].into();
        json(&Command::Stage(Stage { key: None, after: None, changes }))
    };
    let restore: StagedRestore = serde_json::from_str(r#"{"at":1,"base":2,"after":2}"#).unwrap();
    let delete = r#"{"delete":{"key":"/a"}}"#.to_owned();
    let commands =
        [stage("written"), json(&Command::RestoreStaged(restore)), delete, stage("waiting")];
    for (bound, expected) in
        [(2, [true, true]), (3, [true, true]), (4, [false, true]), (5, [false, false])]
    {
        let mut stored = log_of(&commands.join("\n"));
        stored.erase(&KeyRange::all(), stored.states[bound].position());
        stored.redact(1, Index(0), usize::MAX);
        stored.check_replays(1);
        assert_eq!(
            ["written", "waiting"].map(|it| stored.text(1).contains(it)),
            expected,
            "up to #{bound}"
        );
    }
}
