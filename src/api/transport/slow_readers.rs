//! Responses that hold memory or a view until the client has read them.
//!
//! If the client reads nothing for [`PIECE_TIMEOUT`], or a response is not complete after [`RESPONSE_TIMEOUT`], the
//! response is abandoned ([`until_read`]). That frees what it holds. Its HTTP/1 connection or its HTTP/2 stream
//! is reset, so the client cannot take a part of it for the whole.
//!
//! A large response of the v1 API shows the keys at one index, however long it takes to read. Its writer holds
//! a lasting view (`replica/view.rs`) and at most two pieces ([`spawn_writer`]).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::connection_state::ConnectionState;
use super::response::{Pieces, TruncatedBody};
use crate::util::lock::lock;
use crate::util::task;

/// The size of the pieces in which a large response is sent.
pub(in crate::api) const PIECE_BYTES: usize = 64 << 10;

/// How long a piece may wait to be read.
pub(super) const PIECE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a response that holds memory or a view may take in all.
pub(in crate::api) const RESPONSE_TIMEOUT: Duration = Duration::from_mins(5);

/// Waits until something is `read`. Fails at the deadline, or if the client reads nothing
/// for `timeout`: responses on one connection share its speed, so the others may come first.
pub(super) async fn until_read<T>(
    connection: &ConnectionState,
    read: impl Future<Output = T>,
    timeout: Duration,
    deadline: Option<Instant>,
) -> Result<T, TruncatedBody> {
    let (mut read, mut since) = (pin!(read), Instant::now());
    loop {
        let until = deadline.map_or(since + timeout, |deadline| deadline.min(since + timeout));
        if let Ok(read) = timeout_at(until, &mut read).await {
            *lock(&connection.read_at) = Instant::now();
            return Ok(read);
        }
        let read_at = *lock(&connection.read_at);
        if read_at <= since || deadline == Some(until) {
            connection.abort();
            return Err(TruncatedBody);
        }
        since = read_at;
    }
}

/// Sends the pieces of a response. Clones share the channel.
#[derive(Clone)]
pub(in crate::api) struct PieceSender {
    /// `None` marks the regular end.
    sender: mpsc::Sender<Option<Vec<u8>>>,
    connection: Arc<ConnectionState>,
    deadline: Option<Instant>,
}

/// Returns the pieces that `write` sends as a body, which must be read within `timeout`.
pub(in crate::api) fn spawn_writer<F>(
    connection: Arc<ConnectionState>,
    timeout: Option<Duration>,
    write: impl FnOnce(PieceSender) -> F,
) -> Pieces
where
    F: Future<Output = Result<(), TruncatedBody>> + Send + 'static,
{
    let (sender, mut pieces) = mpsc::channel(1);
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let output = PieceSender { sender, connection, deadline };
    let writing = write(output.clone());
    task::spawn(async move {
        tokio::select! {
            sent = async { writing.await?; output.send(None).await } => sent,
            () = output.sender.closed() => Ok(()),
        }
    });
    let pieces = stream::poll_fn(move |cx| {
        pieces.poll_recv(cx).map(|message| match message {
            Some(piece) => piece.map(|piece| Ok(Frame::data(piece.into()))),
            None => Some(Err(TruncatedBody)),
        })
    });
    Box::pin(pieces.fuse())
}

/// Returns a complete body in pieces. Something is `held` until they are read or abandoned.
pub(in crate::api) fn pieces_of(
    body: Bytes,
    connection: Arc<ConnectionState>,
    held: impl Send + 'static,
) -> Pieces {
    spawn_writer(connection, Some(RESPONSE_TIMEOUT), move |pieces| async move {
        let _held = held;
        for piece in body.chunks(PIECE_BYTES) {
            pieces.piece(piece.to_vec()).await?;
        }
        Ok(())
    })
}

impl PieceSender {
    /// Sends a piece, and waits until the one before it is read.
    ///
    /// # Errors
    ///
    /// If that is not read in time. The response must then end.
    pub(in crate::api) async fn piece(&self, piece: Vec<u8>) -> Result<(), TruncatedBody> {
        self.send(Some(piece)).await
    }

    async fn send(&self, piece: Option<Vec<u8>>) -> Result<(), TruncatedBody> {
        let sent =
            until_read(&self.connection, self.sender.send(piece), PIECE_TIMEOUT, self.deadline);
        sent.await?.map_err(|_| TruncatedBody)
    }
}
