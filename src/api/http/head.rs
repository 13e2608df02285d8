//! Validates the head of a request before hyper parses it.
//!
//! hyper accepts requests that a strict server must refuse: without `Host`, with lines that end in
//! a bare LF, with `Transfer-Encoding: gzip, chunked`, or with both a length and chunks. Two
//! programs may interpret these differently, which allows request smuggling. Other malformed
//! requests hyper refuses itself, but without an explanation.
//!
//! This is not a parser. It checks line endings, the version and three fields, and finds the length
//! of the request. hyper validates the target, and the names and values that it gets: it may not get
//! `Content-Length`.

/// The maximum size of a head.
pub(in crate::api) const HEAD_BYTES: usize = 16 << 10;

/// The maximum number of fields, which is also hyper's limit.
const MOST_FIELDS: usize = 100;

/// A valid head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) struct Head {
    /// The size of the head.
    pub(in crate::api) length: usize,
    /// The body that follows it.
    pub(in crate::api) body: Body,
    /// The start and the end of the line with `Content-Length`; zero if there is none.
    length_line: (usize, usize),
}

impl Head {
    /// Removes `Content-Length` from the text of this head. Returns the new size of the head.
    pub(super) fn remove_length(self, text: &mut [u8]) -> usize {
        let (start, end) = self.length_line;
        text.copy_within(end..self.length, start);
        self.length - (end - start)
    }
}

/// The body of a request, according to its head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Body {
    /// A body of this many bytes.
    Bytes(u64),
    /// A chunked body.
    Chunks,
}

/// Why a request is refused before it is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It is not an HTTP request, or malformed.
    Malformed,
    /// `Host` is missing or repeated.
    Host,
    /// A line of the head ends with LF instead of CR LF.
    BareLineFeed,
    /// `Content-Length` is not a single number.
    Length,
    /// `Transfer-Encoding` is not `chunked`.
    Coding,
    /// It has both `Content-Length` and `Transfer-Encoding`.
    LengthAndCoding,
    /// The version of HTTP is not supported.
    Version,
    /// The head is too long, or has too many fields.
    TooLarge,
    /// The head did not arrive in time.
    Slow,
}

/// Checks a head, or the part of it that has arrived. Returns `None` if the rest is missing.
///
/// # Errors
///
/// If the request is invalid, whatever may follow.
pub(in crate::api) fn check(bytes: &[u8]) -> Result<Option<Head>, Refusal> {
    // Some clients send an empty line after a body.
    let mut at = bytes.chunks_exact(2).take_while(|line| line == b"\r\n").count() * 2;
    let after_method = bytes[at..].iter().find(|byte| !byte.is_ascii_graphic());
    if bytes.get(at) == Some(&b' ') || !matches!(after_method, None | Some(b' ' | b'\r' | b'\n')) {
        // Such as a TLS handshake or a frame of another machine, which may contain no newline.
        return Err(Refusal::Malformed);
    }
    let mut fields: Option<HeadFields> = None;
    loop {
        let Some(length) = memchr::memchr(b'\n', &bytes[at..]) else {
            return if bytes.len() < HEAD_BYTES { Ok(None) } else { Err(Refusal::TooLarge) };
        };
        let line = bytes[at..at + length].strip_suffix(b"\r").ok_or(Refusal::BareLineFeed)?;
        at += length + 1;
        if at > HEAD_BYTES {
            return Err(Refusal::TooLarge);
        }
        match &mut fields {
            None => fields = Some(HeadFields::below(line)?),
            Some(fields) if line.is_empty() => {
                let length_line = fields.length_line;
                return Ok(Some(Head { length: at, body: fields.body()?, length_line }));
            }
            Some(fields) => fields.add(line, at)?,
        }
    }
}

/// The relevant fields of a head.
#[derive(Debug, Default)]
struct HeadFields {
    /// Whether the version is HTTP/1.1 rather than 1.0.
    is_1_1: bool,
    count: usize,
    hosts: usize,
    length: Option<u64>,
    length_line: (usize, usize),
    is_chunked: bool,
}

impl HeadFields {
    /// Checks the request line.
    fn below(request_line: &[u8]) -> Result<Self, Refusal> {
        // Searching for the last space would take longer.
        let usual = request_line.ends_with(b" HTTP/1.1").then_some(&b"HTTP/1.1"[..]);
        let version = usual.or_else(|| request_line.rsplit(|byte| *byte == b' ').next());
        let version = version.unwrap_or_default();
        match version {
            b"HTTP/1.1" => Ok(Self { is_1_1: true, ..Self::default() }),
            b"HTTP/1.0" => Ok(Self::default()),
            // Includes the preface of HTTP/2: `PRI * HTTP/2.0`.
            _ if version.starts_with(b"HTTP/") => Err(Refusal::Version),
            _ => Err(Refusal::Malformed),
        }
    }

    /// Checks a line whose CR LF ends at this position.
    fn add(&mut self, line: &[u8], end: usize) -> Result<(), Refusal> {
        self.count += 1;
        if self.count > MOST_FIELDS {
            return Err(Refusal::TooLarge);
        }
        if value_of(line, b"Host").is_some() {
            self.hosts += 1;
        } else if let Some(value) = value_of(line, b"Content-Length") {
            let is_first = self.length.is_none();
            self.length = number(trim_blanks(value)).filter(|_| is_first);
            self.length.ok_or(Refusal::Length)?;
            self.length_line = (end - line.len() - "\r\n".len(), end);
        } else if let Some(value) = value_of(line, b"Transfer-Encoding").map(<[u8]>::trim_ascii) {
            if self.is_chunked || !self.is_1_1 || !value.eq_ignore_ascii_case(b"chunked") {
                return Err(Refusal::Coding);
            }
            self.is_chunked = true;
        }
        Ok(())
    }

    /// Returns the body, once the head is complete.
    fn body(&self) -> Result<Body, Refusal> {
        if self.hosts > 1 || (self.is_1_1 && self.hosts == 0) {
            return Err(Refusal::Host);
        }
        match (self.length, self.is_chunked) {
            (Some(_), true) => Err(Refusal::LengthAndCoding),
            (None, true) => Ok(Body::Chunks),
            (length, false) => Ok(Body::Bytes(length.unwrap_or(0))),
        }
    }
}

/// Returns the value of a field, with the spaces around it, if the line has this name in any letter case.
fn value_of<'l, const N: usize>(line: &'l [u8], name: &[u8; N]) -> Option<&'l [u8]> {
    let (found, rest) = line.split_first_chunk::<N>()?;
    // Hardly any other name has the same length, so this is checked first.
    let value = rest.strip_prefix(b":")?;
    (found == name || found.eq_ignore_ascii_case(name)).then_some(value)
}

/// Removes the spaces and tabs around a value. `trim_ascii` would also remove CR and form feed.
fn trim_blanks(mut value: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] | [rest @ .., b' ' | b'\t'] = value {
        value = rest;
    }
    value
}

/// Parses a number of digits only; `parse` would also accept a plus sign.
pub(in crate::api) fn number(bytes: &[u8]) -> Option<u64> {
    let append = |number: u64, digit: &u8| {
        number.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into())
    };
    bytes.iter().try_fold(0, append).filter(|_| !bytes.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::fuzz::fuzz;

    /// The verdict on a prefix never changes when more data arrives, and hyper's parser finds the
    /// same end of the head in everything that is accepted.
    #[test]
    fn result_for_a_fuzzed_head_never_changes() {
        let good = [
            "GET /v1/keys/a?stale=true HTTP/1.1\r\nHost: localhost\r\nAccept: */*\r\n\r\n",
            "PUT / HTTP/1.1\r\nhost: x\r\nContent-Length: 12\r\nExpect: 100-continue\r\n\r\nvalue=abcdef",
            "POST / HTTP/1.1\r\nhost:\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nvalue\r\n0\r\n\r\n",
            "\r\nGET / HTTP/1.0\r\n\r\n",
        ];
        let words = [
            "\r\n",
            "\n",
            "\r",
            " ",
            "\t",
            ":",
            "\0",
            "Host: y\r\n",
            "Content-Length: 5\r\n",
            "Content-Length:",
            "Transfer-Encoding: chunked\r\n",
            "Transfer-Encoding: gzip, chunked\r\n",
            "HTTP/1.1",
            "HTTP/2.0",
            "\r\n\r\n",
        ];
        fuzz(&good, &words, |bytes| {
            let complete = check(bytes);
            for length in (0..bytes.len()).step_by(1 + bytes.len() / 50) {
                match check(&bytes[..length]) {
                    Ok(None) => {}
                    checked => assert_eq!(checked, complete, "at {length}"),
                }
            }
            let Ok(Some(head)) = complete else { return };
            let mut fields = [httparse::EMPTY_HEADER; 2 * MOST_FIELDS];
            let mut request = httparse::Request::new(&mut fields);
            if let Ok(httparse::Status::Complete(length)) = request.parse(bytes) {
                assert_eq!(head.length, length);
                let named = |name: &str| {
                    let is_named =
                        move |field: &&httparse::Header<'_>| field.name.eq_ignore_ascii_case(name);
                    request.headers.iter().filter(is_named).count()
                };
                assert!(named("host") <= 1 && named("content-length") <= 1);
                let is_chunked = named("transfer-encoding") == 1;
                assert_eq!(is_chunked, head.body == Body::Chunks);
            }
        });
    }

    const START: &str = "GET / HTTP/1.1\r\nHost: x\r\n";

    fn check_text(text: &str) -> Result<Option<(usize, Body)>, Refusal> {
        Ok(check(text.as_bytes())?.map(|head| complete(head.length, head.body)))
    }

    fn complete(length: usize, body: Body) -> (usize, Body) {
        (length, body)
    }

    #[test]
    fn length_is_removed_wherever_it_is() {
        for (before, after) in
            [("", "Host: x\r\n"), ("Host: x\r\nA: 1\r\n", ""), ("Host:\r\n", "B:\r\n")]
        {
            let head = |length| format!("\r\nPUT / HTTP/1.1\r\n{before}{length}{after}\r\n");
            let mut text = (head("content-LENGTH: 2\t\r\n") + "ab").into_bytes();
            let length = check(&text).unwrap().unwrap().remove_length(&mut text);
            assert_eq!(&text[..length], head("").as_bytes());
        }
    }

    #[test]
    fn complete_head_has_body_length() {
        let head = "PUT / HTTP/1.1\r\nHost:\r\nContent-Length: 12 \r\n\r\n";
        assert_eq!(check_text(head), Ok(Some(complete(head.len(), Body::Bytes(12)))));
        assert_eq!(
            check_text(&format!("{head}value=a b\nc")),
            Ok(Some(complete(head.len(), Body::Bytes(12))))
        );
        let head = "PUT / HTTP/1.1\r\ntransfer-encoding:\tChunked\r\nHOST: x\r\n\r\n";
        assert_eq!(check_text(head), Ok(Some(complete(head.len(), Body::Chunks))));
        let head = "\r\n\r\nGET / HTTP/1.0\r\n\r\n";
        assert_eq!(check_text(head), Ok(Some(complete(head.len(), Body::Bytes(0)))));
        let head = format!("{START}Hostess: y\r\nContent-Lengths: z\r\n\r\n");
        assert_eq!(check_text(&head), Ok(Some(complete(head.len(), Body::Bytes(0)))));
    }

    #[test]
    fn incomplete_head_is_pending() {
        let head = "\r\nPUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n";
        for end in 0..head.len() {
            assert_eq!(check_text(&head[..end]), Ok(None), "{end}");
        }
    }

    #[test]
    fn ambiguous_heads_are_refused() {
        for (fields, refusal) in [
            ("Host: x\r\n", Refusal::Host),
            ("Content-Length: 1\r\nContent-Length: 1\r\n", Refusal::Length),
            ("Content-Length: 1, 1\r\n", Refusal::Length),
            ("Content-Length: +1\r\n", Refusal::Length),
            ("Content-Length:\r\n", Refusal::Length),
            ("Content-Length: 7\r\r\n", Refusal::Length),
            ("Content-Length:\u{c}7\r\n", Refusal::Length),
            ("Content-Length: 18446744073709551616\r\n", Refusal::Length),
            ("Transfer-Encoding: gzip, chunked\r\n", Refusal::Coding),
            ("Transfer-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n", Refusal::Coding),
            ("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n", Refusal::Coding),
            ("Transfer-Encoding: \u{b}chunked\r\n", Refusal::Coding),
            ("Transfer-Encoding: chunked\r\nContent-Length: 1\r\n", Refusal::LengthAndCoding),
            ("Content-Length: 1\r\nTransfer-Encoding: chunked\r\n", Refusal::LengthAndCoding),
            ("X: y\n", Refusal::BareLineFeed),
            ("\n", Refusal::BareLineFeed),
        ] {
            assert_eq!(check_text(&format!("{START}{fields}\r\n")), Err(refusal), "{fields}");
        }
        assert_eq!(check_text("GET / HTTP/1.1\r\n\r\n"), Err(Refusal::Host));
        assert_eq!(check_text("GET / HTTP/1.1\n"), Err(Refusal::BareLineFeed));
        assert_eq!(check_text("\nGET / HTTP/1.1\r\n"), Err(Refusal::BareLineFeed));
        let coded = "PUT / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n";
        assert_eq!(check_text(coded), Err(Refusal::Coding));
    }

    #[test]
    fn other_versions_and_protocols_are_distinguished() {
        assert_eq!(check_text("PRI * HTTP/2.0\r\n"), Err(Refusal::Version));
        assert_eq!(check_text("GET / HTTP/1.2\r\n"), Err(Refusal::Version));
        for text in [
            "GET /\r\n",
            "nonsense\r\n",
            "\u{16}\u{3}\u{1}",
            "\r\n\0",
            " GET / HTTP/1.1",
            "etcd\u{1}",
        ] {
            assert_eq!(check_text(text), Err(Refusal::Malformed), "{text:?}");
        }
    }

    #[test]
    fn head_size_and_fields_are_limited() {
        let padded = |length: usize| {
            let rest = length - START.len() - "X: \r\n\r\n".len();
            format!("{START}X: {}\r\n\r\n", "x".repeat(rest))
        };
        assert_eq!(check_text(&padded(HEAD_BYTES)), Ok(Some(complete(HEAD_BYTES, Body::Bytes(0)))));
        assert_eq!(check_text(&padded(HEAD_BYTES + 1)), Err(Refusal::TooLarge));
        assert_eq!(check_text(&padded(HEAD_BYTES + 9)[..HEAD_BYTES]), Err(Refusal::TooLarge));
        assert_eq!(check_text(&format!("{START}{}\r\n", "X:\r\n".repeat(99))).map(|_| ()), Ok(()));
        let many = format!("{START}{}\r\n", "X:\r\n".repeat(100));
        assert_eq!(check_text(&many), Err(Refusal::TooLarge));
    }
}
