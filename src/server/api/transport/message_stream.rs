//! The messages of a response, on their way from the task that makes them to the connection.
//!
//! ```text
//! task ─▶ ResponseSender ─┬─ small messages, one piece at a time ─┬─▶ MessageStream ─▶ hyper
//!                         └─ a large one, which the task keeps ───┘
//! ```
//!
//! The connection takes the pieces of a large message without waiting for the task. If the client stops
//! reading, the task drops the message and ends. So the memory is free at once, and the other streams of the
//! connection go on. When the client reads again, it gets a status after which it resumes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use etcd_base::memory::Pool;
use etcd_base::metrics::{CountedCall, MessageCounter};
use etcd_base::util::lock::lock;
use etcd_base::util::task;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use super::connection_state::ConnectionState;
use super::grpc::{Code, Failure};
use super::response::TruncatedBody;
use super::slow_readers::{PIECE_TIMEOUT, RESPONSE_TIMEOUT, until_read};

/// The size of a piece. A stream that is not read holds three at most.
pub(super) const PIECE_BYTES: usize = 32 << 10;

/// Smaller messages are not counted, since a call takes more memory than that anyway.
pub(in crate::api) const SMALL_BYTES: usize = 4 << 10;

/// How long a message of a stream may wait to be read. A client may be busy with the last one.
const MESSAGE_TIMEOUT: Duration = Duration::from_mins(1);

const UNREAD: Failure = Failure(Code::Unavailable, "the client did not read the responses in time");

/// How a response ends.
pub(in crate::api) type Status = Result<(), Failure>;

/// Appends a message, with further fields that are already encoded as protobuf.
pub(in crate::api) type Encode<M> = fn(&M, &[u8], &mut Vec<u8>);

/// How fast the connection takes a large message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// As many pieces as it can send. Otherwise a watch would fall behind the writes of a busy machine.
    AtOnce,
    /// All other tasks get their turn after each piece, so that lists leave most of the time to writes.
    PieceByPiece,
}

/// A part of a response.
#[derive(Debug)]
pub(in crate::api) enum StreamPart {
    Piece { bytes: Bytes, ends_message: bool },
    End(Status),
}

/// What the task hands over.
enum Sent {
    /// Whole messages.
    Small(Bytes),
    Large(Weak<LargeMessage>),
    End(Status),
}

/// A message that is taken in pieces.
struct LargeMessage {
    pieces: Mutex<Box<dyn Iterator<Item = Bytes> + Send>>,
    /// The number of bytes that are not taken yet.
    left: AtomicUsize,
    /// Notified for each piece.
    taken: Notify,
    pace: Pace,
}

impl LargeMessage {
    fn take(&self) -> Option<StreamPart> {
        let bytes = lock(&self.pieces).next()?;
        let ends_message = self.left.fetch_sub(bytes.len(), Ordering::Relaxed) == bytes.len();
        self.taken.notify_one();
        Some(StreamPart::Piece { bytes, ends_message })
    }
}

/// The receiving end.
pub(in crate::api) struct MessageStream {
    sent: mpsc::Receiver<Sent>,
    /// The last large message.
    large: Weak<LargeMessage>,
    is_within_message: bool,
    /// Whether other tasks get their turn before the next part.
    yields: bool,
    counted: CountedCall,
}

impl MessageStream {
    /// Returns the messages that a task sends, until it ends.
    pub(in crate::api) fn spawn<F>(
        connection: Arc<ConnectionState>,
        serve: impl FnOnce(MessageSender) -> F,
    ) -> Self
    where
        F: Future<Output = Status> + Send + 'static,
    {
        let (sender, sent) = mpsc::channel(1);
        let output = MessageSender { sender, connection, is_unread: Arc::default() };
        // Boxed, so that its memory is free while the status waits to be read.
        let serving = Box::pin(serve(output.clone()));
        task::spawn(async move {
            let status = serving.await;
            let status =
                if output.is_unread.load(Ordering::Relaxed) { Err(UNREAD) } else { status };
            // The client may be gone.
            let _sent = output.sender.send(Sent::End(status)).await;
        });
        let (large, counted) = (Weak::new(), CountedCall::default());
        Self { sent, large, is_within_message: false, yields: false, counted }
    }

    /// Counts the bytes and the status that the connection takes as those of a call.
    pub(in crate::api) fn counted_as(self, counted: CountedCall) -> Self {
        Self { counted, ..self }
    }

    /// Waits for the next part. Nothing can follow half a message, so the stream must then be reset.
    pub(in crate::api) fn poll_part(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<StreamPart, TruncatedBody>> {
        if std::mem::take(&mut self.yields) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let part = loop {
            if let Some(large) = self.large.upgrade()
                && let Some(piece) = large.take()
            {
                self.yields = large.pace == Pace::PieceByPiece;
                break piece;
            }
            match ready!(self.sent.poll_recv(cx)).ok_or(TruncatedBody)? {
                _ if self.is_within_message => return Poll::Ready(Err(TruncatedBody)),
                Sent::Small(bytes) => break StreamPart::Piece { bytes, ends_message: true },
                Sent::Large(large) => self.large = large,
                Sent::End(status) => break StreamPart::End(status),
            }
        };
        self.is_within_message = matches!(part, StreamPart::Piece { ends_message: false, .. });
        match &part {
            StreamPart::Piece { bytes, .. } => self.counted.sent(bytes.len()),
            StreamPart::End(status) => {
                self.counted.end(status.err().map(|failure| failure.0.name()));
            }
        }
        Poll::Ready(Ok(part))
    }
}

/// Takes encoded messages. Clones share the channel.
#[derive(Clone, Debug)]
pub(in crate::api) struct MessageSender {
    sender: mpsc::Sender<Sent>,
    connection: Arc<ConnectionState>,
    /// Whether a message was dropped because the client did not read.
    is_unread: Arc<AtomicBool>,
}

impl MessageSender {
    /// Returns a sender that encodes its messages.
    pub(in crate::api) fn encoding<M>(self, encode: Encode<M>) -> ResponseSender<M> {
        ResponseSender { output: self, encode, counter: MessageCounter::default() }
    }

    /// Sends whole messages. They may wait for ever, unless a watch waits for memory that this stream may hold.
    async fn send_small(&self, bytes: Bytes) -> bool {
        let is_wanted = async {
            tokio::time::sleep(MESSAGE_TIMEOUT).await;
            while !self.connection.memory.is_awaited(Pool::LargeEvents) {
                tokio::time::sleep(PIECE_TIMEOUT).await;
            }
        };
        tokio::select! {
            biased;
            sent = self.sender.send(Sent::Small(bytes)) => sent.is_ok(),
            () = is_wanted => {
                self.is_unread.store(true, Ordering::Relaxed);
                false
            }
        }
    }

    /// Sends a message of this length in parts, and waits until the connection has taken all. Returns
    /// `false` if the client is gone, or reads nothing for `timeout`; the task must then end.
    pub(super) async fn send(
        &self,
        length: usize,
        parts: impl Iterator<Item = Bytes> + Send + 'static,
        pace: Pace,
        timeout: Duration,
    ) -> bool {
        let deadline = Some(Instant::now() + RESPONSE_TIMEOUT);
        let message = Arc::new(LargeMessage {
            pieces: Mutex::new(Box::new(parts.flat_map(pieces))),
            left: length.into(),
            taken: Notify::new(),
            pace,
        });
        let mut unsent = Some(Sent::Large(Arc::downgrade(&message)));
        while message.left.load(Ordering::Relaxed) > 0 {
            let is_open = async {
                if let Some(large) = unsent.take() {
                    return self.sender.send(large).await.is_ok();
                }
                tokio::select! {
                    () = message.taken.notified() => true,
                    () = self.sender.closed() => false,
                }
            };
            let is_open = until_read(&self.connection, is_open, timeout, deadline).await;
            self.is_unread.fetch_or(is_open.is_err(), Ordering::Relaxed);
            if !is_open.unwrap_or(false) {
                return false;
            }
        }
        true
    }
}

/// Divides a part of a message. A piece that shared the memory of a longer part would keep all of it.
fn pieces(part: Bytes) -> impl Iterator<Item = Bytes> {
    (0..part.len()).step_by(PIECE_BYTES).map(move |start| match part.len() {
        ..=PIECE_BYTES => part.clone(),
        length => Bytes::copy_from_slice(&part[start..length.min(start + PIECE_BYTES)]),
    })
}

/// Small responses that are sent in one piece.
#[derive(Debug, Default)]
pub(in crate::api) struct Gathered(Vec<u8>);

/// Takes the responses of a stream, one at a time, so that a slow client delays those that follow. Its
/// methods return whether the client still reads; if not, the task must end.
pub(in crate::api) struct ResponseSender<M> {
    output: MessageSender,
    encode: Encode<M>,
    counter: MessageCounter,
}

impl<M> ResponseSender<M> {
    /// Counts the responses.
    pub(in crate::api) fn counting(self, counter: MessageCounter) -> Self {
        Self { counter, ..self }
    }

    /// Returns the connection that carries the responses.
    pub(in crate::api) fn connection(&self) -> &ConnectionState {
        &self.output.connection
    }

    fn append(&self, message: &M, further: &[u8], out: &mut Vec<u8>) {
        self.counter.count();
        (self.encode)(message, further, out);
    }

    /// Sends a small response.
    pub(in crate::api) async fn send(&self, message: M) -> bool {
        let mut gathered = Gathered::default();
        self.append(&message, &[], &mut gathered.0);
        self.send_gathered(&mut gathered).await
    }

    /// Adds a small response to those that are gathered, and sends them when they fill half a piece. It has
    /// `further` fields, which are encoded as protobuf.
    pub(in crate::api) async fn gather(
        &self,
        gathered: &mut Gathered,
        message: &M,
        further: &[u8],
    ) -> bool {
        self.append(message, further, &mut gathered.0);
        gathered.0.len() < PIECE_BYTES / 2 || self.send_gathered(gathered).await
    }

    /// Sends the responses that were gathered, if there are any.
    pub(in crate::api) async fn send_gathered(&self, gathered: &mut Gathered) -> bool {
        let bytes = Bytes::from(std::mem::take(&mut gathered.0));
        bytes.is_empty() || self.output.send_small(bytes).await
    }

    /// Makes a response of about this size when there is memory for it, and sends it.
    pub(in crate::api) async fn send_large(&self, bytes: usize, make: impl FnOnce() -> M) -> bool {
        if bytes <= SMALL_BYTES {
            return self.send(make()).await;
        }
        // Boxed, since most responses are small.
        Box::pin(async {
            let mut memory = tokio::select! {
                memory = self.output.connection.memory.reserve(Pool::Responses, bytes) => memory,
                () = self.closed() => return false,
            };
            let mut message = Vec::new();
            self.append(&make(), &[], &mut message);
            // JSON is longer.
            memory.set(bytes.max(message.len()) as u64);
            let (length, parts) = (message.len(), std::iter::once(message.into()));
            self.output.send(length, parts, Pace::AtOnce, MESSAGE_TIMEOUT).await
        })
        .await
    }

    /// Waits until the client has gone.
    pub(in crate::api) async fn closed(&self) {
        self.output.sender.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use etcd_base::memory::Memory;
    use etcd_base::util::timeout;
    use futures_util::FutureExt as _;

    use super::*;

    /// A quarter of what the smallest plan has for responses.
    const RESERVED: usize = 16 << 20;

    /// Returns a stream whose task sends messages of a length for as long as they are read.
    fn stream_of(connection: &Arc<ConnectionState>, length: usize) -> MessageStream {
        MessageStream::spawn(Arc::clone(connection), |output| async move {
            let responses = output.encoding(|length: &usize, _, out| out.resize(*length, 0));
            while responses.send_large(RESERVED, || length).await {}
            Ok(())
        })
    }

    async fn next(stream: &mut MessageStream) -> Result<StreamPart, TruncatedBody> {
        poll_fn(|cx| stream.poll_part(cx)).await
    }

    #[tokio::test]
    async fn gathered_responses_share_a_piece() {
        timeout::begin();
        let connection = ConnectionState::new(Memory::of(0));
        let mut stream = MessageStream::spawn(connection, |output| async move {
            let responses = output.encoding(|length: &usize, _, out| out.extend(vec![0; *length]));
            let mut gathered = Gathered::default();
            for length in [1, 2].into_iter().chain([SMALL_BYTES; 5]) {
                responses.gather(&mut gathered, &length, &[]).await;
            }
            responses.send_gathered(&mut gathered).await;
            Ok(())
        });
        let mut lengths = Vec::new();
        while let Ok(StreamPart::Piece { bytes, .. }) = next(&mut stream).await {
            lengths.push(bytes.len());
        }
        assert_eq!(lengths, [3 + 4 * SMALL_BYTES, SMALL_BYTES]);
    }

    #[tokio::test(start_paused = true)]
    async fn unread_streams_free_their_memory_and_end_when_they_are_read() {
        timeout::begin();
        let connection = ConnectionState::new(Memory::of(0));
        let mut unread = [1, 1, 1, PIECE_BYTES + 1].map(|length| stream_of(&connection, length));
        assert!(matches!(
            next(&mut unread[3]).await,
            Ok(StreamPart::Piece { ends_message: false, .. })
        ));
        let (begun, mut read) = (Instant::now(), stream_of(&connection, 1));
        assert!(matches!(next(&mut read).await, Ok(StreamPart::Piece { .. })));
        assert_eq!(begun.elapsed(), MESSAGE_TIMEOUT, "the others have had all memory until now");
        tokio::task::yield_now().await;
        assert!(matches!(next(&mut unread[0]).await, Ok(StreamPart::End(Err(UNREAD)))));
        assert!(matches!(next(&mut unread[3]).await, Err(TruncatedBody)), "within a message");
    }

    #[tokio::test(start_paused = true)]
    async fn unread_small_messages_wait_until_a_watch_needs_memory() {
        timeout::begin();
        let memory = Memory::of(0);
        let held = memory.take(Pool::LargeEvents, 256 << 20);
        let mut stream =
            MessageStream::spawn(ConnectionState::new(memory.clone()), |output| async {
                let responses = output.encoding(|length: &usize, _, out| out.resize(*length, 0));
                while responses.send(1).await {}
                drop(held);
                Ok(())
            });
        tokio::time::sleep(10 * MESSAGE_TIMEOUT).await;
        assert_eq!(memory.used(Pool::LargeEvents), 256 << 20);
        memory.reserve(Pool::LargeEvents, 1).await;
        assert!(matches!(next(&mut stream).await, Ok(StreamPart::Piece { .. })));
        assert!(matches!(next(&mut stream).await, Ok(StreamPart::End(Err(UNREAD)))));
    }

    #[tokio::test(start_paused = true)]
    async fn no_message_follows_half_of_one() {
        timeout::begin();
        let connection = ConnectionState::new(Memory::of(0));
        let mut stream = MessageStream::spawn(connection, |output| async move {
            let responses = output.encoding(|length: &usize, _, out| out.resize(*length, 0));
            responses.send_large(RESERVED, || 2 * PIECE_BYTES).await;
            responses.send(1).await;
            Ok(())
        });
        assert!(next(&mut stream).await.is_ok());
        tokio::time::sleep(3 * MESSAGE_TIMEOUT).await;
        assert!(matches!(next(&mut stream).await, Err(TruncatedBody)));
    }

    #[tokio::test]
    async fn large_message_is_taken_at_its_pace() {
        timeout::begin();
        for (pace, in_one_turn) in [(Pace::AtOnce, 10), (Pace::PieceByPiece, 1)] {
            let connection = ConnectionState::new(Memory::of(0));
            let mut stream = MessageStream::spawn(connection, |output| async move {
                let parts = std::iter::once(vec![0; 10 * PIECE_BYTES].into());
                output.send(10 * PIECE_BYTES, parts, pace, MESSAGE_TIMEOUT).await;
                Ok(())
            });
            assert!(next(&mut stream).await.is_ok());
            let ready = std::iter::from_fn(|| next(&mut stream).now_or_never());
            assert_eq!(1 + ready.count(), in_one_turn);
        }
    }
}
