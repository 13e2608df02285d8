//! The guard of a revert, with its changes in the command or staged before it.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use etcd_log::{Batch, Command, Index, KeyPath, LeaseId, LogFormat, LogTime};
use etcd_projections::{Refusal, State};
use serde_json::{Value, json};

fn commit(state: &mut State, json: &Value) -> Result<(), Refusal> {
    let command: Command = serde_json::from_str(&json.to_string()).unwrap();
    state.commit(&Batch::new(LogTime(1), vec![command])).pop().unwrap().result.map(drop)
}

fn set(key: &str) -> Value {
    json!({"set": {"key": key, "value": "new"}})
}

/// Computes a revert that deletes `/a` and brings `/b` back, and commits it after another command.
fn revert_after(other: &Value, is_staged: bool) -> Result<State, Refusal> {
    let mut state = State::new(1);
    let sync = json!({"sync": {"cluster": "c1", "format": LogFormat::BYTES}});
    for command in [sync, json!({"lease": {"id": "e1", "change": {"grant": 30}}}), set("/a")] {
        commit(&mut state, &command).unwrap();
    }
    let guard = json!({"revision": state.tree().revision(), "existing": 1});
    let changes =
        json!([{"delete": "/a"}, {"setLeased": {"key": "/b", "value": "old", "lease": "e1"}}]);
    let revert = if is_staged {
        commit(&mut state, &json!({"stage": {"changes": changes}})).unwrap();
        json!({"restoreStaged": {"at": 2, "base": 3, "guard": guard, "after": 4}})
    } else {
        json!({"revert": {"at": 2, "base": 3, "guard": guard, "changes": changes}})
    };
    commit(&mut state, other).unwrap();
    commit(&mut state, &revert).map(|()| state)
}

#[test]
fn revert_is_not_overtaken_by_a_write_of_another_key() {
    let [a, b] = ["/a", "/b"].map(|key| KeyPath::clean(key).unwrap());
    for is_staged in [false, true] {
        let state = revert_after(&set("/other"), is_staged).unwrap();
        assert_eq!(state.tree().value(&a), None);
        assert_eq!(state.tree().value(&b).unwrap().as_bytes(), b"old");
        assert_eq!(state.tree().leases().keys(LeaseId(0xe1)), std::slice::from_ref(&b));
    }
}

#[test]
fn revert_is_refused_after_a_change_of_its_keys_or_leases() {
    let revoke = json!({"lease": {"id": "e1", "change": "revoke"}});
    for other in [set("/a"), set("/b"), json!({"delete": {"key": "/a"}}), revoke] {
        for is_staged in [false, true] {
            let refusal = revert_after(&other, is_staged).err();
            assert_eq!(refusal, Some(Refusal::Overtaken { base: Index(3) }), "{other}");
        }
    }
}
