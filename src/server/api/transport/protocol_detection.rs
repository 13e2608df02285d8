//! Detects clients that use TLS on a plain port, or plain HTTP on a port with TLS, and ends connections
//! with a last message that hyper does not write.
//!
//! | first byte | port with TLS | plain port |
//! |---|---|---|
//! | 0x16, a TLS handshake | TLS | a TLS alert |
//! | other | 400 `this port speaks TLS: use https://` | HTTP |

use std::io;
use std::mem::MaybeUninit;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::error_code::ErrorCode;
use super::request_guard::MAX_HEADER_BYTES;
use super::socket::Socket;

/// The first byte of a TLS handshake (RFC 8446, section 5.1).
pub(in crate::api) const HANDSHAKE: u8 = 0x16;

/// The fatal alert `handshake_failure` (RFC 8446, section 6).
pub(in crate::api) const HANDSHAKE_FAILURE: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 40];

/// How long a client may take to send the first byte.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(5);

/// For how many bytes and how long a closing connection is still read.
const LINGER: (u64, Duration) = (1 << 20, Duration::from_secs(1));

/// Returns the first byte, without consuming it. Returns `None` if none arrives in time.
pub(in crate::api) async fn first_byte(stream: &TcpStream) -> Option<u8> {
    let mut first = [0];
    let peeked = timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(1..))).then_some(first[0])
}

/// Returns the bytes of an error response that ends its connection.
pub(in crate::api) fn raw_error(code: ErrorCode, line: &str) -> Vec<u8> {
    let (status, name, length) = (code.status(), code.name(), line.len() + 1);
    let retry = if code == ErrorCode::Overloaded { "retry-after: 1\r\n" } else { "" };
    let text = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain; charset=utf-8\r\n{retry}\
         cache-control: no-store\r\nx-etcd-error: {name}\r\nconnection: close\r\n\
         content-length: {length}\r\n\r\n{line}\n"
    );
    text.into_bytes()
}

/// Closes a connection after these bytes. It reads what the client still sends: closing a socket with unread
/// data resets the connection, and the client may lose the last response.
pub(in crate::api) async fn close_with(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    bytes: &[u8],
) {
    let closing = async {
        send_last(&mut socket, bytes).await?;
        tokio::io::copy(&mut socket.take(LINGER.0), &mut tokio::io::sink()).await
    };
    // The connection is closed in any case.
    let _closed = timeout(LINGER.1, closing).await;
}

/// As [`close_with`], without waiting. The send buffer of an unused socket has room for a few bytes.
pub(super) fn close_at_once(mut socket: Socket, bytes: &[u8]) {
    let _sent = send_last(&mut socket, bytes).now_or_never();
    let mut unread = [MaybeUninit::uninit(); MAX_HEADER_BYTES];
    let _read = socket.state().raw().recv(&mut unread);
}

async fn send_last(socket: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    socket.write_all(bytes).await?;
    // After hyper, the sending side is closed already.
    let _closed = socket.shutdown().await;
    Ok(())
}
