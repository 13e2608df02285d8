//! Validation of a first state. Unlike a checkpoint, it may come from another program.
//!
//! The fold relies on what only commands of machines can write: that keys of the system have their formats, and that a
//! lease's keys exist. A state that breaks this is refused here, so that no file makes the fold panic.

use std::collections::BTreeSet;

use etcd_log::recording::first_state::{FirstState, StateHeader, StateItem};
use etcd_log::{KeyPath, Value};

use super::snapshot::RestoreError;
use crate::cluster::machines;
use crate::cluster::members::MemberSettings;
use crate::model::cluster_value::ClusterValue;
use crate::model::skipped::Skipped;
use crate::model::system_keys::{
    Account, CLUSTER_KEY, SKIPPED_KEY, account_of, attachment_key, attachment_of, is_machine,
    is_reserved, lease_key, lease_of_key, member_directories, member_of, quota_of,
};

/// The maximum of any counter. No history gets there, and none that begins there overflows.
const MAX_NUMBER: u64 = 1 << 62;

/// Refuses a state that no log results in, as far as the fold depends on that.
pub(super) fn validate(first: &FirstState) -> Result<(), RestoreError> {
    let StateHeader { index, event, revision, restored, .. } = first.header;
    if [index.0, event.0, revision.0, restored.unwrap_or(revision).0].iter().any(is_too_large) {
        return Err(RestoreError::Number);
    }

    let mut keys: Vec<&KeyPath> = Vec::new();
    for item in &first.items {
        match item {
            StateItem::Directory { key } if is_always_file(key) => {
                return Err(RestoreError::Key(key.clone()));
            }
            StateItem::Key { key, value, deadline, revisions: (created, modified, version) } => {
                if [*created, *modified, *version].iter().any(is_too_large) {
                    return Err(RestoreError::Number);
                }
                let is_next = keys.last().is_none_or(|last| last.as_bytes() < key.as_bytes());
                if !is_next || !is_valid_file(key, value, deadline.is_some()) {
                    return Err(RestoreError::Key(key.clone()));
                }
                keys.push(key);
            }
            StateItem::Directory { .. }
            | StateItem::Request { .. }
            | StateItem::Secret { .. }
            | StateItem::Stage { .. } => {}
        }
    }
    validate_attachments(&keys)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "iterators pass references")]
fn is_too_large(number: &u64) -> bool {
    *number > MAX_NUMBER
}

/// Returns whether a projection takes each change of a key for that of a value.
fn is_always_file(key: &KeyPath) -> bool {
    account_of(key).is_some() || is_machine(key) || member_of(key).is_some()
}

fn is_valid_file(key: &KeyPath, value: &Value, has_deadline: bool) -> bool {
    if !is_reserved(key) {
        return true;
    }
    let may_expire = match lease_of_key(key) {
        Some(id) => *key == lease_key(id),
        None => matches!(account_of(key), Some(Account::Token(_))),
    };
    if !value.is_text() || (has_deadline && !may_expire) {
        return false;
    }

    let text = value.encoded();
    if key.as_bytes() == CLUSTER_KEY.as_bytes() {
        ClusterValue::parse(&text).is_some()
    } else if key.as_bytes() == SKIPPED_KEY.as_bytes() {
        Skipped::parse(&text).is_some_and(is_valid_skip)
    } else if quota_of(key).is_some() {
        text.parse::<u64>().is_ok()
    } else if member_of(key).is_some() {
        MemberSettings::parse(&text).is_some()
    } else if member_directories().iter().any(|directory| directory.covers(key)) {
        is_machine(key) && machines::parse(key.name(), &text).is_some()
    } else {
        true
    }
}

fn is_valid_skip(skipped: Skipped) -> bool {
    let Skipped { times, lengths, unused_indexes, unused_events, .. } = skipped;
    ![times, lengths.revisions.get(), unused_indexes, unused_events].iter().any(is_too_large)
}

/// Each key that attaches another one to a lease must name a client's key, which has no other lease. `keys` is sorted.
fn validate_attachments(keys: &[&KeyPath]) -> Result<(), RestoreError> {
    let exists =
        |key: &KeyPath| keys.binary_search_by_key(&key.as_bytes(), |key| key.as_bytes()).is_ok();
    let mut attached = BTreeSet::new();
    for attachment in keys {
        let Some((id, key)) = attachment_of(attachment) else { continue };
        let is_valid = attachment_key(id, &key).as_ref() == Some(*attachment)
            && exists(&key)
            && !is_reserved(&key)
            && attached.insert(key);
        if !is_valid {
            return Err(RestoreError::Key((*attachment).clone()));
        }
    }
    Ok(())
}
