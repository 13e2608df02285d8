//! Alarms: a key of the system for each one that is raised.

use std::sync::Arc;

use etcd_log::{Alarm, KeyPath};

use crate::keys::tree::KeyTree;
use crate::model::event::Change;
use crate::model::refusal::Refusal;
use crate::model::system_keys::alarms_key;

const RAISED: &str = "raised";

/// Returns the raised alarms, sorted by machine.
pub fn alarms(tree: &KeyTree) -> impl Iterator<Item = Alarm> {
    tree.children(&alarms_key()).filter_map(|(key, _)| Alarm::parse(key.name()))
}

/// Decides to raise or clear an alarm.
pub(crate) fn decide_alarm(
    tree: &KeyTree,
    alarm: Alarm,
    raised: bool,
) -> Result<(KeyPath, Change), Refusal> {
    let key = alarms_key().child(&alarm.to_string());
    match (tree.get(&key).is_some(), raised) {
        (false, true) => Ok(tree.overwriting(key, RAISED.to_owned())),
        (true, false) => Ok((key, Change::Delete { prev: Arc::from(RAISED), deadline: None })),
        (false, false) | (true, true) => Err(Refusal::NothingToDo),
    }
}
