//! Reads a snapshot. It has all versions of its keys since the last compaction, oldest first.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Once;

use etcd_base::v3_messages::KeyValue;
use prost::Message;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use xxhash_rust::xxh3::xxh3_128;

use super::page_reader::{PageReader, damaged};
use super::{COMPACTIONS, KEYS, KeyRecord, LEASES, LeaseRecord, META};

/// The length of a revision as a key. That of a deletion is longer.
const REVISION_BYTES: usize = 17;

/// Divides every size of pages.
const SECTOR: u64 = 512;

/// A key of a snapshot.
#[derive(Debug, PartialEq, Eq)]
pub struct SnapshotKey {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// The revision that has set it.
    pub revision: u64,
    /// The lifetime of its lease, in seconds.
    pub ttl: Option<u64>,
}

/// An open snapshot, whose hash is verified if it has one.
pub struct SnapshotReader<R> {
    pub(super) database: PageReader<R>,
    pub has_hash: bool,
}

/// Receives a revision with a version of a key, and whether that is its deletion.
type EachVersion<'e> = &'e mut dyn FnMut(u64, KeyRecord, bool) -> io::Result<()>;

impl<R: Read + Seek> SnapshotReader<R> {
    pub fn open(mut file: R) -> io::Result<Self> {
        let bytes = verify(&mut file)?;
        let has_hash = bytes < file.seek(SeekFrom::End(0))?;
        Ok(Self { database: PageReader::open(file, bytes)?, has_hash })
    }

    /// Warns if the file is the database of an etcd, which gets a write only some time after the WAL.
    pub fn warn_if_database(&self) {
        if !self.has_hash {
            tracing::warn!(
                "the file has no hash, like member/snap/db: if it is from an etcd 3 that was killed or still runs, it lacks the last acknowledged writes, which are only in the WAL; in that case, start that member and use etcdctl snapshot save, or stop it with SIGTERM before you copy the file"
            );
        }
    }

    /// Returns the lifetime of each lease, in seconds.
    pub fn leases(&mut self) -> io::Result<BTreeMap<u64, u64>> {
        let mut lifetimes = BTreeMap::new();
        self.database.bucket(LEASES, &mut |_, value| {
            let LeaseRecord { id, ttl } = decode(value)?;
            lifetimes.insert(id, ttl);
            Ok(())
        })?;
        Ok(lifetimes)
    }

    /// Returns the first revision that is readable; 0 without a compaction. One that has begun counts.
    pub fn compacted(&mut self) -> io::Result<u64> {
        let mut compacted = 0;
        self.database.bucket(META, &mut |name, value| {
            if COMPACTIONS.iter().any(|it| it.as_bytes() == name) {
                compacted = compacted.max(revision_of(value)?);
            }
            Ok(())
        })?;
        Ok(compacted)
    }

    /// Returns the last entry of etcd's WAL that the database is known to contain.
    pub fn applied(&mut self) -> io::Result<u64> {
        let mut applied = 0;
        self.database.bucket(META, &mut |name, value| {
            if name == b"consistent_index" {
                let index = value.try_into().map_err(|_| damaged("its index is not 8 bytes long"));
                applied = u64::from_be_bytes(index?);
            }
            Ok(())
        })?;
        Ok(applied)
    }

    /// Passes all versions of all keys to a function, in the order of their revisions.
    pub fn versions(&mut self, each: EachVersion<'_>) -> io::Result<()> {
        self.database.bucket(KEYS, &mut |revision, value| {
            each(revision_of(revision)?, decode_key(value)?, revision.len() > REVISION_BYTES)
        })
    }
}

/// Passes each key that exists at the end of a snapshot to a function.
pub fn read_snapshot(
    file: impl Read + Seek,
    each: &mut dyn FnMut(SnapshotKey) -> io::Result<()>,
) -> io::Result<()> {
    // An import reads its file several times.
    static WARNING: Once = Once::new();
    let mut snapshot = SnapshotReader::open(file)?;
    WARNING.call_once(|| snapshot.warn_if_database());
    let (lifetimes, database) = (snapshot.leases()?, &mut snapshot.database);
    // The last revision of each key, by its hash; `None` if that has deleted it.
    let mut last = HashMap::<u128, Option<[u8; REVISION_BYTES]>>::new();
    database.bucket(KEYS, &mut |revision, value| {
        last.insert(xxh3_128(&decode_key(value)?.key), revision.try_into().ok());
        Ok(())
    })?;
    database.bucket(KEYS, &mut |revision, value| {
        let KeyRecord { key, value, modified, lease, .. } = decode_key(value)?;
        if !matches!(last.get(&xxh3_128(&key)), Some(Some(last)) if last == revision) {
            return Ok(());
        }
        each(SnapshotKey { key, value, revision: modified, ttl: lifetimes.get(&lease).copied() })
    })
}

fn revision_of(key: &[u8]) -> io::Result<u64> {
    key.first_chunk()
        .copied()
        .map(u64::from_be_bytes)
        .ok_or_else(|| damaged("a revision is too short"))
}

pub(super) fn decode<M: Message + Default>(value: &[u8]) -> io::Result<M> {
    M::decode(value).map_err(|error| damaged(&error.to_string()))
}

fn decode_key(value: &[u8]) -> io::Result<KeyRecord> {
    decode::<KeyValue>(value).map(KeyRecord::from)
}

/// Verifies the hash at the end, and returns the length of the database before it. The file `member/snap/db`
/// of a stopped etcd has none.
fn verify(file: &mut (impl Read + Seek)) -> io::Result<u64> {
    let length = file.seek(SeekFrom::End(0))?;
    match length % SECTOR {
        0 => return Ok(length),
        rest if rest == SHA256_OUTPUT_LEN as u64 => file.rewind()?,
        _ => return Err(damaged("it is truncated")),
    }
    let (mut hash, mut sector) = (Context::new(&SHA256), [0; 512]);
    for _ in 0..length / SECTOR {
        file.read_exact(&mut sector)?;
        hash.update(&sector);
    }
    let mut expected = [0; SHA256_OUTPUT_LEN];
    file.read_exact(&mut expected)?;
    if hash.finish().as_ref() != expected {
        return Err(damaged("its SHA-256 differs"));
    }
    Ok(length - length % SECTOR)
}
