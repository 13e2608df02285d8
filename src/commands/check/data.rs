//! Checks the accounts, keys and leases of a running etcd with the code of the restore, a page at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use etcd_log::{KeyPath, Txn};
use etcd_machine::etcd_client::{CallError, Endpoint};
use etcd_projections::is_reserved;
use etcd_storage::etcd_files::names::{AccountKind, check_name};

use super::report::Level::{Obstacle, Warning};
use super::report::Subject::{Accounts, Keys, Leases, Members};
use super::report::{Fact, Report, shown};
use crate::restore::take_over::{lease_footprint, try_keys};

/// A range that has all keys of the system.
const SYSTEM_KEYS: (&[u8], &[u8]) = (b"/_etcd", b"/_etcd0");

/// A restore also takes the earlier versions of a key.
const COMPACT: &str = "run etcdctl compaction with the current revision before the snapshot";

/// The versions of etcd that can serve v2.
const VERSIONS_WITH_V2: [&str; 6] = ["3.0.", "3.1.", "3.2.", "3.3.", "3.4.", "3.5."];

/// The sizes of the data, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DataSize {
    /// Of all keys and values.
    pub(super) bytes: u64,
    /// What they and the leases take in the memory of this store.
    pub(super) footprint: u64,
    /// Of the database of etcd, which has their history too.
    pub(super) with_history: u64,
}

/// Reports all data that a restore would refuse, and returns the size of the rest.
pub(super) async fn check(endpoint: &Endpoint, report: &mut Report) -> Result<DataSize, CallError> {
    let status = endpoint.status().await?;
    if VERSIONS_WITH_V2.iter().any(|start| status.version.starts_with(start)) {
        check_v2(endpoint, report).await;
    }
    report.state("version", Fact::Text(status.version));
    for error in status.errors {
        report.add(Warning, Members, format!("the member reports {error}; see etcdctl alarm list"));
    }
    check_names(endpoint, report).await?;
    let revision = endpoint.header().await?.revision;
    report.state("revision", Fact::Count(revision));
    let mut size = check_keys(endpoint, report).await?;
    check_deleted_keys(endpoint, revision, report).await?;
    let leases = endpoint.leases().await?.len() as u64;
    report.state("leases", Fact::Count(leases));
    size.footprint += leases * lease_footprint();
    Ok(DataSize { with_history: status.db_size_in_use.cast_unsigned(), ..size })
}

async fn check_v2(endpoint: &Endpoint, report: &mut Report) {
    match endpoint.has_v2_keys().await {
        Ok(false) => {}
        Ok(true) => {
            let message = "the member has keys of etcd v2, which the move would drop, and this store does not serve /v2; move their clients to v3, save /v2/keys/?recursive=true as FILE, and delete them; after the move, run etcd import FILE";
            report.add(Obstacle, Keys, message);
        }
        Err(error) => {
            let message = format!(
                "cannot read /v2/keys/: {error}; make sure that it has no keys, since the move would drop them"
            );
            report.add(Warning, Keys, message);
        }
    }
}

async fn check_names(endpoint: &Endpoint, report: &mut Report) -> Result<(), CallError> {
    let (users, roles) = (endpoint.users().await?, endpoint.roles().await?);
    for (kind, names) in [(AccountKind::User, &users), (AccountKind::Role, &roles)] {
        for name in names {
            let refusal = match str::from_utf8(name) {
                Ok(name) => check_name(kind, name).err().map(|error| error.to_string()),
                Err(_) => Some(format!("{kind} \"{}\" needs a name in UTF-8", name.escape_ascii())),
            };
            if let Some(refusal) = refusal {
                report.add(Obstacle, Accounts, refusal);
            }
        }
    }
    report.state("users", Fact::Count(users.len() as u64));
    report.state("roles", Fact::Count(roles.len() as u64));
    Ok(())
}

async fn check_keys(endpoint: &Endpoint, report: &mut Report) -> Result<DataSize, CallError> {
    let (mut size, mut pages) = (DataSize::default(), endpoint.pages(0));
    let (mut keys, mut largest_key, mut largest_value) = (0, 0, 0);
    let mut attached = BTreeMap::<u64, usize>::new();
    while let Some(page) = pages.next().await? {
        for record in &page {
            let (key, value) = (record.key.len() as u64, record.value.len() as u64);
            (keys, size.bytes) = (keys + 1, size.bytes + key + value);
            (largest_key, largest_value) = (largest_key.max(key), largest_value.max(value));
            *attached.entry(record.lease).or_default() += 1;
        }
        size.footprint += try_keys(page, &mut |key, error| {
            let message = format!(
                "cannot restore {}: {error}; move or delete that key, and {COMPACT}",
                shown(key)
            );
            report.add(Obstacle, Keys, message);
        });
    }
    for (id, count) in attached.iter().filter(|(id, count)| **id != 0 && **count > Txn::MAX_CHANGES)
    {
        let message = format!(
            "lease {id:x} has {count} keys, and one here at most {}; spread them over several leases, and {COMPACT}",
            Txn::MAX_CHANGES
        );
        report.add(Obstacle, Leases, message);
    }
    report.state("keys", Fact::Count(keys));
    report.state("data", Fact::Bytes(size.bytes));
    report.state("largest key", Fact::Bytes(largest_key));
    report.state("largest value", Fact::Bytes(largest_value));
    Ok(size)
}

/// Looks for keys of the system that were deleted and not compacted, as after an earlier check. etcd would load its
/// whole history for a watch, so this samples revisions, at growing distances.
async fn check_deleted_keys(
    endpoint: &Endpoint,
    current: u64,
    report: &mut Report,
) -> Result<(), CallError> {
    let distances = successors(Some(0_u64), |distance| distance.checked_mul(2).map(|it| it.max(1)));
    let mut known = BTreeSet::new();
    for distance in distances.take_while(|distance| *distance < current) {
        let found = endpoint.first_keys(SYSTEM_KEYS, current - distance).await?;
        let Some(records) = found else { break };
        let keys = records.iter().filter_map(|record| KeyPath::from_bytes(&record.key));
        for key in keys.filter(is_reserved) {
            if known.insert(key.clone()) && distance > 0 {
                let key = shown(key.as_bytes());
                let message = format!("cannot restore the history of deleted key {key}; {COMPACT}");
                report.add(Obstacle, Keys, message);
            }
        }
    }
    Ok(())
}
