//! Writes the log of a new machine from a stream of batches. If that fails, no log is left.
//!
//! ```text
//! membership: this machine │ batch  batch  batch …
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_log::{
    Batch, Entry, IoError, LogError, LogId, LogStorage as _, Membership, NodeId, Payload,
    RaftIndex, Term, Vote, WRITE_ENTRIES, Wal, WalOptions, Write as LogWrite,
};

use super::ToolError;
use crate::storage::data_dir::DataDir;

/// The approximate size of a write, which is followed by one fsync. The last batch may exceed it.
const CHUNK_BYTES: usize = 4 << 20;

/// The timeout of a write. The log itself gives up earlier.
const WRITE_TIMEOUT: Duration = Duration::from_mins(2);

/// Writes a log, or removes it if that fails.
pub(in crate::tools) fn write_log<E: From<ToolError>>(
    data_dir: &DataDir,
    node: NodeId,
    batches: impl Iterator<Item = Result<Arc<Batch>, E>>,
) -> Result<(), E> {
    let failure = Arc::new(Mutex::new(None));
    let failed = Arc::clone(&failure);
    let on_fatal = Arc::new(move |error| *lock(&failed) = Some(error));
    let opened = Wal::open(&WalOptions {
        cache_bytes: 0,
        ..WalOptions::new(data_dir.wal(), data_dir.archive(), node, on_fatal)
    });
    let written = opened.map_err(of_log).and_then(|(wal, _)| {
        write_all(&wal, node, batches)?;
        wal.close().map_err(of_log)
    });
    let Err(error) = written else { return Ok(()) };
    // Remove the incomplete log. The error of the failed write is more useful than the one of the
    // closed log.
    for part in [data_dir.wal(), data_dir.archive()].iter().filter(|part| part.exists()) {
        fs::remove_dir_all(part).map_err(IoError::at("remove", part)).map_err(ToolError::from)?;
    }
    Err(lock(&failure).take().map_or(error, of_log))
}

fn of_log<E: From<ToolError>>(error: LogError) -> E {
    ToolError::Log(error).into()
}

fn write_all<E: From<ToolError>>(
    wal: &Wal,
    node: NodeId,
    batches: impl Iterator<Item = Result<Arc<Batch>, E>>,
) -> Result<(), E> {
    let write = |write| wal.write_and_wait(write, WRITE_TIMEOUT).map_err(of_log::<E>);
    write(LogWrite::Vote(Vote { term: Term(1), node, committed: true }))?;
    let mut last = None;
    for chunk in chunks(entries(node, batches)) {
        let chunk = chunk?;
        last = chunk.last().map(|entry| entry.id);
        write(LogWrite::Append(chunk))?;
    }
    if let Some(last) = last {
        wal.note_committed(last);
    }
    Ok(())
}

type NewEntry<E> = Result<Arc<Entry>, E>;

/// Groups entries into writes, within the limits on their number and size.
fn chunks<E>(
    mut entries: impl Iterator<Item = NewEntry<E>>,
) -> impl Iterator<Item = Result<Vec<Arc<Entry>>, E>> {
    std::iter::from_fn(move || {
        let (mut bytes, mut chunk) = (0, Vec::new());
        while bytes < CHUNK_BYTES && chunk.len() < WRITE_ENTRIES {
            match entries.next() {
                Some(Ok(entry)) => {
                    bytes += entry.size();
                    chunk.push(entry);
                }
                Some(Err(error)) => return Some(Err(error)),
                None => break,
            }
        }
        (!chunk.is_empty()).then_some(Ok(chunk))
    })
}

fn entries<E>(
    node: NodeId,
    batches: impl Iterator<Item = Result<Arc<Batch>, E>>,
) -> impl Iterator<Item = NewEntry<E>> {
    let membership = Membership {
        voters: vec![BTreeSet::from([node])],
        nodes: BTreeMap::from([(node, Arc::from("127.0.0.1:7001"))]),
    };
    let batches = batches.map(|batch| batch.map(Payload::Batch));
    std::iter::once(Ok(Payload::Membership(membership))).chain(batches).zip(0..).map(
        move |(payload, index)| {
            let id = LogId { term: Term(1), node, index: RaftIndex(index) };
            Ok(Arc::new(Entry { id, payload: payload? }))
        },
    )
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use etcd_log::LogTime;

    use super::*;

    /// The log of a machine that was idle for months contains mostly ticks.
    #[test]
    fn long_idle_log_is_written_in_parts() {
        let ticks = (0..140_000).map(|time| Ok(Arc::new(Batch::new(LogTime(time), Vec::new()))));
        let chunks: Vec<_> =
            chunks::<ToolError>(entries(NodeId(1), ticks)).map(Result::unwrap).collect();
        let sizes: Vec<_> = chunks.iter().map(Vec::len).collect();
        let last = chunks.last().and_then(|chunk| chunk.last()).map(|entry| entry.id);
        assert_eq!(sizes.iter().sum::<usize>(), 140_001);
        assert!(sizes.iter().all(|size| *size <= WRITE_ENTRIES), "{sizes:?}");
        let dir = tempfile::TempDir::new().unwrap();
        let (wal, archive) = (dir.path().join("wal"), dir.path().join("archive"));
        let options = WalOptions::new(wal, archive, NodeId(1), Arc::new(|error| panic!("{error}")));
        let (wal, _) = Wal::open(&options).unwrap();
        for chunk in chunks {
            wal.write_and_wait(LogWrite::Append(chunk), WRITE_TIMEOUT).unwrap();
        }
        assert_eq!(wal.reader().state().last, last);
    }
}
