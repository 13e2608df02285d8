//! Transfers of frames, which only a lack of progress ends.
//!
//! A fixed deadline would fail a large frame on a slow link at each attempt, although its bytes keep arriving. So
//! the timeout begins again whenever some of them have moved.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use etcd_base::util::lock::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// The bytes that count as progress. With fewer, a sender could occupy a connection almost for free.
pub(super) const PROGRESS_BYTES: usize = 4 << 10;

/// The size of a portion of a request: one second on a slow link.
pub(super) const PORTION: usize = 256 << 10;

/// The transfer of one frame, or of a part of one.
#[derive(Debug, Default)]
pub(super) struct Transfer {
    last_progress: Mutex<Option<Instant>>,
}

/// A stream whose bytes count as the progress of a transfer.
pub(super) struct Watched<'t, S: ?Sized> {
    stream: &'t mut S,
    transfer: &'t Transfer,
    /// The bytes since the last progress.
    moved: usize,
    /// Whether the frame is being sent. Every byte from its receiver then shows progress (`signals`).
    is_sending: bool,
}

impl Transfer {
    /// Returns a stream that reports its progress to this transfer.
    pub(super) fn watch<'t, S: ?Sized>(&'t self, stream: &'t mut S) -> Watched<'t, S> {
        Watched { stream, transfer: self, moved: 0, is_sending: false }
    }

    /// Returns such a stream for the sender of the frame.
    pub(super) fn watch_sending<'t, S: ?Sized>(&'t self, stream: &'t mut S) -> Watched<'t, S> {
        Watched { is_sending: true, ..self.watch(stream) }
    }

    /// Runs the work on the watched stream, until it has made no progress for `timeout`.
    pub(super) async fn run<T, E: From<io::Error>>(
        &self,
        timeout: Duration,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut work = pin!(work);
        let mut left = timeout;
        loop {
            if let Ok(result) = tokio::time::timeout(left, work.as_mut()).await {
                return result;
            }
            let last = *lock(&self.last_progress);
            left = last.map_or(Duration::ZERO, |last| timeout.saturating_sub(last.elapsed()));
            if left.is_zero() {
                return Err(io::Error::from(io::ErrorKind::TimedOut).into());
            }
        }
    }
}

/// Waits for an operation up to a timeout.
pub(super) async fn with_timeout<T>(
    timeout: Duration,
    operation: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let result = tokio::time::timeout(timeout, operation).await;
    result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

impl<S: ?Sized> Watched<'_, S> {
    fn count(&mut self, bytes: usize) {
        self.moved += bytes;
        if self.moved >= PROGRESS_BYTES {
            self.moved = 0;
            *lock(&self.transfer.last_progress) = Some(Instant::now());
        }
    }
}

impl<S: AsyncRead + Unpin + ?Sized> AsyncRead for Watched<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *self.stream).poll_read(cx, buffer))?;
        let read = buffer.filled().len() - before;
        let progress = if self.is_sending && read > 0 { PROGRESS_BYTES } else { read };
        self.count(progress);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin + ?Sized> AsyncWrite for Watched<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut *self.stream).poll_write(cx, bytes))?;
        self.count(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_shutdown(cx)
    }
}
