//! A skip with lengths of its own moves each number by its length, and readers can follow and undo it.

use std::num::NonZeroU64;

use etcd_log::{
    Batch, ClusterId, Command, KeyPath, LogFormat, LogTime, RecordingError, RecordingReader,
    SkipLengths,
};
use etcd_projections::{Commit, Skipped, State};

fn skip_by(indexes: u64, events: u64, revisions: u64) -> Command {
    let [indexes, events, revisions] = [indexes, events, revisions]
        .map(|length| NonZeroU64::new(length).expect("a length is not 0"));
    Command::SkipBy(SkipLengths { indexes, events, revisions })
}

fn sync(cluster: u64) -> Command {
    Command::Sync { cluster: ClusterId(cluster), format: LogFormat(11) }
}

fn set() -> Command {
    Command::Set { key: KeyPath::clean("/a").expect("a short key"), value: "1".into(), ttl: None }
}

fn run(state: &mut State, command: Command) -> Commit {
    state.commit(&Batch::new(LogTime(1), vec![command])).pop().expect("a command has a commit")
}

fn numbers(state: &State) -> [u64; 3] {
    [state.position().index.0, state.position().event.0, state.tree().revision().0]
}

#[test]
fn revisions_skip_only_at_a_new_identity_directly_after_the_skip() {
    let mut state = State::new(8);
    let steps = [
        (sync(1), [1, 1, 1]),
        (set(), [2, 2, 2]),
        (skip_by(500, 70, 9), [502, 72, 2]),
        (sync(2), [503, 73, 11]),
        (sync(3), [504, 74, 1_000_000_011]),
        (Command::Skip {}, [1_000_000_504, 1_000_000_074, 1_000_000_011]),
        (sync(4), [1_000_000_505, 1_000_000_075, 2_000_000_011]),
    ];
    for (command, expected) in steps {
        let revision = state.tree().revision();
        let commit = run(&mut state, command);
        assert_eq!(numbers(&state), expected);

        let mut undone = state.tree().clone();
        undone.undo_change(&commit.changes[0]);
        assert_eq!(undone.revision(), revision);
    }

    let (skipped, [index, event, _]) = (Skipped::of(state.tree()), numbers(&state));
    assert_eq!([index - skipped.unused_indexes, event - skipped.unused_events], [7, 7]);
}

#[test]
fn skip_beside_another_command_is_refused() {
    let mut state = State::new(8);
    let commits = state.commit(&Batch::new(LogTime(1), vec![sync(1), skip_by(500, 70, 9)]));
    assert!(commits[1].result.is_err());
    assert_eq!(numbers(&state), [2, 1, 1]);
}

#[test]
fn reader_notices_a_missing_commit_before_a_skip() {
    let mut state = State::new(8);
    let earlier = run(&mut state, sync(1)).position;
    let last = run(&mut state, set()).position;
    let skip = run(&mut state, skip_by(1 << 45, 1 << 44, 1));
    assert!(skip.follows(last) && !skip.follows(earlier));
    let event = skip.changes[0].event();
    assert!(event.follows(last.event) && !event.follows(earlier.event));
}

#[test]
fn recording_whose_skips_could_overflow_is_refused() {
    let read = |length: u64, times| {
        let skip = format!(r#"{{"skipBy":{{"indexes":1,"events":{length},"revisions":1}}}}"#);
        let line = format!(r#"{{"index":1,"time":"2027-01-01T00:00:00Z","commands":[{skip}]}}"#);
        let text = format!("{line}\n").repeat(times);
        RecordingReader::new(text.as_bytes()).edited().collect::<Result<Vec<_>, _>>()
    };
    assert!(read(SkipLengths::MAX, 2).is_ok());
    for length in [0, SkipLengths::MAX + 1] {
        assert!(matches!(read(length, 1), Err(RecordingError::Unreadable { .. })));
    }
    assert!(matches!(read(SkipLengths::MAX, 3000), Err(RecordingError::TooManySkipped { .. })));
}
