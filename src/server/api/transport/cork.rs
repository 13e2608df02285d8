//! Collects what an HTTP/2 connection writes, and sends it when the connection has nothing more.
//!
//! h2 makes a system call, and so a packet, for each frame of data from 256 bytes on, and another one for the
//! trailers after it. On a busy connection, that takes longer than making the responses.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use etcd_base::util::lock::lock;
use tokio::io::AsyncWrite;

/// The most that is collected.
const MAX_BYTES: usize = 64 << 10;

/// The memory that a connection keeps after a write of at most this size. Its pings are such writes.
const KEPT_BYTES: usize = 2 << 10;

/// A writer that must be used within [`Self::sending_during`]. Clones share it, and belong to one task.
#[derive(Clone, Debug)]
pub(super) struct Cork<W>(Arc<Mutex<Collected<W>>>);

#[derive(Debug)]
struct Collected<W> {
    writer: W,
    bytes: Vec<u8>,
    /// How many of them the writer has taken.
    sent: usize,
}

impl<W: AsyncWrite + Unpin> Cork<W> {
    pub(super) fn new(writer: W) -> Self {
        Self(Arc::new(Mutex::new(Collected { writer, bytes: Vec::new(), sent: 0 })))
    }

    /// Runs a connection, and sends what it has written whenever it waits. The tasks that are ready run
    /// first, once: they may add their responses.
    pub(super) async fn sending_during<T>(&self, served: impl Future<Output = T>) -> io::Result<T> {
        let (mut served, mut has_yielded) = (pin!(served), false);
        poll_fn(|cx| {
            let (polled, mut collected) = (served.as_mut().poll(cx), lock(&self.0));
            if let Poll::Ready(ended) = polled {
                // A regular end has sent everything. Another one does not wait for the client.
                let _sent = collected.poll_send(cx);
                return Poll::Ready(Ok(ended));
            }
            if has_yielded || collected.bytes.is_empty() {
                ready!(collected.poll_send(cx))?;
                has_yielded = false;
            } else {
                has_yielded = true;
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }
}

impl<W: AsyncWrite + Unpin> Collected<W> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.bytes.len() {
            match ready!(Pin::new(&mut self.writer).poll_write(cx, &self.bytes[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.sent += written,
            }
        }
        self.bytes.clear();
        if (1..=KEPT_BYTES).contains(&std::mem::take(&mut self.sent)) {
            self.bytes.shrink_to(KEPT_BYTES);
        }
        Pin::new(&mut self.writer).poll_flush(cx)
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Cork<W> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut collected = lock(&self.0);
        if collected.bytes.len() == MAX_BYTES {
            ready!(collected.poll_send(cx))?;
        }
        let before = collected.bytes.len();
        for slice in slices {
            let room = MAX_BYTES - collected.bytes.len();
            collected.bytes.extend_from_slice(&slice[..slice.len().min(room)]);
        }
        Poll::Ready(Ok(collected.bytes.len() - before))
    }

    /// Otherwise h2 would copy small frames into its own buffer first.
    fn is_write_vectored(&self) -> bool {
        true
    }

    /// h2 flushes after each large frame, so this leaves it to [`Cork::sending_during`].
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut collected = lock(&self.0);
        ready!(collected.poll_send(cx))?;
        Pin::new(&mut collected.writer).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn writes_are_sent_together_when_the_connection_waits() {
        timeout::begin();
        let (here, mut there) = duplex(100);
        let cork = Cork::new(here);
        let served = async {
            for part in [b"one", b"two"] {
                let mut writer = Cork(Arc::clone(&cork.0));
                writer.write_all(part).await.unwrap();
                writer.flush().await.unwrap();
            }
            assert!(there.read_u8().now_or_never().is_none(), "nothing is sent yet");
            let mut read = [0; 100];
            let length = there.read(&mut read).await.unwrap();
            read[..length].to_vec()
        };
        assert_eq!(cork.sending_during(served).await.unwrap(), b"onetwo");
    }

    #[tokio::test]
    async fn slow_reader_gets_all_bytes_and_bounds_the_memory() {
        timeout::begin();
        let (here, mut there) = duplex(1000);
        let (cork, mut read) = (Cork::new(here), Vec::new());
        let bytes: Vec<u8> = (0..=250).cycle().take(5 * MAX_BYTES + 7).collect();
        let served = cork.sending_during(async {
            let mut writer = Cork(Arc::clone(&cork.0));
            writer.write_all(&bytes).await.unwrap();
            assert!(lock(&cork.0).bytes.len() <= MAX_BYTES);
            writer.shutdown().await
        });
        let (served, length) = tokio::join!(served, there.read_to_end(&mut read));
        assert!(served.unwrap().is_ok() && length.is_ok() && read == bytes);
    }

    #[tokio::test]
    async fn connection_that_ends_at_once_sends_what_it_has_written() {
        timeout::begin();
        let (here, mut there) = duplex(100);
        let cork = Cork::new(here);
        let mut writer = Cork(Arc::clone(&cork.0));
        cork.sending_during(writer.write_u8(7)).await.unwrap().unwrap();
        assert_eq!(there.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn failed_write_ends_a_connection_that_waits() {
        timeout::begin();
        let cork = Cork::new(duplex(100).0);
        let served = cork.sending_during(async {
            Cork(Arc::clone(&cork.0)).write_all(b"lost").await.unwrap();
            std::future::pending::<()>().await;
        });
        assert_eq!(served.await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
