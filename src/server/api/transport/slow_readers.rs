//! Responses that hold memory or a view until the client has read them.
//!
//! If the client reads nothing for [`PIECE_TIMEOUT`], or a response is not complete after [`RESPONSE_TIMEOUT`], the
//! response is abandoned ([`until_read`]); so is one whose [`Hold`] is ended. That frees what it holds. Its HTTP/1 connection or its HTTP/2 stream
//! is reset, so the client cannot take a part of it for the whole.
//!
//! A large response of the v1 API shows the keys at one index, however long it takes to read. Its writer holds
//! a lasting view (`reads_and_writes/view.rs`) and at most two pieces ([`spawn_writer`]).
//!
//! One large value, or one large event, may wait for its client for ever, unless others need its memory ([`counted`]).

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_base::memory::{Hold, Pool, Reservation};
use etcd_base::util::blocking::blocking_on_client;
use etcd_base::util::lock::lock;
use etcd_base::util::task;
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use hyper::body::Frame;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::connection_state::ConnectionState;
use super::response::{Pieces, TruncatedBody};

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
    hold: Hold,
}

/// Returns the pieces that `write` sends as a body, which must be read within `timeout`.
pub(in crate::api) fn spawn_writer<F>(
    connection: Arc<ConnectionState>,
    timeout: Option<Duration>,
    hold: Hold,
    write: impl FnOnce(PieceSender) -> F,
) -> Pieces
where
    F: Future<Output = Result<(), TruncatedBody>> + Send + 'static,
{
    let (sender, mut pieces) = mpsc::channel(1);
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let output = PieceSender { sender, connection, deadline, hold };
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

/// Returns a complete body in pieces.
pub(in crate::api) fn pieces_of(body: Bytes, connection: Arc<ConnectionState>) -> Pieces {
    spawn_writer(connection, Some(RESPONSE_TIMEOUT), Hold::default(), move |output| async move {
        output.send_copies(&body).await
    })
}

/// Bytes that count as memory for responses until they are sent.
pub(in crate::api) enum Counted {
    /// The connection may keep them for any time.
    Whole(Bytes),
    /// They are abandoned if the client reads nothing while other responses wait for memory.
    InPieces(Pieces),
}

/// Counts a large body, or a large part of one.
pub(in crate::api) fn counted(bytes: Bytes, connection: &Arc<ConnectionState>) -> Counted {
    struct Owner(Bytes, #[expect(dead_code, reason = "it counts until it is dropped")] Reservation);
    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    let memory = &connection.memory;
    let reserved = memory.take(Pool::Responses, bytes.len());
    let owner = Owner(bytes, reserved);
    if memory.used(Pool::Responses) <= memory.plan().share(Pool::Responses) / 2 {
        return Counted::Whole(Bytes::from_owner(owner));
    }
    Counted::InPieces(spawn_writer(
        Arc::clone(connection),
        None,
        Hold::default(),
        |output| async move {
            for piece in owner.as_ref().chunks(PIECE_BYTES) {
                output.until_wanted().await;
                output.send(Some(piece.to_vec())).await?;
            }
            drop(owner);
            drop(output.sender.reserve().await);
            Ok(())
        },
    ))
}

/// Returns the pieces that a function writes, which blocks until the client reads them.
pub(in crate::api) fn written_by(
    connection: Arc<ConnectionState>,
    hold: Hold,
    write: impl FnOnce(&mut dyn io::Write) -> io::Result<()> + Send + 'static,
) -> Pieces {
    spawn_writer(connection, Some(RESPONSE_TIMEOUT), hold, |output| {
        let writing = blocking_on_client(move || {
            let mut out = io::BufWriter::with_capacity(PIECE_BYTES, output);
            let written = write(&mut out).and_then(|()| io::Write::flush(&mut out));
            // After a failure, the rest must not wait for the client again.
            drop(out.into_parts());
            written
        });
        writing.map_err(|_| TruncatedBody)
    })
}

impl io::Write for PieceSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = Handle::current().block_on(self.send_copies(bytes));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl PieceSender {
    /// Sends a piece, and waits until the one before it is read.
    ///
    /// # Errors
    ///
    /// If that is not read in time. The response must then end.
    pub(in crate::api) async fn piece(&self, piece: Vec<u8>) -> Result<(), TruncatedBody> {
        if piece.len() <= 2 * PIECE_BYTES {
            return self.send(Some(piece)).await;
        }
        self.hold.take(piece.capacity());
        let sent = self.send_copies(&piece).await;
        self.hold.release(piece.capacity());
        sent
    }

    /// Waits until the last piece is read, or other responses wait for memory.
    async fn until_wanted(&self) {
        while timeout_at(Instant::now() + PIECE_TIMEOUT, self.sender.reserve()).await.is_err()
            && !self.connection.memory.is_exhausted(Pool::Responses)
        {}
    }

    /// The connection keeps the last pieces of an abandoned response, so they must not share much memory.
    async fn send_copies(&self, bytes: &[u8]) -> Result<(), TruncatedBody> {
        for piece in bytes.chunks(PIECE_BYTES) {
            self.send(Some(piece.to_vec())).await?;
        }
        Ok(())
    }

    async fn send(&self, piece: Option<Vec<u8>>) -> Result<(), TruncatedBody> {
        let sent =
            until_read(&self.connection, self.sender.send(piece), PIECE_TIMEOUT, self.deadline);
        let Some(sent) = self.hold.unless_ended(sent).await else {
            self.connection.abort();
            return Err(TruncatedBody);
        };
        sent?.map_err(|_| TruncatedBody)
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::memory::Memory;
    use etcd_base::util::timeout;
    use futures_util::TryStreamExt as _;
    use tokio::time::sleep;

    use super::*;

    async fn length(pieces: Pieces) -> Option<usize> {
        let frames: Vec<_> = pieces.try_collect().await.ok()?;
        Some(frames.iter().filter_map(Frame::data_ref).map(Bytes::len).sum())
    }

    #[tokio::test(start_paused = true)]
    async fn unread_value_waits_until_others_need_its_memory() {
        timeout::begin();
        let memory = Memory::of(512 << 20);
        let count = |bytes| counted(vec![0; bytes].into(), &ConnectionState::new(memory.clone()));
        let [Counted::Whole(whole), Counted::InPieces(late), Counted::InPieces(unread)] =
            [2 << 20; 3].map(count)
        else {
            panic!("only half of the share may stay with connections")
        };
        sleep(2 * RESPONSE_TIMEOUT).await;
        assert_eq!(memory.used(Pool::Responses), 6 << 20);
        assert_eq!(length(late).await, Some(2 << 20));
        let others = memory.take(Pool::Responses, 64 << 20);
        sleep(3 * PIECE_TIMEOUT).await;
        drop((others, whole));
        assert_eq!((memory.used(Pool::Responses), length(unread).await), (0, None));
    }

    #[tokio::test]
    async fn writer_that_waits_blocks_no_thread_of_the_runtime() {
        timeout::begin();
        let connection = ConnectionState::new(Memory::of(512 << 20));
        let pieces =
            written_by(connection, Hold::default(), |out| out.write_all(&vec![0; 1 << 20]));
        assert_eq!(length(pieces).await, Some(1 << 20));
    }
}
