//! Headers that reach the socket as text, without hyper.
//!
//! ```text
//! handler ─┬─▶ hyper ─▶ status line ─┬──────────────┬─▶ other headers, body ─▶ socket
//!          └─▶ lines of text ────────┴─ inserted ───┘
//! ```
//!
//! Every answer has up to nine such headers (`state_headers`). Putting them into a map, which hyper
//! takes apart again, takes a sixth of the instructions of a read. So the handler leaves them here as
//! text, and they are written after the next status line.
//!
//! That status line must be the next thing that hyper writes. If hyper may still hold a part of an
//! earlier response, no lines are accepted, and the handler uses the map. A parked response
//! (`parked`) takes the place of hyper.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

/// The lines for the next response of a connection.
#[derive(Debug, Default)]
pub(super) struct HeaderLines {
    /// What is not written yet.
    text: Vec<u8>,
    /// Whether hyper has nothing left to write.
    is_flushed: bool,
    /// The number of hyper's bytes before the text, once that is known.
    insert_at: Option<usize>,
}

impl HeaderLines {
    /// Notes that hyper gets a response. Returns the buffer for its lines, if they can be inserted.
    pub(super) fn begin_response(&mut self) -> Option<&mut Vec<u8>> {
        std::mem::take(&mut self.is_flushed).then_some(&mut self.text)
    }

    /// Returns whether hyper has nothing left to write.
    pub(super) fn is_flushed(&self) -> bool {
        self.is_flushed
    }

    /// Notes that hyper has nothing left to write.
    pub(super) fn flushed(&mut self) {
        self.is_flushed = true;
    }

    /// Writes hyper's data with the lines in it. Returns how many of hyper's bytes were written.
    pub(super) fn poll_write(
        &mut self,
        mut socket: Pin<&mut impl AsyncWrite>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.is_flushed = false;
        while let Some(head) = slices.first().filter(|_| !self.text.is_empty()) {
            let at = self.insert_at.or_else(|| status_line_bytes(head));
            let parts = at.and_then(|at| head.split_at_checked(at));
            let (status, headers) = parts.ok_or(io::ErrorKind::InvalidData)?;
            let body = slices.get(1).map_or(&[][..], |body| body);
            let all = [status, &self.text, headers, body].map(IoSlice::new);
            let written = ready!(socket.as_mut().poll_write_vectored(cx, &all))?;
            let of_status = written.min(status.len());
            let of_text = (written - of_status).min(self.text.len());
            self.text.drain(..of_text);
            self.insert_at = (!self.text.is_empty()).then_some(status.len() - of_status);
            // To hyper, zero bytes mean that the socket is closed.
            if written > of_text || written == 0 {
                return Poll::Ready(Ok(written - of_text));
            }
        }
        socket.poll_write_vectored(cx, slices)
    }
}

/// Returns the length of the status line; `None` if the data does not begin with one.
fn status_line_bytes(head: &[u8]) -> Option<usize> {
    const USUAL: &[u8] = b"HTTP/1.1 200 OK\r\n";
    if head.starts_with(USUAL) {
        return Some(USUAL.len());
    }
    let end = memchr::memchr(b'\n', head).filter(|_| head.starts_with(b"HTTP/1."))?;
    Some(end + 1)
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use proptest::prelude::*;

    use super::*;

    /// A socket that takes so many bytes of each write. At zero it is full, for one write.
    struct Narrow {
        widths: std::vec::IntoIter<usize>,
        received: Vec<u8>,
    }

    impl AsyncWrite for Narrow {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let Some(width) = self.widths.next().or(Some(usize::MAX)).filter(|width| *width > 0)
            else {
                return Poll::Pending;
            };
            let taken = &bytes[..width.min(bytes.len())];
            self.received.extend_from_slice(taken);
            Poll::Ready(Ok(taken.len()))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let bytes: Vec<u8> = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
            self.poll_write(cx, &bytes)
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Writes all parts, as hyper does.
    fn write(lines: &mut HeaderLines, socket: &mut Narrow, parts: &[&str]) -> io::Result<()> {
        let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part.as_bytes())).collect();
        let (mut rest, mut cx) = (&mut slices[..], Context::from_waker(Waker::noop()));
        while !rest.is_empty() {
            if let Poll::Ready(written) = lines.poll_write(Pin::new(&mut *socket), &mut cx, rest)? {
                assert!(written > 0);
                IoSlice::advance_slices(&mut rest, written);
            }
        }
        lines.flushed();
        Ok(())
    }

    fn socket(widths: Vec<usize>) -> Narrow {
        Narrow { widths: widths.into_iter(), received: Vec::new() }
    }

    proptest! {
        #[test]
        fn lines_follow_the_status_line_wherever_a_write_ends(
            widths in prop::collection::vec(0..24_usize, 0..30),
        ) {
            let (mut lines, mut socket) = (HeaderLines::default(), socket(widths));
            lines.flushed();
            lines.begin_response().unwrap().extend(b"a: 1\r\nb: 2\r\n");
            write(&mut lines, &mut socket, &["HTTP/1.1 200 OK\r\nc: 3\r\n\r\n", "x\n", "y\n"])?;
            write(&mut lines, &mut socket, &["HTTP/1.1 in the body\n"])?;
            lines.begin_response().unwrap().extend(b"d: 4\r\n");
            write(&mut lines, &mut socket, &["HTTP/1.0 204 No Content\r\n\r\n"])?;
            prop_assert_eq!(
                String::from_utf8(socket.received)?,
                "HTTP/1.1 200 OK\r\na: 1\r\nb: 2\r\nc: 3\r\n\r\nx\ny\nHTTP/1.1 in the body\n\
                 HTTP/1.0 204 No Content\r\nd: 4\r\n\r\n"
            );
        }
    }

    #[test]
    fn no_lines_are_accepted_while_hyper_may_hold_data() {
        let mut lines = HeaderLines::default();
        assert!(lines.begin_response().is_none(), "no socket writes them");
        lines.flushed();
        assert!(lines.begin_response().is_some() && lines.begin_response().is_none());
        lines.flushed();
        let (mut full, mut cx) = (socket(vec![0]), Context::from_waker(Waker::noop()));
        assert!(lines.poll_write(Pin::new(&mut full), &mut cx, &[IoSlice::new(b"x")]).is_pending());
        assert!(lines.begin_response().is_none());
    }

    #[test]
    fn lines_are_never_written_into_a_body() {
        let (mut lines, mut socket) = (HeaderLines::default(), socket(Vec::new()));
        lines.flushed();
        lines.begin_response().unwrap().extend(b"a: 1\r\n");
        assert!(write(&mut lines, &mut socket, &["value\n"]).is_err());
        assert!(socket.received.is_empty());
    }
}
