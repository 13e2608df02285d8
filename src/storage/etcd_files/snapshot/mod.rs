//! Snapshots of etcd 3: the file of `etcdctl snapshot save`, with which keys move to etcd and from it.
//!
//! ```text
//! a database of bbolt (`page`) │ its SHA-256
//!
//! bucket   key                                        value
//! key      revision │ _ │ number within the revision   a version of a key; a deletion if `t` follows
//!             8       1              8
//! lease    id                                         id and lifetime
//! meta     finishedCompactRev, …                      a revision
//! auth, authUsers, authRoles                          see `accounts`
//! eventSourcedSettings                                see `settings`
//! eventSourcedOrigin   revision                       that of the snapshot, if this store has written it
//! ```
//!
//! Numbers in keys are big-endian, values are protobuf. Only whole files are written and read, once and in
//! order, which needs a small part of what a database does.

mod accounts;
mod key_record;
mod page;
mod page_reader;
mod page_writer;
mod reader;
mod settings;
#[cfg(test)]
mod tests;
mod writer;

pub use accounts::passwords_without_bcrypt;
pub use key_record::KeyRecord;
pub use page::is_database as is_snapshot;
pub use reader::{SnapshotKey, SnapshotReader, read_snapshot};
pub use settings::{RestoredSettings, SnapshotSettings, is_of_this_store};
pub use writer::SnapshotWriter;

const KEYS: &str = "key";
const LEASES: &str = "lease";
const META: &str = "meta";
const ORIGIN: &str = "eventSourcedOrigin";

/// The keys in `meta` for the last compaction: when it was complete, and when it began.
const COMPACTIONS: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];

/// A lease (`leasepb.Lease`).
#[derive(prost::Message)]
struct LeaseRecord {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    ttl: u64,
}
