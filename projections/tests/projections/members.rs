//! The settings of members, from the command `member` to their removal.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use etcd_log::{Batch, Command, LogTime, MemberRole, NodeId};
use etcd_projections::{Refusal, State, member_key};

const NODE: NodeId = NodeId(0xa4);

fn commit(state: &mut State, json: &str) -> Result<(), Refusal> {
    let command: Command = serde_json::from_str(json).unwrap();
    state.commit(&Batch::new(LogTime(1), vec![command])).pop().unwrap().result.map(drop)
}

fn change(state: &mut State, change: &str) -> Result<(), Refusal> {
    commit(state, &format!(r#"{{"member":{{"node":"a4","change":{change}}}}}"#))
}

fn add(state: &mut State, role: &str) -> Result<(), Refusal> {
    change(
        state,
        &format!(r#"{{"add":{{"peerUrls":["http://a:1","http://b:1"],"role":"{role}"}}}}"#),
    )
}

fn join(state: &mut State, node: &str) {
    let urls = r#""peerUrl":"http://a:1","clientUrl":"http://a:2""#;
    commit(state, &format!(r#"{{"join":{{"name":"four","node":"{node}",{urls}}}}}"#)).unwrap();
}

fn stored(state: &State) -> Option<String> {
    Some(state.tree().entry(&member_key(NODE))?.value()?.to_string())
}

#[test]
fn learner_is_added_starts_moves_and_is_promoted() {
    let state = &mut State::new(1);
    add(state, "learner").unwrap();
    assert_eq!(stored(state).unwrap(), "role=learner&raft=http://a:1&raft=http://b:1");
    assert_eq!(state.machines().unstarted().count(), 1);
    join(state, "a4");
    assert_eq!(stored(state).unwrap(), "role=learner");
    assert_eq!(state.machines().unstarted().count(), 0);
    change(state, r#"{"update":{"peerUrls":["http://c:1"]}}"#).unwrap();
    assert_eq!(state.machines().role(NODE), MemberRole::Learner);
    change(state, r#""promote""#).unwrap();
    assert_eq!(stored(state).unwrap(), "role=voter&raft=http://c:1");
    join(state, "a4");
    assert_eq!((stored(state), state.machines().role(NODE)), (None, MemberRole::Voter));
}

/// Otherwise the member would be listed as one that has not started.
#[test]
fn settings_end_with_their_member() {
    let ends: [fn(&mut State); 3] = [
        |state| change(state, r#""cancel""#).unwrap(),
        |state| {
            join(state, "a4");
            commit(state, r#"{"leave":{"name":"four"}}"#).unwrap();
        },
        |state| {
            join(state, "a4");
            join(state, "a5");
        },
    ];
    for end in ends {
        let state = &mut State::new(1);
        add(state, "replica").unwrap();
        end(state);
        assert_eq!((stored(state), state.machines().settings(NODE)), (None, None));
    }
}

#[test]
fn change_that_does_not_fit_the_member_is_refused() {
    let state = &mut State::new(1);
    let invalid = Err(Refusal::InvalidMachine(NODE.to_string().into()));
    for unknown in [r#""promote""#, r#""cancel""#, r#"{"update":{"peerUrls":["http://c:1"]}}"#] {
        assert_eq!(change(state, unknown), Err(Refusal::KeyNotFound));
    }
    join(state, "a4");
    assert_eq!(add(state, "voter"), Err(Refusal::KeyExists(member_key(NODE))));
    assert_eq!(change(state, r#""promote""#), Err(Refusal::NothingToDo));
    for wrong in
        [r#""cancel""#, r#"{"update":{"peerUrls":[]}}"#, r#"{"update":{"peerUrls":["&"]}}"#]
    {
        assert_eq!(change(state, wrong), invalid);
    }
    assert_eq!(stored(state), None);
}
