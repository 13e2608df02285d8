//! Serving log entries and checkpoints to a machine that fetches them.

use std::fs::File;
use std::io::{self, Read as _};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::retention_types::Offer;
use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_cluster::peers::{HistoryPart, Incoming, PeerRefusal, Response, encode_entries};
use etcd_log::{Entry, Index, RaftIndex};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;

use crate::upkeep::handle::Upkeep;
use crate::upkeep::starts::next_entry;

/// The size of the entries in one piece.
const PIECE_BYTES: usize = 1 << 20;

/// The maximum number of bytes of entries sent in a second, to spare the log's own traffic and the
/// disk.
const BYTES_A_SECOND: u64 = 64 << 20;

impl Upkeep {
    /// Sends the entries of the log from the oldest available one of the range, at a limited rate.
    /// The first piece describes that entry.
    pub(crate) async fn serve_entries(
        &self,
        incoming: &mut Incoming<'_>,
        from: RaftIndex,
        upto: RaftIndex,
    ) -> Result<Response, PeerRefusal> {
        let source = &self.log;
        if source.missing().is_some() {
            return Err(PeerRefusal::NoHistory);
        }
        if self.withholds_entries() {
            self.hurry_erasure();
            return Err(PeerRefusal::NotReady);
        }
        // A machine that needs older history asks another one, or does without.
        let (entry, before) = source.intact_since();
        let applied = self.published.applied().map_or_default(|id| id.index);
        let range = from.max(entry)..upto.min(applied).next();
        self.send_entries(incoming, Oldest { entry, before }, range).await
    }

    /// Describes what this machine can send.
    pub(crate) fn offer(&self) -> Result<Response, PeerRefusal> {
        let (first, before) = self.log.intact_since();
        if self.log.missing().is_some() {
            return Err(PeerRefusal::NoHistory);
        }
        let mut points = self.status.borrow().points.clone();
        if points.is_empty() {
            return Err(PeerRefusal::NotReady);
        }
        // After a failed pass, the checkpoints are not redacted as any other machine needs them.
        points.retain(|point| point.entry >= first && self.erasure_failure().is_none());
        let offer = Offer { entries: first..next_entry(self.published.applied()), before, points };
        Ok(Response::Offer { offer, erasure: self.published.erasures().last() })
    }

    /// Sends a part of the history, if it is redacted exactly up to an erasure.
    pub(crate) async fn serve_part(
        &self,
        incoming: &mut Incoming<'_>,
        part: HistoryPart,
        erased: Index,
    ) -> Result<Response, PeerRefusal> {
        let check = || {
            if self.redacted_upto() == Some(erased) {
                return Ok(Response::Done);
            }
            // The other machine does the same, so both reach the newest erasure.
            self.hurry_erasure();
            Err(PeerRefusal::NotReady)
        };
        check()?;
        let applied = next_entry(self.published.applied());
        match part {
            HistoryPart::Entries(range) if range.end <= applied => {
                let (entry, before) = self.log.oldest();
                self.send_entries(incoming, Oldest { entry, before }, range).await?;
            }
            HistoryPart::Before(end, command) if end <= applied => {
                // Of several segments after the same command, only the last has commands.
                let earlier = self.log.files().into_iter().filter(|file| file.before < command);
                let file =
                    earlier.rev().max_by_key(|file| file.before).ok_or(PeerRefusal::NoHistory)?;
                let oldest = Oldest { entry: file.entries.start, before: file.before };
                self.send_entries(incoming, oldest, oldest.entry..end).await?;
            }
            HistoryPart::Checkpoint(entry) => self.send_checkpoint(incoming, entry).await?,
            HistoryPart::Entries(_) | HistoryPart::Before(..) => return Err(PeerRefusal::NotReady),
        }
        check()
    }

    async fn send_checkpoint(
        &self,
        incoming: &mut Incoming<'_>,
        entry: RaftIndex,
    ) -> Result<(), PeerRefusal> {
        let checkpoints = self.checkpoints.clone();
        let open = move || {
            let file =
                checkpoints.list().ok()?.into_iter().find(|it| it.raft_index.next() == entry)?;
            File::open(file.path).ok().map(Arc::new)
        };
        let file = blocking(open).await.ok_or(PeerRefusal::NoHistory)?;
        let (begun, mut sent) = (Instant::now(), 0);
        loop {
            let mut rest = Arc::clone(&file).take(PIECE_BYTES as u64);
            let read = move || -> io::Result<_> {
                let mut piece = Vec::with_capacity(PIECE_BYTES);
                rest.read_to_end(&mut piece).map(|_| piece)
            };
            let piece = blocking(read).await.map_err(|error| unreadable(&error))?;
            if piece.is_empty() {
                return Ok(());
            }
            incoming.send_piece(&piece).await.map_err(|_| PeerRefusal::NotReady)?;
            sent += piece.len() as u64;
            pace(begun, sent).await;
        }
    }

    async fn send_entries(
        &self,
        incoming: &mut Incoming<'_>,
        oldest: Oldest,
        range: Range<RaftIndex>,
    ) -> Result<Response, PeerRefusal> {
        let oldest = serde_json::to_vec(&oldest).expect("it is plain data");
        incoming.send_piece(&oldest).await.map_err(|_| PeerRefusal::NotReady)?;
        let mut entries = self.log.read(range);
        let begun = Instant::now();
        let (mut sent, mut piece, mut bytes) = (0, Vec::new(), 0);
        while let Some(entry) = entries.next().await {
            let entry = entry.map_err(|error| unreadable(&error))?;
            bytes += entry.size();
            piece.push(entry);
            if bytes >= PIECE_BYTES {
                sent += send_piece(incoming, &mut piece).await?;
                bytes = 0;
                pace(begun, sent).await;
            }
        }
        send_piece(incoming, &mut piece).await?;
        Ok(Response::Done)
    }
}

/// The first piece of the response with entries.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Oldest {
    /// The oldest entry that is kept; for [`HistoryPart::Before`], the first that is sent.
    pub(super) entry: RaftIndex,
    /// The last command before it.
    pub(super) before: Index,
}

fn unreadable(error: &(dyn std::error::Error + 'static)) -> PeerRefusal {
    PeerRefusal::Impossible(ErrorChain(error).to_string())
}

async fn send_piece(
    incoming: &mut Incoming<'_>,
    piece: &mut Vec<Arc<Entry>>,
) -> Result<u64, PeerRefusal> {
    let bytes = encode_entries(&std::mem::take(piece));
    incoming.send_piece(&bytes).await.map_err(|_| PeerRefusal::NotReady)?;
    Ok(bytes.len() as u64)
}

/// Waits until this many bytes may have been sent.
async fn pace(begun: Instant, sent: u64) {
    let due = Duration::from_millis(sent * 1000 / BYTES_A_SECOND);
    tokio::time::sleep(due.saturating_sub(begun.elapsed())).await;
}
