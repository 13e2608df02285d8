//! Decides whether the changes of a revert still apply.

use std::collections::BTreeMap;

use etcd_log::{Index, RestoreChange, RevertGuard, Txn};

use crate::keys::tree::KeyTree;
use crate::model::refusal::Refusal;

/// Refuses changes that were computed at `base`, if one of their keys has changed since, or if one of
/// their leases has ended or lacks the room.
pub(crate) fn check_guard<'c>(
    tree: &KeyTree,
    (base, guard): (Index, RevertGuard),
    changes: impl Iterator<Item = &'c RestoreChange>,
) -> Result<(), Refusal> {
    let (leases, mut sizes, mut existing) = (tree.leases(), BTreeMap::new(), 0);
    for change in changes.filter(|change| !matches!(change, RestoreChange::DeleteDir(_))) {
        let found = tree.key_ref(change.key());
        existing += u64::from(found.is_some());
        if found.is_some_and(|found| found.revisions.modified > guard.revision) {
            return Err(Refusal::Overtaken { base });
        }
        if let Some(id) = change.lease().filter(|id| found.and_then(|it| it.lease) != Some(*id)) {
            leases.get(id).ok_or(Refusal::Overtaken { base })?;
            let size = sizes.entry(id).or_insert_with(|| leases.key_count(id));
            *size += 1;
            if *size > Txn::MAX_CHANGES {
                return Err(Refusal::LeaseFull(id));
            }
        }
    }
    if existing == guard.existing { Ok(()) } else { Err(Refusal::Overtaken { base }) }
}
