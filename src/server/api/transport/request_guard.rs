//! Refuses requests that two programs may interpret differently, which allows request smuggling.
//!
//! hyper refuses malformed requests, but accepts some ambiguous ones. Most show in the parsed request.
//! Three do not: a line that ends in a bare LF, a repeated `Content-Length`, and one beside
//! `Transfer-Encoding`. So the guard keeps a copy of the received bytes, and looks there for the headers
//! that hyper has parsed. It changes no byte, and takes the length of each body from hyper.
//!
//! hyper does not know the length of a chunked body beforehand, so the connection closes after such a request.

use hyper::body::Body;
use hyper::{Request, Version, header};

/// The maximum size of the request line and the headers.
pub(super) const MAX_HEADER_BYTES: usize = 16 << 10;

/// The maximum number of header fields, which is the default of hyper.
const MAX_FIELDS: usize = 100;

/// The memory that the copy keeps between requests.
const KEPT_BYTES: usize = 1 << 10;

const BARE_LF: &str = "header lines must end with CR LF";

/// The guard of one connection.
#[derive(Debug, Default)]
pub(super) struct RequestGuard {
    /// What hyper has read after the last checked request.
    pub(super) copy: Vec<u8>,
    /// How much of the body of that request is still to come.
    pub(super) body_left: u64,
    /// Whether the end of that request is unknown, so that none may follow it.
    pub(super) is_last: bool,
}

impl RequestGuard {
    /// Notes bytes that hyper reads.
    pub(super) fn record(&mut self, bytes: &[u8]) {
        if !self.is_last {
            let of_body = self.count_body(bytes.len());
            self.copy.extend_from_slice(&bytes[of_body..]);
        }
    }

    /// Notes nothing further, for a connection that speaks HTTP/2.
    pub(super) fn disable(&mut self) {
        self.is_last = true;
    }

    /// Checks the next request.
    ///
    /// # Errors
    ///
    /// With the text for the client, if the request is ambiguous.
    pub(super) fn check(&mut self, request: &Request<impl Body>) -> Result<(), &'static str> {
        self.is_last = true;
        let (header_bytes, lengths) = self.find_headers()?;
        let hosts = request.headers().get_all(header::HOST).iter().count();
        if hosts > 1 || (hosts == 0 && request.version() == Version::HTTP_11) {
            return Err("one Host header required");
        }
        if lengths > 1 {
            return Err("Content-Length must be one number");
        }
        let Some(body_bytes) = request.body().size_hint().exact() else {
            let mut codings = request.headers().get_all(header::TRANSFER_ENCODING).iter();
            let first = codings.next().filter(|it| it.as_bytes().eq_ignore_ascii_case(b"chunked"));
            return match (first, codings.next(), lengths) {
                (Some(_), None, 0) => Ok(()),
                (Some(_), None, _) => {
                    Err("Content-Length and Transfer-Encoding cannot be combined")
                }
                _ => Err("Transfer-Encoding must be chunked"),
            };
        };
        (self.is_last, self.body_left) = (false, body_bytes);
        let of_body = self.count_body(self.copy.len() - header_bytes);
        self.copy.drain(..header_bytes + of_body);
        self.copy.shrink_to(KEPT_BYTES);
        Ok(())
    }

    /// Returns whether enough has arrived after the last checked request to exceed a limit of the headers.
    pub(super) fn may_exceed_limits(&self) -> bool {
        self.copy.len() >= MAX_HEADER_BYTES
            || memchr::memchr_iter(b'\n', &self.copy).count() > MAX_FIELDS
    }

    /// Returns where the headers at the start of the copy end, and how many are `Content-Length`.
    fn find_headers(&self) -> Result<(usize, usize), &'static str> {
        const LENGTH: &[u8] = b"content-length:";
        let (mut start, mut lengths, mut has_begun) = (0, 0, false);
        for end in memchr::memchr_iter(b'\n', &self.copy) {
            let line = self.copy[start..end].strip_suffix(b"\r").ok_or(BARE_LF)?;
            start = end + 1;
            // Some clients send an empty line after a body.
            if line.is_empty() && has_begun {
                return Ok((start, lengths));
            }
            has_begun |= !line.is_empty();
            let name = line.get(..LENGTH.len());
            lengths += usize::from(name.is_some_and(|name| name.eq_ignore_ascii_case(LENGTH)));
        }
        Err("malformed request")
    }

    /// Returns how many of the next `bytes` belong to the body, and counts them.
    fn count_body(&mut self, bytes: usize) -> usize {
        let of_body = usize::try_from(self.body_left).map_or(bytes, |left| left.min(bytes));
        self.body_left -= of_body as u64;
        of_body
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::Full;

    use super::*;

    /// hyper may have read any number of bytes beyond the request that it passes on.
    #[test]
    fn headers_are_found_however_far_hyper_has_read() {
        let body = "Content-Length: 1\n\n";
        let first =
            format!("\r\nPUT / HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len());
        let second = "PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\ncontent-LENGTH: 0\r\n\r\n";
        let sent = [&first, body, second].concat().into_bytes();
        let parsed = |body: &'static str| {
            Request::put("/").header("host", "x").body(Full::<Bytes>::from(body)).unwrap()
        };
        for read in first.len()..=sent.len() {
            let mut guard = RequestGuard::default();
            guard.record(&sent[..read]);
            assert_eq!(guard.check(&parsed(body)), Ok(()));
            sent[read..].chunks(3).for_each(|bytes| guard.record(bytes));
            assert_eq!(guard.copy, second.as_bytes());
            assert_eq!(guard.check(&parsed("")), Err("Content-Length must be one number"));
        }
    }
}
