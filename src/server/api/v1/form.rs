//! Forms: the urlencoded text in which clients send fields, and how other bodies are recognized.
//!
//! ```text
//! value=hello&ttl=5                       a form
//! {"value":"hello"}                       JSON: curl --json, or -d
//! --a1b2                                  multipart: curl -F
//! Content-Disposition: form-data; …
//! hello                                   a file: curl -T, or -d @FILE
//! ```
//!
//! Only the content counts. The first etcd accepted forms with any `Content-Type` or none, and
//! `curl -d` declares whatever it sends as a form. A raw value can be anything, so there only the
//! `Content-Type` reveals `curl -F`.

use std::borrow::Cow;

use hyper::header::{self, HeaderMap, HeaderValue};
use percent_encoding::percent_decode;

use super::problem::Problem;
use crate::api::transport::error_code::ErrorCode;

/// Refuses a body that is not a form.
pub(super) fn check_form(body: &[u8], is_known: impl Fn(&[u8]) -> bool) -> Result<(), Problem> {
    if is_form(body, is_known) {
        return Ok(());
    }
    let text = "body is not a form: use curl --data-urlencode value@FILE, or ?raw=true to store \
                the body as it is";
    Err(Problem::new(ErrorCode::UnsupportedBody, text))
}

/// Refuses a raw value that is declared as multipart: its envelope would become the value.
pub(super) fn check_raw(headers: &HeaderMap) -> Result<(), Problem> {
    let kind = headers.get(header::CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    let kind = kind.split(|byte| *byte == b';').next().unwrap_or_default();
    if kind.trim_ascii().eq_ignore_ascii_case(b"multipart/form-data") {
        let text = "raw value must not be multipart: use curl -T FILE instead of -F";
        return Err(Problem::new(ErrorCode::UnsupportedBody, text));
    }
    Ok(())
}

/// Returns whether a body is a form. If it begins with a known field, its value may contain
/// anything, since clients forget to encode it. Otherwise the body must look like the output of a
/// form encoder, which leaves neither line breaks nor most punctuation.
fn is_form(body: &[u8], is_known: impl Fn(&[u8]) -> bool) -> bool {
    let Some(start) = body.iter().position(|byte| *byte != b'&') else { return true };
    let body = &body[start..];
    let name = body.split(|byte| matches!(byte, b'=' | b'&')).next().unwrap_or_default();
    if is_known(name) || is_known(&decode(name)) {
        return true;
    }
    let is_word = name.len() == body.len();
    !is_word && name.iter().copied().all(is_unreserved) && memchr::memchr(b'\n', body).is_none()
}

/// Returns whether an encoder may leave a character in a name, or produces it. Encoders for forms
/// (URL Standard) and for URLs (`encodeURIComponent`) differ slightly.
fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.*~!'()%+".contains(&byte)
}

/// Decodes urlencoded text. Text without escapes is returned as it is.
pub(super) fn decode(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.iter().any(|byte| matches!(byte, b'+' | b'%')) {
        return Cow::Borrowed(text);
    }
    let mut decoded = text.to_vec();
    let length = decode_in_place(&mut decoded);
    decoded.truncate(length);
    Cow::Owned(decoded)
}

/// Decodes urlencoded text in place. Returns the length of the result, which is never longer.
pub(super) fn decode_in_place(text: &mut [u8]) -> usize {
    let Some(first) = memchr::memchr2(b'+', b'%', text) else { return text.len() };
    for byte in &mut text[first..] {
        if *byte == b'+' {
            *byte = b' ';
        }
    }
    let Cow::Owned(decoded) = Cow::from(percent_decode(text)) else { return text.len() };
    text[..decoded.len()].copy_from_slice(&decoded);
    decoded.len()
}

#[cfg(test)]
mod tests {
    use etcd_base::util::fuzz::fuzz;

    use super::*;

    #[test]
    fn fuzzed_text_is_decoded_like_a_url() {
        fuzz(&["value=%41+b", "a%2Fb%zz%", "+%2B%e2%82%AC"], &["%", "+", "%0", "%fF"], |text| {
            let spaced: Vec<_> =
                text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
            let expected: Vec<_> = percent_decode(&spaced).collect();
            assert_eq!(*decode(text), expected);
        });
    }

    fn is_accepted(body: &str) -> bool {
        is_form(body.as_bytes(), |name| [&b"value"[..], b"ttl"].contains(&name))
    }

    #[test]
    fn forms_are_accepted() {
        for body in [
            "",
            "&&",
            "value=x",
            "&value=x",
            "value",
            "v%61lue={\"a\":1}",
            "value=\n{\"a\": \"b&c\"}\n",
            "value=a&{}",
            "TTL=5&value=x",
            "wait=true",
            "a%5B0%5D=x&b",
            "pretty&wait",
            "=x",
        ] {
            assert!(is_accepted(body), "{body}");
        }
    }

    #[test]
    fn other_bodies_are_refused() {
        for body in [
            "{}",
            r#"{"value":"x"}"#,
            r#"{"url":"http://h/?a=1&value=2"}"#,
            r#" ["value=x"]"#,
            r#""value=x""#,
            "5",
            "null",
            "hello",
            "Hello world=1",
            "--a1b2\r\nContent-Disposition: form-data; name=\"value\"\r\n\r\nx\r\n--a1b2--\r\n",
            "------=_Part_1\r\nContent-Disposition: form-data; name=\"value\"\r\n\r\nx\r\n",
            "PORT=80\nHOST=localhost\n",
            "<a b=\"c\"/>",
            "# value=x",
            "\u{feff}value=x",
            "\0=",
        ] {
            assert!(!is_accepted(body), "{body}");
        }
    }
}
