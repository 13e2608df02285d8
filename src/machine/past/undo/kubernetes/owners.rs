//! What an object depends on: its namespace, the definition of its resource, and its owners.

use std::cell::RefCell;
use std::collections::HashMap;

use etcd_base::decode::{Metadata, Owner, is_terminating};
use etcd_log::{KeyPath, Value};
use itertools::Itertools as _;

use super::registry::{ObjectName, Registry};
use crate::past::diff::NetChange;
use crate::past::undo::model::hazard::{Hazard, Warning};
use crate::past::undo::model::key::KeyTarget;
use crate::past::undo::model::present::Present;

const NAMESPACES: &str = "namespaces";
const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions";

/// The first parts of the resources with two parts that need no definition.
const BUILT_IN: [&str; 3] = ["services", "apiextensions.k8s.io", "apiregistration.k8s.io"];

/// The longest chain of owners that is sorted. References may form a cycle.
const MAX_DEPTH: usize = 32;

/// Something for each UID, by namespace.
type ByUid<'a, T> = RefCell<HashMap<Option<&'a str>, HashMap<String, T>>>;

/// What was searched so far, in the state after the changes.
#[derive(Default)]
pub(super) struct Relations<'a> {
    /// The key of each owner, if it exists.
    owners: ByUid<'a, Option<KeyPath>>,
    /// One of its dependents.
    dependents: ByUid<'a, &'a KeyPath>,
}

/// Sorts changes, which are in the order of their keys, so that each follows those that it depends on.
pub(in crate::past::undo) fn owners_first(
    present: Present<'_>,
    roots: &[KeyPath],
    targets: &mut [KeyTarget],
) {
    let mut dependencies = Vec::new();
    for root in roots {
        let registry = Registry::new(root, present, targets);
        for (dependent, target) in targets.iter().enumerate() {
            let parents = registry.parents(&target.net);
            let changed = parents.iter().filter_map(|key| registry.position(key));
            dependencies.extend(changed.map(|parent| (dependent, parent)));
        }
    }
    for _ in 0..MAX_DEPTH {
        for &(dependent, parent) in &dependencies {
            let below = targets[parent].depth.saturating_add(1);
            targets[dependent].depth = targets[dependent].depth.max(below);
        }
    }
    targets.sort_unstable_by(|one, other| {
        (one.depth, one.net.key.as_bytes()).cmp(&(other.depth, other.net.key.as_bytes()))
    });
}

/// Returns the name of the definition of a custom resource.
fn definition_of(resource: &str) -> Option<String> {
    let (group, plural) = resource.split_once('/')?;
    (!BUILT_IN.contains(&group)).then(|| format!("{plural}.{group}"))
}

fn owners_of(value: &Value) -> Vec<Owner> {
    Metadata::of(value).map_or_default(|metadata| metadata.owner_references)
}

impl<'a> Registry<'a> {
    pub(super) fn orphan(&self, object: ObjectName<'a>, change: &NetChange) -> Option<Warning> {
        let reason = match self.left_behind(object, change) {
            Some(dependent) => format!("{dependent} still needs it"),
            None => self
                .missing_container(object, change)
                .or_else(|| self.missing_owner(object, change))?,
        };
        Some(Hazard::Orphan.because(reason))
    }

    fn missing_container(&self, object: ObjectName<'_>, change: &NetChange) -> Option<String> {
        change.to.as_ref()?;
        let fault = |what: &str, container: ObjectName<'_>| {
            let why = match self.after(container) {
                Some(value) if is_terminating(value) => {
                    "is being deleted; select that too, without --deleted"
                }
                // An object that exists without it may be of an API server that needs none.
                None if change.from.is_none() => "is deleted, and not in this plan",
                Some(_) | None => return None,
            };
            Some(format!("its {what} {} {why}", self.key(container)))
        };
        let of_namespace = object
            .namespace
            .and_then(|name| fault("namespace", ObjectName::global(NAMESPACES, name)));
        of_namespace.or_else(|| {
            fault("definition", ObjectName::global(DEFINITIONS, &definition_of(object.resource)?))
        })
    }

    /// One owner keeps an object from the garbage collector. One that it has now may be stored elsewhere.
    fn missing_owner(&self, object: ObjectName<'a>, change: &NetChange) -> Option<String> {
        let owners = owners_of(change.to.as_ref()?);
        let now = change.from.as_ref().and_then(Metadata::of).filter(|now| !now.is_terminating());
        let exists = |owner: &Owner| {
            now.as_ref().is_some_and(|now| now.is_owned_by(&owner.uid))
                || self.key_of_owner(object, owner).is_some()
        };
        let Owner { kind, name, .. } = owners.first().filter(|_| !owners.iter().any(exists))?;
        Some(format!("its owner {kind} {name} is deleted, and not in this plan"))
    }

    /// Returns an object that depends on one which is deleted, or replaced by an earlier one of its name.
    fn left_behind(&self, object: ObjectName<'a>, change: &NetChange) -> Option<&'a KeyPath> {
        if change.to.is_none()
            && let Some(inner) = self.object_within(object)
        {
            return Some(inner);
        }
        let uid = Metadata::of(change.from.as_ref()?)?.uid;
        if change.to.as_ref().is_some_and(|to| Metadata::of(to).is_none_or(|to| to.uid == uid)) {
            return None;
        }
        let mut known = self.relations.dependents.borrow_mut();
        let dependents =
            known.entry(object.namespace).or_insert_with(|| self.dependents_in(object.namespace));
        dependents.get(&uid).copied()
    }

    /// Reads all objects of a namespace. An owner without one may have dependents anywhere.
    fn dependents_in(&self, namespace: Option<&str>) -> HashMap<String, &'a KeyPath> {
        let mut dependents = HashMap::new();
        for resource in self.resources() {
            let path = [*resource].into_iter().chain(namespace).join("/");
            for (key, value) in self.all_after(&path) {
                dependents.extend(owners_of(value).into_iter().map(|owner| (owner.uid, key)));
            }
        }
        dependents
    }

    /// Returns an object that would stay in a namespace, or of a definition.
    fn object_within(&self, object: ObjectName<'_>) -> Option<&'a KeyPath> {
        let first_in = |path: String| self.all_after(&path).next().map(|(key, _)| key);
        match object.resource {
            NAMESPACES => {
                self.resources().iter().find_map(|it| first_in(format!("{it}/{}", object.name)))
            }
            DEFINITIONS => {
                let (plural, group) = object.name.split_once('.')?;
                first_in(format!("{group}/{plural}"))
            }
            _ => None,
        }
    }

    fn parents(&self, change: &'a NetChange) -> Vec<KeyPath> {
        let Some((object, value)) = self.object_at(&change.key).zip(change.to.as_ref()) else {
            return Vec::new();
        };
        let mut parents = Vec::new();
        parents.extend(object.namespace.map(|name| self.key(ObjectName::global(NAMESPACES, name))));
        let definition = definition_of(object.resource);
        parents.extend(definition.map(|name| self.key(ObjectName::global(DEFINITIONS, &name))));
        parents.extend(owners_of(value).iter().filter_map(|it| self.key_of_owner(object, it)));
        parents
    }

    /// Finds an owner after the changes. Its kind does not tell its resource, so all are tried.
    fn key_of_owner(&self, dependent: ObjectName<'a>, owner: &Owner) -> Option<KeyPath> {
        let search = || {
            let candidates = self.resources().iter().cartesian_product([dependent.namespace, None]);
            let mut candidates = candidates.map(|(resource, namespace)| ObjectName {
                resource,
                namespace,
                name: &owner.name,
            });
            candidates.find(|object| self.is_owner(*object, owner)).map(|object| self.key(object))
        };
        let mut known = self.relations.owners.borrow_mut();
        known
            .entry(dependent.namespace)
            .or_default()
            .entry(owner.uid.clone())
            .or_insert_with(search)
            .clone()
    }

    fn is_owner(&self, object: ObjectName<'_>, owner: &Owner) -> bool {
        let Some(value) = self.after(object) else { return false };
        match Metadata::of(value) {
            Some(metadata) => metadata.uid == owner.uid && !metadata.is_terminating(),
            // It is encrypted. The plural of Policy begins with `polic`.
            None => object.resource.contains(owner.kind.to_lowercase().trim_end_matches('y')),
        }
    }
}
