//! Frames: the unit of transmission between machines, with its sender and receiver.
//!
//! ```text
//!  0        4         5      6         7   8        12        20     28   36     44
//!  │ "etcd" │ version │ kind │ signals │ 0 │ length │ cluster │ from │ to │ hash │ body …
//! ```
//!
//! All numbers are little-endian. The hash is XXH3 of the body, seeded with the hash of the header
//! before it: data that is corrupted on the network or by a faulty machine must not enter the log.
//! The length is checked before the body is allocated. The byte `signals` is 1 in a request that
//! asks for [`signals`] of its progress.
//!
//! A long request is sent in portions, and the receiver acknowledges each with an empty piece
//! before the next one is sent. So a heartbeat on the same link never waits for more than one
//! portion, and the sender soon detects a link that delivers nothing.
//!
//! ```text
//! header, portion ─▶              ─▶ portion ─▶              ─▶ last portion ─▶
//!                    ◀─ received                ◀─ received                     ◀─ response
//! ```

use std::io;
use std::time::Duration;

use bytes::Bytes;
use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_log::{ClusterId, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::signals::{self, Unsignalled};
use super::transfer::{PORTION, PROGRESS_BYTES, Transfer, with_timeout};

/// The first bytes of every frame.
pub(super) const MAGIC: [u8; 4] = *b"etcd";

/// The version of the peer protocol. The layout of the header up to the hash is the same in all
/// versions.
pub const VERSION: u8 = 2;

/// The size of the header, including the hash.
pub(super) const HEADER: usize = 44;

/// The offset of the byte in the header that asks for signals.
pub(super) const WANTS_SIGNALS: usize = 6;

/// The offset of the hash in the header. The hash covers all bytes before it.
const HASH: usize = 36;

/// The maximum size of a body: the largest log entry, or an event with two of the largest values as JSON.
/// Bounds what a receiver allocates.
pub const MAX_BYTES: usize = 192 << 20;

/// The maximum size of a body from a machine that is not a member, or for another machine. A join
/// request needs far less.
pub(super) const MAX_NON_MEMBER_BYTES: usize = 64 << 10;

/// How long the rest of a header may take, and the base of the timeout for a portion.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The rate in bytes per second from which the timeout for a portion follows. Progress extends that timeout.
const MIN_BYTES_PER_SECOND: usize = 100_000;

/// How long the receiver of a portion may be silent. Then the connection is closed, and
/// the request is sent again on a new one. Until then, a connection that has died silently delays
/// all writes behind a large one.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(4);

/// The maximum size of a body that is copied after its header, to be sent in one write.
const COPIED_BYTES: usize = 64 << 10;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    /// A request.
    Request = 1,
    /// A response, or the end of a streamed one.
    Response = 2,
    /// A piece of a streamed request or response; more follow.
    Piece = 3,
    /// The end of a streamed request.
    End = 4,
    /// A refusal, with its reason.
    PeerRefusal = 5,
}

/// The sender and the receiver of a frame. Zero means "unknown": a machine that joins knows
/// neither the cluster nor the machine it asks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Envelope {
    pub(super) cluster: ClusterId,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
}

/// A received frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(super) kind: FrameKind,
    pub(super) envelope: Envelope,
    pub(super) body: Bytes,
}

/// Why a frame cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The connection broke.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The first bytes are not those of a frame.
    #[error("not a message of a machine: it begins with {0:02x?}")]
    Magic([u8; 4]),
    /// The frame is of another protocol version.
    #[error("it uses peer protocol {found}, and this machine {VERSION}")]
    Version {
        /// The version of the frame.
        found: u8,
        /// The machine that sent it.
        from: NodeId,
    },
    /// The type of the frame is unknown.
    #[error("message has unknown kind {0}")]
    Kind(u8),
    /// The body is too long.
    #[error("message has {found} bytes, the limit is {max}")]
    Length {
        /// The length in the header.
        found: usize,
        /// The maximum length.
        max: usize,
    },
    /// The frame is corrupt.
    #[error("message has hash {found:016x}, expected {expected:016x}")]
    Hash {
        /// The computed hash.
        found: u64,
        /// The hash in the header.
        expected: u64,
    },
}

/// A bidirectional byte stream for frames.
pub(super) trait Link: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin + ?Sized> Link for S {}

/// Writes a frame.
pub(super) async fn write(
    stream: &mut (impl Link + ?Sized),
    kind: FrameKind,
    envelope: Envelope,
    body: &[u8],
) -> io::Result<()> {
    if body.len() > MAX_BYTES {
        return Err(io::Error::other(FrameError::Length { found: body.len(), max: MAX_BYTES }));
    }
    let (first, rest) = body.split_at(portion(kind, body.len()));
    let mut bytes = Vec::with_capacity(HEADER + first.len().min(COPIED_BYTES));
    write_header(&mut bytes, VERSION, kind, envelope, body);
    let (copied, uncopied) =
        first.split_at(if first.len() <= COPIED_BYTES { first.len() } else { 0 });
    bytes.extend(copied);
    if !wants_signals(kind, body) {
        return write_parts(stream, [&bytes, uncopied]).await;
    }

    let (mut reader, mut writer) = tokio::io::split(stream);
    signals::skip_during(write_parts(&mut writer, [&bytes, uncopied]), &mut reader).await?;
    for next in rest.chunks(PORTION) {
        acknowledged(&mut reader).await?;
        signals::skip_during(write_parts(&mut writer, [next]), &mut reader).await?;
    }
    Ok(())
}

/// Returns whether a frame is a request that may take long to arrive.
fn wants_signals(kind: FrameKind, body: &[u8]) -> bool {
    kind == FrameKind::Request && body.len() > PROGRESS_BYTES
}

async fn write_parts<const N: usize>(
    stream: &mut (impl AsyncWrite + Unpin + ?Sized),
    parts: [&[u8]; N],
) -> io::Result<()> {
    for part in parts {
        stream.write_all(part).await?;
    }
    stream.flush().await
}

/// Writes a frame, unless that makes no progress for `timeout`.
pub(super) async fn write_within(
    timeout: Duration,
    stream: &mut (impl Link + ?Sized),
    kind: FrameKind,
    envelope: Envelope,
    body: &[u8],
) -> io::Result<()> {
    let transfer = Transfer::default();
    transfer.run(timeout, write(&mut transfer.watch_sending(stream), kind, envelope, body)).await
}

/// Returns how much of a body is sent before the receiver must acknowledge it.
fn portion(kind: FrameKind, length: usize) -> usize {
    if kind == FrameKind::Request { length.min(PORTION) } else { length }
}

/// Waits until the receiver acknowledges a portion.
async fn acknowledged(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut header = [0; HEADER];
    header[0] = signals::skip(stream, ACKNOWLEDGEMENT_TIMEOUT).await?;
    with_timeout(ACKNOWLEDGEMENT_TIMEOUT, stream.read_exact(&mut header[1..])).await?;
    match read_header(&header) {
        Ok((FrameKind::Piece, _, 0)) => Ok(()),
        Ok(_) | Err(_) => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the portion was not acknowledged"))
        }
    }
}

/// Returns how long a portion may make no progress.
fn portion_timeout(bytes: usize) -> Duration {
    HEADER_TIMEOUT + Duration::from_millis((bytes * 1000 / MIN_BYTES_PER_SECOND) as u64)
}

/// Reads a frame. Returns `None` if the connection is closed before one begins.
///
/// The frame must begin within `idle_timeout`, if it is given; once begun, it must keep
/// arriving. `max` returns the maximum size of the body for an envelope.
pub(super) async fn read(
    stream: &mut (impl Link + ?Sized),
    idle_timeout: Option<Duration>,
    max: impl FnOnce(&Envelope) -> usize,
) -> Result<Option<Frame>, FrameError> {
    let mut first = [0];
    let beginning = stream.read(&mut first);
    let begun = match idle_timeout {
        Some(timeout) => with_timeout(timeout, beginning).await?,
        None => beginning.await?,
    };
    if begun == 0 {
        return Ok(None);
    }
    read_after(first[0], stream, max).await.map(Some)
}

/// Reads the next frame of a response, unless that makes no progress for `timeout`.
pub(super) async fn read_within(
    timeout: Duration,
    stream: &mut (impl Link + ?Sized),
) -> Result<Frame, FrameError> {
    let first = signals::skip(stream, timeout).await?;
    let transfer = Transfer::default();
    transfer.run(timeout, read_after(first, &mut transfer.watch(stream), |_| MAX_BYTES)).await
}

/// Reads the rest of a frame after its first byte.
async fn read_after(
    first: u8,
    stream: &mut (impl Link + ?Sized),
    max: impl FnOnce(&Envelope) -> usize,
) -> Result<Frame, FrameError> {
    let mut header = [0; HEADER];
    header[0] = first;
    with_timeout(HEADER_TIMEOUT, stream.read_exact(&mut header[1..])).await?;
    let (kind, envelope, length) = read_header(&header)?;
    let max = max(&envelope);
    if length > max {
        return Err(FrameError::Length { found: length, max });
    }
    let mut body = Vec::with_capacity(length.min(COPIED_BYTES));
    let wants_signals = kind == FrameKind::Request && header[WANTS_SIGNALS] == 1;
    loop {
        let portion = portion(kind, length - body.len());
        let transfer = Transfer::default();
        let mut watched = transfer.watch(&mut *stream);
        let reading = read_portion(&mut watched, &mut body, portion, wants_signals);
        transfer.run(portion_timeout(portion), reading).await?;
        if body.len() == length {
            break;
        }
        let Envelope { cluster, from, to } = envelope;
        let back = Envelope { cluster, from: to, to: from };
        write_empty(stream, VERSION, FrameKind::Piece, back).await?;
    }
    let (found, expected) = (hash(&header, &body), number(&header, HASH));
    if found != expected {
        return Err(FrameError::Hash { found, expected });
    }
    Ok(Frame { kind, envelope, body: body.into() })
}

/// Appends so many bytes to a body. The buffer grows with the received data, not with the announced length.
async fn read_portion(
    stream: &mut impl Link,
    body: &mut Vec<u8>,
    mut left: usize,
    wants_signals: bool,
) -> io::Result<()> {
    let mut unsignalled = wants_signals.then(Unsignalled::new);
    while left > 0 {
        let read = (&mut *stream).take(left as u64).read_buf(body).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        left -= read;
        if let Some(unsignalled) = &mut unsignalled {
            unsignalled.add(read, stream).await?;
        }
    }
    Ok(())
}

/// Writes a frame without a body.
pub(super) async fn write_empty(
    stream: &mut (impl Link + ?Sized),
    version: u8,
    kind: FrameKind,
    envelope: Envelope,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(HEADER);
    write_header(&mut bytes, version, kind, envelope, &[]);
    stream.write_all(&bytes).await?;
    stream.flush().await
}

pub(super) fn write_header(
    bytes: &mut Vec<u8>,
    version: u8,
    kind: FrameKind,
    envelope: Envelope,
    body: &[u8],
) {
    let length = u32::try_from(body.len()).expect("bounded");
    bytes.extend(MAGIC);
    bytes.extend([version, kind as u8, u8::from(wants_signals(kind, body)), 0]);
    bytes.extend(length.to_le_bytes());
    for number in [envelope.cluster.0, envelope.from.0, envelope.to.0] {
        bytes.extend(number.to_le_bytes());
    }
    bytes.extend(hash(bytes, body).to_le_bytes());
}

/// Parses the header. Returns the type, the envelope and the length of the body.
pub(super) fn read_header(
    header: &[u8; HEADER],
) -> Result<(FrameKind, Envelope, usize), FrameError> {
    let magic: [u8; 4] = header[..4].try_into().expect("four bytes");
    if magic != MAGIC {
        return Err(FrameError::Magic(magic));
    }
    if header[4] != VERSION {
        return Err(FrameError::Version { found: header[4], from: NodeId(number(header, 20)) });
    }
    let kind = match header[5] {
        1 => FrameKind::Request,
        2 => FrameKind::Response,
        3 => FrameKind::Piece,
        4 => FrameKind::End,
        5 => FrameKind::PeerRefusal,
        kind => return Err(FrameError::Kind(kind)),
    };
    let envelope = Envelope {
        cluster: ClusterId(number(header, 12)),
        from: NodeId(number(header, 20)),
        to: NodeId(number(header, 28)),
    };
    let length = u32::from_le_bytes(header[8..12].try_into().expect("four bytes"));
    Ok((kind, envelope, length as usize))
}

fn number(header: &[u8; HEADER], at: usize) -> u64 {
    u64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes"))
}

fn hash(header: &[u8], body: &[u8]) -> u64 {
    busy(body.len() > LARGE_BYTES, || xxh3_64_with_seed(body, xxh3_64(&header[..HASH])))
}

#[cfg(test)]
mod tests;
