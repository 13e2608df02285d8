//! The review of a plan for hazards.
//!
//! A key that is left alone may have been the owner of others. So an undo is reviewed until no more keys leave it.

use std::collections::BTreeSet;

use etcd_log::KeyPath;

use super::kubernetes::{Registry, owners_first, registry_roots};
use super::model::hazard::{Hazard, HazardCounts, OutsideStep, Warning};
use super::model::inputs::PlanInputs;
use super::model::key::{Conflict, ConflictReason, KeyTarget};
use crate::past::error::PastError;

/// What the operator should know of the changes that stay in a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Review {
    /// Their hazards.
    pub hazards: HazardCounts,
    /// What they need outside the store.
    pub steps: BTreeSet<OutsideStep>,
    /// The directories of Kubernetes that were read for this. The review covers their other keys too.
    pub(crate) registries: Vec<KeyPath>,
}

/// Reviews changes, which are in the order of their keys. It turns those with a hazard into conflicts,
/// and puts owners before their dependents.
pub(super) fn review(
    inputs: PlanInputs<'_>,
    targets: &mut Vec<KeyTarget>,
    conflicts: &mut Vec<Conflict>,
) -> Result<Review, PastError> {
    let roots = registry_roots(inputs.present, targets);
    loop {
        let mut found = Vec::new();
        let review = review_once(inputs, &roots, targets, &mut found)?;
        if found.is_empty() {
            owners_first(inputs.present, &roots, targets);
            return Ok(review);
        }
        // A Service that leaves for another reason takes no address.
        let is_certain = |conflict: &Conflict| conflict.hazard() != Some(Hazard::Taken);
        if found.iter().any(is_certain) {
            found.retain(is_certain);
        }
        let mut left = found.iter().peekable();
        targets.retain(|target| left.next_if(|it| it.key == target.net.key).is_none());
        conflicts.append(&mut found);
    }
}

fn review_once(
    inputs: PlanInputs<'_>,
    roots: &[KeyPath],
    targets: &[KeyTarget],
    conflicts: &mut Vec<Conflict>,
) -> Result<Review, PastError> {
    let registries: Vec<_> =
        roots.iter().map(|root| Registry::new(root, inputs.present, targets)).collect();
    let mut review = Review { registries: roots.to_vec(), ..Review::default() };
    for target in targets {
        inputs.reader.deadline.check()?;
        let mut warnings = warnings_of_any_key(target);
        for registry in &registries {
            warnings.extend(registry.warnings(target));
            review.steps.extend(registry.step(target));
        }
        if let Some(warning) = warnings.iter().find(|it| !inputs.query.includes(it.hazard)) {
            let reason = ConflictReason::Hazard(Box::new(warning.clone()));
            conflicts.push(Conflict { key: target.net.key.clone(), reason });
        }
        for Warning { hazard, .. } in warnings {
            *review.hazards.entry(hazard).or_default() += 1;
            review.steps.extend(hazard.step());
        }
    }
    Ok(review)
}

fn warnings_of_any_key(target: &KeyTarget) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if target.is_temporary {
        warnings.push(Hazard::Lease.because("it has or had a lease or TTL, so a program owns it"));
    }
    if target.is_rewritten {
        warnings.push(Hazard::Rewritten.because(match target.value() {
            Some(_) => "etcd may have written it since its restore",
            None => {
                "it would be deleted, but etcd may have created or written it since its restore"
            }
        }));
    }
    warnings
}
