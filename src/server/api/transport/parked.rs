//! Writes the response to a watch while its connection is parked (`http1`).
//!
//! Only plain cases are parked: HTTP/1.1, any method but HEAD, no `Expect`, and a client that wants to keep
//! the connection. So a response needs little framing: its length, or chunks.

use std::fmt::{self, Write as _};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use http_body_util::Either;
use httpdate::HttpDate;
use hyper::body::Body as _;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, Version};
use tokio::io::AsyncWrite;

use super::connection_state::InProgress;
use super::response::Body;

/// A response that is not ready yet. It does not borrow from the request handler.
pub(in crate::api) type Deferred = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// From this size on, no further pieces are added to a write.
const WRITE_BYTES: usize = 16 << 10;

/// The size of the largest piece that is copied into a write.
const COPIED_BYTES: usize = 4 << 10;

/// Enough memory for most headers, and for what surrounds a chunk.
const FRAME_BYTES: usize = 512;

const CRLF: &[u8] = b"\r\n";

/// Returns whether the response to a request can be written here.
pub(super) fn can_park<B>(request: &Request<B>) -> bool {
    let mut connection = request.headers().get_all(header::CONNECTION).iter();
    request.version() == Version::HTTP_11
        && request.method() != Method::HEAD
        && !request.headers().contains_key(header::EXPECT)
        && connection.all(|value| value.as_bytes().eq_ignore_ascii_case(b"keep-alive"))
}

/// A response that is awaited or being written.
pub(super) struct ParkedResponse {
    /// The current write. It has no memory while the response waits.
    unsent: PendingWrite,
    rest: Rest,
    /// Whether the connection is closed after the response.
    pub(super) is_last: bool,
    _request: InProgress,
}

/// The parts of a write, in their order.
#[derive(Default)]
struct PendingWrite {
    text: BytesMut,
    /// A piece that is not copied, since thousands of watches may share it.
    large: Bytes,
    after_large: &'static [u8],
}

/// What follows the current write.
enum Rest {
    Response(Deferred),
    Body(Body),
    Nothing,
}

impl ParkedResponse {
    pub(super) fn new(response: Deferred, request: InProgress, is_last: bool) -> Self {
        Self {
            unsent: PendingWrite::default(),
            rest: Rest::Response(response),
            is_last,
            _request: request,
        }
    }

    /// Writes the response. The next piece of a stream is only requested when the socket has taken the
    /// last write, so a slow client delays its stream instead of filling the memory.
    pub(super) fn poll_write(
        &mut self,
        mut socket: Pin<&mut impl AsyncWrite>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let is_waiting =
                !self.unsent.bytes().has_remaining() && self.poll_fill(cx)?.is_pending();
            ready!(self.unsent.poll_write(socket.as_mut(), cx))?;
            if is_waiting || matches!(self.rest, Rest::Nothing) {
                ready!(socket.poll_flush(cx))?;
                return if is_waiting { Poll::Pending } else { Poll::Ready(Ok(())) };
            }
        }
    }

    /// Adds what is ready to the current write, until that is large or the response is complete.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.unsent.text.len() < WRITE_BYTES && self.unsent.large.is_empty() {
            match &mut self.rest {
                Rest::Response(response) => {
                    let mut response = ready!(response.as_mut().poll(cx));
                    let headers = response.headers_mut();
                    // The framing follows from the body.
                    headers.remove(header::CONTENT_LENGTH);
                    if self.is_last {
                        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
                    }
                    // The API sends this header only to close a connection.
                    self.is_last = headers.contains_key(header::CONNECTION);
                    self.unsent.add_headers(&response);
                    self.rest = Rest::Body(response.into_body());
                }
                Rest::Body(body) => {
                    let is_chunked = matches!(body, Either::Right(_));
                    let Some(frame) = ready!(Pin::new(body).poll_frame(cx)) else {
                        self.unsent.text.put_slice(if is_chunked { b"0\r\n\r\n" } else { b"" });
                        self.rest = Rest::Nothing;
                        break;
                    };
                    let piece = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
                    self.unsent.add_piece(piece, is_chunked);
                }
                Rest::Nothing => break,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl PendingWrite {
    fn bytes(&mut self) -> impl Buf {
        (&mut self.text).chain(&mut self.large).chain(&mut self.after_large)
    }

    fn add_headers(&mut self, response: &Response<Body>) {
        let status = response.status();
        self.text.reserve(FRAME_BYTES);
        self.add_line(format_args!("HTTP/1.1 {status}"));
        for (name, value) in response.headers() {
            for part in [name.as_ref(), &b": "[..], value.as_bytes(), CRLF] {
                self.text.put_slice(part);
            }
        }
        match response.body() {
            Either::Left(_) if status == StatusCode::NO_CONTENT => {}
            Either::Left(whole) => {
                self.add_line(format_args!("content-length: {}", whole.size_hint().lower()));
            }
            Either::Right(_) => self.text.put_slice(b"transfer-encoding: chunked\r\n"),
        }
        self.add_line(format_args!("date: {}", HttpDate::from(SystemTime::now())));
        self.text.put_slice(CRLF);
    }

    fn add_piece(&mut self, piece: Bytes, is_chunked: bool) {
        let is_large = piece.len() > COPIED_BYTES;
        // An empty chunk would end the body.
        let end = if is_chunked && !piece.is_empty() {
            self.text.reserve(if is_large { 0 } else { piece.len() } + FRAME_BYTES);
            self.add_line(format_args!("{:X}", piece.len()));
            CRLF
        } else {
            &[]
        };
        if is_large {
            (self.large, self.after_large) = (piece, end);
        } else {
            self.text.put(piece.chain(end));
        }
    }

    fn add_line(&mut self, line: fmt::Arguments<'_>) {
        self.text.write_fmt(line).expect("writing to memory cannot fail");
        self.text.put_slice(CRLF);
    }

    /// Writes everything, and frees its memory.
    fn poll_write(
        &mut self,
        mut socket: Pin<&mut impl AsyncWrite>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while self.bytes().has_remaining() {
            let slices = [&self.text, &self.large[..], self.after_large].map(IoSlice::new);
            match ready!(socket.as_mut().poll_write_vectored(cx, &slices))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.bytes().advance(written),
            }
        }
        *self = Self::default();
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::task::Waker;

    use etcd_base::memory::Memory;
    use etcd_base::util::timeout;
    use futures_util::{StreamExt as _, stream};
    use http_body_util::{Full, StreamBody};
    use hyper::body::Frame;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;
    use crate::api::transport::connection_state::ConnectionState;
    use crate::api::transport::response::{Pieces, TruncatedBody};

    fn park(response: Response<Body>) -> ParkedResponse {
        let request = ConnectionState::new(Memory::of(0)).begin_request();
        ParkedResponse::new(Box::pin(async { response }), request, false)
    }

    fn whole(status: StatusCode, text: &'static str) -> Response<Body> {
        let response = Response::builder().status(status).header("retry-after", "1");
        response.body(Either::Left(Full::from(text))).unwrap()
    }

    fn streamed(pieces: Vec<Result<String, TruncatedBody>>) -> Response<Body> {
        let pieces = stream::iter(pieces).then(async |piece| {
            tokio::task::yield_now().await;
            piece.map(|piece| Frame::data(Bytes::from(piece)))
        });
        Response::new(Either::Right(StreamBody::new(Box::pin(pieces) as Pieces)))
    }

    /// Reads a response, and hides the digits and names of its date.
    async fn received(mut client: DuplexStream) -> String {
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        let (before, date) = text.split_once("date: ").unwrap();
        let (date, after) = date.split_once("\r\n").unwrap();
        assert!(date.parse::<HttpDate>().is_ok(), "{date}");
        [before, after].concat()
    }

    /// Writes a response to a socket that takes a few bytes at a time.
    async fn parked(response: Response<Body>) -> (io::Result<()>, String) {
        let (client, mut server) = duplex(7);
        let mut response = park(response);
        let writing =
            std::future::poll_fn(move |cx| response.poll_write(Pin::new(&mut server), cx));
        let writing = tokio::spawn(writing);
        let text = received(client).await;
        (writing.await.unwrap(), text)
    }

    async fn by_hyper(response: fn() -> Response<Body>) -> String {
        let (mut client, server) = duplex(1 << 20);
        client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        client.shutdown().await.unwrap();
        let service = service_fn(async |_| Ok::<_, Infallible>(response()));
        let mut builder = http1::Builder::new();
        builder.half_close(true).serve_connection(TokioIo::new(server), service).await.unwrap();
        received(client).await
    }

    #[tokio::test]
    async fn responses_are_those_of_hyper() {
        timeout::begin();
        let responses: [fn() -> Response<Body>; 6] = [
            || whole(StatusCode::OK, "{}\n"),
            || whole(StatusCode::OK, ""),
            || whole(StatusCode::NO_CONTENT, ""),
            || whole(StatusCode::GONE, "Gone\n"),
            || streamed(Vec::new()),
            || streamed([1, 0, 26, 3 * WRITE_BYTES, 2].map(|bytes| Ok("x".repeat(bytes))).into()),
        ];
        for response in responses {
            let (written, text) = parked(response()).await;
            written.unwrap();
            assert_eq!(text, by_hyper(response).await);
        }
    }

    #[tokio::test]
    async fn truncated_stream_has_no_last_chunk() {
        timeout::begin();
        let (written, text) = parked(streamed(vec![Ok("a".into()), Err(TruncatedBody)])).await;
        assert!(written.is_err() && text.ends_with("\r\n1\r\na\r\n"), "{text}");
    }

    #[tokio::test]
    async fn large_piece_is_shared_while_the_client_does_not_read() {
        timeout::begin();
        let ((_client, mut server), piece) = (duplex(1024), Bytes::from(vec![0; 1 << 20]));
        let whole = Response::new(Either::Left(Full::new(piece.clone())));
        let mut response = park(whole);
        let mut cx = Context::from_waker(Waker::noop());
        assert!(response.poll_write(Pin::new(&mut server), &mut cx).is_pending());
        assert!(!piece.is_unique() && response.unsent.text.capacity() <= FRAME_BYTES);
    }

    #[test]
    fn only_plain_requests_are_parked() {
        let parks = |request: hyper::http::request::Builder| can_park(&request.body(()).unwrap());
        assert!(parks(Request::get("/")));
        assert!(parks(Request::post("/").header("connection", "Keep-Alive")));
        assert!(!parks(Request::get("/").header("connection", "keep-alive, close")));
        assert!(!parks(Request::get("/").version(Version::HTTP_10)));
        assert!(!parks(Request::head("/")));
        assert!(!parks(Request::post("/").header("expect", "100-continue")));
    }
}
