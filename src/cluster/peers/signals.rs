//! Signals: the receiver of a request shows its sender that the bytes keep arriving.
//!
//! ```text
//! header, 4 kB ─▶      4 kB ─▶      the rest ─▶
//!               ◀─ 0         ◀─ 0              ◀─ response
//! ```
//!
//! A sender sees only that a buffer takes its bytes: that of the kernel, or of a proxy. On a slow link, they arrive
//! much later, and without signals it would give up a transfer that works.
//!
//! A signal is a zero byte, with which no frame begins. Only a request that asks for them in its header gets any.
//! On a fast link, there are none.
//!
//! Entries take as long as they need, provided that 4 kB arrive each second, or 16 kB with TLS. Less counts as
//! lost packets.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::Instant;

use super::transfer::{PORTION, PROGRESS_BYTES, with_timeout};

const SIGNAL: u8 = 0;

/// The shortest time between two signals.
const INTERVAL: Duration = Duration::from_millis(200);

/// The most signals for one portion of a request. With more, a receiver could keep it open for ever.
const MAX_SIGNALS: usize = PORTION / PROGRESS_BYTES;

/// What the receiver of a request has not signalled yet.
pub(super) struct Unsignalled {
    bytes: usize,
    since: Instant,
}

impl Unsignalled {
    pub(super) fn new() -> Self {
        Self { bytes: 0, since: Instant::now() }
    }

    /// Adds bytes that have arrived, and sends a signal if one is due.
    pub(super) async fn add(
        &mut self,
        bytes: usize,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        self.bytes += bytes;
        if self.bytes < PROGRESS_BYTES || self.since.elapsed() < INTERVAL {
            return Ok(());
        }
        *self = Self::new();
        stream.write_u8(SIGNAL).await?;
        stream.flush().await
    }
}

/// Reads past signals, each of which renews the timeout. Returns the first byte of the next frame.
pub(super) async fn skip(
    stream: &mut (impl AsyncRead + Unpin + ?Sized),
    timeout: Duration,
) -> io::Result<u8> {
    for _ in 0..=MAX_SIGNALS {
        let byte = with_timeout(timeout, stream.read_u8()).await?;
        if byte != SIGNAL {
            return Ok(byte);
        }
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "more progress was signalled than was sent"))
}

/// Runs `write`, and reads signals from the other half of its stream while it waits for room.
pub(super) async fn skip_during(
    write: impl Future<Output = io::Result<()>>,
    reader: &mut (impl AsyncRead + Unpin),
) -> io::Result<()> {
    tokio::select! {
        // No frame can arrive before the write is complete, so this order loses no byte of one.
        biased;
        written = write => written,
        skipped = skip(reader, Duration::MAX) => {
            skipped?;
            Err(io::Error::new(io::ErrorKind::InvalidData, "a response came before the request"))
        }
    }
}
