//! Converts a snapshot of etcd to the commands of a log.
//!
//! ```text
//! up to the compaction   the last version of each key, at its revision │ compact
//! after it               every change, revision by revision
//! with a bump            compact, at the raised revision
//! of this store          skip │ sync, as after a backup: its clients may have seen later numbers
//! ```
//!
//! Each command is folded, and its result compared with the snapshot. So a restore is exact, or fails.
//!
//! A snapshot has no times, so all batches have that of the restore. It also lacks the leases that have
//! ended, though earlier versions name them. Each of these is granted for as long as a key has it.

pub(super) mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Seek};
use std::mem::take;
use std::sync::Arc;

use bytesize::ByteSize;
use etcd_base::util::clock::Clock;
use etcd_log::{
    Batch, ClusterId, Command, Index, KeyPath, KeyRange, LeaseChange, LeaseId, LogFormat, LogTime,
    Revision, TakeOver, TakenChange, Ttl, Value,
};
use etcd_projections::{Commit, KeyRevisions, State, compacted, is_reserved};
use etcd_server::api::RequestLimits;
use etcd_storage::etcd_files::snapshot::{
    KeyRecord, RestoredSettings, SnapshotReader, is_of_this_store,
};

use crate::shared::new_cluster::skip_after;

/// A command or a batch ends once it has so many changes or commands, or so many bytes.
const MAX_COUNT: usize = 1000;
const MAX_BYTES: usize = 512 << 10;

/// The lifetime of a lease that the snapshot lacks, in seconds. If a current key has it, etcd keeps that
/// key, too.
const UNENDING: Ttl = Ttl::new(1_000_000_000).expect("it is not 0");

/// What a log has.
#[derive(Debug)]
pub(crate) struct Summary {
    pub keys: usize,
    pub revision: Revision,
    /// The first revision that can be read.
    pub compacted: Revision,
    pub leases: usize,
    pub users: usize,
    /// Whether all numbers jump ahead after that revision.
    pub has_skip: bool,
}

/// What has to be known of a snapshot before its first version.
#[derive(Debug)]
pub(super) struct Survey {
    /// Its revision, including a bump.
    pub(super) last: Revision,
    /// Whether the revision was raised, and all earlier ones count as compacted.
    is_bumped: bool,
    /// The first revision that is readable; `None` without a compaction.
    compaction: Option<Revision>,
    /// The keys that this revision has deleted. Their values may be gone.
    deleted: Vec<KeyPath>,
}

fn check_key_length(revision: u64, record: &KeyRecord) -> io::Result<()> {
    if record.key.len() > RequestLimits::MAX_KEY_BYTES {
        let max = ByteSize(RequestLimits::MAX_KEY_BYTES as u64);
        return Err(io::Error::other(format!("a key of revision {revision} exceeds {max}")));
    }
    Ok(())
}

impl Survey {
    pub(super) fn of(snapshot: &mut SnapshotReader<impl Read + Seek>) -> io::Result<Self> {
        let mut compaction = snapshot.compacted()?;
        let (mut last, mut deleted) = (compaction.max(1), Vec::new());
        snapshot.versions(&mut |revision, record, is_deletion| {
            last = last.max(revision);
            check_key_length(revision, &record)?;
            match KeyPath::from_bytes(&record.key) {
                // It only raises the revision (`etcdutl snapshot restore --bump-revision`).
                None if revision > compaction => (compaction, deleted) = (revision, Vec::new()),
                Some(key) if is_deletion && revision == compaction => deleted.push(key),
                None | Some(_) => {}
            }
            Ok(())
        })?;
        let compaction = (compaction > 1).then_some(Revision(compaction));
        Ok(Self { last: Revision(last), is_bumped: false, compaction, deleted })
    }

    /// Raises the revision, unless the amount is 0.
    pub(super) fn bumped_by(self, amount: u64) -> Self {
        Self { last: Revision(self.last.0.saturating_add(amount)), is_bumped: amount > 0, ..self }
    }
}

/// Receives the batches of the log.
type Sink<'s> = &'s mut dyn FnMut(Arc<Batch>) -> io::Result<()>;

/// Converts a snapshot to the log of a new cluster.
pub(super) fn convert(
    snapshot: &mut SnapshotReader<impl Read + Seek>,
    survey: Survey,
    cluster: ClusterId,
    sink: Sink<'_>,
) -> io::Result<Summary> {
    let time = Clock::default().now();
    let settings = RestoredSettings::read(snapshot, time)?;
    for warning in settings.warnings {
        tracing::warn!("{warning}");
    }
    let leases = snapshot.leases()?;
    let mut log = Log { state: State::new(1), time, commands: Vec::new(), bytes: 0, sink };
    let has_skip = is_of_this_store(snapshot, survey.last)?;
    // The revision jumps with a new identity.
    let first_cluster = if has_skip { ClusterId::random() } else { cluster };
    log.append(Command::Sync { cluster: first_cluster, format: LogFormat::NEWEST })?;
    for (id, ttl) in &leases {
        log.grant(LeaseId(*id), Ttl::new(*ttl).unwrap_or(Ttl::MIN))?;
    }
    let Survey { compaction: compact_at, deleted, last, is_bumped } = survey;
    let mut revisions =
        Revisions { log, leases, compact_at, deleted, pending: PendingCommand::default() };
    snapshot.versions(&mut |revision, record, is_deletion| {
        revisions.add(Revision(revision), &record, is_deletion)
    })?;
    let mut log = revisions.finish(is_bumped.then_some(last))?;
    for command in settings.commands {
        log.append(command)?;
    }
    log.flush()?;
    let tree = log.state.tree();
    let summary = Summary {
        keys: tree.count(&KeyRange::all()),
        revision: tree.revision(),
        compacted: compacted(tree).unwrap_or(Revision::FIRST),
        leases: tree.leases().len(),
        users: log.state.access().users().count(),
        has_skip,
    };
    if has_skip {
        log.skip_numbers(cluster)?;
    }
    Ok(summary)
}

/// The log so far.
struct Log<'s> {
    state: State,
    time: LogTime,
    /// The next batch, and its size.
    commands: Vec<Command>,
    bytes: usize,
    sink: Sink<'s>,
}

impl Log<'_> {
    /// Appends a command, which must succeed.
    fn append(&mut self, command: Command) -> io::Result<Commit> {
        let mut batch = Batch::new(self.time, vec![command]);
        let commit = self.state.commit(&batch).pop().expect("a command has a commit");
        if let Err(refusal) = &commit.result {
            return Err(io::Error::other(format!("this store cannot hold all of it: {refusal}")));
        }
        self.bytes += batch.written_size();
        self.commands.append(&mut batch.commands);
        if self.commands.len() >= MAX_COUNT || self.bytes >= MAX_BYTES {
            self.flush()?;
        }
        Ok(commit)
    }

    fn grant(&mut self, id: LeaseId, ttl: Ttl) -> io::Result<()> {
        // Their ends differ, so that they need not all end with one batch.
        let from = Some(LogTime(self.time.0 + self.state.tree().leases().len() as u64));
        self.append(Command::Lease { id, change: LeaseChange::Grant(ttl), from }).map(drop)
    }

    /// Ends a flushed log with a skip, which needs a batch of its own, and with the identity of the cluster.
    fn skip_numbers(&mut self, cluster: ClusterId) -> io::Result<()> {
        let skip = Command::SkipBy(skip_after(&self.state, Index(0), Clock::default().now()));
        for command in [skip, Command::Sync { cluster, format: LogFormat::NEWEST }] {
            self.append(command)?;
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.bytes = 0;
        (self.sink)(Arc::new(Batch::new(self.time, take(&mut self.commands))))
    }
}

/// The changes of the next command.
#[derive(Default)]
struct PendingCommand {
    revision: Revision,
    changes: Vec<TakenChange>,
    /// Their keys, each with its revisions afterwards; `None` if it is deleted.
    expected: BTreeMap<KeyPath, Option<KeyRevisions>>,
    bytes: usize,
}

/// Appends the versions of keys to a log.
struct Revisions<'s> {
    log: Log<'s>,
    /// The leases of the snapshot.
    leases: BTreeMap<u64, u64>,
    /// The compaction that the log does not have yet.
    compact_at: Option<Revision>,
    /// The keys that its revision deletes, until that begins.
    deleted: Vec<KeyPath>,
    pending: PendingCommand,
}

impl<'s> Revisions<'s> {
    fn add(&mut self, revision: Revision, record: &KeyRecord, is_deletion: bool) -> io::Result<()> {
        let Some(key) = KeyPath::from_bytes(&record.key) else { return Ok(()) };
        if self.compact_at == Some(revision) {
            self.put_deleted(Revision(revision.0 - 1))?;
        }
        let pending = &self.pending;
        let bytes = record.key.len() + record.value.len();
        let is_full = pending.changes.len() >= MAX_COUNT || pending.bytes + bytes > MAX_BYTES;
        if revision != pending.revision || is_full || pending.expected.contains_key(&key) {
            self.flush()?;
        }
        if let Some(compaction) = self.compact_at.take_if(|it| *it < revision) {
            self.compact(compaction)?;
        }
        let (change, after) = if is_deletion {
            if is_reserved(&key) || self.log.state.tree().value(&key).is_none() {
                // It is left over from a compaction. After that, the snapshot is damaged.
                return self.compact_at.map(drop).ok_or_else(|| misfit(&key, revision));
            }
            (TakenChange::Delete(key.clone()), None)
        } else {
            let after = KeyRevisions::from((record.created, revision.0, record.version));
            (self.put(key.clone(), record)?, Some(after))
        };
        (self.pending.revision, self.pending.bytes) = (revision, self.pending.bytes + bytes);
        self.pending.changes.push(change);
        self.pending.expected.insert(key, after);
        Ok(())
    }

    /// A watch may begin at the compaction, and must get its deletions. So each of these keys gets an empty
    /// value if its own is gone, at a revision that such clients cannot read.
    fn put_deleted(&mut self, revision: Revision) -> io::Result<()> {
        // No client can watch those of the system.
        self.deleted.retain(|key| !is_reserved(key));
        if !self.deleted.is_empty() {
            self.flush()?;
        }
        for key in take(&mut self.deleted) {
            if self.log.state.tree().value(&key).is_none() {
                let (key, created) = (key.as_bytes().into(), revision.0);
                self.add(
                    revision,
                    &KeyRecord { key, created, version: 1, ..KeyRecord::default() },
                    false,
                )?;
            }
        }
        Ok(())
    }

    fn put(&mut self, key: KeyPath, record: &KeyRecord) -> io::Result<TakenChange> {
        if record.key.len() + record.value.len() > RequestLimits::MAX.bytes {
            let max = ByteSize(RequestLimits::MAX.bytes as u64);
            return Err(io::Error::other(format!("{key} and its value exceed {max}")));
        }
        let lease = Some(LeaseId(record.lease)).filter(|id| *id != LeaseId::NONE);
        if let Some(id) = lease.filter(|id| self.log.state.tree().leases().get(*id).is_none()) {
            self.log.grant(id, UNENDING)?;
        }
        let (value, created) = (Value::compact_from_bytes(&record.value), Revision(record.created));
        Ok(TakenChange::Put { key, value, lease, created, version: record.version })
    }

    /// Appends the collected changes, and revokes the ended leases that they have left without keys.
    fn flush(&mut self) -> io::Result<()> {
        let PendingCommand { revision, changes, expected, .. } = take(&mut self.pending);
        if changes.is_empty() {
            return Ok(());
        }
        let commit = self.log.append(Command::TakeOver(TakeOver { revision, changes }))?;
        let mut released = BTreeSet::new();
        for change in commit.changes.iter().filter(|change| !change.is_internal()) {
            let key = &change.event().key;
            if expected.get(key) != Some(&change.after().map(|it| it.revisions)) {
                return Err(misfit(key, revision));
            }
            released.extend(change.revisions().released);
        }
        for id in released.into_iter().filter(|id| !self.leases.contains_key(&id.0)) {
            if self.log.state.tree().leases().key_count(id) == 0 {
                self.log.append(Command::Lease { id, change: LeaseChange::Revoke, from: None })?;
            }
        }
        Ok(())
    }

    fn compact(&mut self, revision: Revision) -> io::Result<()> {
        let changes = vec![TakenChange::Compact];
        self.log.append(Command::TakeOver(TakeOver { revision, changes })).map(drop)
    }

    fn finish(mut self, bumped: Option<Revision>) -> io::Result<Log<'s>> {
        self.flush()?;
        for revision in self.compact_at.into_iter().chain(bumped) {
            self.compact(revision)?;
        }
        Ok(self.log)
    }
}

fn misfit(key: &KeyPath, revision: Revision) -> io::Error {
    io::Error::other(format!("the versions of {key} do not fit together at {revision}"))
}
