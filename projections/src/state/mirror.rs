//! The fold of a mirror's step.
//!
//! A source reports a lease only with its keys. So here a lease exists while it has keys, and never expires.

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{KeyPath, MirrorStep, MirroredChange};

use super::fold::Fold;
use crate::decide::mirror::{decide_mirror, revisions_of};
use crate::model::event::TreeChange;
use crate::model::mirror::Mirror;
use crate::model::refusal::Refusal;
use crate::pipeline::Details;

impl Fold<'_> {
    pub(super) fn mirror(&mut self, step: &MirrorStep) -> Result<(), Refusal> {
        let plan = decide_mirror((self.tree(), &self.state.staged), step, self.time)?;
        if let Some(revision) = plan.revision {
            self.state
                .projections
                .tree
                .take_over_revision(revision, self.state.position.index.next());
        }
        let is_listed = matches!(step, MirrorStep::Listed { .. });
        let (mut released, mut emptied) = (BTreeSet::new(), Vec::<KeyPath>::new());
        for (key, put) in plan.changes() {
            released.extend(self.tree().leases().of_key(key));
            if let Some(put) = put {
                self.put(put, is_listed);
            } else if let Some(deletion) = self.tree().deleting(key.clone()) {
                self.change(deletion, None);
                emptied.extend(key.parent().filter(|it| emptied.last() != Some(it)));
            }
        }
        for directory in emptied {
            self.prune(directory);
        }
        for id in released {
            let leases = self.tree().leases();
            if leases.key_count(id) == 0 {
                self.change_and_prune(leases.end(id), &BTreeMap::new());
            }
        }
        if plan.is_staged() {
            self.state.staged.remove(&Mirror::key());
        }
        plan.notes.into_iter().for_each(|note| self.change(note, None));
        Ok(())
    }

    fn put(&mut self, put: &MirroredChange, is_listed: bool) {
        let MirroredChange::Put { key, value, lease, .. } = put else { return };
        let prev = self.tree().value(key).cloned();
        let set = TreeChange::Set { value: value.clone(), prev, deadline: None };
        let listed = if is_listed { revisions_of(put) } else { None };
        self.change_with(key.clone(), set, Details { lease: *lease, listed, ..Details::default() });

        let leases = self.tree().leases();
        if let Some(id) = lease.filter(|id| leases.get(*id).is_none()) {
            self.change(leases.mirrored(id, None), None);
        }
    }
}
