//! Majorities of a Raft configuration (Raft, section 6).

use std::collections::BTreeSet;

/// Returns whether the counted machines are a majority of each set of voters. There are two sets
/// while the group changes (a *joint configuration*). With `without`, the others need a majority of
/// themselves.
///
/// There is no majority without voters.
pub(super) fn has_majority<N: Copy + PartialEq>(
    voters: &[BTreeSet<N>],
    without: Option<N>,
    counts: impl Fn(N) -> bool,
) -> bool {
    let has_majority = |voters: &BTreeSet<N>| {
        let left = || voters.iter().copied().filter(|node| Some(*node) != without);
        left().filter(|node| counts(*node)).count() > left().count() / 2
    };
    !voters.is_empty() && voters.iter().all(has_majority)
}

/// Returns whether a machine has a vote, and no other one has.
pub(super) fn is_only_voter<N: Copy + PartialEq>(voters: &[BTreeSet<N>], node: N) -> bool {
    let mut all = voters.iter().flatten().peekable();
    all.peek().is_some() && all.all(|voter| *voter == node)
}

/// Returns the machines that have a vote now, and after a change that is in progress.
pub(super) fn lasting_voters<N: Copy + Ord>(voters: &[BTreeSet<N>]) -> impl Iterator<Item = N> {
    let current = voters.first().into_iter().flatten().copied();
    current.filter(move |node| voters.iter().all(|set| set.contains(node)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_majority(voters: &[&[u64]], counted: &[u64], without: Option<u64>) -> bool {
        let voters: Vec<_> = voters.iter().map(|set| set.iter().copied().collect()).collect();
        has_majority(&voters, without, |node| counted.contains(&node))
    }

    #[test]
    fn only_voters_count_for_a_majority() {
        assert!(is_majority(&[&[1]], &[1], None));
        assert!(!is_majority(&[&[1]], &[], None));
        assert!(!is_majority(&[&[1, 2, 3]], &[1], None));
        assert!(is_majority(&[&[1, 2, 3]], &[1, 3], None));
        // A learner has no vote.
        assert!(!is_majority(&[&[1, 2, 3]], &[1, 4], None));
        assert!(!is_majority(&[&[1, 2, 3, 4]], &[1, 2], None));
        // A leader that has lost its vote does not count.
        assert!(!is_majority(&[&[2, 3, 4]], &[1, 2], None));
        assert!(is_majority(&[&[2, 3, 4]], &[1, 2, 3], None));
    }

    #[test]
    fn both_sets_of_a_joint_configuration_need_a_majority() {
        assert!(!is_majority(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2], None));
        assert!(!is_majority(&[&[1, 2, 3], &[3, 4, 5]], &[1, 4, 5], None));
        assert!(is_majority(&[&[1, 2, 3], &[3, 4, 5]], &[1, 3, 4], None));
    }

    #[test]
    fn majority_without_one_machine() {
        assert!(is_majority(&[&[1, 2, 3]], &[1, 2], Some(3)));
        assert!(!is_majority(&[&[1, 2, 3]], &[1, 2], Some(2)));
        assert!(is_majority(&[&[1, 2]], &[1], Some(2)));
        assert!(is_majority(&[&[1, 2, 3]], &[1, 2, 3], Some(1)));
        assert!(!is_majority(&[&[1, 2, 3]], &[1, 2], Some(1)));
    }

    #[test]
    fn no_majority_without_voters() {
        assert!(!is_majority(&[], &[1], None));
        assert!(!is_majority(&[&[]], &[1], None));
        assert!(!is_majority(&[&[1]], &[1], Some(1)));
    }
}
