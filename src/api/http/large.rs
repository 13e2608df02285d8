//! Streaming of large answers, all pieces of which come from one state.
//!
//! ```text
//! state ─▶ writer: one piece at a time ─▶ channel of one piece ─▶ connection
//!                                           └─ not read for too long ─▶ aborted
//! ```
//!
//! An answer shows the keys at one index, however long it takes to read. For that, its writer holds
//! a lasting view (`node/view.rs`) and at most two pieces in memory. If the client does not read a
//! piece within [`PIECE_LIMIT`], or the answer is not complete after [`LONGEST`], the view is
//! released and the connection is reset, so that the partial answer is not taken for a complete
//! one. The client can request smaller parts with `limit=`, each of which comes from a state of its
//! own.
//!
//! Answers about the past are streamed in the same way. A history holds no view, so it has no time
//! limit.
//!
//! The content is defined where the answer is: `v1` and `v3`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::answer::{Pieces, TruncatedBody};
use super::connection_state::ConnectionState;
use crate::util::task;

/// The minimum size of a piece, except the last one.
pub(in crate::api) const PIECE_BYTES: usize = 64 << 10;

/// How long a piece may wait to be read.
const PIECE_LIMIT: Duration = Duration::from_secs(10);

/// The time limit of answers that hold a view.
pub(in crate::api) const LONGEST: Duration = Duration::from_mins(5);

/// A message from the writer to the connection.
enum Message {
    Piece(Vec<u8>),
    End,
}

/// Sends the pieces of an answer. Clones share the channel.
#[derive(Clone)]
pub(in crate::api) struct PieceSender {
    sender: mpsc::Sender<Message>,
    /// The deadline of the answer, if it has one.
    deadline: Option<Instant>,
}

/// Returns the pieces that `write` sends as a body. If they are not read in time, or `longest` has
/// passed, the connection is aborted.
pub(in crate::api) fn spawn_writer<F>(
    connection: Arc<ConnectionState>,
    longest: Option<Duration>,
    write: impl FnOnce(PieceSender) -> F,
) -> Pieces
where
    F: Future<Output = Result<(), TruncatedBody>> + Send + 'static,
{
    let (sender, mut pieces) = mpsc::channel(1);
    let output = PieceSender { sender, deadline: longest.map(|longest| Instant::now() + longest) };
    task::spawn(output.clone().run(write(output), connection));
    let mut has_ended = false;
    Box::pin(stream::poll_fn(move |cx| {
        if has_ended {
            return None.into();
        }
        pieces.poll_recv(cx).map(|message| match message {
            Some(Message::Piece(piece)) => Some(Ok(Frame::data(Bytes::from(piece)))),
            Some(Message::End) => {
                has_ended = true;
                None
            }
            None => Some(Err(TruncatedBody)),
        })
    }))
}

impl PieceSender {
    /// Sends a piece, and waits until it is read.
    ///
    /// # Errors
    ///
    /// If it is not read in time. The answer must then end.
    pub(in crate::api) async fn piece(&self, piece: Vec<u8>) -> Result<(), TruncatedBody> {
        self.send(Message::Piece(piece)).await
    }

    /// Sends all pieces, until the client disconnects.
    async fn run(
        self,
        write: impl Future<Output = Result<(), TruncatedBody>> + Send,
        connection: Arc<ConnectionState>,
    ) {
        let message = async {
            write.await?;
            self.send(Message::End).await
        };
        let message = tokio::select! {
            message = message => message,
            () = self.sender.closed() => return,
        };
        if message.is_err() && !self.sender.is_closed() {
            connection.abort();
        }
    }

    async fn send(&self, message: Message) -> Result<(), TruncatedBody> {
        let read_by = Instant::now() + PIECE_LIMIT;
        let deadline = self.deadline.map_or(read_by, |deadline| deadline.min(read_by));
        let sent = tokio::time::timeout_at(deadline, self.sender.send(message)).await;
        sent.ok().and_then(Result::ok).ok_or(TruncatedBody)
    }
}
