//! openraft's log storage, on top of etcd-log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use etcd_base::util::blocking::{blocking, busy};
use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{Entry, Index, LogError, LogFormat, LogId, LogStorage, RaftIndex, Write};
use etcd_storage::directory::data_dir::DataDirError;
use etcd_storage::directory::identity::RequiredFormat;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{LogIdOptionExt as _, LogState, RaftLogReader};
use tokio::sync::oneshot;

use super::permanent_failure::{PermanentFailure, fatal};
use super::unreadable::Unreadable;
use super::unsynced::Unsynced;
use crate::consensus::checkpoints::incoming_checkpoints::IncomingCheckpoints;
use crate::consensus::types::{
    TypeConfig, from_entry, from_log_id, from_vote, to_entry, to_log_id, to_vote,
};

/// The size of the entries in one message to another machine.
const MESSAGE_BYTES: usize = 1 << 20;

/// The log in the form that openraft needs.
#[derive(Clone, Debug)]
pub struct LogStore<L> {
    pub(in crate::consensus) log: L,
    /// Replaces the purge point of the log, if given.
    pub(in crate::consensus) starts_after: Option<LogStart>,
    /// How far the erasures before this start have redacted the log. A new erasure purges its entries first.
    pub(in crate::consensus) redacted_upto: Option<RaftIndex>,
    pub(in crate::consensus) incoming_checkpoints: IncomingCheckpoints,
    pub(in crate::consensus) unsynced: Unsynced,
    pub(in crate::consensus) unreadable: Unreadable,
    pub(in crate::consensus) permanent_failure: PermanentFailure,
    pub(in crate::consensus) required_format: RequiredFormat,
}

/// The last entry that the machine's start checkpoint covers. The entries up to it are hidden from
/// Raft: a start then needs no older history. If newer checkpoints are damaged, this also brings
/// back entries that Raft had purged.
#[derive(Clone, Copy, Debug)]
pub(in crate::consensus) struct LogStart(pub(in crate::consensus) Option<LogId>);

impl<L: LogStorage> LogStore<L> {
    /// Wraps the log of this machine.
    pub fn new(log: L) -> Self {
        Self {
            log,
            starts_after: None,
            redacted_upto: None,
            incoming_checkpoints: IncomingCheckpoints::default(),
            unsynced: Unsynced::default(),
            unreadable: Unreadable::default(),
            permanent_failure: PermanentFailure::default(),
            required_format: RequiredFormat::default(),
        }
    }

    /// Returns the last entry that Raft cannot read.
    fn purged(&self) -> Option<LogId> {
        let state = self.log.state();
        let purged =
            self.starts_after.map_or(state.purged, |LogStart(upto)| upto.max(state.missing));
        // Forgotten history is gone for Raft, too. Its term may be unknown, so it loses a tie.
        [state.forgotten, purged].into_iter().flatten().max_by_key(|id| id.index)
    }

    fn first_readable(&self) -> u64 {
        self.purged().map_or(0, |id| id.index.0 + 1).max(self.log.first().0)
    }

    /// Records the log format of entries in the data directory, before they are written.
    ///
    /// The state machine does this when it applies an upgrade. A follower may receive the first
    /// entries of the format earlier than that.
    async fn note_format(&self, entries: &[Arc<Entry>]) -> Result<(), DataDirError> {
        let required = self.required_format.clone();
        if !required.must_note(LogFormat::NEWEST) {
            return Ok(());
        }
        let batches = entries.iter().filter_map(|entry| entry.batch());
        let format = batches.map(|batch| batch.format()).max().unwrap_or_default();
        if !required.must_note(format) {
            return Ok(());
        }
        blocking(move || required.note(format)).await
    }

    /// Writes to the log, and waits until the write is durable.
    async fn write(&self, write: Write) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        self.log.write(write, Box::new(move |result| drop(sender.send(result))));
        self.unsynced.measure(receiver).await.unwrap_or(Err(LogError::Closed)).map_err(fatal)
    }

    fn read_failed(&self, error: LogError) -> io::Error {
        match error {
            LogError::LaterWord { .. } => fatal(self.permanent_failure.noted(error)),
            _ => fatal(error),
        }
    }

    fn read(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<EntryOf<TypeConfig>>, LogError> {
        let range = RaftIndex(range.start)..RaftIndex(range.end);
        let reads_disk = self.log.reads_disk(range.start);
        let entries = busy(reads_disk, || self.log.entries(range, max_bytes))?;
        Ok(entries.iter().map(|entry| from_entry(entry)).collect())
    }

    /// Reads some committed entries from this one on. Returns none if Raft cannot read it.
    pub(in crate::consensus) fn committed_from(
        &self,
        next: u64,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let end = self.log.state().committed.map_or(0, |id| id.index.0 + 1);
        if !(self.first_readable()..end).contains(&next) {
            return Ok(Vec::new());
        }
        self.read(next..end, MESSAGE_BYTES).map_err(|error| self.read_failed(error))
    }

    /// Reads entries for another machine. Returns none if they are redacted, or in a damaged sealed file.
    fn read_for_another(&self, range: Range<u64>) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let start = range.start;
        // A start from an older checkpoint, after damage, has given them back to Raft.
        if let Some(upto) = self.redacted_upto.filter(|upto| start <= upto.0) {
            self.unreadable.note(upto, "an erasure has redacted them");
            return Ok(Vec::new());
        }

        let error = match self.read(range, MESSAGE_BYTES) {
            Ok(entries) => return Ok(entries),
            Err(error) => error,
        };
        let Some(upto) = self.log.sealed_upto(RaftIndex(start)) else {
            return Err(self.read_failed(error));
        };
        self.unreadable.note(upto, ErrorChain(&error));
        Ok(Vec::new())
    }
}

impl<L: LogStorage> RaftLogReader<TypeConfig> for LogStore<L> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        // openraft expects missing entries for what is no longer kept, not an error.
        let first = self.first_readable();
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let mut entries = Vec::new();
        let mut next = start.max(first);
        while next < end {
            let chunk = self.read(next..end, usize::MAX);
            let chunk = chunk.map_err(|error| self.read_failed(error))?;
            if chunk.is_empty() {
                break;
            }
            next += chunk.len() as u64;
            entries.extend(chunk);
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<TypeConfig>>> {
        Ok(self.log.state().vote.map(from_vote))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let mut entries = self.read_for_another(start..end)?;
        // JSON makes entries longer, so the encoded size counts. Usually there is one entry.
        if entries.len() > 1 {
            let mut bytes = 0;
            let fits = |entry: &EntryOf<TypeConfig>| {
                let entry = to_entry(entry.clone());
                // Measuring a large one would take long, and change nothing.
                bytes +=
                    if entry.size() > MESSAGE_BYTES { entry.size() } else { entry.written_size() };
                bytes <= MESSAGE_BYTES
            };
            let count = entries.iter().map(fits).take_while(|fits| *fits).count();
            entries.truncate(count.max(1));
        }
        Ok(entries)
    }
}

impl<L: LogStorage> RaftLogStorage<TypeConfig> for LogStore<L> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.log.state();
        Ok(LogState {
            last_purged_log_id: self.purged().map(from_log_id),
            last_log_id: state.last.map(from_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> io::Result<()> {
        self.unsynced.vote(self.write(Write::Vote(to_vote(*vote)))).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        if let Some(upto) = committed {
            self.log.note_committed(to_log_id(upto));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<TypeConfig>>> {
        Ok(self.log.state().committed.map(from_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<TypeConfig>> + Send,
        I::IntoIter: Send,
    {
        let state = self.log.state();
        // openraft's test suite appends entries that are purged or exist already. The former are
        // skipped, the latter replace the existing ones.
        let purged = state.purged.map(|id| id.index);
        let entries = entries.into_iter().map(|entry| Arc::new(to_entry(entry)));
        let entries: Vec<_> = entries.filter(|entry| Some(entry.id.index) > purged).collect();
        self.note_format(&entries).await.map_err(fatal)?;
        let next = state.last.map_or(RaftIndex(0), |id| id.index.next());
        let since = entries.first().map_or(next, |entry| entry.id.index);
        if since < next {
            self.log.write(Write::Truncate { since }, Box::new(drop));
        }
        let unsynced = self.unsynced.clone();
        unsynced.begin(since);
        // After an error, nothing that waits for these entries may continue.
        let done = move |result: Result<(), LogError>| {
            callback.io_completed(result.map(|()| unsynced.end()).map_err(fatal));
        };
        self.log.write(Write::Append(entries), Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        tracing::debug!("truncating the log at entry {}", last.next_index());
        self.write(Write::Truncate { since: RaftIndex(last.next_index()) }).await
    }

    async fn purge(&mut self, log_id: LogIdOf<TypeConfig>) -> io::Result<()> {
        let upto = to_log_id(log_id);
        let last = self.log.state().last;
        if last.is_some_and(|last| last.index > upto.index || last == upto) {
            self.write(Write::Purge { upto }).await?;
        } else {
            let index = match self.incoming_checkpoints.index(upto) {
                Some(index) => index,
                // openraft's test suite purges without a checkpoint, and without commands.
                None if self.starts_after.is_none() => Index(0),
                None => return Err(io::Error::other(format!("no checkpoint received for {upto}"))),
            };
            self.unsynced.begin(upto.index);
            self.write(Write::Install { upto, index }).await?;
            self.unsynced.end();
        }
        self.incoming_checkpoints.promote(upto).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use etcd_log::{Batch, Command, KeyPath, LogTime, MemoryLog, Payload};
    use etcd_storage::directory::data_dir::DataDir;
    use etcd_storage::directory::identity::Identity;
    use tempfile::TempDir;

    use super::*;

    /// Otherwise an earlier version could open a log that it cannot read.
    #[tokio::test]
    async fn log_format_is_noted_before_an_entry_is_written() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        data_dir.update_identity(&Identity::founder("node1")).unwrap();
        let required_format = RequiredFormat::of(dir.path());
        let store = LogStore { required_format, ..LogStore::new(MemoryLog::new()) };
        let key = KeyPath::clean("/a").unwrap();
        for (command, expected) in [
            (Command::Delete { key: key.clone() }, None),
            (Command::DeleteTree { key }, Some(LogFormat(6))),
        ] {
            let batch = Arc::new(Batch::new(LogTime(1), vec![command]));
            let entry = Entry { id: LogId::default(), payload: Payload::Batch(batch) };
            store.note_format(&[Arc::new(entry)]).await.unwrap();
            assert_eq!(data_dir.identity().unwrap().unwrap().log_format, expected);
        }
    }
}
