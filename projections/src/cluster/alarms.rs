//! Alarms: a key of the system for each one that is raised.

use etcd_log::{Alarm, KeyPath};

use crate::keys::tree::KeyTree;
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::system_keys::alarms_key;

const RAISED: &str = "raised";

/// Returns the raised alarms, sorted by machine.
pub fn alarms(tree: &KeyTree) -> impl Iterator<Item = Alarm> {
    tree.entries_in(&alarms_key()).filter_map(|(key, _)| Alarm::parse(key.name()))
}

/// Decides to raise or clear an alarm.
pub(crate) fn decide_alarm(
    tree: &KeyTree,
    alarm: Alarm,
    raised: bool,
) -> Result<(KeyPath, TreeChange), Refusal> {
    let key = alarms_key().child(&alarm.to_string());
    match (tree.entry(&key).is_some(), raised) {
        (false, true) => Ok(tree.overwriting(key, RAISED.to_owned())),
        (true, false) => Ok((key, TreeChange::Delete { prev: RAISED.into(), deadline: None })),
        (false, false) | (true, true) => Err(Refusal::NothingToDo),
    }
}
