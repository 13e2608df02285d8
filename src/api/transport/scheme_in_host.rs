//! Accepts the calls of etcd 3.4's Go client that name a whole URL as their host, such as those of
//! `etcdctl endpoint status --cluster`. hyper resets them before a handler sees them, so the socket changes
//! the received bytes before hyper reads them:
//!
//! ```text
//! :authority  http://10.0.0.1:2379   ─▶   http-@10.0.0.1:2379      a user name, which is ignored
//! ```
//!
//! `://` and `-@` both have 19 bits in the Huffman code of HPACK (RFC 7541), so no length changes. Only the
//! first request of a connection has the text. Later ones refer to its entry in HPACK's table, which is one
//! byte smaller here, and so never evicted earlier than the client expects.

/// The lengths of a client's preface and of the header of a frame (RFC 9113).
const PREFACE: usize = 24;
const FRAME_HEADER: usize = 9;

/// The type of a frame with headers, and its flags for padding and priority, which move them.
const HEADERS: u8 = 1;
const MOVED: u8 = 0x28;

/// The first byte of the field `:authority` with a new value.
const AUTHORITY: u8 = 0x41;

/// The Huffman codes of `http` and `https`, with their lengths in bits.
const SCHEMES: [(u64, u32); 2] = [(0x27_4a6b, 22), (0x4e9_4d68, 27)];

/// The codes of `://` and of `-@`, and their length.
const SEPARATOR: u64 = 0x5_c618;
const REPLACEMENT: u64 = 0x2_dffa;
const BITS: u32 = 19;

/// Looks for the first request in what a client sends.
#[derive(Debug)]
pub(super) struct FirstRequest {
    /// The number of bytes before the next frame; `None` once the search is over.
    distance: Option<usize>,
}

impl Default for FirstRequest {
    fn default() -> Self {
        Self { distance: Some(PREFACE) }
    }
}

impl FirstRequest {
    /// Changes the next received bytes, if they contain such a host. It is missed if a read ends within the
    /// first bytes of a frame, which this client writes at once.
    pub(super) fn correct(&mut self, mut bytes: &mut [u8]) {
        while let Some(distance) = self.distance.take() {
            if distance >= bytes.len() {
                self.distance = Some(distance - bytes.len());
                return;
            }
            let Some((header, rest)) = bytes[distance..].split_first_chunk_mut::<FRAME_HEADER>()
            else {
                return;
            };
            let [high, middle, low, kind, flags, ..] = *header;
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            if kind != HEADERS {
                self.distance = Some(length);
            } else if flags & MOVED == 0 {
                let received = length.min(rest.len());
                if let Some(host) = host_in(&mut rest[..received]) {
                    replace_separator(host);
                }
            }
            bytes = rest;
        }
    }
}

/// Returns the beginning of a Huffman-coded host. Only short fields with well-known names may precede it.
fn host_in(mut fields: &mut [u8]) -> Option<&mut [u8; 8]> {
    loop {
        let length = match *fields {
            [AUTHORITY, 0x88..=0xfe, ..] => return fields[2..].first_chunk_mut(),
            [0x81..=0xfe, ..] => 1,
            [0x42..0x7f, length, ..] if length & 0x7f < 0x7f => 2 + usize::from(length & 0x7f),
            _ => return None,
        };
        fields = fields.get_mut(length..)?;
    }
}

fn replace_separator(host: &mut [u8; 8]) {
    let code = u64::from_be_bytes(*host);
    for (scheme, bits) in SCHEMES {
        let rest = u64::BITS - bits - BITS;
        if code >> rest == scheme << BITS | SEPARATOR {
            *host = (code ^ ((SEPARATOR ^ REPLACEMENT) << rest)).to_be_bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::fuzz::fuzz;

    /// The preface, empty settings, and a request for `https://www.example.com` (RFC 7541, C.6.1).
    const SENT: &[u8] =
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x14\x01\x04\0\0\0\x01\
        \x83\x41\x91\x9d\x29\xad\x17\x18\x63\xc7\x8f\x0b\x97\xc8\xe9\xae\x82\xae\x43\xd3";

    /// Returns the places of the bytes that change when they arrive in two parts.
    fn changed(sent: &[u8], first: usize) -> Vec<usize> {
        let (mut received, mut request) = (sent.to_vec(), FirstRequest::default());
        let (first, second) = received.split_at_mut(first);
        request.correct(first);
        request.correct(second);
        (0..sent.len()).filter(|at| sent[*at] != received[*at]).collect()
    }

    #[test]
    fn fuzz_only_the_separator_changes() {
        for first in [0, 16, PREFACE, PREFACE + FRAME_HEADER] {
            assert_eq!(changed(SENT, first), [48, 49, 50]);
        }
        fuzz(&[SENT], &["A", "\x01"], |sent| assert!(changed(sent, sent.len() / 4).len() <= 4));
    }
}
