//! Writes the keys of a state as a snapshot, with their revisions and leases, the accounts and the other settings.
//!
//! Earlier revisions count as compacted.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::iter::{empty, once};

use etcd_base::v3_messages::KeyValue;
use etcd_log::{KeyRange, LeaseId, LogTime, Revision};
use etcd_projections::{KeyRef, KeyRevisions, KeyTree};
use prost::Message as _;
use ring::digest::{Context, SHA256};

use super::page_writer::{Layout, PAGE, PageWriter, Pair};
use super::settings::SnapshotSettings;
use super::{COMPACTIONS, KEYS, LEASES, LeaseRecord, META, ORIGIN};

/// The other buckets that etcd expects.
const EMPTY_BUCKETS: [&str; 4] = ["alarm", "cluster", "members", "members_removed"];

/// The snapshot of a tree. Values are only copied while they are written.
pub struct SnapshotWriter<'t> {
    revision: Revision,
    /// In the order of their last revisions.
    keys: Vec<KeyRef<'t>>,
    /// The lifetime of each lease, in seconds.
    leases: BTreeMap<LeaseId, u64>,
    settings: SnapshotSettings,
    layout: Layout,
}

impl<'t> SnapshotWriter<'t> {
    /// The memory that it takes for each key, while they are sorted.
    pub const KEY_BYTES: usize = 2 * size_of::<KeyRef<'_>>();

    /// Plans a snapshot. A key with a TTL of the v1 API gets a lease for what remains of it at `now`.
    /// A key whose value is erased is left out.
    pub fn new(tree: &'t KeyTree, settings: SnapshotSettings, now: LogTime) -> io::Result<Self> {
        let lifetime = |id| Some((id, tree.leases().get(id)?.ttl.get()));
        let mut leases: BTreeMap<_, _> = tree.leases().ids().filter_map(lifetime).collect();
        let mut keys = Vec::with_capacity(tree.count(&KeyRange::all()));
        keys.extend(tree.keys_in(&KeyRange::all()).filter(|found| !found.value.is_erased()));
        keys.sort_by_key(|found| found.revisions.modified);
        let mut by_lifetime = BTreeMap::new();
        for found in keys.iter_mut().filter(|found| found.lease.is_none()) {
            let Some(deadline) = found.deadline else { continue };
            let ttl = deadline.0.saturating_sub(now.0).div_ceil(1_000_000_000).max(1);
            let id = *by_lifetime.entry(ttl).or_insert_with(LeaseId::random_positive);
            leases.insert(id, ttl);
            found.lease = Some(id);
        }
        let planned =
            Self { revision: tree.revision(), keys, leases, settings, layout: Layout::default() };
        Ok(Self { layout: planned.write_database(&mut io::sink())?, ..planned })
    }

    /// Returns the number of keys in the file.
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the length of the file without its hash.
    pub fn database_bytes(&self) -> u64 {
        self.layout.pages * PAGE as u64
    }

    /// Writes the file. The hash is flushed separately, as etcd does.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut hashing = Sha256Writer { out, hash: Context::new(&SHA256) };
        self.write_database(&mut hashing)?;
        hashing.flush()?;
        let hash = hashing.hash.finish();
        out.write_all(hash.as_ref())?;
        out.flush()
    }

    fn write_database(&self, out: &mut dyn Write) -> io::Result<Layout> {
        let mut database = PageWriter::begin(out, self.layout)?;
        let revisions = self.keys.chunk_by(|a, b| a.revisions.modified == b.revisions.modified);
        database.bucket(KEYS, revisions.flat_map(|keys| (0..).zip(keys).map(key_pair)))?;
        let lease = |(&LeaseId(id), &ttl)| {
            (id.to_be_bytes().into(), LeaseRecord { id, ttl }.encode_to_vec())
        };
        database.bucket(LEASES, self.leases.iter().map(lease))?;
        // etcd continues after the compacted revision, even if the last one has only deleted keys.
        let compacted = |name: &str| (name.into(), revision_key(self.revision, 0));
        database.bucket(META, COMPACTIONS.into_iter().map(compacted))?;
        let revision = (b"revision".into(), self.revision.0.to_be_bytes().into());
        database.bucket(ORIGIN, once(revision))?;
        self.settings.write(&mut database)?;
        for name in EMPTY_BUCKETS {
            database.bucket(name, empty())?;
        }
        database.finish()
    }
}

fn key_pair((number, found): (u64, &KeyRef<'_>)) -> Pair {
    let KeyRevisions { created, modified, version } = found.revisions;
    let record = KeyValue {
        key: found.key.as_bytes().into(),
        create_revision: created.0.cast_signed(),
        mod_revision: modified.0.cast_signed(),
        version: version.cast_signed(),
        value: found.value.as_bytes().to_vec().into(),
        lease: found.lease.unwrap_or(LeaseId::NONE).0.cast_signed(),
    };
    (revision_key(modified, number), record.encode_to_vec())
}

fn revision_key(revision: Revision, number: u64) -> Vec<u8> {
    [&revision.0.to_be_bytes()[..], b"_", &number.to_be_bytes()].concat()
}

/// Hashes what is written.
struct Sha256Writer<'w> {
    out: &'w mut dyn Write,
    hash: Context,
}

impl Write for Sha256Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.hash.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
