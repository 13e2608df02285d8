//! The fold of the last release is the oracle of today's, on random logs. `programs.sh` builds both.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(deprecated, reason = "outcomes are what both folds have")]

mod random_log;

use etcd_projections::{Projection as _, Requests};
use proptest::prelude::*;

/// Returns all that a state shows after a batch. The types of the two folds differ, and their texts do
/// not.
macro_rules! after {
    ($state:ident, $batch:ident) => {{
        let (outcomes, revisions) = ($state.apply($batch), $state.take_revisions());
        let events = outcomes.iter().filter_map(|outcome| outcome.effect());
        // The last release reports no revision for a skip that follows an expiry in its batch.
        let events = events.filter(|event| event.key.as_str() != "/_etcd/skipped");
        let revisions =
            events.map(|it| (revisions.of(it.number), $state.ring().revisions(it.number)));
        let revisions = format!("{:?}", revisions.collect::<Vec<_>>());
        let views: Vec<_> = $state.take_txn_views().iter().map(|(index, _)| *index).collect();
        let items =
            serde_json::to_string(&$state.items().collect::<Vec<_>>()).map_err(|it| it.to_string());
        (
            format!("{outcomes:?} {:?}", $state.quotas().iter().collect::<Vec<_>>()),
            revisions,
            views,
            items,
            $state.digest(),
        )
    }};
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn both_folds_agree(log in random_log::log()) {
        let (mut old, mut new) = (released::State::new(8), etcd_projections::State::new(8));
        let mut requests = Requests::default();
        for batch in &log {
            new.clone().apply(batch).iter().for_each(|outcome| requests.fold(outcome));
            prop_assert_eq!(after!(old, batch), after!(new, batch));
            prop_assert!(requests.iter().eq(new.requests().iter()));
        }
    }
}
