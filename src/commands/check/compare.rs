//! Compares a cluster with the snapshot from which it was restored: revision, keys and leases.
//!
//! The keys are read from the file itself, not through the code of the restore, so that a fault of that shows.
//! Leases begin to run at the start. So one that has ended, with its keys, is no difference.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use etcd_log::{Revision, Ttl};
use etcd_machine::etcd_client::{CallError, Endpoint};
use etcd_storage::etcd_files::snapshot::{KeyRecord, is_of_this_store};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use xxhash_rust::xxh3::xxh3_128;

use super::accounts::Accounts;
use super::report::Level::{Difference, Warning};
use super::report::{Fact, Report, Subject, shown};
use crate::restore::take_over;

/// So many leases are asked for at once.
const CONCURRENT_CALLS: usize = 32;

/// A key, with a hash in the place of its value.
struct KeyVersion {
    created: u64,
    modified: u64,
    version: u64,
    lease: u64,
    value: u128,
}

impl KeyVersion {
    fn of(record: &KeyRecord) -> Self {
        let KeyRecord { created, modified, version, lease, .. } = *record;
        Self { created, modified, version, lease, value: xxh3_128(&record.value) }
    }

    /// Describes how it differs from that of the snapshot. Values may be secret.
    fn differences(&self, expected: &Self) -> Vec<String> {
        let numbers = [
            ("create revision", self.created, expected.created),
            ("mod revision", self.modified, expected.modified),
            ("version", self.version, expected.version),
        ];
        let numbers = numbers.into_iter().filter(|(_, found, expected)| found != expected);
        let numbers =
            numbers.map(|(name, found, expected)| format!("{name} {found} instead of {expected}"));
        let value = (self.value != expected.value).then(|| "another value".to_owned());
        let lease = (self.lease != expected.lease)
            .then(|| format!("lease {:x} instead of {:x}", self.lease, expected.lease));
        value.into_iter().chain(numbers).chain(lease).collect()
    }
}

/// What a snapshot has at its last revision.
pub(super) struct Expected {
    revision: u64,
    /// Whether a restore keeps that revision. One from a snapshot of this store jumps ahead.
    keeps_revision: bool,
    keys: BTreeMap<Vec<u8>, KeyVersion>,
    /// The lifetime of each lease, in seconds.
    leases: BTreeMap<u64, u64>,
    /// The leases that keys name. A restore grants those too that have no record.
    named_leases: BTreeSet<u64>,
    accounts: Accounts,
}

impl Expected {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let mut snapshot = take_over::open(path, true)?;
        let (mut revision, mut keys) = (snapshot.compacted()?.max(1), BTreeMap::new());
        snapshot.versions(&mut |at, record, is_deletion| {
            revision = revision.max(at);
            // A record without a key only raises the revision.
            if is_deletion || record.key.is_empty() {
                keys.remove(&record.key);
            } else {
                let version = KeyVersion::of(&record);
                keys.insert(record.key, version);
            }
            Ok(())
        })?;
        let (leases, accounts) = (snapshot.leases()?, Accounts::of_snapshot(&mut snapshot)?);
        let named_leases = keys.values().map(|key| key.lease).collect();
        let keeps_revision = !is_of_this_store(&mut snapshot, Revision(revision))?;
        Ok(Self { revision, keeps_revision, keys, leases, named_leases, accounts })
    }

    /// Reports all that an endpoint has otherwise.
    pub(super) async fn compare(
        mut self,
        endpoint: &Endpoint,
        report: &mut Report,
    ) -> Result<(), CallError> {
        if !endpoint.is_this_store().await {
            let message = "it is not this store; after the move, name one of its machines with -u";
            report.add(Warning, Subject::Endpoint, message);
        }
        let revision = endpoint.header().await?.revision;
        report.state("revision", Fact::Count(revision));
        report.state("snapshot revision", Fact::Count(self.revision));
        self.compare_revision(revision, report);
        self.compare_keys(endpoint, revision, report).await?;
        // After the keys: a lease that has taken keys with it is gone by now.
        let leases = endpoint.leases().await?;
        self.report_missing_keys(revision, &leases, report);
        self.compare_leases(endpoint, &leases, report).await?;
        Accounts::of_endpoint(endpoint).await?.compare(&self.accounts, report);
        Ok(())
    }

    fn compare_revision(&self, found: u64, report: &mut Report) {
        let expected = self.revision;
        if found < expected {
            let message = format!(
                "{found} is below {expected}, so the cluster was not restored from this snapshot; check its data directory"
            );
            report.add(Difference, Subject::Revision, message);
        } else if found > expected && self.keeps_revision {
            let message = format!(
                "{found} is above {expected}, as after writes, the end of a lease, or --bump-revision"
            );
            report.add(Warning, Subject::Revision, message);
        }
    }

    /// Compares the keys of the endpoint, and leaves those that it lacks.
    async fn compare_keys(
        &mut self,
        endpoint: &Endpoint,
        revision: u64,
        report: &mut Report,
    ) -> Result<(), CallError> {
        let (mut pages, mut count) = (endpoint.pages(revision), 0);
        while let Some(page) = pages.next().await? {
            count += page.len() as u64;
            for record in page {
                let differences = match self.keys.remove(&record.key) {
                    Some(expected) => KeyVersion::of(&record).differences(&expected),
                    None => vec![format!("not in the snapshot, created at {}", record.created)],
                };
                if !differences.is_empty() {
                    let message = format!("{}: {}", shown(&record.key), differences.join(", "));
                    report.add(Difference, Subject::Keys, message);
                }
            }
        }
        report.state("keys", Fact::Count(count));
        Ok(())
    }

    fn report_missing_keys(&self, revision: u64, leases: &BTreeSet<u64>, report: &mut Report) {
        for (key, KeyVersion { lease, .. }) in &self.keys {
            let key = shown(key);
            if revision > self.revision && *lease != 0 && !leases.contains(lease) {
                report.add(Warning, Subject::Keys, format!("{key}: ended with lease {lease:x}"));
            } else {
                report.add(Difference, Subject::Keys, format!("{key}: missing"));
            }
        }
    }

    async fn compare_leases(
        &self,
        endpoint: &Endpoint,
        leases: &BTreeSet<u64>,
        report: &mut Report,
    ) -> Result<(), CallError> {
        report.state("leases", Fact::Count(leases.len() as u64));
        for id in leases.difference(&self.named_leases).filter(|id| !self.leases.contains_key(id)) {
            report.add(Difference, Subject::Leases, format!("{id:x}: not in the snapshot"));
        }
        let calls = stream::iter(&self.leases).map(async |(id, expected)| {
            let found = if leases.contains(id) { endpoint.lifetime(*id).await? } else { 0 };
            Ok::<_, CallError>((id, found, (*expected).max(Ttl::MIN.get())))
        });
        let mut lifetimes = std::pin::pin!(calls.buffered(CONCURRENT_CALLS));
        while let Some((id, found, expected)) = lifetimes.try_next().await? {
            if found == 0 {
                let message = format!("{id:x}: has ended; its lifetime was {expected} s");
                report.add(Warning, Subject::Leases, message);
            } else if found != expected {
                let message = format!("{id:x}: a lifetime of {found} s instead of {expected} s");
                report.add(Difference, Subject::Leases, message);
            }
        }
        Ok(())
    }
}
