//! Idempotency keys: a write that is retried with the same key is applied once.
//!
//! ```text
//! Idempotency-Key: "0f8fad5b"   a string of RFC 8941, as in the IETF draft
//! Idempotency-Key: 0f8fad5b     the same key
//! X-Request-Id: 0f8fad5b        not a key: it identifies a request in logs
//! ```
//!
//! Service meshes and web frameworks send the same `X-Request-Id` with all requests of a trace, so
//! it cannot distinguish a retry from another write.
//!
//! A repeated write makes no event, but takes an index unless it is an undo.

use etcd_log::RequestId;
use hyper::header::HeaderName;

use super::api_request::ApiRequest;
use super::problem::Problem;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

const MALFORMED_QUOTES: &str =
    r#"Idempotency-Key: malformed quoted string; its escapes are \" and \\"#;

/// Returns the idempotency key of a write, if it has one.
///
/// # Errors
///
/// If there are several, or it is malformed.
pub(in crate::api) fn idempotency_key(request: &ApiRequest) -> Result<Option<RequestId>, Problem> {
    let mut keys = request.headers().get_all(IDEMPOTENCY_KEY).iter();
    match (keys.next(), keys.next()) {
        (Some(key), None) => parse(key.as_bytes().trim_ascii()).map(Some),
        (Some(_), Some(_)) => Err(Problem::invalid("Idempotency-Key must be sent once")),
        (None, _) => Ok(None),
    }
}

/// Parses a key, quoted or not.
fn parse(key: &[u8]) -> Result<RequestId, Problem> {
    let text = match key.strip_prefix(b"\"") {
        Some(quoted) => unquote(quoted).ok_or(Problem::invalid(MALFORMED_QUOTES))?,
        None => key.to_vec(),
    };
    let text = String::from_utf8(text).ok();
    text.and_then(|text| text.parse().ok()).ok_or_else(malformed)
}

/// Decodes a string (RFC 8941, section 4.2.5) after its opening quote. Returns `None` if it is
/// malformed or if anything follows it.
fn unquote(quoted: &[u8]) -> Option<Vec<u8>> {
    let (mut text, mut rest) = (Vec::new(), quoted.iter().copied());
    loop {
        match rest.next()? {
            b'"' => return rest.next().is_none().then_some(text),
            b'\\' => text.push(rest.next().filter(|escaped| matches!(escaped, b'"' | b'\\'))?),
            byte => text.push(byte),
        }
    }
}

fn malformed() -> Problem {
    let max = RequestId::MAX_CHARS;
    Problem::invalid(format!("Idempotency-Key must have 1 to {max} visible ASCII characters"))
}

#[cfg(test)]
mod tests {
    use etcd_base::util::fuzz::fuzz;

    use super::*;

    fn key(text: &str) -> Result<String, Problem> {
        parse(text.as_bytes()).map(|key| key.to_string())
    }

    #[test]
    fn quoted_and_plain_keys_are_the_same() {
        for (text, expected) in [
            ("x", "x"),
            (r#""x""#, "x"),
            (r#""a\"b\\c""#, r#"a"b\c"#),
            (r#"a"b\c"#, r#"a"b\c"#),
            ("a,b;c=d", "a,b;c=d"),
        ] {
            assert_eq!(key(text), Ok(expected.to_owned()), "{text}");
        }
        let longest = "x".repeat(RequestId::MAX_CHARS);
        assert_eq!(key(&format!("\"{longest}\"")), Ok(longest));
    }

    #[test]
    fn malformed_key_is_refused() {
        let long = "x".repeat(RequestId::MAX_CHARS + 1);
        for text in ["", r#""""#, "a b", r#""a b""#, "\u{e4}", "\"\u{e4}\"", &long] {
            assert_eq!(key(text), Err(malformed()), "{text}");
        }
        for text in [r#"""#, r#""x"#, r#""x\""#, r#""\x""#, r#""x"y"#, r#""x";a=1"#, r#""x", "y""#]
        {
            assert_eq!(key(text), Err(Problem::invalid(MALFORMED_QUOTES)), "{text}");
        }
    }

    /// Every valid key can be sent as a quoted string.
    #[test]
    fn fuzzed_keys_are_decoded_or_refused() {
        fuzz(&[r#""a\"b\\c""#, "0f8fad5b", r#""""#], &["\"", "\\", "\\\"", " ", "\0"], |bytes| {
            let Ok(key) = parse(bytes) else { return };
            let escaped = key.as_str().replace('\\', r"\\").replace('"', r#"\""#);
            assert_eq!(parse(format!("\"{escaped}\"").as_bytes()), Ok(key));
        });
    }
}
