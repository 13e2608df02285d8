//! Finds writes in the WAL after the last entry that the database has applied.
//!
//! All entries count, since the commit index in the WAL may be behind an acknowledged write.
//!
//! etcd 3.4 records the applied index only when keys or accounts change, so later entries are no proof of a
//! loss. Those about leases are compared with the database. A write that failed or changed nothing cannot be
//! told from a lost one, and counts.

use std::collections::BTreeMap;

use etcd_log::IoError;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use prost::{DecodeError, Message};

use super::UnusableMember;
use super::wal::{Record, Records, WalFile};

/// What an entry changes of the data that a restore keeps.
enum Change {
    /// Keys, users, roles or authentication.
    Data,
    Lease {
        id: u64,
        exists: bool,
    },
}

/// `etcdserverpb.LeaseGrantRequest`.
#[derive(Message)]
struct LeaseGrant {
    #[prost(uint64, tag = "2")]
    id: u64,
}

/// Checks that a database with this applied index, and these leases, has all writes of the WAL.
pub(super) fn check(
    files: &[WalFile],
    applied: u64,
    has_lease: impl Fn(u64) -> bool,
) -> Result<(), UnusableMember> {
    let mut leases = BTreeMap::new();
    for change in changes_after(files, applied)?.into_values() {
        let Change::Lease { id, exists } = change else { return Err(UnusableMember::Incomplete) };
        leases.insert(id, exists);
    }
    let is_complete = leases.into_iter().all(|(id, exists)| has_lease(id) == exists);
    if is_complete { Ok(()) } else { Err(UnusableMember::Incomplete) }
}

/// Returns the changes after an index, by their own index.
fn changes_after(files: &[WalFile], applied: u64) -> Result<BTreeMap<u64, Change>, UnusableMember> {
    let from = files.iter().rposition(|file| file.first <= applied.saturating_add(1));
    let (mut changes, mut reached) = (BTreeMap::new(), applied);
    for WalFile { path, .. } in &files[from.ok_or(UnusableMember::Incomplete)?..] {
        let mut records = Records::open(path)?;
        while let Some(record) = records.read()? {
            match record {
                Record::Entry(entry) => {
                    changes.split_off(&entry.index);
                    reached = entry.index.max(applied);
                    if entry.index > applied && !entry.changes_members {
                        let change = change_of(&entry.data)
                            .map_err(|error| IoError::at("read", path)(error.into()))?;
                        changes.extend(change.map(|change| (entry.index, change)));
                    }
                }
                // The leader has sent it instead of entries, and it has not replaced the database yet.
                Record::Snapshot(index) if index > reached => {
                    return Err(UnusableMember::Incomplete);
                }
                Record::Owner(_) | Record::State(_) | Record::Snapshot(_) => {}
            }
        }
    }
    Ok(changes)
}

/// Returns what an `etcdserverpb.InternalRaftRequest` changes. The number of a field is the kind of request.
fn change_of(mut request: &[u8]) -> Result<Option<Change>, DecodeError> {
    while !request.is_empty() {
        let (field, wire_type) = decode_key(&mut request)?;
        return Ok(match field {
            // A request of etcd v2, with which a member publishes its name. Its other fields differ.
            2 => None,
            // Put, DeleteRange, Txn; enabling and disabling authentication; changes of users; of roles.
            4..=6 | 1000 | 1011 | 1100 | 1101 | 1103..=1105 | 1200 | 1201 | 1203 | 1204 => {
                Some(Change::Data)
            }
            8 => {
                let id = LeaseGrant::decode_length_delimited(request)?.id;
                Some(Change::Lease { id, exists: true })
            }
            9 => Some(Change::Lease { id: u64::decode_length_delimited(request)?, exists: false }),
            _ => {
                skip_field(wire_type, field, &mut request, DecodeContext::default())?;
                continue;
            }
        });
    }
    Ok(None)
}
