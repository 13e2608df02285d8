//! Reads HTTP answers from the bytes that a connection receives, without copying them.

use std::mem::MaybeUninit;
use std::ops::Range;

use httparse::{ParserConfig, Response, Status};

/// The size of the buffer at the beginning. Most answers fit into it.
const BUFFER_BYTES: usize = 16 << 10;

/// The maximum size of the buffer, which only a long head needs.
const MAX_BYTES: usize = 256 << 10;

/// The maximum number of fields in a head.
const MAX_FIELDS: usize = 64;

/// The bytes are not an answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed answer: {0}")]
pub(super) struct MalformedAnswer(pub(super) String);

/// The head of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AnswerHead {
    /// The HTTP status.
    pub(super) status: u16,
    /// Whether the machine closes the connection after this answer.
    pub(super) closes: bool,
}

/// A part of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    /// Received data: see [`AnswerReader::data`].
    Data(Range<usize>),
    /// More bytes have to be received first.
    Incomplete,
    /// The body is complete.
    End,
}

/// What follows in the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Nothing,
    /// This many bytes, and then nothing.
    Rest(usize),
    /// The length of a chunk, as a line.
    ChunkLength,
    /// This many bytes of a chunk, and then a line end.
    Chunk(usize),
    ChunkEnd,
    /// Fields, up to an empty line.
    Trailer,
}

/// A reader of answers that follow one another.
pub(super) struct AnswerReader {
    buffer: Vec<u8>,
    /// The received bytes that were not read yet.
    unread: Range<usize>,
    next: Next,
}

impl AnswerReader {
    pub(super) fn new() -> Self {
        Self { buffer: vec![0; BUFFER_BYTES], unread: 0..0, next: Next::Nothing }
    }

    /// Returns the space for the next bytes.
    pub(super) fn space(&mut self) -> Result<&mut [u8], MalformedAnswer> {
        if self.unread.is_empty() {
            self.unread = 0..0;
        } else if self.unread.end == self.buffer.len() {
            self.buffer.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
            if self.unread.end == MAX_BYTES {
                return Err(MalformedAnswer("its head is too long".to_owned()));
            }
            if self.unread.end == self.buffer.len() {
                self.buffer.resize(2 * self.buffer.len(), 0);
            }
        }
        Ok(&mut self.buffer[self.unread.end..])
    }

    /// Adds bytes that were received into [`Self::space`].
    pub(super) fn received(&mut self, bytes: usize) {
        self.unread.end += bytes;
    }

    /// Reads the head of the next answer; `None` if it is incomplete.
    pub(super) fn head(&mut self) -> Result<Option<AnswerHead>, MalformedAnswer> {
        let mut fields = [const { MaybeUninit::uninit() }; MAX_FIELDS];
        let mut response = Response::new(&mut []);
        let unread = &self.buffer[self.unread.clone()];
        let parsed = ParserConfig::default().parse_response_with_uninit_headers(
            &mut response,
            unread,
            &mut fields,
        );
        let length = match parsed.map_err(|error| MalformedAnswer(error.to_string()))? {
            Status::Complete(length) => length,
            Status::Partial => return Ok(None),
        };
        let status = response.code.unwrap_or_default();
        let (mut closes, mut next) = (response.version == Some(0), None);
        for field in response.headers.iter() {
            if field.name.eq_ignore_ascii_case("content-length") {
                let length = std::str::from_utf8(field.value).ok().and_then(|it| it.parse().ok());
                next = next.or(length.map(Next::Rest));
            } else if field.name.eq_ignore_ascii_case("transfer-encoding") {
                next = Some(Next::ChunkLength);
            } else if field.name.eq_ignore_ascii_case("connection") {
                closes = field.value.eq_ignore_ascii_case(b"close");
            }
        }
        self.next = match next {
            _ if matches!(status, 204 | 304) => Next::Nothing,
            Some(next) => next,
            None => return Err(MalformedAnswer("its body has no length".to_owned())),
        };
        self.unread.start += length;
        Ok(Some(AnswerHead { status, closes }))
    }

    /// Reads the next part of the body.
    pub(super) fn piece(&mut self) -> Result<Piece, MalformedAnswer> {
        loop {
            let unread = &self.buffer[self.unread.clone()];
            match self.next {
                Next::Nothing | Next::Rest(0) => return Ok(Piece::End),
                Next::Rest(rest) => return Ok(self.take(rest, Next::Rest)),
                Next::Chunk(0) => self.next = Next::ChunkEnd,
                Next::Chunk(rest) => return Ok(self.take(rest, Next::Chunk)),
                Next::ChunkLength => {
                    let parsed = httparse::parse_chunk_size(unread);
                    let wrong = || MalformedAnswer("it has a chunk without a length".to_owned());
                    let Status::Complete((line, length)) = parsed.map_err(|_| wrong())? else {
                        return Ok(Piece::Incomplete);
                    };
                    let length = usize::try_from(length).map_err(|_| wrong())?;
                    self.next = if length == 0 { Next::Trailer } else { Next::Chunk(length) };
                    self.unread.start += line;
                }
                Next::ChunkEnd | Next::Trailer => {
                    let Some(end) = memchr::memchr(b'\n', unread) else {
                        return Ok(Piece::Incomplete);
                    };
                    let is_empty = unread[..end].trim_ascii().is_empty();
                    self.next = match self.next {
                        Next::ChunkEnd => Next::ChunkLength,
                        _ if is_empty => Next::Nothing,
                        next => next,
                    };
                    self.unread.start += end + 1;
                }
            }
        }
    }

    /// Takes up to `rest` bytes. What remains follows.
    fn take(&mut self, rest: usize, remaining: fn(usize) -> Next) -> Piece {
        let length = rest.min(self.unread.len());
        if length == 0 {
            return Piece::Incomplete;
        }
        self.next = remaining(rest - length);
        let start = self.unread.start;
        self.unread.start += length;
        Piece::Data(start..start + length)
    }

    /// Returns the data of a piece, until more bytes are received.
    pub(super) fn data(&self, piece: Range<usize>) -> &[u8] {
        &self.buffer[piece]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads all answers, which arrive in parts of this length.
    fn read(text: &[u8], part: usize) -> Result<Vec<(AnswerHead, String)>, MalformedAnswer> {
        let (mut reader, mut answers) = (AnswerReader::new(), Vec::new());
        let mut rest = text;
        let mut receive = |reader: &mut AnswerReader| {
            let space = reader.space().unwrap();
            let length = space.len().min(part).min(rest.len());
            space[..length].copy_from_slice(&rest[..length]);
            reader.received(length);
            rest = &rest[length..];
            length > 0
        };
        loop {
            let head = loop {
                match reader.head()? {
                    Some(head) => break head,
                    None if !receive(&mut reader) => return Ok(answers),
                    None => {}
                }
            };
            let mut body = Vec::new();
            loop {
                match reader.piece()? {
                    Piece::Data(piece) => body.extend_from_slice(reader.data(piece)),
                    Piece::Incomplete => assert!(receive(&mut reader), "truncated"),
                    Piece::End => break,
                }
            }
            answers.push((head, String::from_utf8(body).unwrap()));
        }
    }

    #[test]
    fn answers_may_arrive_in_any_parts() {
        let text = b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello\
            HTTP/1.1 204 No Content\r\n\r\n\
            HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\
            3\r\nabc\r\nA;x=1\r\n0123456789\r\n0\r\nX: y\r\n\r\n\
            HTTP/1.1 503 Busy\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
        let head = |status, closes| AnswerHead { status, closes };
        let expected = [
            (head(200, false), "hello".to_owned()),
            (head(204, false), String::new()),
            (head(200, false), "abc0123456789".to_owned()),
            (head(503, true), String::new()),
        ];
        for part in [1, 2, 7, 50, 1000] {
            assert_eq!(read(text, part).as_deref(), Ok(&expected[..]), "{part}");
        }
    }

    #[test]
    fn long_heads_and_bodies_are_read() {
        let field = "f".repeat(3 * BUFFER_BYTES);
        let body = "b".repeat(5 * BUFFER_BYTES);
        let length = body.len();
        let text =
            format!("HTTP/1.1 200 OK\r\nX: {field}\r\nContent-Length: {length}\r\n\r\n{body}");
        assert_eq!(read(text.as_bytes(), 1000).unwrap()[0].1, body);
    }

    #[test]
    fn other_protocols_are_refused() {
        for text in ["SSH-2.0-x\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n", "\u{15}\u{3}\u{3}\r\n\r\n"] {
            assert!(read(text.as_bytes(), 100).is_err(), "{text}");
        }
        let text = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nx\r\n";
        assert!(read(text.as_bytes(), 100).is_err());
    }
}
