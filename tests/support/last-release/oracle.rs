//! The fold of the last release is the oracle of today's, on random logs. `programs.sh` builds both.

mod random_log;

use proptest::prelude::*;

/// Applies a batch, and returns all that the state shows then. The types of the two folds differ, and their
/// texts and bytes do not.
macro_rules! after {
    ($state:ident, $batch:ident) => {{
        let mut commits = Vec::new();
        $state.commit_each(None, Some($batch), |commit, view| {
            commits.push((commit, view.is_some()));
        });
        let ring: Vec<_> = $state
            .ring()
            .events()
            .map(|event| $state.ring().changes_since(event.number).and_then(|mut rest| rest.next()))
            .collect();
        let quotas: Vec<_> = $state.quotas().iter().collect();
        let requests: Vec<_> = $state.requests().records().collect();
        let text = format!("{commits:?} {ring:?} {quotas:?} {requests:?}");

        // A checkpoint cannot store every refusal that a random log has.
        let checkpoint = ($state.snapshot_header(), $state.checkpoint_items().collect::<Vec<_>>());
        let json = serde_json::to_string(&checkpoint).ok();
        let mut packed = Vec::new();
        if json.is_some() {
            etcd_log::pack(&mut packed, &checkpoint);
        }
        (text, json, packed, $state.digest())
    }};
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn both_folds_agree(log in random_log::log()) {
        let mut old = released::State::new(8);
        let mut new = etcd_projections::State::new(8);
        for batch in &log {
            prop_assert_eq!(after!(old, batch), after!(new, batch));
        }
    }
}
