//! Writes entries as the only member of a cluster, in a new term.
//!
//! ```text
//! earlier entries, if any │ membership: this machine │ batch  batch  batch …
//! ```

use std::mem::take;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use etcd_log::{
    Batch, Entry, LogError, LogId, LogStorage as _, Machine, Membership, NodeId, Payload,
    RaftIndex, Term, Vote, WRITE_ENTRIES, Wal, WalOptions, Write,
};
use etcd_server::process::end_process;
use etcd_storage::checkpoint::{Checkpoint, CheckpointStore};
use etcd_storage::directory::data_dir::DataDir;

use crate::log::ToolError;

/// The approximate size of a write, which is followed by one fsync. The last batch may exceed it.
const CHUNK_BYTES: usize = 4 << 20;

/// The log of the first machine of a cluster.
pub(crate) struct LogWriter {
    pub wal: Wal,
    /// The error that has stopped the log. A write only reports that the log is closed.
    failure: mpsc::Receiver<LogError>,
    next: LogId,
    /// The entries of the next write, and their size.
    chunk: Vec<Arc<Entry>>,
    bytes: usize,
}

impl LogWriter {
    /// Opens the log of a directory. It may be missing unless the directory has an identity.
    pub(crate) fn open(dir: &DataDir, node: NodeId) -> Result<Self, ToolError> {
        let (failed, failure) = mpsc::channel();
        let on_fatal = Arc::new(move |error| match error {
            // Closing the log would wait for the disk, too.
            LogError::Stalled { .. } => end_process(&error),
            error => drop(failed.send(error)),
        });
        let (wal, _) = Wal::open(&WalOptions {
            must_exist: dir.identity()?.is_some(),
            cache_bytes: 0,
            ..WalOptions::new(dir.wal(), dir.archive(), node, on_fatal)
        })?;
        let log = wal.state();
        let term = log.vote.map(|vote| vote.term).max(log.last.map(|id| id.term));
        let index = log.last.map_or(RaftIndex(0), |id| id.index.next());
        let next = LogId { term: term.unwrap_or(Term(0)).next(), node, index };
        Ok(Self { wal, failure, next, chunk: Vec::new(), bytes: 0 })
    }

    /// Begins a new log whose history starts at a checkpoint, which it writes.
    pub(crate) fn begin_after(
        dir: &DataDir,
        node: NodeId,
        base: &Checkpoint,
    ) -> Result<Self, ToolError> {
        let mut log = Self::open(dir, node)?;
        if let Some(upto) = base.applied {
            CheckpointStore::new(dir.checkpoints(), 1).write(base)?;
            log.write(Write::Install { upto, index: base.state.position().index })?;
            log.next = LogId { term: upto.term.next(), node, index: upto.index.next() };
        }
        log.begin(None)?;
        Ok(log)
    }

    /// Begins the term, before the first batch. `registered` is this machine, if the log has it.
    pub(crate) fn begin(&mut self, registered: Option<&Machine>) -> Result<(), ToolError> {
        if let Some(upto) = self.wal.state().missing {
            // The machines that had the missing entries are lost.
            self.write(Write::Forget { upto })?;
            self.write(Write::Backfill { upto })?;
        }
        let LogId { term, node, index } = self.next;
        // The members of an earlier log have not elected this machine.
        self.write(Write::Vote(Vote { term, node, committed: index == RaftIndex(0) }))?;
        // A machine that never joined registers its address when it starts.
        let address = registered.map_or("127.0.0.1:7001", Machine::peer_address);
        let nodes = [(node, Arc::from(address))].into();
        self.push(Payload::Membership(Membership { voters: vec![[node].into()], nodes }))
    }

    /// Appends a batch.
    pub(crate) fn append(&mut self, batch: Arc<Batch>) -> Result<(), ToolError> {
        self.push(Payload::Batch(batch))
    }

    /// Appends the last batches, and makes all entries durable and committed.
    pub(crate) fn close(mut self, batches: Vec<Arc<Batch>>) -> Result<(), ToolError> {
        batches.into_iter().try_for_each(|batch| self.append(batch))?;
        self.flush()?;
        if let Some(last) = self.wal.state().last {
            self.wal.note_committed(last);
        }
        self.with_cause(self.wal.close())
    }

    fn push(&mut self, payload: Payload) -> Result<(), ToolError> {
        if self.bytes >= CHUNK_BYTES || self.chunk.len() == WRITE_ENTRIES {
            self.flush()?;
        }
        let entry = Entry { id: self.next, payload };
        self.next.index = self.next.index.next();
        self.bytes += entry.size();
        self.chunk.push(Arc::new(entry));
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ToolError> {
        let chunk = take(&mut self.chunk);
        self.bytes = 0;
        self.write(Write::Append(chunk))
    }

    fn write(&self, write: Write) -> Result<(), ToolError> {
        self.with_cause(self.wal.write_and_wait(write, Duration::MAX))
    }

    fn with_cause(&self, result: Result<(), LogError>) -> Result<(), ToolError> {
        self.failure.try_recv().map_or(result, Err).map_err(ToolError::Write)
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::LogTime;

    use super::*;

    /// The log of a machine that was idle for months contains mostly ticks.
    #[test]
    fn long_idle_log_is_written_in_parts() {
        let dir = tempfile::TempDir::new().unwrap();
        let mut log = LogWriter::open(&DataDir::open(dir.path()).unwrap(), NodeId(1)).unwrap();
        let reader = log.wal.reader();
        log.begin(None).unwrap();
        for time in 0..140_000 {
            log.append(Arc::new(Batch::new(LogTime(time), Vec::new()))).unwrap();
            assert!(log.chunk.len() <= WRITE_ENTRIES);
        }
        log.close(Vec::new()).unwrap();
        assert_eq!(reader.state().last.unwrap().index, RaftIndex(140_000));
    }
}
