//! The leases of keys, as the keys of the system record them (`system_keys`).

use etcd_log::{KeyPath, KeyRange, LeaseId};
use imbl::OrdMap;

use crate::model::event::{TreeChange, TreeEvent};
use crate::model::system_keys::{attachment_of, lease_of_key};

/// The lease of each key, and a summary of the keys of each lease.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attachments {
    leases: OrdMap<KeyPath, LeaseId>,
    summaries: OrdMap<LeaseId, Summary>,
}

/// What is known of the keys of a lease without reading them.
#[derive(Clone, Debug, Default)]
struct Summary {
    size: usize,
    /// A range that contains them all. It only grows while the lease has keys, so it may differ between
    /// machines, and must not decide any outcome.
    span: Option<KeyRange>,
}

impl Summary {
    fn add(&mut self, key: &KeyPath) {
        self.size += 1;
        if !self.span.as_ref().is_some_and(|span| span.holds(key)) {
            let key = KeyRange::of(key);
            let span = self.span.as_ref().unwrap_or(&key);
            let (start, end) = (span.start().min(key.start()), span.end().max(key.end()));
            self.span = Some(KeyRange::new(start, end).expect("it contains a key"));
        }
    }

    fn remove(&mut self) {
        self.size = self.size.saturating_sub(1);
        self.span.take_if(|_| self.size == 0);
    }
}

impl Attachments {
    /// Returns the lease of a key.
    pub(crate) fn lease_of(&self, key: &KeyPath) -> Option<LeaseId> {
        if self.leases.is_empty() { None } else { self.leases.get(key).copied() }
    }

    /// Returns the number of keys that have a lease; 0 if it does not exist.
    pub(crate) fn size_of(&self, id: LeaseId) -> usize {
        self.summaries.get(&id).map_or(0, |summary| summary.size)
    }

    /// Returns a range that contains all keys of a lease; `None` if it has none.
    pub(crate) fn span_of(&self, id: LeaseId) -> Option<&KeyRange> {
        self.summaries.get(&id)?.span.as_ref()
    }

    /// Returns the number of leases.
    pub(crate) fn leases(&self) -> usize {
        self.summaries.len()
    }

    /// Returns the number of keys that have a lease.
    pub(crate) fn keys(&self) -> usize {
        self.leases.len()
    }

    /// Notes a key of the system.
    pub(crate) fn add(&mut self, recorded: &KeyPath) {
        if let Some(id) = lease_of_key(recorded) {
            self.summaries.entry(id).or_default();
        } else if let Some((id, key)) = attachment_of(recorded) {
            self.summaries.entry(id).or_default().add(&key);
            self.leases.insert(key, id);
        }
    }

    /// Notes that a key of the system was removed.
    pub(crate) fn remove(&mut self, recorded: &KeyPath) {
        if let Some(id) = lease_of_key(recorded) {
            self.summaries.remove(&id);
        } else if let Some((id, key)) = attachment_of(recorded) {
            self.leases.remove(&key);
            if let Some(summary) = self.summaries.get_mut(&id) {
                summary.remove();
            }
        }
    }

    /// Follows an event, or undoes it.
    pub(crate) fn follow(&mut self, event: &TreeEvent, is_undone: bool) {
        match &event.change {
            // Both are known already.
            TreeChange::Set { prev: Some(_), .. }
            | TreeChange::DeleteDir
            | TreeChange::Refresh { .. } => {}
            TreeChange::Set { prev: None, .. } if is_undone => self.remove(&event.key),
            TreeChange::Set { prev: None, .. } => self.add(&event.key),
            TreeChange::Delete { .. } | TreeChange::Expire { .. } if is_undone => {
                self.add(&event.key);
            }
            TreeChange::Delete { .. } | TreeChange::Expire { .. } => self.remove(&event.key),
        }
    }

    /// Sets the lease of a key in a copy, to respond to a client.
    pub(crate) fn set(&mut self, key: &KeyPath, lease: Option<LeaseId>) {
        match lease {
            Some(lease) => self.leases.insert(key.clone(), lease),
            None => self.leases.remove(key),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::system_keys::attachment_key;

    #[test]
    fn span_contains_all_keys_of_a_lease() {
        let (mut attachments, id) = (Attachments::default(), LeaseId(7));
        let recorded = |key| attachment_key(id, &KeyPath::exact(key).unwrap()).unwrap();
        let span = |attachments: &Attachments| attachments.span_of(id).map(KeyRange::to_string);
        let keys = ["/m", "/m/z", "/a/b", "/c"];
        let spans = ["/m,/m%00", "/m,/m/z%00", "/a/b,/m/z%00", "/a/b,/m/z%00"];
        for (key, expected) in keys.into_iter().zip(spans) {
            attachments.add(&recorded(key));
            assert_eq!(span(&attachments).unwrap(), expected);
        }
        for key in keys {
            assert_eq!(span(&attachments).unwrap(), "/a/b,/m/z%00");
            attachments.remove(&recorded(key));
        }
        assert_eq!(span(&attachments), None);
    }
}
