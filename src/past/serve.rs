//! Serving history to other machines: events, to a machine that does not store them, log
//! entries, and checkpoints.

use std::fs::File;
use std::io::{self, Read as _};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Entry, EventNumber, Index, RaftIndex};
use etcd_projections::TreeEvent;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;

use super::cursor::Cursor;
use super::fill::next_entry;
use super::first_index::FirstIndex;
use super::handle::Past;
use super::old_events::{EventSource, Wanted};
use crate::peers::{HistoryPart, HistoryRequest, Incoming, PeerRefusal, Response, encode_entries};
use crate::replica::is_confirmed;
use crate::retention::Offer;
use crate::util::blocking::{LONG_BYTES, blocking, busy};
use crate::util::error_chain::ErrorChain;
use crate::util::lock::lock;

/// The size of the entries in one piece.
const PIECE_BYTES: usize = 1 << 20;

/// The maximum number of bytes of entries sent in a second, to spare the log's own traffic and the
/// disk.
const BYTES_A_SECOND: u64 = 64 << 20;

/// The interval of the progress signals while no event is found.
const SIGN_OF_LIFE: Duration = Duration::from_secs(5);

impl Past {
    /// Sends the events that a watch on another machine needs, up to one that the other machine
    /// has.
    pub(crate) async fn serve_events(
        &self,
        incoming: &mut Incoming<'_>,
        request: HistoryRequest,
    ) -> Result<Response, PeerRefusal> {
        let HistoryRequest { prefix, number, index, upto } = request;
        if !self.has_confirmed(upto).await {
            return Err(PeerRefusal::NotReady);
        }
        let mut cursor = number.map_or(Cursor::Index(index), Cursor::Number);
        let mut source =
            EventSource::new(self.clone(), prefix, FirstIndex::Applied(index), Wanted::Events);
        let mut sent_at = Instant::now();
        loop {
            // The throttle may delay it.
            let Some(part) = incoming.busy(source.next_stored(cursor)).await else {
                let oldest = self.oldest_if_gone(cursor);
                return Err(oldest.map_or(PeerRefusal::NoHistory, |oldest| {
                    PeerRefusal::NoLongerKept { oldest }
                }));
            };
            let is_match = |event: &&Arc<TreeEvent>| event.index >= index && event.number <= upto;
            for event in part.events.iter().filter(is_match) {
                let text = busy(event.size() > LONG_BYTES, || serde_json::to_vec(&**event));
                let text = text.expect("an event is plain data");
                incoming.send_piece(&text).await.map_err(|_| PeerRefusal::NotReady)?;
                sent_at = Instant::now();
            }
            if part.reached.event >= upto {
                return Ok(Response::History { reached: upto });
            }
            // Matching events may be rare, and the other machine needs a sign that this one is
            // working.
            if sent_at.elapsed() >= SIGN_OF_LIFE {
                incoming.send_piece(&[]).await.map_err(|_| PeerRefusal::NotReady)?;
                sent_at = Instant::now();
            }
            cursor = Cursor::Number(part.reached.event.next());
        }
    }

    /// Returns whether this machine's history is confirmed up to an event. Its first state may have
    /// been wrong without its knowledge, but then a majority has a different state.
    async fn has_confirmed(&self, upto: EventNumber) -> bool {
        let here = {
            let now = self.published.now();
            if now.state.checked().is_some_and(|checked| checked.event >= upto) {
                return true;
            }
            now.applied.and_then(|id| now.state.check_after(id.index))
        };
        let Some(here) = here.filter(|here| here.event >= upto) else { return false };
        is_confirmed(&self.consensus, &self.others.peers, here).await
    }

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
        if self.is_rewriting() {
            self.hurry_erasure();
            return Err(PeerRefusal::NotReady);
        }
        // A machine that needs older history asks another one, or does without.
        let (entry, before) = source.intact_since();
        let applied = self.published.applied().map(|id| id.index).unwrap_or_default();
        let range = from.max(entry)..upto.min(applied).next();
        self.send_entries(incoming, Oldest { entry, before }, range).await
    }

    /// Describes what this machine can send.
    pub(crate) fn offer(&self) -> Result<Response, PeerRefusal> {
        let (first, before) = self.log.intact_since();
        if self.log.missing().is_some() {
            return Err(PeerRefusal::NoHistory);
        }
        let mut points = lock(&self.kept.points).clone();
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
