//! Redaction: removes previous values from the result of a write by a user who may not read the
//! key.

use std::sync::{Arc, LazyLock};

use etcd_log::{Command, KeyPath, TestAndSet};
use etcd_projections::{
    Change, Event, FirstAnswer, OutcomeKind, RecordedOutcome, Rejection, later,
};

/// Returns the key whose previous value the result of a command contains.
pub(super) fn key_with_previous(command: &Command) -> Option<&KeyPath> {
    match command.wanted() {
        Command::Set { key, .. }
        | Command::TestAndSet(TestAndSet { key, .. })
        | Command::Delete { key }
        | Command::DeleteTree { key }
        | Command::Refresh { key, .. }
        | Command::TestAndDelete { key, .. } => Some(key),
        // There was no value, or every user who may execute the command may read it.
        Command::Create { .. }
        // Its outcome has no values.
        | Command::Txn(_)
        | Command::Compact { .. }
        | Command::Alarm { .. }
        | Command::Skip {}
        | Command::Lease { .. }
        | Command::ExtendLeases { .. }
        | Command::DeleteDir { .. }
        | Command::Restore(_)
        | Command::Sync { .. }
        | Command::Upgrade { .. }
        | Command::Join(_)
        | Command::Leave { .. }
        | Command::User { .. }
        | Command::Role { .. }
        | Command::Token { .. }
        | Command::Auth { .. }
        | Command::Quota { .. }
        | Command::As(_)
        | Command::From(_)
        | Command::By(_) => None,
        command => later(command),
    }
}

/// Removes previous values from the result of a command.
pub(super) fn redacted(what: OutcomeKind) -> OutcomeKind {
    match what {
        OutcomeKind::Event(event) => OutcomeKind::Event(redacted_event(&event)),
        OutcomeKind::Rejection(rejection) => OutcomeKind::Rejection(redacted_rejection(rejection)),
        OutcomeKind::Tick => OutcomeKind::Tick,
    }
}

fn redacted_rejection(rejection: Rejection) -> Rejection {
    match rejection {
        Rejection::TestFailed { expected, .. } => {
            Rejection::TestFailed { found: nothing(), expected }
        }
        Rejection::Repeated(first) => {
            let came = match first.came.clone() {
                RecordedOutcome::Event(event) => RecordedOutcome::Event(redacted_event(&event)),
                RecordedOutcome::Refused(rejection) => {
                    RecordedOutcome::Refused(redacted_rejection(rejection))
                }
                RecordedOutcome::LetGo => RecordedOutcome::LetGo,
            };
            Rejection::Repeated(Arc::new(FirstAnswer { came, ..FirstAnswer::clone(&first) }))
        }
        rejection => rejection,
    }
}

/// Removes the previous value from an event.
pub(super) fn redacted_event(event: &Event) -> Arc<Event> {
    let change = match event.change.clone() {
        Change::Set { value, prev, deadline } => {
            Change::Set { value, prev: prev.map(|_| nothing()), deadline }
        }
        Change::Delete { deadline, .. } => Change::Delete { prev: nothing(), deadline },
        Change::Expire { deadline, .. } => Change::Expire { prev: nothing(), deadline },
        change @ (Change::DeleteDir | Change::Refresh { .. }) => change,
        change => later(&change),
    };
    Arc::new(Event { change, ..event.clone() })
}

/// The replacement for a value. It is recognised by its address, as a real value can be empty too.
static REMOVED: LazyLock<Arc<str>> = LazyLock::new(|| Arc::from(""));

fn nothing() -> Arc<str> {
    Arc::clone(&REMOVED)
}

/// Returns whether a value was removed because the client may not read it.
pub(crate) fn is_removed(value: &Arc<str>) -> bool {
    Arc::ptr_eq(value, &REMOVED)
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, LogTime, TestAndSet, Ttl};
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
            let outcomes = state.apply(&Batch::new(LogTime(1), vec![secret, command.clone()]));
            let what = outcomes[1].what.clone();
            assert!(format!("{what:?}").contains("canary"), "{command:?} has the previous value");
            assert!(!format!("{:?}", redacted(what)).contains("canary"), "{command:?}");
        }
    }

    #[test]
    fn removed_value_differs_from_an_empty_one() {
        assert!(is_removed(&nothing()) && !is_removed(&Arc::from("")));
    }
}
