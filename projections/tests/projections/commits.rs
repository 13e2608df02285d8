//! What holds for every commit, tested with random logs.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;

use etcd_log::{Batch, ClusterId, Command, KeyRange, LeaseId, LogFormat, LogTime};
use etcd_projections::{
    Commit, Key, KeyChange, KeyState, KeyTree, State, StepResult, Success, TxnResult,
};
use proptest::prelude::*;

use crate::random_log;

fn keys(tree: &KeyTree) -> BTreeMap<Key, KeyState> {
    let all = tree.keys_in(&KeyRange::all()).map(|found| KeyState::from(&found));
    all.map(|state| (state.key.clone(), state)).collect()
}

fn written(txn: &TxnResult) -> usize {
    let of = |step: &StepResult| match step {
        StepResult::Wrote(count) => *count,
        StepResult::Txn(nested) => written(nested),
        step => etcd_projections::unknown_variant(step),
    };
    txn.steps.iter().map(of).sum()
}

/// The commits alone give every key with its deadline, lease and revisions, before and after.
fn assert_complete(log: &[Batch]) {
    let (mut state, mut model) = (State::new(1), BTreeMap::<Key, KeyState>::new());
    for batch in log {
        for commit in state.commit(batch) {
            for change in &commit.changes {
                apply(&mut model, change, &commit);
            }
            if let Some(refresh) = commit.refresh()
                && let Some(key) = model.get_mut(&refresh.key())
            {
                key.deadline = Some(refresh.deadline());
            }
        }
        assert_eq!(model, keys(state.tree()));
    }
}

fn apply(model: &mut BTreeMap<Key, KeyState>, change: &KeyChange, commit: &Commit) {
    if change.is_internal() {
        if let Some(released) = change.revisions().released {
            assert_eq!(model.get_mut(&change.key()).unwrap().lease.take(), Some(released));
        }
        return;
    }
    assert_eq!(model.remove(&change.key()), change.before());
    assert_eq!(change.revision(), commit.revision);
    // Before log format 7, keys have no versions.
    let mut after = change.after();
    if let Some(after) = after.as_mut().filter(|_| commit.revision.0 == 1) {
        after.revisions.version = 1;
    }
    model.extend(after.map(|after| (change.key(), after)));
}

#[test]
fn before_format_9_a_removed_directory_takes_the_lease_of_the_file_with_its_key() {
    for (format, lease) in [(8, None), (9, Some(LeaseId(2)))] {
        let commands = [
            r#"{"lease":{"id":"0000000000000002","change":{"grant":9}}}"#,
            r#"{"set":{"key":"/a/b/c","value":"x"}}"#,
            r#"{"txn":{"then":[{"put":{"key":"/a/b","value":"x","lease":"0000000000000002"}}]}}"#,
            r#"{"deleteTree":{"key":"/a"}}"#,
        ];
        let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat(format) };
        let commands =
            [sync].into_iter().chain(commands.map(|it| serde_json::from_str(it).unwrap()));
        let batch = Batch::new(LogTime(1), commands.collect());
        let deletion = State::new(1).commit(&batch).pop().unwrap();
        assert_eq!(deletion.client_changes().find_map(|it| it.before()?.lease), lease);
        assert_complete(&[batch]);
    }
}

proptest! {
    #[test]
    fn changes_are_complete(log in random_log::log()) {
        assert_complete(&log);
    }

    #[test]
    fn refusal_changes_nothing(log in random_log::log()) {
        let mut state = State::new(1);
        for batch in &log {
            state.commit(&Batch::new(batch.time, Vec::new()));
            for command in &batch.commands {
                let before = state.clone();
                let [commit] = &state.commit(&Batch::new(batch.time, vec![command.clone()]))[..] else {
                    panic!("one command, one commit")
                };
                if commit.result.is_err() {
                    prop_assert!(commit.changes.is_empty());
                    prop_assert_eq!(commit.revision, before.tree().revision());
                    prop_assert!(state.tree().entries().eq(before.tree().entries()));
                    prop_assert_eq!(keys(state.tree()), keys(before.tree()));
                }
            }
        }
    }

    #[test]
    fn commits_follow_each_other_and_survive_json(log in random_log::log()) {
        let mut state = State::new(1);
        for batch in &log {
            let (mut last, commits) = (state.bookmark(), state.commit(batch));
            prop_assert_eq!(commits.iter().filter(|it| it.is_of_command()).count(), batch.commands.len());
            for commit in commits {
                prop_assert!(commit.follows(last.position), "{:?} after {}", commit, last);
                last = commit.bookmark().to_string().parse().unwrap();
                let read: Commit = serde_json::from_str(&serde_json::to_string(&commit).unwrap()).unwrap();
                prop_assert_eq!(read, commit.with_changes(commit.changes.clone()));
                if let Ok(Success::Txn(txn)) = &commit.result {
                    prop_assert_eq!(written(txn), commit.client_changes().count());
                }
            }
            prop_assert_eq!(last, state.bookmark());
        }
    }
}
