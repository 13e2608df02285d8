//! Sending a checkpoint to a machine that is too far behind for entries.

use std::fs::File;
use std::io::{self, Read as _};
use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_log::{IoError, Vote};
use etcd_storage::checkpoint::{CheckpointError, CheckpointFile, CheckpointStore};

use super::connection::Connection;
use crate::consensus::types::SnapshotData;
use crate::consensus::validation::message_validation::{Implausible, check_response_vote};
use crate::peers::{
    CallError, Conversation, ProgressTimeout, Request, Response, ResponsePart, transfer_time,
};

/// The size of one piece of a checkpoint.
pub(in crate::consensus) const PIECE_BYTES: usize = 256 << 10;

/// How long the other machine may be silent when a response is due. If the connection is broken, it
/// gets no entries until then. If it is only slow, it still installs what it has received.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for one piece, and the longest silence of the other machine.
pub(in crate::consensus) const PIECE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for verifying and installing a small checkpoint.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(2);

/// Why a checkpoint was not sent.
#[derive(Debug, thiserror::Error)]
pub(in crate::consensus) enum SendError {
    #[error(transparent)]
    Read(#[from] CheckpointError),
    #[error(transparent)]
    Call(#[from] CallError),
    /// The whole file was sent.
    #[error(transparent)]
    NotInstalled(CallError),
    #[error("the response is invalid")]
    Response(#[from] Implausible),
}

impl Connection {
    /// Sends a checkpoint in pieces, unless the other machine has no use for it.
    pub(in crate::consensus) async fn send(
        &self,
        vote: Vote,
        data: &SnapshotData,
    ) -> Result<Vote, SendError> {
        let store = self.network.checkpoints.clone();
        let chosen = data.file.clone();
        let (mut file, bytes) = blocking(move || open(&store, &chosen)).await?;
        let request = Request::Checkpoint {
            vote,
            applied: data.applied,
            index: data.file.index,
            event: data.file.event,
            bytes,
        };
        let response_timeout = self.network.timing.for_links(RESPONSE_TIMEOUT);
        let peers = &self.network.peers;
        let terms = self.network.landmarks.terms.table().encode();
        let opening = peers.open_stream(self.target, &request, &terms, PIECE_TIMEOUT);
        let mut conversation = opening.await?;
        let accepting =
            next_within(response_timeout + transfer_time(terms.len()), &mut conversation);
        if let ResponsePart::Response(response) = accepting.await? {
            return installed(vote, &conversation, &response);
        }
        loop {
            let read = blocking(move || read_piece(file)).await;
            let (rest, piece) = read
                .map_err(IoError::at("read", &data.file.path))
                .map_err(CheckpointError::from)?;
            if piece.is_empty() {
                break;
            }
            conversation.send_piece(&piece).await?;
            file = rest;
        }
        conversation.end().await?;
        // A larger checkpoint gets more time, as much as its transfer may take.
        let transfer = transfer_time(usize::try_from(bytes).unwrap_or_default());
        let installing = ProgressTimeout::begin(INSTALL_TIMEOUT + transfer);
        loop {
            let next = next_within(response_timeout + transfer, &mut conversation);
            let next = installing.wait(next).await;
            match next.map_err(|_| conversation.timed_out())?.map_err(SendError::NotInstalled)? {
                // A progress signal: the other machine is still verifying or installing it.
                ResponsePart::Piece(_) => {}
                ResponsePart::Response(response) => {
                    return installed(vote, &conversation, &response);
                }
            }
        }
    }
}

async fn next_within(
    timeout: Duration,
    conversation: &mut Conversation,
) -> Result<ResponsePart, CallError> {
    let next = tokio::time::timeout(timeout, conversation.next()).await;
    next.map_err(|_| conversation.timed_out())?
}

fn installed(
    asked: Vote,
    conversation: &Conversation,
    response: &Response,
) -> Result<Vote, SendError> {
    match response {
        Response::Installed { vote } => {
            check_response_vote(asked, *vote)?;
            Ok(*vote)
        }
        response => Err(conversation.unexpected(response).into()),
    }
}

/// Opens a checkpoint, and returns its length. An erasure may have begun since openraft chose it. The next attempt
/// then gets a later one.
fn open(store: &CheckpointStore, chosen: &CheckpointFile) -> Result<(File, u64), CheckpointError> {
    let file = store.open_unredacted(chosen)?;
    let bytes = file.metadata().map_err(IoError::at("open", &chosen.path))?.len();
    Ok((file, bytes))
}

fn read_piece(mut file: File) -> io::Result<(File, Vec<u8>)> {
    let mut piece = Vec::with_capacity(PIECE_BYTES);
    file.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece)?;
    Ok((file, piece))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use etcd_base::util::timeout;
    use etcd_log::{EventNumber, Index, LogId, RaftIndex};
    use tempfile::NamedTempFile;
    use tokio::time::Instant;

    use super::*;
    use crate::peers::testing::Respond;
    use crate::peers::{Incoming, PeerRefusal};

    /// A machine that never finishes receiving a checkpoint.
    #[derive(Clone, Copy, Debug)]
    enum Receiver {
        Silent,
        SilentAfterAccepting,
        /// It sends only empty pieces, as signs of life.
        Busy,
    }

    impl Respond for Receiver {
        async fn respond(
            &self,
            _request: Request,
            mut incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            match self {
                Self::Silent => pending().await,
                Self::SilentAfterAccepting => {
                    incoming.send_piece(&[]).await.unwrap();
                    pending().await
                }
                Self::Busy => incoming.busy(pending()).await,
            }
        }
    }

    /// Sends an empty file, and returns the whole seconds until that fails.
    async fn seconds_until_failure(receiver: Receiver) -> u64 {
        let connection = Connection::to(receiver);
        let empty = NamedTempFile::new().unwrap();
        let (raft_index, index, event) = (RaftIndex(1), Index(1), EventNumber(1));
        let file = CheckpointFile { raft_index, index, event, path: empty.path().to_owned() };
        let data = SnapshotData { file, applied: LogId::default(), checkpoint: None };
        let begun = Instant::now();
        assert!(connection.send(Vote::default(), &data).await.is_err());
        begun.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn lost_response_is_noticed_soon() {
        timeout::begin();
        for receiver in [Receiver::Silent, Receiver::SilentAfterAccepting] {
            assert_eq!(seconds_until_failure(receiver).await, RESPONSE_TIMEOUT.as_secs());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn endless_installation_times_out() {
        timeout::begin();
        assert_eq!(seconds_until_failure(Receiver::Busy).await, INSTALL_TIMEOUT.as_secs());
    }
}
