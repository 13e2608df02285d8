//! What holds for every commit, tested with random logs.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "support/random_log.rs"]
mod random_log;

use std::collections::BTreeMap;

use etcd_log::{Batch, KeyRange};
use etcd_projections::{Commit, Key, KeyState, KeyTree, State, StepResult, Success, TxnResult};
use proptest::prelude::*;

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

proptest! {
    /// The commits alone give every key with its deadline, lease and revisions, before and after.
    #[test]
    fn changes_are_complete(log in random_log::log()) {
        let (mut state, mut model) = (State::new(1), BTreeMap::<Key, KeyState>::new());
        for batch in &log {
            for commit in state.commit(batch) {
                for change in commit.client_changes() {
                    prop_assert_eq!(model.remove(&change.key()), change.before());
                    prop_assert_eq!(change.revision(), commit.revision);
                    // Before log format 7, keys have no versions.
                    let mut after = change.after();
                    if let Some(after) = after.as_mut().filter(|_| commit.revision.0 == 1) {
                        after.revisions.version = 1;
                    }
                    model.extend(after.map(|after| (change.key(), after)));
                }
                if let Some(refresh) = commit.refresh()
                    && let Some(key) = model.get_mut(&refresh.key())
                {
                    key.deadline = Some(refresh.deadline());
                }
            }
            prop_assert_eq!(&model, &keys(state.tree()));
        }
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
