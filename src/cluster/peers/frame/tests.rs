//! Tests of the frames between machines.

use std::pin::Pin;
use std::task::{Context, Poll};

use etcd_base::util::fuzz::fuzz;
use etcd_base::util::timeout;
use proptest::prelude::*;
use tokio::io::{ReadBuf, empty, join, sink};

use super::*;

fn now<T>(future: impl Future<Output = T>) -> T {
    timeout::begin();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().build().unwrap().block_on(future)
}

fn of_any_length(_: &Envelope) -> usize {
    MAX_BYTES
}

const ENVELOPE: Envelope = Envelope { cluster: ClusterId(1), from: NodeId(2), to: NodeId(3) };

fn written(body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    now(write(&mut join(empty(), &mut bytes), FrameKind::Request, ENVELOPE, body)).unwrap();
    bytes
}

async fn read_back(
    bytes: &[u8],
    max: impl FnOnce(&Envelope) -> usize,
) -> Result<Option<Frame>, FrameError> {
    read(&mut join(bytes, sink()), None, max).await
}

/// Arbitrary bytes are refused or have a valid hash, and never allocate more than a non-member
/// may send.
#[test]
fn fuzzed_frames_are_valid_or_refused() {
    let good = [written(b""), written(b"hello"), written(&[b'x'; 300])];
    fuzz(&good, &["etcd"], |bytes| {
        match now(read_back(bytes, |_| MAX_NON_MEMBER_BYTES)) {
            Ok(Some(frame)) => {
                let mut again = Vec::new();
                write_header(&mut again, VERSION, frame.kind, frame.envelope, &frame.body);
                // Bytes 6 and 7 may have any value.
                assert_eq!(&again[..6], &bytes[..6]);
                assert_eq!(&again[8..HASH], &bytes[8..HASH]);
                assert!(frame.body.len() <= MAX_NON_MEMBER_BYTES);
            }
            Ok(None) => assert!(bytes.is_empty()),
            Err(_) => {}
        }
    });
}

#[test]
fn frame_is_read_back_as_written() {
    let frame = now(read_back(&written(b"hello"), of_any_length)).unwrap().unwrap();
    assert_eq!((frame.kind, &frame.body[..]), (FrameKind::Request, &b"hello"[..]));
    assert_eq!(frame.envelope.to, NodeId(3));
    assert!(now(read_back(b"", of_any_length)).unwrap().is_none());
}

#[test]
fn frame_that_was_changed_is_refused() {
    let bytes = written(b"hello");
    for bit in 0..bytes.len() * 8 {
        let mut changed = bytes.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(now(read_back(&changed, of_any_length)).is_err(), "bit {bit}");
    }
}

#[test]
fn length_is_bounded_before_anything_is_read() {
    let mut bytes = written(b"");
    bytes[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
    let refused = now(read_back(&bytes, of_any_length));
    assert!(matches!(refused, Err(FrameError::Length { .. })));
}

#[test]
fn length_limit_depends_on_sender() {
    let by_cluster = |envelope: &Envelope| {
        if envelope.cluster == ClusterId(1) { MAX_BYTES } else { 2 }
    };
    let bytes = written(b"hello");
    assert!(now(read_back(&bytes, by_cluster)).is_ok());
    let for_others = |_: &Envelope| 2;
    let refused = now(read_back(&bytes, for_others));
    assert!(matches!(refused, Err(FrameError::Length { found: 5, max: 2 })));
}

/// The paused clock advances whenever all tasks are idle.
#[tokio::test(start_paused = true)]
async fn begun_frame_has_timeout() {
    timeout::begin();
    let (mut bytes, body) = (Vec::new(), vec![7; 1_000_000]);
    let mut stream = join(empty(), &mut bytes);
    write(&mut stream, FrameKind::Response, Envelope::default(), &body).await.unwrap();
    for cut in [1, HEADER - 1, HEADER, HEADER + 500_000] {
        let (mut here, mut there) = tokio::io::duplex(bytes.len());
        there.write_all(&bytes[..cut]).await.unwrap();
        let begun = tokio::time::Instant::now();
        let late = read(&mut here, None, of_any_length).await;
        let is_late = |error: &io::Error| error.kind() == io::ErrorKind::TimedOut;
        assert!(matches!(&late, Err(FrameError::Io(error)) if is_late(error)), "{late:?}");
        let timeout = if cut < HEADER { 5 } else { 15 };
        assert_eq!(begun.elapsed().as_secs(), timeout);
    }
}

/// At most one portion is in flight.
#[tokio::test]
async fn long_request_is_sent_in_portions() {
    timeout::begin();
    let body = [&vec![7; 3 * PORTION][..], b"end"].concat();
    let (mut here, there) = tokio::io::duplex(2 * PORTION);
    let writing = {
        let body = body.clone();
        tokio::spawn(async move { write(&mut here, FrameKind::Request, ENVELOPE, &body).await })
    };
    let mut there = Counted { stream: there, read: 0, max: 0 };
    let frame = read(&mut there, None, of_any_length).await.unwrap().unwrap();
    assert!(frame.body == body && writing.await.unwrap().is_ok());
    assert_eq!(there.max, HEADER + PORTION);
}

/// A request fails if its receiver stops acknowledging portions.
#[tokio::test(start_paused = true)]
async fn unacknowledged_portion_times_out() {
    timeout::begin();
    let (mut here, _there) = tokio::io::duplex(4 * PORTION);
    let late = write(&mut here, FrameKind::Request, ENVELOPE, &vec![7; 2 * PORTION]).await;
    assert_eq!(late.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

/// Counts the bytes read between two writes.
struct Counted<S> {
    stream: S,
    read: usize,
    max: usize,
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.read += buf.filled().len() - before;
        self.max = self.max.max(self.read);
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Counted<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.read = 0;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

proptest! {
    /// Arbitrary bytes after a valid start do not cause a panic.
    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let bytes = [&MAGIC[..], &[VERSION, 1], &bytes].concat();
        let _frame = now(read_back(&bytes, of_any_length));
    }
}
