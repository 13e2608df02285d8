//! Redaction: removes previous values from the result of a write by a user who may not read the
//! key.

use std::sync::{Arc, LazyLock};

use etcd_log::{Command, KeyPath, Subject};
use etcd_projections::{
    Commit, KeyChange, RecordedResult, Refusal, TreeChange, TreeEvent, Value, unknown_variant,
};

/// Returns the key whose previous value the result of a command contains.
///
/// The response to a transaction has only the values that the client may read (`transactions`). That to a
/// revocation has none, and a revert needs the permission to read everything.
pub(super) fn key_with_previous(command: &Command) -> Option<&KeyPath> {
    let Subject::Key(key) = command.class().subject else { return None };
    let had_no_value =
        matches!(command.inner(), Command::Create { .. } | Command::DeleteDir { .. });
    if had_no_value { None } else { Some(key) }
}

/// Removes previous values from the commit of a command.
pub(super) fn redact(commit: &mut Commit) {
    for change in &mut commit.changes {
        *change = KeyChange::new(redacted_event(change.event()), change.undo(), change.revisions());
    }
    if let Err(refusal) = &mut commit.result {
        redact_refusal(refusal);
    }
}

fn redact_refusal(refusal: &mut Refusal) {
    match refusal {
        Refusal::TestFailed { found, .. } => *found = nothing(),
        Refusal::Repeated(first) => match &mut Arc::make_mut(first).result {
            RecordedResult::Succeeded(event) => *event = redacted_event(event),
            RecordedResult::Refused(refusal) => redact_refusal(refusal),
            RecordedResult::Evicted => {}
        },
        _ => {}
    }
}

/// Removes the previous value from an event.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn redacted_event(event: &TreeEvent) -> Arc<TreeEvent> {
    let change = match event.change.clone() {
        TreeChange::Set { value, prev, deadline } => {
            TreeChange::Set { value, prev: prev.map(|_| nothing()), deadline }
        }
        TreeChange::Delete { deadline, .. } => TreeChange::Delete { prev: nothing(), deadline },
        TreeChange::Expire { deadline, .. } => TreeChange::Expire { prev: nothing(), deadline },
        TreeChange::DeleteDir | TreeChange::Refresh { .. } => event.change.clone(),
        change => unknown_variant(&change),
    };
    Arc::new(TreeEvent { change, ..event.clone() })
}

/// The replacement for a value. It is recognised by its address, as a real value can be empty too.
static REMOVED: LazyLock<Value> = LazyLock::new(|| Value::from(""));

fn nothing() -> Value {
    REMOVED.clone()
}

/// Returns whether a value was removed because the client may not read it.
pub fn is_removed(value: &Value) -> bool {
    value.is_text() && std::ptr::eq(value.as_bytes(), REMOVED.as_bytes())
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, LogTime, TestAndSet, Tested, TestedChange, Ttl};
    use etcd_projections::State;

    use super::*;

    /// No kind of write reveals the previous value.
    #[test]
    fn write_without_read_permission_returns_no_previous_value() {
        let (key, value) = (KeyPath::clean("/a").unwrap(), Arc::from("mine"));
        let test = |value| TestAndSet {
            key: key.clone(),
            prev_value: Arc::from("guess"),
            value,
            ttl: None,
        };
        for command in [
            Command::Set { key: key.clone(), value: Arc::clone(&value), ttl: None },
            Command::TestAndSet(test(value)),
            Command::Delete { key: key.clone() },
            Command::DeleteTree { key: key.clone() },
            Command::TestAndDelete { key: key.clone(), prev_value: Arc::from("guess") },
            Command::Refresh {
                key: key.clone(),
                prev_value: Some(Arc::from("guess")),
                ttl: Ttl::MIN,
            },
        ] {
            assert_eq!(key_with_previous(&command), Some(&key));
            let secret = Command::Set { key: key.clone(), value: Arc::from("canary"), ttl: None };
            let mut state = State::new(10);
            let mut commit =
                state.commit(&Batch::new(LogTime(1), vec![secret, command.clone()])).remove(1);
            assert!(format!("{commit:?}").contains("canary"), "{command:?} has the previous value");
            redact(&mut commit);
            assert!(!format!("{commit:?}").contains("canary"), "{command:?}");
        }
    }

    #[test]
    fn commands_of_an_erasure_are_known() {
        let key = KeyPath::clean("/a").unwrap();
        let tested = Tested { key: key.clone(), missed: None, then: TestedChange::Delete };
        assert_eq!(key_with_previous(&Command::Tested(tested)), Some(&key));
        assert_eq!(key_with_previous(&Command::Refused {}), None);
    }

    #[test]
    fn removed_value_differs_from_an_empty_one() {
        assert!(is_removed(&nothing()) && !is_removed(&Value::from("")));
    }
}
