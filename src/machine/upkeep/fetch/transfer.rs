//! Transfers of history from another machine: its offer, entries, and checkpoints.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use etcd_base::retention_types::Offer;
use etcd_base::util::blocking::blocking;
use etcd_cluster::peers::{
    CallError, Conversation, MAX_BYTES, PeerRefusal, Peers, ProgressTimeout, Request, Response,
    ResponsePart, split_entries,
};
use etcd_log::{BackfillError, Entry, Index, IoError, LogError, NodeId, RaftIndex};
use etcd_storage::checkpoint::{CheckpointError, CheckpointStore};
use etcd_storage::directory::disk_space::DiskSpace;
use tempfile::NamedTempFile;

use super::filler::FillHistory;
use super::serve::Oldest;
use crate::upkeep::trim::TrimError;

/// How long the other machine may be silent during a transfer.
pub(super) const SILENCE: Duration = Duration::from_secs(30);

/// How long it may take for its offer.
const OFFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Why history was not fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Backfill(#[from] BackfillError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error(transparent)]
    Trim(#[from] TrimError),
    #[error(transparent)]
    Io(#[from] IoError),
    #[error("received history cannot be read: {0}")]
    Unreadable(String),
    #[error("the machine has not applied the missing entries")]
    Behind,
    #[error("an erasure has to end first")]
    Erasing,
}

impl FetchError {
    /// Returns the refusal of the other machine, if that is the error.
    pub(super) fn refusal(&self) -> Option<&PeerRefusal> {
        match self {
            Self::Call(CallError::Refused { refusal, .. }) => Some(refusal),
            _ => None,
        }
    }
}

/// Asks a machine for its offer. If entries are `missing` here, it must have applied the last of them, and the
/// same erasures as this machine: otherwise original entries could follow redacted ones unnoticed.
pub(super) async fn ask_offer(
    peers: &Peers,
    node: NodeId,
    missing: Option<(RaftIndex, Index)>,
) -> Result<Offer, FetchError> {
    match (peers.ask(node, &Request::Offer, &[], OFFER_TIMEOUT).await, missing) {
        (Ok(Response::Offer { offer, .. }), Some((upto, _))) if offer.entries.end <= upto => {
            Err(FetchError::Behind)
        }
        (Ok(Response::Offer { erasure, .. }), Some((_, own))) if erasure != own => {
            Err(FetchError::Erasing)
        }
        (Ok(Response::Offer { offer, .. }), _) => Ok(offer),
        (Ok(_), _) => Err(FetchError::Unreadable("expected an offer".to_owned())),
        (Err(error), _) => Err(error.into()),
    }
}

/// Writes the remaining pieces of a response to a temporary file, and syncs it.
pub(super) async fn download(
    mut conversation: Conversation,
    store: &CheckpointStore,
    disk: &DiskSpace,
) -> Result<Arc<NamedTempFile>, FetchError> {
    let store = store.clone();
    let draft = Arc::new(blocking(move || store.draft()).await?);
    let mut timeout = ProgressTimeout::begin(SILENCE);
    loop {
        let next = timeout.wait(conversation.next()).await;
        let piece = match next.map_err(|_| conversation.timed_out())?? {
            ResponsePart::Piece(piece) if piece.is_empty() => continue,
            ResponsePart::Piece(piece) => piece,
            ResponsePart::Response(Response::Done) => return Ok(draft),
            ResponsePart::Response(other) => return Err(conversation.unexpected(&other).into()),
        };
        let file = Arc::clone(&draft);
        let has_space = disk.has_space_for_cache(0);
        let bytes = piece.len() as u64;
        let write = move || {
            if !has_space {
                return Err(io::ErrorKind::StorageFull.into());
            }
            file.as_file().write_all(&piece)?;
            // One large sync at the end would delay the log.
            file.as_file().sync_data()
        };
        blocking(write).await.map_err(IoError::at("write", draft.path()))?;
        disk.note_used(bytes);
        timeout.renew();
    }
}

/// Reads downloaded entries, one at a time.
pub(super) fn entries_in(
    draft: &NamedTempFile,
) -> Result<impl Iterator<Item = Result<Entry, LogError>>, IoError> {
    let mut file = BufReader::new(File::open(draft).map_err(IoError::at("open", draft.path()))?);
    Ok(std::iter::from_fn(move || {
        let (mut length, mut bytes) = ([0; 4], Vec::new());
        // The log notices if entries are missing.
        file.read_exact(&mut length).ok()?;
        let length = u64::from(u32::from_le_bytes(length)).min(MAX_BYTES as u64);
        let read = file.by_ref().take(length).read_to_end(&mut bytes);
        let entry = read.and_then(|_| Entry::decode(&bytes).map_err(io::Error::other));
        Some(entry.map_err(|error| IoError::at("read", draft.path())(error).into()))
    }))
}

/// Requests entries from a machine. Returns its oldest one, and the conversation in which the
/// requested ones follow.
pub(super) async fn ask_entries(
    peers: &Peers,
    node: NodeId,
    request: &Request,
) -> Result<(Conversation, Oldest), FetchError> {
    let mut conversation = peers.open_stream(node, request, &[], SILENCE).await?;
    let oldest = match conversation.next().await? {
        ResponsePart::Piece(oldest) => oldest,
        ResponsePart::Response(response) => return Err(conversation.unexpected(&response).into()),
    };
    let oldest = serde_json::from_slice(&oldest);
    let oldest = oldest.map_err(|error| FetchError::Unreadable(error.to_string()))?;
    Ok((conversation, oldest))
}

/// Fetches the missing entries that a machine has, while there is disk space for them.
pub(super) async fn fill(
    peers: &Peers,
    disk: &DiskSpace,
    node: NodeId,
    mut filler: Box<dyn FillHistory>,
) -> Result<(), FetchError> {
    let (from, upto) = filler.missing_range();
    let (mut conversation, _) = ask_entries(peers, node, &Request::Entries { from, upto }).await?;
    let (mut is_whole, mut timeout) = (false, ProgressTimeout::begin(SILENCE));
    loop {
        if disk.is_low() {
            return Ok(());
        }
        let next = timeout.wait(conversation.next()).await;
        match next.map_err(|_| conversation.timed_out())?? {
            ResponsePart::Piece(piece) => {
                let entries = split_entries(&piece).map_err(FetchError::Unreadable)?;
                let has_entries = !entries.is_empty();
                let entries: Vec<_> = entries.into_iter().map(<[u8]>::to_vec).collect();
                let filling = move || {
                    let mut is_last = false;
                    for entry in entries {
                        is_last = filler.push(entry)?;
                    }
                    Ok::<_, BackfillError>((filler, is_last))
                };
                (filler, is_whole) = blocking(filling).await?;
                if has_entries {
                    timeout.renew();
                }
            }
            ResponsePart::Response(Response::Done) if is_whole => {
                tracing::info!("fetched the history before the checkpoint");
                return Ok(());
            }
            // The other machine has not applied all of it. The next attempt continues after the
            // sealed entries.
            ResponsePart::Response(Response::Done) => return Ok(()),
            ResponsePart::Response(other) => return Err(conversation.unexpected(&other).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use etcd_cluster::peers::Incoming;
    use etcd_cluster::peers::testing::{Respond, peers_with};
    use etcd_log::{LogId, LogStorage as _, Wal, WalOptions, Write};
    use tempfile::TempDir;
    use tokio::time::Instant;

    use super::*;

    const WHOLE: Oldest = Oldest { entry: RaftIndex(0), before: Index(0) };

    /// A machine that claims to have all entries, and then sends only empty pieces.
    #[derive(Clone, Copy, Debug)]
    struct Busy;

    impl Respond for Busy {
        async fn respond(
            &self,
            _request: Request,
            mut incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            incoming.send_piece(&serde_json::to_vec(&WHOLE).unwrap()).await.unwrap();
            incoming.busy(std::future::pending()).await
        }
    }

    /// A machine that has all history, but has applied only the first three entries.
    #[derive(Clone, Copy, Debug)]
    struct Lagging;

    impl Respond for Lagging {
        async fn respond(
            &self,
            _request: Request,
            _incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            let entries = RaftIndex(0)..RaftIndex(3);
            let offer = Offer { entries, before: Index(0), points: Vec::new() };
            Ok(Response::Offer { offer, erasure: Index(0) })
        }
    }

    /// It could respond faster than all others, again and again.
    #[tokio::test]
    async fn lagging_machine_is_no_source() {
        timeout::begin();
        let missing = Some((RaftIndex(5), Index(0)));
        let offer = ask_offer(&peers_with(Lagging), NodeId(2), missing).await;
        assert!(matches!(offer, Err(FetchError::Behind)), "{offer:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn transfer_without_entries_times_out() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let (segments, archive) = (dir.path().join("wal"), dir.path().join("archive"));
        let options = WalOptions::new(segments, archive, NodeId(1), Arc::new(drop));
        let (wal, _) = Wal::open(&options).unwrap();
        let upto = LogId { index: RaftIndex(5), ..LogId::default() };
        wal.write_and_wait(Write::Install { upto, index: Index(5) }, Duration::MAX).unwrap();
        let (peers, filler) = (peers_with(Busy), Box::new(wal.backfill().unwrap()));
        let begun = Instant::now();
        let fetched = fill(&peers, &DiskSpace::default(), NodeId(2), filler).await;
        assert!(matches!(fetched, Err(FetchError::Call(_))), "{fetched:?}");
        assert_eq!(begun.elapsed().as_secs(), SILENCE.as_secs());
    }
}
