//! The identity of the cluster, its active log format and its skips, as a state has them.

use crate::keys::tree::KeyTree;
use crate::model::cluster_value::ClusterValue;
use crate::model::skipped::Skipped;
use crate::model::system_keys::cluster_key;

impl Skipped {
    /// Returns the skips up to a state.
    pub fn of(tree: &KeyTree) -> Self {
        tree.skipped()
    }
}

impl ClusterValue {
    /// Returns the value in a tree; `None` if the key does not exist.
    pub(crate) fn of(tree: &KeyTree) -> Option<Self> {
        tree.value(&cluster_key()).map(|value| Self::read(&value.encoded()))
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, ClusterId, Command, LogFormat, LogTime, Value};

    use super::*;
    use crate::state::State;

    fn apply(state: &mut State, command: Command) {
        let time = LogTime(state.position().index.0 + 1);
        state.commit(&Batch::new(time, vec![command]));
    }

    #[test]
    fn format_is_set_by_a_sync_and_never_goes_back() {
        let mut state = State::new(10);
        let sync = |format| Command::Sync { cluster: ClusterId(0xc1), format: LogFormat(format) };
        let upgrade = |format| Command::Upgrade { format: LogFormat(format) };
        assert_eq!(state.format(), LogFormat(1));
        for (command, format, value) in [
            (upgrade(2), 1, None),
            (sync(1), 1, Some("00000000000000c1")),
            (upgrade(2), 2, Some("00000000000000c1 format=2")),
            (upgrade(1), 2, Some("00000000000000c1 format=2")),
            (upgrade(7), 7, Some("00000000000000c1 format=7")),
            (sync(2), 2, Some("00000000000000c1 format=2")),
        ] {
            let text = format!("{command:?}");
            apply(&mut state, command);
            assert_eq!(state.format(), LogFormat(format), "{text}");
            let found = state.tree().value(&cluster_key()).and_then(Value::as_str);
            assert_eq!(found, value, "{text}");
            assert_eq!(state.cluster(), value.map(|_| ClusterId(0xc1)), "{text}");
        }
    }

    #[test]
    fn value_round_trips_through_text() {
        for format in [1, 2, 70] {
            let value = ClusterValue { cluster: ClusterId(0xc1), format: LogFormat(format) };
            assert_eq!(ClusterValue::parse(&value.to_string()), Some(value));
        }
        for wrong in ["", "x", "c1 format=", "c1 format=x", "c1 format=1 format=2", "c1 2"] {
            assert_eq!(ClusterValue::parse(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn format_is_the_same_from_a_checkpoint() {
        let mut state = State::new(10);
        apply(&mut state, Command::Sync { cluster: ClusterId(0xc1), format: LogFormat(2) });
        let items: Vec<_> = state.checkpoint_items().collect();
        let restored = State::from_checkpoint(&state.snapshot_header(), items, 10).unwrap();
        assert_eq!(restored.format(), LogFormat(2));
    }
}
