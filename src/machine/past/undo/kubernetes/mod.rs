//! What a plan has to know of Kubernetes, whose API server and controllers it bypasses.
//!
//! | file | job |
//! |---|---|
//! | `registry` | the objects, before and after the changes |
//! | `owners` | owners, namespaces and definitions |
//! | `addresses` | the addresses and ports of Services |
//! | `deletion` | an object as it was before its deletion began |
//!
//! Of an encrypted object, only the key and the name of the encryption key are known.

mod addresses;
mod deletion;
mod owners;
mod registry;

use etcd_base::decode::{Metadata, encryption, is_terminating};

use super::model::hazard::{Hazard, OutsideStep, Warning};
use super::model::key::KeyTarget;
use crate::past::diff::NetChange;

pub(super) use deletion::rewind_deletion;
pub(super) use owners::owners_first;
use registry::ObjectName;
pub(super) use registry::{Registry, registry_roots};

impl<'a> Registry<'a> {
    /// Returns the hazards of a change; none if it is not that of an object here.
    pub(super) fn warnings(&self, target: &'a KeyTarget) -> Vec<Warning> {
        let change = &target.net;
        let Some(object) = self.changed_object(change) else { return Vec::new() };
        let is_election = object.resource == "leases" && !target.is_temporary;
        let begins_deletion = change.to.as_ref().is_some_and(is_terminating)
            && !change.from.as_ref().is_some_and(is_terminating);
        let warnings = [
            is_election.then(|| Hazard::Lease.because("it is a Lease, so a program owns it")),
            self.other_encryption(object, change),
            begins_deletion.then(|| Hazard::Terminating.because("its deletion had begun")),
            self.orphan(object, change),
            self.taken(object, change),
            self.unallocated(object, change),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// Returns what a change needs outside the store, although it has no hazard.
    pub(super) fn step(&self, target: &'a KeyTarget) -> Option<OutsideStep> {
        let object = self.changed_object(&target.net)?;
        let from = target.net.from.as_ref();
        let is_at_risk = match Metadata::of(target.value()?) {
            Some(to) => match from.and_then(Metadata::of) {
                Some(from) if from.is_terminating() => true,
                Some(from) => to.owner_references.iter().any(|it| !from.is_owned_by(&it.uid)),
                None => !to.owner_references.is_empty(),
            },
            // Any other object that comes back may be the owner of an encrypted one.
            None => from.is_none() && self.brings_back_other_than(object.resource),
        };
        is_at_risk.then_some(OutsideStep::StopControllers)
    }

    /// Each resource has its own keys and providers. Plain text needs a provider too.
    fn other_encryption(&self, object: ObjectName<'a>, change: &NetChange) -> Option<Warning> {
        let resource = object.resource;
        let own = encryption(change.to.as_ref()?.as_bytes());
        let used = self.encryptions(resource);
        let reason = match own {
            _ if used.contains(&own) => return None,
            Some((provider, key)) => format!(
                "it is encrypted with the {provider} key {key}, which no current value of {resource} uses"
            ),
            None if used.is_empty() => return None,
            None => format!("it is not encrypted, but all current values of {resource} are"),
        };
        Some(Hazard::Encryption.because(reason))
    }
}
