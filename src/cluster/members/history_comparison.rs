//! Whether two machines with one cluster id belong to one group, and share one history.
//!
//! ```text
//! this machine    before ──┐               ┌─▶ after
//! the other one            └─▶ theirs ─────┘        each outline has the state at the last entry of the one before
//! ```
//!
//! Only a proof counts, so a machine that lags, or an election in between, is never taken for a second group:
//!
//! * Applied entries are committed. So the states after one entry are equal, and terms and positions only grow.
//! * A machine that has passed a read barrier has applied all that any member had applied before.
//! * Only one process of a machine takes part in a group.
//!
//! The second proof finds two groups that each have a leader, even if one log is only a prefix of the other.

use std::cmp::Ordering;

use etcd_log::Check;

use crate::peers::Outline;

/// The outlines of one exchange, in the order in which they were made.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    pub(super) before: Outline,
    pub(super) theirs: Outline,
    pub(super) after: Outline,
    /// Whether the other machine has the id of this one.
    pub(super) has_same_id: bool,
}

/// What an exchange shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    /// Nothing suggests two histories.
    Consistent,
    /// Both have a leader, and only read barriers can show whether it is that of one group.
    NeedsBarriers,
    /// The machines are not of one group with one history.
    Split,
}

impl Exchange {
    pub(super) fn compare(&self) -> Comparison {
        let Self { before, theirs, after, has_same_id } = self;
        if theirs.process == before.process {
            return Comparison::Consistent;
        }
        let are_both_current = theirs.is_linearizable && after.is_linearizable;
        if contradicts(before, theirs)
            || contradicts(theirs, after)
            || (*has_same_id && are_both_current)
        {
            return Comparison::Split;
        }
        if are_both_current || theirs.leader.is_none() || after.leader.is_none() {
            return Comparison::Consistent;
        }

        let has_same_leader = theirs.leader == after.leader && theirs.term == after.term;
        let has_compared_states =
            theirs.requested_state.is_some() || after.requested_state.is_some();
        if has_same_leader && has_compared_states && !has_same_id {
            Comparison::Consistent
        } else {
            Comparison::NeedsBarriers
        }
    }
}

/// Returns whether an outline cannot be of the same group as one that was made before it.
fn contradicts(first: &Outline, second: &Outline) -> bool {
    let last_entry = |outline: &Outline| outline.applied.map(|id| id.index);
    if second.is_linearizable && last_entry(second) < last_entry(first) {
        return true;
    }
    if let (Some(one), Some(other)) = (&first.state, &second.requested_state)
        && !is_same_state(one, other)
    {
        return true;
    }
    match last_entry(first).cmp(&last_entry(second)) {
        Ordering::Less => !can_lead_to(first, second),
        Ordering::Equal => first.applied != second.applied,
        Ordering::Greater => !can_lead_to(second, first),
    }
}

fn is_same_state(one: &Check, other: &Check) -> bool {
    let position = |state: &Check| (state.index, state.event, state.time);
    position(one) == position(other) && one.digest.agrees_with(other.digest)
}

/// Returns whether further entries can turn a shorter history into a longer one.
fn can_lead_to(shorter: &Outline, longer: &Outline) -> bool {
    let term = |outline: &Outline| outline.applied.map(|id| id.term);
    if term(shorter) > term(longer) {
        return false;
    }
    let (Some(from), Some(to)) = (&shorter.state, &longer.state) else { return true };
    from.index <= to.index && from.event <= to.event && from.time <= to.time
}

#[cfg(test)]
mod tests {
    use etcd_log::{Digest, EventNumber, Index, LogId, LogTime, NodeId, RaftIndex, Term};

    use super::Comparison::{Consistent, NeedsBarriers, Split};
    use super::*;

    /// Returns the state after an entry of a history that has one command in each.
    fn state(entry: u64) -> Check {
        Check {
            entry: Some(RaftIndex(entry)),
            index: Index(entry),
            event: EventNumber(entry),
            time: LogTime(entry),
            digest: Digest(u128::from(entry) + 100),
        }
    }

    /// Returns an exchange between two members of one group that have applied these entries.
    fn exchange(mine: u64, theirs: u64) -> Exchange {
        let outline = |process, entry, requested| Outline {
            process,
            leader: Some(NodeId(1)),
            term: Term(3),
            applied: Some(LogId { term: Term(3), node: NodeId(1), index: RaftIndex(entry) }),
            state: Some(state(entry)),
            requested_state: (requested <= entry).then(|| state(requested)),
            ..Outline::default()
        };
        Exchange {
            before: outline(1, mine, u64::MAX),
            theirs: outline(2, theirs, mine),
            after: outline(1, mine, theirs),
            has_same_id: false,
        }
    }

    fn compared(mine: u64, theirs: u64, change: impl FnOnce(&mut Exchange)) -> Comparison {
        let mut exchange = exchange(mine, theirs);
        change(&mut exchange);
        exchange.compare()
    }

    fn pass_barriers(exchange: &mut Exchange) {
        exchange.theirs.is_linearizable = true;
        exchange.after.is_linearizable = true;
    }

    #[test]
    fn member_that_lags_or_is_new_is_consistent() {
        for (mine, theirs) in [(9, 9), (9, 5), (5, 9)] {
            assert_eq!(exchange(mine, theirs).compare(), Consistent);
        }
        assert_eq!(compared(9, 0, |it| it.theirs = Outline::default()), Consistent);
    }

    #[test]
    fn other_state_after_one_entry_is_a_split_unless_it_is_erased() {
        let with_digest = |digest| {
            compared(5, 9, |it| it.theirs.requested_state = Some(Check { digest, ..state(5) }))
        };
        assert_eq!(with_digest(Digest(1)), Split);
        assert_eq!(with_digest(Digest::ERASED), Consistent);
        let other = Some(Check { digest: Digest(1), ..state(5) });
        assert_eq!(compared(9, 5, |it| it.theirs.state = other), Split);
    }

    #[test]
    fn shorter_history_with_a_later_term_or_time_is_a_split() {
        let later_term = |it: &mut Exchange| it.theirs.applied.as_mut().unwrap().term = Term(4);
        assert_eq!(compared(9, 5, later_term), Split);
        assert_eq!(compared(9, 9, later_term), Split);
        assert_eq!(compared(5, 9, later_term), Consistent);
        let later_time = |it: &mut Exchange| {
            it.after.requested_state = None;
            it.theirs.state = Some(Check { time: LogTime(10), ..state(5) });
        };
        assert_eq!(compared(9, 5, later_time), Split);
    }

    #[test]
    fn other_leader_is_a_split_only_if_a_barrier_leaves_one_side_behind() {
        let other_leader = |it: &mut Exchange| it.theirs.leader = Some(NodeId(2));
        assert_eq!(compared(9, 5, other_leader), NeedsBarriers);
        for (mine, theirs, expected) in [(9, 5, Split), (5, 9, Split), (9, 9, Consistent)] {
            let mut exchange = exchange(mine, theirs);
            other_leader(&mut exchange);
            pass_barriers(&mut exchange);
            assert_eq!(exchange.compare(), expected, "{mine} and {theirs}");
        }
    }

    #[test]
    fn histories_that_are_too_far_apart_to_compare_need_barriers() {
        assert_eq!(compared(5, 9000, |it| it.theirs.requested_state = None), NeedsBarriers);
    }

    #[test]
    fn second_process_of_this_machine_is_a_split_even_with_the_same_log() {
        let mut exchange = Exchange { has_same_id: true, ..exchange(9, 9) };
        assert_eq!(exchange.compare(), NeedsBarriers);
        pass_barriers(&mut exchange);
        assert_eq!(exchange.compare(), Split);
        exchange.theirs.process = exchange.before.process;
        assert_eq!(exchange.compare(), Consistent, "the machine has asked itself");
    }
}
