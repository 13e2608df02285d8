//! Validation of messages to a machine with a log of five entries, three of them committed.

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{Batch, Command, KeyPath, LogStorage as _, LogTime, MemoryLog, Write};

use super::*;

const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

fn id(index: u64, term: u64) -> LogId {
    LogId { term: Term(term), node: OTHER, index: RaftIndex(index) }
}

fn entry(index: u64, term: u64) -> Entry {
    let batch = Batch::new(LogTime(index), Vec::new());
    Entry { id: id(index, term), payload: Payload::Batch(Arc::new(batch)) }
}

fn vote(term: u64, node: NodeId, committed: bool) -> Vote {
    Vote { term: Term(term), node, committed }
}

/// Entries 0 to 4. The last two are of term 4 and not committed.
fn log() -> MemoryLog {
    let log = MemoryLog::new();
    let entries = [(0, 1), (1, 1), (2, 3), (3, 4), (4, 4)].map(|(at, term)| entry(at, term));
    log.write(Write::Append(entries.map(Arc::new).to_vec()), Box::new(drop));
    log.write(Write::Vote(vote(4, OTHER, true)), Box::new(drop));
    log.note_committed(id(2, 3));
    log
}

fn validator(log: &MemoryLog) -> (MessageValidator, LocalState) {
    let (read, state) = (log.clone(), log.state());
    let validator =
        MessageValidator::new(move |range, max| read.entries(range, max).unwrap_or_default());
    let vote = state.vote.unwrap_or_default();
    (validator, LocalState { me: ME, vote, log: state, committed: state.committed })
}

/// Validates an append of term 5 after `previous`, from a leader that declares `committed`.
fn append(
    previous: Option<LogId>,
    entries: &[Entry],
    committed: Option<LogId>,
) -> Result<Option<LogId>, PeerRefusal> {
    let (validator, known) = validator(&log());
    let vote = vote(5, OTHER, true);
    validator.append(&known, &Append { from: OTHER, vote, previous, committed, entries })
}

fn differs_at<T: std::fmt::Debug>(result: Result<T, PeerRefusal>, at: LogId) {
    let here = |index: u64| id(index, [1, 1, 3, 4, 4][usize::try_from(index).unwrap()]);
    let expected = PeerRefusal::Differs { from: OTHER, found: at, here: here(at.index.0) };
    assert_eq!(result.unwrap_err(), expected);
}

fn assert_implausible<T: std::fmt::Debug>(result: Result<T, PeerRefusal>) {
    let refusal = result.unwrap_err();
    assert!(matches!(refusal, PeerRefusal::Implausible(_)), "{refusal:?}");
}

#[test]
fn entries_that_follow_are_accepted() {
    assert_eq!(append(Some(id(4, 4)), &[entry(5, 4), entry(6, 5)], None), Ok(None));
    // Repeated entries, from the first one on.
    let again = [entry(0, 1), entry(1, 1), entry(2, 3), entry(3, 4), entry(4, 4), entry(5, 5)];
    assert_eq!(append(None, &again, None), Ok(None));
    // Uncommitted entries may be replaced.
    assert_eq!(append(Some(id(2, 3)), &[entry(3, 5)], None), Ok(None));
    // The previous entry is missing here. openraft answers that.
    assert_eq!(append(Some(id(9, 5)), &[entry(10, 5)], None), Ok(None));
}

#[test]
fn entry_that_differs_from_a_committed_one_is_refused_and_named() {
    differs_at(append(None, &[entry(0, 1), entry(1, 2)], None), id(1, 2));
    differs_at(append(Some(id(1, 1)), &[entry(2, 5)], None), id(2, 5));
    differs_at(append(Some(id(2, 4)), &[entry(3, 4)], None), id(2, 4));
    differs_at(append(Some(id(1, 4)), &[], None), id(1, 4));
}

#[test]
fn entry_with_the_same_id_and_another_content_is_refused() {
    for index in [1, 3] {
        let previous = entry(index - 1, 1).id;
        let before = if index == 1 { Some(previous) } else { Some(id(2, 3)) };
        let term = if index == 1 { 1 } else { 4 };
        let other = Entry { payload: Payload::Blank, ..entry(index, term) };
        differs_at(append(before, &[other], None), id(index, term));
    }
}

/// An erasure changes the commands of committed entries, of which the log need not have recorded a purge.
/// A new leader that has not erased yet may send the originals.
#[test]
fn committed_entry_may_have_other_commands_but_no_other_time() {
    let log = log();
    let (validator, mut known) = validator(&log);
    let mut append = |committed, time, commands| {
        known.committed = Some(committed);
        let payload = Payload::Batch(Arc::new(Batch::new(LogTime(time), commands)));
        let entries = &[Entry { id: id(2, 3), payload }];
        let (vote, previous) = (vote(5, OTHER, true), Some(id(1, 1)));
        validator.append(&known, &Append { from: OTHER, vote, previous, committed: None, entries })
    };
    let key = KeyPath::clean("/secret").unwrap();
    let original = vec![Command::Set { key, value: "a".into(), ttl: None }];
    assert_eq!(append(id(2, 3), 2, original.clone()), Ok(None));
    differs_at(append(id(2, 3), 7, Vec::new()), id(2, 3));
    differs_at(append(id(1, 1), 2, original), id(2, 3));
}

#[test]
fn entries_that_do_not_follow_each_other_are_refused() {
    for entries in [&[entry(6, 5)][..], &[entry(5, 5), entry(7, 5)]] {
        let refused = append(Some(id(4, 4)), entries, None);
        assert!(matches!(refused, Err(PeerRefusal::NotUnderstood(_))), "{refused:?}");
    }
    // Terms that decrease, or are later than the leader's.
    assert_implausible(append(Some(id(4, 4)), &[entry(5, 3)], None));
    assert_implausible(append(Some(id(4, 4)), &[entry(5, 5), entry(6, 4)], None));
    assert_implausible(append(Some(id(4, 4)), &[entry(5, 6)], None));
    assert_implausible(append(Some(id(4, 6)), &[], None));
    assert_implausible(append(Some(id(u64::MAX, 4)), &[entry(5, 5)], None));
    assert_implausible(append(Some(id(4, 4)), &[], Some(id(u64::MAX, 5))));
    assert_implausible(append(Some(id(4, 4)), &[], Some(id(5, 6))));
}

/// openraft would conclude from the term alone which entry is committed.
#[test]
fn only_present_entries_are_committed() {
    let commits =
        |previous, entries: &[Entry], committed| append(previous, entries, Some(committed));
    // Up to the last entry sent, or known to match the leader's.
    assert_eq!(commits(Some(id(3, 4)), &[], id(3, 4)), Ok(Some(id(3, 4))));
    assert_eq!(commits(Some(id(2, 3)), &[], id(4, 4)), Ok(Some(id(4, 4))));
    assert_eq!(commits(Some(id(4, 4)), &[], id(3, 4)), Ok(Some(id(3, 4))));
    assert_eq!(commits(Some(id(4, 4)), &[entry(5, 5)], id(9, 5)), Ok(Some(id(5, 5))));
    assert_eq!(commits(Some(id(2, 3)), &[], id(4, 5)), Ok(Some(id(2, 3))));
    assert_eq!(commits(None, &[], id(9, 5)), Ok(None));
    // An entry that is committed here is nothing new, and must match.
    assert_eq!(commits(Some(id(4, 4)), &[], id(1, 1)), Ok(None));
    differs_at(commits(Some(id(4, 4)), &[], id(1, 4)), id(1, 4));
    // An index far ahead, of an early term.
    let early = commits(Some(id(4, 4)), &[], id(1000, 1));
    assert!(matches!(early, Err(PeerRefusal::Differs { .. })), "{early:?}");
    let other = commits(Some(id(4, 4)), &[entry(5, 5)], id(5, 4));
    assert!(matches!(other, Err(PeerRefusal::Differs { .. })), "{other:?}");
}

/// Entries that are no longer here cannot be compared, but their terms are.
#[test]
fn purged_entries_are_checked_by_their_term() {
    let log = MemoryLog::new();
    log.write(Write::Install { upto: id(9, 3), index: etcd_log::Index(5) }, Box::new(drop));
    let (validator, mut known) = validator(&log);
    known.committed = Some(id(9, 3));
    let append = |previous, entries: &[Entry]| {
        let vote = vote(5, OTHER, true);
        let append = Append { from: OTHER, vote, previous, committed: None, entries };
        validator.append(&known, &append)
    };
    assert_eq!(append(Some(id(5, 2)), &[entry(6, 3), entry(7, 3)]), Ok(None));
    assert_eq!(append(Some(id(9, 3)), &[entry(10, 4)]), Ok(None));
    for (previous, entries) in
        [(id(5, 4), &[entry(6, 4)][..]), (id(7, 2), &[entry(8, 2), entry(9, 2)]), (id(9, 2), &[])]
    {
        let refused = append(Some(previous), entries);
        assert!(matches!(refused, Err(PeerRefusal::Differs { .. })), "{refused:?}");
    }
}

#[test]
fn membership_that_cannot_form_a_majority_is_refused() {
    let set = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let group = |voters: &[&[u64]], nodes: &[u64]| {
        let nodes = nodes.iter().map(|node| (NodeId(*node), Arc::from("h:1")));
        let voters = voters.iter().map(|voters| set(voters)).collect();
        let payload =
            Payload::Membership(Membership { voters, nodes: nodes.collect::<BTreeMap<_, _>>() });
        append(Some(id(4, 4)), &[Entry { id: id(5, 5), payload }], None)
    };
    assert!(group(&[&[1, 2]], &[1, 2, 3]).is_ok());
    assert!(group(&[&[1, 2], &[2, 3]], &[1, 2, 3]).is_ok());
    for voters in [&[][..], &[&[][..]], &[&[1], &[]], &[&[4]], &[&[1], &[2], &[3]]] {
        assert_implausible(group(voters, &[1, 2, 3]));
    }
}

#[test]
fn vote_must_name_its_sender_and_a_plausible_term() {
    let (_, known) = validator(&log());
    let validate = |vote: Vote, leads| known.check_vote(OTHER, vote, leads);
    assert_eq!(validate(vote(5, OTHER, true), true), Ok(()));
    assert_eq!(validate(vote(5, OTHER, false), false), Ok(()));
    assert_eq!(validate(vote(1, OTHER, true), true), Ok(()));
    assert_eq!(validate(vote(4 + TERMS_AHEAD, OTHER, true), true), Ok(()));
    assert_implausible(validate(vote(5 + TERMS_AHEAD, OTHER, true), true));
    assert_implausible(validate(vote(u64::MAX, OTHER, false), false));
    // A leader that was not elected, and a candidate that was.
    for (leads, one) in [(false, "a candidate"), (true, "a leader")] {
        let refusal = validate(vote(5, OTHER, leads), !leads).unwrap_err();
        let text = format!("machine {OTHER} cannot send this request as {one}");
        assert_eq!(refusal, PeerRefusal::Implausible(text));
    }
    // openraft would lead without an election.
    assert_implausible(validate(vote(5, ME, true), true));
    assert_implausible(known.check_vote(ME, vote(5, ME, true), true));
    assert_implausible(validate(vote(5, NodeId(3), true), true));
    assert_implausible(check_last_entry(vote(5, OTHER, false), Some(id(4, 6))));
    assert_eq!(check_last_entry(vote(5, OTHER, false), Some(id(4, 4))), Ok(()));
}

/// The cluster that it joins may be old.
#[test]
fn new_machine_accepts_any_plausible_term() {
    let (_, new) = validator(&MemoryLog::new());
    assert_eq!(new.check_vote(OTHER, vote(TERMS_AHEAD + 1, OTHER, true), true), Ok(()));
    assert_implausible(new.check_vote(OTHER, vote(u64::MAX, OTHER, true), true));
}

#[test]
fn checkpoint_that_goes_back_or_differs_is_refused() {
    let log = log();
    let (validator, known) = validator(&log);
    let offer = |applied| known.check_offer(&validator, OTHER, vote(5, OTHER, true), applied);
    assert_eq!(offer(id(9, 4)), Ok(false));
    // Its entries are here already.
    assert_eq!(offer(id(1, 1)), Ok(true));
    // Its term would make it newer than the local entry.
    differs_at(offer(id(1, 5)), id(1, 5));
    assert_implausible(offer(id(9, 6)));
    let early = offer(id(9, 1));
    assert!(matches!(early, Err(PeerRefusal::Differs { .. })), "{early:?}");
}

#[test]
fn responses_are_checked_against_the_request() {
    let asked = vote(5, ME, true);
    assert_eq!(check_response_vote(asked, asked), Ok(()));
    assert_eq!(check_response_vote(asked, vote(6, OTHER, true)), Ok(()));
    assert_eq!(check_response_vote(asked, vote(4, ME, false)), Ok(()));
    // openraft would lead in that term.
    assert_eq!(check_response_vote(asked, vote(6, ME, true)), Err(Implausible::NotMine(Term(6))));
    for term in [6 + TERMS_AHEAD, u64::MAX] {
        let refused = check_response_vote(asked, vote(term, OTHER, false));
        assert!(matches!(refused, Err(Implausible::ImplausibleTerm(_))), "{refused:?}");
    }
}

/// The log would record the commit of an entry that it does not have, and the machine could not start.
#[test]
fn append_that_does_not_follow_commits_nothing() {
    for missing in [id(1_000_000, 3), id(1_000_000, 5), id(4, 5)] {
        assert_eq!(append(Some(missing), &[], Some(missing)), Ok(None), "{missing}");
    }
}

#[test]
fn implausible_stored_term_is_reported_at_startup() {
    let log = log();
    assert_eq!(check_stored_vote(&log.state()), Ok(()));
    log.write(Write::Vote(vote(u64::MAX, OTHER, false)), Box::new(drop));
    let poisoned = check_stored_vote(&log.state()).unwrap_err();
    assert!(poisoned.to_string().contains("with -C and an empty directory"), "{poisoned}");
}

#[test]
fn checkpoint_outdates_the_uncommitted_entries_that_it_contradicts() {
    let (validator, known) = validator(&log());
    let first_outdated = |applied| validator.first_outdated_by(&known, applied);
    assert_eq!(first_outdated(id(9, 3)), Some(RaftIndex(3)));
    assert_eq!(first_outdated(id(9, 4)), None);
    assert_eq!(first_outdated(id(9, 5)), None);
    assert_eq!(first_outdated(id(9, 2)), Some(RaftIndex(3)));

    // The log reaches these checkpoints.
    assert_eq!(first_outdated(id(3, 4)), None);
    assert_eq!(first_outdated(id(4, 3)), Some(RaftIndex(3)));
    assert_eq!(first_outdated(id(4, 5)), Some(RaftIndex(4)));
}
