//! Accepts HTTP/2 requests whose `:authority` is not one host and port.
//!
//! | client | sends |
//! |---|---|
//! | Go client of etcd 3.4 | `http://10.0.0.1:2379` |
//! | Go client of etcd 3.5.0 | `#initially=[http://10.0.0.1:2379]` |
//! | gRPC's C core, with several endpoints | `10.0.0.1:2379,10.0.0.2:2379` |
//!
//! hyper resets such a request, and has no setting for that. So [`AuthorityFilter`] stands between the
//! socket and hyper, as a proxy would, and overwrites the value with a valid name. It relies on the
//! protocol alone: the frames of RFC 9113, and the fields of RFC 7541.
//!
//! No frame changes its length. The entry in HPACK's table never grows, so hyper keeps it for at least as
//! long as the client refers to it.

use std::io;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use httlib_huffman::DecoderSpeed;
use hyper::http::uri::Authority;
use tokio::io::{AsyncRead, ReadBuf};

/// The length of a client's preface.
const PREFACE_BYTES: usize = 24;

/// The length of the header of a frame.
const FRAME_HEADER_BYTES: usize = 9;

/// The maximum length of the payload of a frame. hyper refuses a longer one.
const MAX_FRAME_BYTES: usize = 16 << 10;

/// The type of a frame with headers, and its flags.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The type of a frame with further headers.
const CONTINUATION: u8 = 9;

/// The index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;

/// The index of the newest entry in HPACK's dynamic table.
const FIRST_DYNAMIC_INDEX: usize = 62;

/// The bit in the length of a string that stands for the Huffman code.
const HUFFMAN: u8 = 0x80;

/// What a client sends, with valid authorities.
#[derive(Debug)]
pub(super) struct AuthorityFilter<R> {
    reader: R,
    received: BytesMut,
    /// Where the next frame begins in `received`, or will begin. What precedes it may be passed on.
    next_frame: usize,
    mode: Mode,
    table: DynamicTable,
}

/// Which entries of HPACK's dynamic table are known to have the name `:authority`: a bit for each, the newest first.
/// The 4096 bytes of the table hold at most 128 entries.
#[derive(Debug, Default)]
struct DynamicTable(u128);

impl DynamicTable {
    fn insert(&mut self, is_authority: bool) {
        self.0 = self.0 << 1 | u128::from(is_authority);
    }

    fn has_authority_at(&self, index: usize) -> bool {
        index
            .checked_sub(FIRST_DYNAMIC_INDEX)
            .is_some_and(|age| age < 128 && self.0 >> age & 1 == 1)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    BeforeFirstRequest,
    /// The first request had an invalid authority. The client sends it again whenever its table evicts it.
    Filtering,
    /// The first request had a valid authority. Nothing is inspected any more.
    Transparent,
}

impl<R> AuthorityFilter<R> {
    pub(super) fn new(reader: R) -> Self {
        let (received, mode) = (BytesMut::new(), Mode::BeforeFirstRequest);
        Self { reader, received, next_frame: PREFACE_BYTES, mode, table: DynamicTable::default() }
    }

    /// Inspects the frames that have arrived. Those with headers are held back until they are complete.
    fn inspect(&mut self) {
        while let Some(rest) = self.received.get_mut(self.next_frame..)
            && let Some((header, rest)) = rest.split_first_chunk_mut::<FRAME_HEADER_BYTES>()
        {
            let [high, middle, low, kind, flags, ..] = *header;
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            if kind == HEADERS && length <= MAX_FRAME_BYTES {
                let Some(payload) = rest.get_mut(..length) else { return };
                if replace_invalid(payload, flags, &mut self.table).is_some() {
                    self.mode = Mode::Filtering;
                } else if self.mode == Mode::BeforeFirstRequest {
                    (self.mode, self.next_frame) = (Mode::Transparent, self.received.len());
                    return;
                }
            } else if kind == CONTINUATION {
                // It moves the entries by a number that is not known here.
                self.table = DynamicTable::default();
            }
            self.next_frame += FRAME_HEADER_BYTES + length;
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for AuthorityFilter<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.received.is_empty() || self.next_frame == 0 {
            if self.mode == Mode::Transparent {
                self.received = BytesMut::new();
                return Pin::new(&mut self.reader).poll_read(cx, buffer);
            }
            let mut bytes = [MaybeUninit::uninit(); MAX_FRAME_BYTES];
            let mut bytes = ReadBuf::uninit(&mut bytes);
            ready!(Pin::new(&mut self.reader).poll_read(cx, &mut bytes))?;
            if bytes.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            self.received.extend_from_slice(bytes.filled());
            self.inspect();
        }
        let length = self.next_frame.min(self.received.len()).min(buffer.remaining());
        buffer.put_slice(&self.received[..length]);
        self.received.advance(length);
        self.next_frame -= length;
        Poll::Ready(Ok(()))
    }
}

/// Overwrites an invalid authority in the payload of a frame with headers. Returns `None` if it has none.
fn replace_invalid(payload: &mut [u8], flags: u8, table: &mut DynamicTable) -> Option<()> {
    let at = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
    let padding = if flags & PADDED == 0 { 0 } else { usize::from(*payload.first()?) };
    let mut fields = Fields { payload: &payload[..payload.len().checked_sub(padding)?], at };
    // All fields are read, since each may enter the table.
    let value = std::iter::from_fn(|| fields.next_authority(table)).last()?;
    let text = fields.text(&value)?;
    if Authority::try_from(&text[..]).is_ok() || text.len() < value.bytes.len() {
        return None;
    }
    payload[value.length_at] &= !HUFFMAN;
    payload[value.bytes].fill(b'x');
    Some(())
}

/// Reads the encoded fields of a request.
struct Fields<'p> {
    payload: &'p [u8],
    at: usize,
}

/// The place of a name or a value.
struct Literal {
    length_at: usize,
    bytes: Range<usize>,
}

impl Fields<'_> {
    /// Finds the next value of `:authority`, unless the field only refers to an earlier one.
    fn next_authority(&mut self, table: &mut DynamicTable) -> Option<Literal> {
        loop {
            let first = *self.payload.get(self.at)?;
            let (prefix_bits, has_value) = match first {
                0x80.. => (7, false),
                0x40.. => (6, true),
                0x20.. => (5, false),
                _ => (4, true),
            };
            let index = self.integer(prefix_bits)?;
            if !has_value {
                continue;
            }
            let name = if index == 0 { Some(self.literal()?) } else { None };
            let name = name.and_then(|name| self.text(&name));
            let value = self.literal()?;
            let is_authority = index == AUTHORITY_INDEX
                || table.has_authority_at(index)
                || name.is_some_and(|name| name == b":authority");
            if first >= 0x40 {
                table.insert(is_authority);
            }
            if is_authority {
                return Some(value);
            }
        }
    }

    /// Reads an integer (RFC 7541, section 5.1). Three further bytes exceed every length in a frame.
    fn integer(&mut self, prefix_bits: u32) -> Option<usize> {
        let full = (1 << prefix_bits) - 1;
        let mut number = self.byte()? & full;
        if number < full {
            return Some(number);
        }
        for shift in [0, 7, 14] {
            let byte = self.byte()?;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<usize> {
        self.at += 1;
        self.payload.get(self.at - 1).copied().map(usize::from)
    }

    fn literal(&mut self) -> Option<Literal> {
        let (length_at, length) = (self.at, self.integer(7)?);
        self.at += length;
        Some(Literal { length_at, bytes: self.at - length..self.at })
    }

    fn text(&self, literal: &Literal) -> Option<Vec<u8>> {
        let bytes = self.payload.get(literal.bytes.clone())?;
        if self.payload[literal.length_at] & HUFFMAN == 0 {
            return Some(bytes.to_vec());
        }
        let mut text = Vec::new();
        httlib_huffman::decode(bytes, &mut text, DecoderSpeed::FourBits).ok()?;
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::fuzz::fuzz;
    use futures_util::FutureExt as _;
    use tokio::io::AsyncReadExt;

    use super::*;

    /// The preface, and empty settings.
    const START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

    /// `https://www.example.com` and `www.example.com` in the Huffman code (RFC 7541, C.6.1 and C.4.1).
    const URL: &[u8] = b"\x91\x9d\x29\xad\x17\x18\x63\xc7\x8f\x0b\x97\xc8\xe9\xae\x82\xae\x43\xd3";
    const HOST: &[u8] = b"\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";

    fn frame(kind: u8, flags: u8, parts: &[&[u8]]) -> Vec<u8> {
        let payload = parts.concat();
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], &payload].concat()
    }

    /// Returns what hyper reads of bytes that arrive in two parts.
    fn filtered(sent: &[u8], first: usize) -> Vec<u8> {
        let parts = AsyncReadExt::chain(&sent[..first], &sent[first..]);
        let (mut filter, mut read) = (AuthorityFilter::new(parts), Vec::new());
        filter.read_to_end(&mut read).now_or_never().unwrap().unwrap();
        read
    }

    /// Requests in the forms of several encoders, and a body that looks like one.
    fn requests(url: &[u8], list: &[u8]) -> Vec<u8> {
        let frames = [
            frame(HEADERS, 0, &[b"\x83\x86\x41", url]),
            frame(0, 0, &[b"\x41", URL]),
            frame(HEADERS, 0, &[b"\x83\x86\xbe"]),
            frame(HEADERS, PADDED | PRIORITY, &[b"\x01\0\0\0\0\0\x3f\xe1\x1f\x01", url, b"\0"]),
            frame(HEADERS, 0, &[b"\x40\x05:path\x01/\x40\x0a:authority", list]),
            // These take the name from the dynamic table, as does a path that is no valid authority.
            frame(HEADERS, 0, &[b"\x7e", list, b"\x40\x02te\x08trailers"]),
            frame(HEADERS, 0, &[b"\x0f\x30", list, b"\x0f\x32\x02/a"]),
        ];
        [START, &frames.concat()].concat()
    }

    #[test]
    fn invalid_authorities_are_replaced_however_they_arrive() {
        let sent = requests(URL, b"\x07a:1,b:1");
        let expected = requests(b"\x11xxxxxxxxxxxxxxxxx", b"\x07xxxxxxx");
        for first in 0..=sent.len() {
            assert_eq!(filtered(&sent, first), expected, "{first}");
        }
    }

    #[test]
    fn connection_with_a_valid_authority_is_unchanged() {
        let sent = requests(HOST, b"\x07a:1,b:1");
        for first in 0..=sent.len() {
            assert_eq!(filtered(&sent, first), sent, "{first}");
        }
    }

    #[test]
    fn fuzz_bytes_are_only_overwritten() {
        fuzz(&[&requests(URL, b"\x07a:1,b:1")], &["A", "\x01", "\x7f"], |sent| {
            let read = filtered(sent, sent.len() / 2);
            let is_kept = |(read, sent): (&u8, &u8)| [*sent, sent & !HUFFMAN, b'x'].contains(read);
            assert!(read.len() <= sent.len() && read.iter().zip(sent).all(is_kept));
        });
    }
}
