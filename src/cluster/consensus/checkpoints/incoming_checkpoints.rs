//! Receiving checkpoints from the leader, and storing them.
//!
//! ```text
//! pieces ─▶ temporary file ─▶ read, verified ─▶ openraft ─▶ state
//!                                                 │
//!                     an ordinary checkpoint ◀─ the log continues after it
//! ```
//!
//! The order matters if the process is killed in between: a checkpoint that the log does not lead
//! up to would be taken for damage.
//!
//! Only one checkpoint is received at a time. One from an earlier term is cancelled in favour of a
//! later one: its sender no longer leads, and may have stopped sending. A transfer that has stalled
//! is also cancelled when its leader makes a new offer: the leader has abandoned that connection.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::{EventNumber, Index, IoError, LogId, Term, sync_dir};
use etcd_storage::checkpoint::{CheckpointError, CheckpointFile, CheckpointStore};
use etcd_storage::directory::data_dir::DataDirError;
use etcd_storage::directory::disk_space::DiskSpace;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::Instant;

use crate::consensus::replication::send_checkpoint::{PIECE_BYTES, PIECE_TIMEOUT};
use crate::consensus::types::SnapshotData;
use crate::peers::{FrameError, Incoming, PeerRefusal, ProgressTimeout};
use crate::publishing::published::StateReader;

/// The description of a checkpoint that a leader offers.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointHeader {
    /// The last entry that it contains.
    pub applied: LogId,
    /// The index of the last command that it contains.
    pub index: Index,
    /// The number of the last event that it contains.
    pub event: EventNumber,
    /// The size of the file.
    pub bytes: u64,
}

/// How long the cancelled transfer of an earlier term may take to end: it may be installing its
/// checkpoint.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a transfer has to wait for a piece before a new offer of its leader cancels it. One that only
/// waits for the disk continues, or a slow machine would never finish any.
const STALL: Duration = Duration::from_secs(1);

/// For how long a refusal for lack of space is current. The leader repeats its offer many times a second.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(3);

/// The number of received checkpoints to keep while the log does not continue after them.
const MAX_KEPT: usize = 3;

/// The checkpoints received last. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct IncomingCheckpoints {
    last: Arc<Mutex<BTreeMap<LogId, CheckpointFile>>>,
    store: Option<CheckpointStore>,
    disk: DiskSpace,
    /// Held until a checkpoint is installed: each is as large as the whole state, and while the disk hangs,
    /// later ones would displace it from `last`.
    slot: Arc<tokio::sync::Mutex<()>>,
    /// The current transfer.
    pending: Arc<Mutex<PendingCheckpoint>>,
    /// Notified when the leader of the current transfer makes a new offer.
    offered_again: Arc<Notify>,
    /// The last refusal for lack of space.
    last_refusal: Arc<Mutex<Option<SpaceRefusal>>>,
    /// Limits the log lines about failures: the leader repeats its offer for as long as they last.
    log_limit: Arc<RateLimit>,
}

/// The refusal of a checkpoint for which the disk had no space.
#[derive(Clone, Copy, Debug)]
struct SpaceRefusal {
    at: Instant,
    /// The last entry that this machine had applied then.
    applied: Option<LogId>,
}

/// The current or the last transfer.
#[derive(Debug, Default)]
struct PendingCheckpoint {
    /// The term of the sender.
    term: Term,
    /// Notified to cancel the transfer.
    cancel: Arc<Notify>,
}

/// A checkpoint in transfer. Its file is deleted on drop, unless it was verified.
#[derive(Debug)]
pub(crate) struct IncomingCheckpoint {
    file: CheckpointFile,
    is_verified: bool,
    _slot: OwnedMutexGuard<()>,
}

impl Drop for IncomingCheckpoint {
    fn drop(&mut self) {
        if !self.is_verified {
            discard(&self.file.path);
        }
    }
}

/// Why a checkpoint was not received.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error("connection lost")]
    Connection(#[from] FrameError),
    #[error("another checkpoint is already being received")]
    Busy,
    #[error("the leader sends another checkpoint")]
    Superseded,
    #[error("not enough disk space")]
    NoSpace,
    #[error("it is longer than the announced {offered} bytes")]
    TooLong { offered: u64 },
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("it covers the log up to {found}, expected {expected}")]
    Mismatch { found: LogId, expected: LogId },
}

impl ReceiveError {
    /// Returns the response to the sender.
    pub(crate) fn refusal(&self) -> PeerRefusal {
        match self {
            // The leader sends it again.
            Self::Busy | Self::Superseded => PeerRefusal::NotReady,
            error => PeerRefusal::Impossible(ErrorChain(error).to_string()),
        }
    }
}

impl IncomingCheckpoints {
    pub(crate) fn new(store: CheckpointStore, disk: DiskSpace) -> Self {
        Self { store: Some(store), disk, ..Self::default() }
    }

    /// Receives a checkpoint from the leader of a term. Fails if another transfer of this term or a
    /// later one is in progress.
    pub(crate) async fn receive(
        &self,
        incoming: &mut Incoming<'_>,
        term: Term,
        offer: CheckpointHeader,
    ) -> Result<IncomingCheckpoint, ReceiveError> {
        let (slot, cancel) = self.slot(term).await?;
        if !self.disk.has_space_besides_reserve(offer.bytes) {
            return Err(ReceiveError::NoSpace);
        }
        let store = self.store();
        let CheckpointHeader { applied, index, event, .. } = offer;
        let file = blocking(move || store.received_file(applied.index, index, event)).await?;
        let pending = IncomingCheckpoint { file, is_verified: false, _slot: slot };
        // The sender waits for this.
        incoming.send_piece(&[]).await.map_err(FrameError::Io)?;
        tokio::select! {
            written = self.write(incoming, &pending.file.path, offer.bytes) => written?,
            () = cancel.notified() => return Err(ReceiveError::Superseded),
        }
        Ok(pending)
    }

    /// Logs why a checkpoint was not received, and notes a lack of space.
    pub(in crate::consensus) fn note_failure(&self, error: &ReceiveError, published: &StateReader) {
        if matches!(error, ReceiveError::NoSpace) {
            let refusal = SpaceRefusal { at: Instant::now(), applied: published.applied() };
            *lock(&self.last_refusal) = Some(refusal);
        }
        if self.log_limit.is_due() {
            tracing::warn!("cannot receive a checkpoint: {}", ErrorChain(error));
        }
    }

    /// Returns whether a checkpoint was just refused for lack of space, and nothing was applied since.
    pub(in crate::consensus) fn lacks_space(&self, published: &StateReader) -> bool {
        let Some(refusal) = *lock(&self.last_refusal) else { return false };
        refusal.at.elapsed() < REFUSAL_LIFETIME && refusal.applied == published.applied()
    }

    /// Acquires the slot for a transfer, and cancels one of an earlier term. Also returns the
    /// signal that cancels this one.
    async fn slot(&self, term: Term) -> Result<(OwnedMutexGuard<()>, Arc<Notify>), ReceiveError> {
        let slot = if let Ok(slot) = Arc::clone(&self.slot).try_lock_owned() {
            slot
        } else {
            self.cancel_earlier(term)?;
            let slot = Arc::clone(&self.slot).lock_owned();
            let given = tokio::time::timeout(CANCEL_TIMEOUT, slot).await;
            given.map_err(|_| ReceiveError::Busy)?
        };
        let mut pending = lock(&self.pending);
        *pending = PendingCheckpoint { term, cancel: Arc::default() };
        Ok((slot, Arc::clone(&pending.cancel)))
    }

    /// Cancels the current transfer if it is of an earlier term. If it is of this term and has stalled,
    /// it ends as well, in time for the next offer.
    fn cancel_earlier(&self, term: Term) -> Result<(), ReceiveError> {
        let pending = lock(&self.pending);
        if pending.term == term {
            self.offered_again.notify_waiters();
        }
        if pending.term >= term {
            return Err(ReceiveError::Busy);
        }
        pending.cancel.notify_one();
        Ok(())
    }

    /// Waits until the leader makes a new offer, at least for [`STALL`].
    async fn until_abandoned(&self) {
        tokio::time::sleep(STALL).await;
        self.offered_again.notified().await;
    }

    /// Reads and verifies the received file, and keeps it. Its state shares what is equal with the current one.
    pub(crate) async fn check(
        &self,
        pending: &mut IncomingCheckpoint,
        applied: LogId,
        current: StateReader,
    ) -> Result<SnapshotData, ReceiveError> {
        let (store, file) = (self.store(), pending.file.clone());
        let (path, _copy) = (file.path.clone(), current.count_copy());
        let checkpoint =
            blocking(move || store.read_mapped(&path, |item| current.share(item))).await?;
        let position = checkpoint.state.position();
        let found = (checkpoint.applied, position.index, position.event);
        if found != (Some(applied), file.index, file.event) {
            let found = checkpoint.applied.unwrap_or_default();
            return Err(ReceiveError::Mismatch { found, expected: applied });
        }
        pending.is_verified = true;
        self.keep(applied, file.clone());
        Ok(SnapshotData { file, applied, checkpoint: Some(Arc::new(checkpoint)) })
    }

    /// Records the log format of a checkpoint before it is installed: from then on, a program that
    /// does not read the format must not open the data directory.
    pub(crate) async fn note_format(&self, data: &SnapshotData) -> Result<(), DataDirError> {
        let Some(checkpoint) = &data.checkpoint else { return Ok(()) };
        let (format, store) = (checkpoint.state.format(), self.store());
        blocking(move || store.required_format().note(format)).await
    }

    /// Writes the received pieces to a file, durably.
    async fn write(
        &self,
        incoming: &mut Incoming<'_>,
        path: &Path,
        bytes: u64,
    ) -> Result<(), ReceiveError> {
        let failed = |action| move |error| CheckpointError::from(IoError::at(action, path)(error));
        let created = path.to_owned();
        let created = blocking(move || File::create(&created)).await;
        let mut file = created.map_err(failed("create"))?;
        let (mut received, mut timeout) = (0, ProgressTimeout::begin(PIECE_TIMEOUT));
        let mut next_renewal = bytes.min(PIECE_BYTES as u64);
        loop {
            let piece = tokio::select! {
                biased;
                piece = timeout.wait(incoming.next_piece()) => piece.map_err(FrameError::Io)??,
                () = self.until_abandoned() => return Err(ReceiveError::Superseded),
            };
            let Some(piece) = piece else { break };
            received += piece.len() as u64;
            if received > bytes {
                // Space was only checked for the size that was offered.
                return Err(ReceiveError::TooLong { offered: bytes });
            }
            let disk = self.disk.clone();
            let written = blocking(move || -> io::Result<Option<File>> {
                if disk.is_low() || !disk.has_reserve() {
                    return Ok(None);
                }
                file.write_all(&piece)?;
                // Syncing each piece avoids one large write that would delay the log.
                file.sync_data()?;
                Ok(Some(file))
            });
            file = written.await.map_err(failed("write"))?.ok_or(ReceiveError::NoSpace)?;
            // Pieces smaller than a leader sends do not extend the timeout.
            if received >= next_renewal {
                timeout.renew();
                let next = bytes.min(received + PIECE_BYTES as u64);
                next_renewal = if received == bytes { u64::MAX } else { next };
            }
        }
        blocking(move || file.sync_all()).await.map_err(failed("sync"))?;
        // The directory entry must be durable as well: the log is about to continue after the
        // checkpoint.
        let dir = path.parent().map_or_default(Path::to_owned);
        blocking(move || sync_dir(&dir)).await.map_err(CheckpointError::from)?;
        Ok(())
    }

    fn store(&self) -> CheckpointStore {
        self.store.clone().expect("only machines with a checkpoint directory receive")
    }

    /// Keeps a checkpoint until the log continues after it. Of those for which that never happens,
    /// only the last few are kept.
    fn keep(&self, applied: LogId, file: CheckpointFile) {
        let mut last = lock(&self.last);
        if let Some(replaced) = last.insert(applied, file) {
            discard(&replaced.path);
        }
        while last.len() > MAX_KEPT {
            if let Some((_, oldest)) = last.pop_first() {
                discard(&oldest.path);
            }
        }
    }

    /// Returns the index of the last command in a checkpoint.
    pub(crate) fn index(&self, applied: LogId) -> Option<Index> {
        lock(&self.last).get(&applied).map(|file| file.index)
    }

    /// Notes that the log continues after an entry: the checkpoint that ends there becomes an
    /// ordinary one.
    pub(crate) async fn promote(&self, upto: LogId) {
        let received = lock(&self.last).remove(&upto);
        let (Some(file), Some(store)) = (received, self.store.clone()) else { return };
        if let Err(error) = blocking(move || store.promote(&file)).await {
            // The next start completes this. The running process does not need the file.
            tracing::warn!("cannot rename a received checkpoint: {}", ErrorChain(&error));
        }
    }
}

fn discard(path: &Path) {
    // The next start removes what remains.
    let _removed = std::fs::remove_file(path);
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use etcd_log::{NodeId, RaftIndex, Vote};
    use tempfile::TempDir;

    use super::*;
    use crate::peers::testing::{Respond, peers_with};
    use crate::peers::{CallError, Conversation, PeerRefusal, Request, Response, ResponsePart};

    /// A machine that receives every checkpoint that it is offered.
    #[derive(Clone, Debug)]
    struct Receiver {
        checkpoints: IncomingCheckpoints,
        /// Notified after each transfer.
        done: Arc<Notify>,
    }

    impl Receiver {
        fn new(dir: &TempDir) -> Self {
            let store = CheckpointStore::new(dir.path().to_owned(), 10);
            let checkpoints = IncomingCheckpoints::new(store, DiskSpace::default());
            Self { checkpoints, done: Arc::default() }
        }
    }

    impl Respond for Receiver {
        async fn respond(
            &self,
            request: Request,
            mut incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            let Request::Checkpoint { vote, applied, index, event, bytes } = request else {
                return Err(PeerRefusal::NotReady);
            };
            let offer = CheckpointHeader { applied, index, event, bytes };
            let taken = self.checkpoints.receive(&mut incoming, vote.term, offer).await.map(drop);
            self.done.notify_one();
            taken.map_err(|error| error.refusal()).map(|()| Response::Done)
        }
    }

    /// Offers a checkpoint of this size in term 1.
    async fn offer(receiver: &Receiver, bytes: u64) -> Conversation {
        offer_in(Term(1), receiver, bytes).await
    }

    /// Offers a checkpoint of this size.
    async fn offer_in(term: Term, receiver: &Receiver, bytes: u64) -> Conversation {
        let peers = peers_with(receiver.clone());
        let applied = LogId { index: RaftIndex(5), ..LogId::default() };
        let vote = Vote { term, ..Vote::default() };
        let (index, event) = (Index(5), EventNumber(5));
        let request = Request::Checkpoint { vote, applied, index, event, bytes };
        peers.open_stream(NodeId(2), &request, &[], PIECE_TIMEOUT).await.unwrap()
    }

    async fn refusal(conversation: &mut Conversation) -> PeerRefusal {
        match conversation.next().await {
            Err(CallError::Refused { refusal, .. }) => refusal,
            other => panic!("it is not refused: {other:?}"),
        }
    }

    #[tokio::test]
    async fn checkpoint_longer_than_offered_is_refused_and_deleted() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let receiver = Receiver::new(&dir);
        let mut conversation = offer(&receiver, 10).await;
        assert!(matches!(conversation.next().await, Ok(ResponsePart::Piece(_))));
        conversation.send_piece(b"ten bytes.").await.unwrap();
        conversation.send_piece(b"!").await.unwrap();
        let longer = "it is longer than the announced 10 bytes";
        assert_eq!(refusal(&mut conversation).await, PeerRefusal::Impossible(longer.to_owned()));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    /// The reserve stays free even if there was space when the transfer began.
    #[tokio::test]
    async fn checkpoint_leaves_the_disk_reserve_free() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let disk = DiskSpace::with_reserve_of_all(dir.path());
        let store = CheckpointStore::new(dir.path().to_owned(), 10);
        let checkpoints = IncomingCheckpoints::new(store, disk);
        let receiver = Receiver { checkpoints, done: Arc::default() };
        let mut conversation = offer(&receiver, 0).await;
        assert!(matches!(conversation.next().await, Ok(ResponsePart::Piece(_))));
        conversation.send_piece(b"").await.unwrap();
        let no_room = PeerRefusal::Impossible("not enough disk space".to_owned());
        assert_eq!(refusal(&mut conversation).await, no_room);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    /// Empty or tiny pieces would otherwise hold the slot for ever.
    #[tokio::test(start_paused = true)]
    async fn checkpoint_without_progress_is_cancelled() {
        timeout::begin();
        for (bytes, piece) in [(10, &b""[..]), (100 << 20, b"x"), (0, b"")] {
            let dir = TempDir::new().unwrap();
            let receiver = Receiver::new(&dir);
            let mut conversation = offer(&receiver, bytes).await;
            assert!(matches!(conversation.next().await, Ok(ResponsePart::Piece(_))));
            let begun = Instant::now();
            while conversation.send_piece(piece).await.is_ok()
                && begun.elapsed() < 3 * PIECE_TIMEOUT
            {
                tokio::time::sleep(PIECE_TIMEOUT / 10).await;
            }
            assert!(begun.elapsed() < 2 * PIECE_TIMEOUT, "{bytes} bytes, by {}", piece.len());
            receiver.done.notified().await;
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }

    /// The former leader may have stopped sending at any point.
    #[tokio::test(start_paused = true)]
    async fn checkpoint_of_an_earlier_term_is_cancelled() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let receiver = Receiver::new(&dir);
        let mut before = offer_in(Term(3), &receiver, 10).await;
        assert!(matches!(before.next().await, Ok(ResponsePart::Piece(_))));
        let mut same = offer_in(Term(3), &receiver, 10).await;
        assert_eq!(refusal(&mut same).await, PeerRefusal::NotReady);
        let mut earlier = offer_in(Term(2), &receiver, 10).await;
        assert_eq!(refusal(&mut earlier).await, PeerRefusal::NotReady);
        let mut later = offer_in(Term(4), &receiver, 10).await;
        assert!(matches!(later.next().await, Ok(ResponsePart::Piece(_))));
        assert_eq!(refusal(&mut before).await, PeerRefusal::NotReady);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "its file is gone");
    }

    /// The leader notices a broken connection earlier than the receiver.
    #[tokio::test(start_paused = true)]
    async fn stalled_transfer_gives_way_to_the_next_offer() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let receiver = Receiver::new(&dir);
        let mut stalled = offer(&receiver, 10).await;
        assert!(matches!(stalled.next().await, Ok(ResponsePart::Piece(_))));
        tokio::time::sleep(2 * STALL).await;
        assert_eq!(refusal(&mut offer(&receiver, 10).await).await, PeerRefusal::NotReady);
        assert_eq!(refusal(&mut stalled).await, PeerRefusal::NotReady);
        assert!(matches!(offer(&receiver, 10).await.next().await, Ok(ResponsePart::Piece(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn one_checkpoint_is_received_at_a_time() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let receiver = Receiver::new(&dir);
        let mut first = offer(&receiver, 10).await;
        assert!(matches!(first.next().await, Ok(ResponsePart::Piece(_))));
        let mut second = offer(&receiver, 10).await;
        assert_eq!(refusal(&mut second).await, PeerRefusal::NotReady);
        receiver.done.notified().await;
        // The slot is free once the transfer has ended or failed.
        drop(first);
        receiver.done.notified().await;
        let mut third = offer(&receiver, 10).await;
        assert!(matches!(third.next().await, Ok(ResponsePart::Piece(_))));
    }
}
