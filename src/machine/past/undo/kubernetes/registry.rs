//! The directory in which an API server keeps its objects, as it is now and as some changes would leave it.
//!
//! ```text
//! /registry/pods/shop/web                 resource, namespace, name
//! /registry/namespaces/shop               resource, name
//! /registry/example.com/carts/shop/a      a custom resource has two parts, as does services/specs
//! ```

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::iter::successors;

use etcd_base::decode::{encryption, is_object};
use etcd_log::{KeyPath, KeyRange, Value};

use super::addresses::Users;
use super::owners::Relations;
use crate::past::diff::NetChange;
use crate::past::undo::model::key::KeyTarget;
use crate::past::undo::model::present::Present;

/// The directory, unless the API server has `--etcd-prefix`.
const DEFAULT_ROOT: &str = "/registry";

/// What every registry has.
const DEFAULT_NAMESPACE: ObjectName<'_> = ObjectName::global("namespaces", "default");

/// The provider and the name of a key; `None` for plain text.
type Encryption<'a> = Option<(&'a str, &'a str)>;

/// The name of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ObjectName<'a> {
    pub(super) resource: &'a str,
    pub(super) namespace: Option<&'a str>,
    pub(super) name: &'a str,
}

pub(in crate::past::undo) struct Registry<'a> {
    root: &'a KeyPath,
    present: Present<'a>,
    /// In the order of their keys.
    targets: &'a [KeyTarget],
    resources: OnceCell<BTreeSet<&'a str>>,
    /// The resources with objects that come back.
    returning: OnceCell<BTreeSet<&'a str>>,
    encryptions: RefCell<HashMap<&'a str, BTreeSet<Encryption<'a>>>>,
    pub(super) relations: Relations<'a>,
    pub(super) users: OnceCell<Users<'a>>,
}

/// Returns the registries that have objects among some changes.
pub(in crate::past::undo) fn registry_roots(
    present: Present<'_>,
    targets: &[KeyTarget],
) -> Vec<KeyPath> {
    let is_root = |directory: &KeyPath| {
        let registry = Registry::new(directory, present, targets);
        registry.now(DEFAULT_NAMESPACE).or(registry.after(DEFAULT_NAMESPACE)).is_some()
    };
    let mut roots: Vec<KeyPath> = Vec::new();
    for change in targets.iter().map(|target| &target.net) {
        if !roots.iter().any(|root| root.covers(&change.key)) && has_object(change) {
            let above = successors(change.key.parent(), KeyPath::parent);
            let mut above = above.filter(|directory| directory.as_text().is_some());
            let found = above.clone().filter(is_root).last();
            roots.extend(found.or_else(|| above.find(|it| it.as_str() == DEFAULT_ROOT)));
        }
    }
    roots
}

fn has_object(change: &NetChange) -> bool {
    change.to.iter().chain(&change.from).any(is_object)
}

impl<'a> ObjectName<'a> {
    /// Names an object without a namespace.
    pub(super) const fn global(resource: &'a str, name: &'a str) -> Self {
        Self { resource, namespace: None, name }
    }
}

impl<'a> Registry<'a> {
    pub(in crate::past::undo) fn new(
        root: &'a KeyPath,
        present: Present<'a>,
        targets: &'a [KeyTarget],
    ) -> Self {
        Self {
            root,
            present,
            targets,
            resources: OnceCell::new(),
            returning: OnceCell::new(),
            encryptions: RefCell::default(),
            relations: Relations::default(),
            users: OnceCell::new(),
        }
    }

    fn prefix(&self) -> &str {
        self.root.as_str().trim_end_matches('/')
    }

    pub(super) fn object_at(&self, key: &'a KeyPath) -> Option<ObjectName<'a>> {
        let path = key.as_text()?.strip_prefix(self.prefix())?.strip_prefix('/')?;
        let (first, mut rest) = path.split_once('/')?;
        if first == "services" || first.contains('.') {
            (_, rest) = rest.split_once('/')?;
        }
        let resource = &path[..path.len() - rest.len() - 1];
        Some(match rest.split_once('/') {
            Some((namespace, name)) => ObjectName { resource, namespace: Some(namespace), name },
            None => ObjectName::global(resource, rest),
        })
    }

    pub(super) fn changed_object(&self, change: &'a NetChange) -> Option<ObjectName<'a>> {
        self.object_at(&change.key).filter(|_| has_object(change))
    }

    pub(super) fn key(&self, ObjectName { resource, namespace, name }: ObjectName<'_>) -> KeyPath {
        match namespace {
            Some(namespace) => self.below(&format!("{resource}/{namespace}/{name}")),
            None => self.below(&format!("{resource}/{name}")),
        }
    }

    fn below(&self, path: &str) -> KeyPath {
        // No object has a name that is too long for a key.
        KeyPath::from_bytes(format!("{}/{path}", self.prefix()).as_bytes())
            .unwrap_or_else(|| self.root.clone())
    }

    /// Returns where the change of a key is among all changes.
    pub(super) fn position(&self, key: &KeyPath) -> Option<usize> {
        self.targets.binary_search_by_key(&key.as_bytes(), |it| it.net.key.as_bytes()).ok()
    }

    pub(super) fn now(&self, object: ObjectName<'_>) -> Option<&'a Value> {
        Some(self.present.get(&self.key(object))?.value)
    }

    pub(super) fn after(&self, object: ObjectName<'_>) -> Option<&'a Value> {
        match self.position(&self.key(object)) {
            Some(at) => self.targets[at].value(),
            None => self.now(object),
        }
    }

    /// Returns the objects that a directory would have, without unchanged ones that expire.
    pub(super) fn all_after(
        &self,
        path: &str,
    ) -> impl Iterator<Item = (&'a KeyPath, &'a Value)> + use<'a, '_> {
        let range = KeyRange::below(&self.below(path));
        let kept = self.present.keys_in(&range);
        let kept = kept.filter(|it| it.lease.is_none() && self.position(it.key).is_none());
        let first = self.targets.partition_point(|it| it.net.key.as_bytes() < range.start());
        let changed = self.targets[first..].iter().take_while(move |it| range.holds(&it.net.key));
        let changed = changed.filter_map(|it| Some((&it.net.key, it.value()?)));
        kept.map(|it| (it.key, it.value)).chain(changed)
    }

    /// Returns the resources that have objects, or would have. It reads one key of each.
    pub(super) fn resources(&self) -> &BTreeSet<&'a str> {
        self.resources.get_or_init(|| {
            let mut resources = self.returning().clone();
            let all = KeyRange::below(self.root);
            let mut next = all.start().to_vec();
            while let Ok(rest) = KeyRange::new(&next, all.end())
                && let Some(found) = self.present.keys_in(&rest).next()
            {
                let resource = self.object_at(found.key).map(|object| object.resource);
                resources.extend(resource);
                next = match resource {
                    // That is the byte after the slash.
                    Some(resource) => [self.below(resource).as_bytes(), b"0"].concat(),
                    None => [found.key.as_bytes(), b"\0"].concat(),
                };
            }
            resources
        })
    }

    fn returning(&self) -> &BTreeSet<&'a str> {
        self.returning.get_or_init(|| {
            let absent = self.targets.iter().filter(|target| target.net.from.is_none());
            absent.filter_map(|target| Some(self.object_at(&target.net.key)?.resource)).collect()
        })
    }

    pub(super) fn brings_back_other_than(&self, resource: &str) -> bool {
        self.returning().iter().any(|other| *other != resource)
    }

    /// Returns how the current values of a resource are encrypted.
    pub(super) fn encryptions(&self, resource: &'a str) -> BTreeSet<Encryption<'a>> {
        let read = || {
            let mut used = BTreeSet::new();
            let all = self.present.keys_in(&KeyRange::below(&self.below(resource)));
            used.extend(all.map(|found| encryption(found.value.as_bytes())));
            used
        };
        self.encryptions.borrow_mut().entry(resource).or_insert_with(read).clone()
    }
}
