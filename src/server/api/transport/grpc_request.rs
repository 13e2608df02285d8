//! Reads the messages of a gRPC call: their frames, their compression, and their limits.

use std::io::Read as _;
use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use etcd_base::util::blocking::{LONG_BYTES, busy};
use flate2::bufread::GzDecoder;
use futures_util::stream::{self, Stream};
use http_body_util::BodyExt as _;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::HeaderName;
use prost::Message;

use super::body::{self, BodyError, ReadBody};
use super::connection_state::ConnectionState;
use super::grpc::{Code, FRAME_BYTES, Failure};

const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// How much the only message of a call may exceed its limit and still be read, as in etcd. That includes its
/// frame, compressed or not.
const MARGIN_BYTES: usize = 512 << 10;

/// The maximum size of a message that a client sends on a stream. They have a key or two.
const MAX_STREAMED_BYTES: usize = 16 << 10;

/// Reads that one message may take, at about three for each field. An empty field needs two bytes, but a
/// hundred times as much memory once it is decoded.
const MAX_READS: usize = 200_000;

/// Further reads for each operation of a transaction, if these were counted.
const OPERATION_READS: usize = 32;

const MALFORMED: Failure = Failure(Code::Internal, "malformed message");
pub(in crate::api) const TOO_MANY_FIELDS: Failure =
    Failure(Code::InvalidArgument, "the message has too many fields");
const TOO_LARGE: Failure =
    Failure(Code::ResourceExhausted, "the message is larger than the limit of requests");
const TOO_LONG: Failure =
    Failure(Code::ResourceExhausted, "a message of a stream is larger than 16 KiB");
const NOT_GZIP: Failure = Failure(Code::Unimplemented, "only gzip is supported as compression");

/// The requests of a stream.
pub(in crate::api) type Requests<M> = Pin<Box<dyn Stream<Item = Result<M, Failure>> + Send>>;

impl From<BodyError> for Failure {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLarge => TOO_LARGE,
            BodyError::TimedOut => {
                Self(Code::Unavailable, "the rest of the message did not arrive")
            }
            BodyError::Incomplete => Self(Code::Internal, "the message is incomplete"),
            BodyError::NoMemory => Self(Code::ResourceExhausted, "etcdserver: too many requests"),
        }
    }
}

/// The body of a call.
pub(in crate::api) struct GrpcRequest {
    body: Incoming,
    is_gzip: bool,
}

impl GrpcRequest {
    pub(in crate::api) fn split(request: Request<Incoming>) -> (hyper::Uri, Self) {
        let (parts, body) = request.into_parts();
        let is_gzip = parts.headers.get(ENCODING).is_some_and(|name| name == "gzip");
        (parts.uri, Self { body, is_gzip })
    }

    /// Reads the only message, without its frame and its compression. It may be a little over `limit`.
    pub(in crate::api) async fn message(
        mut self,
        limit: usize,
        connection: &ConnectionState,
    ) -> Result<ReadBody, Failure> {
        let max = limit + MARGIN_BYTES;
        let (mut frame, memory) = body::read(&mut self.body, max, frame_length, connection).await?;
        let Some(length) = decompressed_length(&frame, self.is_gzip)? else {
            frame.drain(..FRAME_BYTES);
            return Ok((frame, memory));
        };
        if length > max {
            return Err(TOO_LARGE);
        }
        let memory = body::reserve_instead(memory, frame.len(), length, connection).await?;
        Ok((busy(length > LONG_BYTES, || decompress(&frame, length))?, memory))
    }

    /// Decodes the messages of a stream as they arrive.
    pub(in crate::api) fn messages<M: Message + Default + 'static>(self) -> Requests<M> {
        Box::pin(stream::try_unfold((self, BytesMut::new()), async |(mut call, mut received)| {
            let message = call.next_message(&mut received).await?;
            Ok(message
                .map(|it| decode(it, 0))
                .transpose()?
                .map(|message| (message, (call, received))))
        }))
    }

    /// Returns `None` if the client has ended its side, or has disappeared.
    async fn next_message(&mut self, received: &mut BytesMut) -> Result<Option<Vec<u8>>, Failure> {
        loop {
            let length = frame_length(received);
            if length.is_some_and(|length| length - FRAME_BYTES > MAX_STREAMED_BYTES) {
                return Err(TOO_LONG);
            }
            if let Some(length) = length.filter(|length| received.len() >= *length) {
                let frame = received.split_to(length);
                return match decompressed_length(&frame, self.is_gzip)? {
                    None => Ok(Some(frame[FRAME_BYTES..].to_vec())),
                    Some(length @ ..=MAX_STREAMED_BYTES) => decompress(&frame, length).map(Some),
                    Some(_) => Err(TOO_LONG),
                };
            }
            let Some(Ok(frame)) = self.body.frame().await else { return Ok(None) };
            if let Ok(data) = frame.into_data() {
                received.extend_from_slice(&data);
            }
        }
    }
}

/// Returns the length of the frame that begins with these bytes, once they show it.
fn frame_length(start: &[u8]) -> Option<usize> {
    let [_, length @ ..] = start.first_chunk::<FRAME_BYTES>()?;
    Some(FRAME_BYTES.saturating_add(u32::from_be_bytes(*length) as usize))
}

/// Checks a frame. If it is compressed, returns the length that the end of gzip announces (RFC 1952).
fn decompressed_length(frame: &[u8], is_gzip: bool) -> Result<Option<usize>, Failure> {
    if frame_length(frame) != Some(frame.len()) {
        return Err(MALFORMED);
    }
    match (frame[0], frame[FRAME_BYTES..].last_chunk()) {
        (0, _) => Ok(None),
        _ if !is_gzip => Err(NOT_GZIP),
        (_, Some(length)) => Ok(Some(u32::from_le_bytes(*length) as usize)),
        (_, None) => Err(MALFORMED),
    }
}

/// Decompresses the message of a frame. It must have exactly this length.
fn decompress(frame: &[u8], length: usize) -> Result<Vec<u8>, Failure> {
    let (mut decoder, mut message) = (GzDecoder::new(&frame[FRAME_BYTES..]), vec![0; length]);
    decoder.read_exact(&mut message).map_err(|_| MALFORMED)?;
    // This also verifies the checksum.
    let has_ended = matches!(decoder.read(&mut [0]), Ok(0));
    has_ended.then_some(message).ok_or(MALFORMED)
}

/// Decodes a message that is known to have so many operations.
pub(in crate::api) fn decode<M: Message + Default>(
    message: Vec<u8>,
    operations: usize,
) -> Result<M, Failure> {
    let left = MAX_READS + OPERATION_READS * operations;
    let mut bytes = CountedReads { bytes: Bytes::from(message), left };
    let message = M::decode(&mut bytes);
    if bytes.left == 0 {
        return Err(TOO_MANY_FIELDS);
    }
    message.map_err(|_| MALFORMED)
}

/// A message that ends when it was read too many times.
struct CountedReads {
    bytes: Bytes,
    left: usize,
}

impl Buf for CountedReads {
    fn remaining(&self) -> usize {
        self.chunk().len()
    }

    fn chunk(&self) -> &[u8] {
        if self.left == 0 { &[] } else { &self.bytes }
    }

    fn advance(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(1);
        self.bytes.advance(bytes);
    }

    /// Shares the bytes of the message.
    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        self.left = self.left.saturating_sub(1);
        self.bytes.split_to(length)
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::fuzz::fuzz;
    use flate2::Compression;
    use flate2::bufread::GzEncoder;

    use super::*;

    fn compressed(message: &[u8]) -> Vec<u8> {
        let mut gzip = Vec::new();
        GzEncoder::new(message, Compression::fast()).read_to_end(&mut gzip).unwrap();
        [&[1][..], &u32::try_from(gzip.len()).unwrap().to_be_bytes(), &gzip].concat()
    }

    #[test]
    fn message_must_fill_its_frame() {
        assert_eq!(decompressed_length(b"\0\0\0\0\x03abc", false), Ok(None));
        assert_eq!(decompressed_length(b"\x01\0\0\0\x03abc", false), Err(NOT_GZIP));
        for wrong in [&b""[..], b"\0\0\0", b"\0\0\0\0\x02abc", b"\0\0\0\0\x04abc", b"\x01\0\0\0\0"]
        {
            assert_eq!(decompressed_length(wrong, true), Err(MALFORMED), "{wrong:?}");
        }
    }

    /// Memory is reserved for the announced length, so no more may be decompressed.
    #[test]
    fn compressed_message_must_have_its_announced_length() {
        let frame = compressed(&[7; 1000]);
        assert_eq!(decompressed_length(&frame, true), Ok(Some(1000)));
        assert_eq!(decompress(&frame, 1000), Ok(vec![7; 1000]));
        for wrong in [0, 999, 1001] {
            assert_eq!(decompress(&frame, wrong), Err(MALFORMED), "{wrong}");
        }
    }

    #[test]
    fn fuzz_no_changed_message_is_accepted() {
        fuzz(&[&compressed(b"a message")], &["\0", "\x01"], |frame| {
            if let Ok(Some(length @ ..=MARGIN_BYTES)) = decompressed_length(frame, true) {
                assert!(decompress(frame, length).ok().is_none_or(|it| it == b"a message"));
            }
        });
    }
}
