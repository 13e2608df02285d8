//! Reads an export of any format as a stream of entries.
//!
//! ```text
//! /app/port<TAB>80                                       lines
//! {"action":"GET","key":"/app/port", …                   another cluster
//! [ {"key":"app/port","flags":0,"value":"ODA="}, …       Consul
//! {"header":{…},"kvs":[{"key":"L2E=", …                  etcd 3
//! {"action":"get","node":{"dir":true,"nodes":[ …         etcd 2
//! ```
//!
//! Only one entry is in memory at a time.

use std::io::{self, BufRead, Read as _, Seek};

use chrono::{DateTime, Utc};
use etcd_log::decoded_text;
use etcd_storage::etcd_files::snapshot::is_snapshot;
use memchr::memmem;

use super::entry::{Entry, Format};
use super::{json, lines, listing, snapshot, table};

/// The bytes by which a format is recognized.
const START_BYTES: u64 = 64 << 10;

/// Receives the entries of an export, in their order.
pub(super) type Each<'a> = &'a mut dyn FnMut(Entry) -> Result<(), Closed>;

/// The receiver of the entries needs no more of them.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the import has ended")]
pub(super) struct Closed;

/// The reason why an export cannot be read to its end.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A line shows that the file is damaged, or has another format.
    #[error("line {line}: {why}")]
    Line { line: u64, why: String },
    #[error("it is empty, as after an export that failed; --allow-empty accepts it")]
    Empty,
    #[error(
        "no key has a value; export without --keys-only, or use --allow-empty if all values are empty"
    )]
    KeysOnly,
    #[error("expected lines of key<TAB>value, or JSON that Consul or etcd exported")]
    UnknownFormat,
    #[error(transparent)]
    Closed(#[from] Closed),
}

/// Reads a snapshot of etcd 3, or a text as [`read`] does.
pub(super) fn read_file(
    mut input: impl BufRead + Seek,
    format: Option<Format>,
    now: DateTime<Utc>,
    each: Each<'_>,
) -> Result<(), ReadError> {
    if is_snapshot(input.fill_buf()?) {
        return Ok(snapshot::read(input, now, each)?);
    }
    read(input, format, now, each)
}

/// Passes each entry to `each`. Without a `format`, recognizes it by the first characters.
///
/// A TTL without a time of expiry begins at `now`.
pub(super) fn read(
    input: impl BufRead,
    format: Option<Format>,
    now: DateTime<Utc>,
    each: Each<'_>,
) -> Result<(), ReadError> {
    let mut rest = decoded_text(input)?;
    let mut start = Vec::new();
    rest.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    let input = start.as_slice().chain(rest);

    let is_json = is_json(&start);
    let is_listing = is_listing(&start);
    let is_array = start.trim_ascii_start().starts_with(b"[");
    match format {
        Some(Format::Lines) => lines::read(input, each),
        Some(Format::Tsv) => table::read(input, true, each),
        Some(Format::Etcd) if !is_array => listing::read(input, each),
        None if !is_json => table::read(input, false, each),
        None if is_listing && !is_array => listing::read(input, each),
        format => json::read(input, format, now, each),
    }
}

/// Returns whether the first object of a text has the action of a listing of this API. Etcd 2 writes
/// `get` in lower case. Inside a string, the quotes would be escaped.
fn is_listing(start: &[u8]) -> bool {
    let name = br#""action""#;
    let Some(at) = memmem::find(start, name) else { return false };
    let value = start[at + name.len()..].trim_ascii_start().strip_prefix(b":");
    let value = value.unwrap_or_default().trim_ascii_start();
    [r#""GET""#, r#""ERASED""#, r#""STATE""#].iter().any(|it| value.starts_with(it.as_bytes()))
}

/// Returns whether a text begins like an array of objects, or like an object.
fn is_json(start: &[u8]) -> bool {
    let mut characters = start.iter().filter(|byte| !byte.is_ascii_whitespace());
    let first_two = (characters.next(), characters.next());
    matches!(first_two, (Some(b'['), Some(b'{' | b']')) | (Some(b'{'), Some(b'"' | b'}')))
}

#[cfg(test)]
pub(super) mod tests {
    use etcd_base::util::fuzz::fuzz;

    use super::*;

    /// The lines `PLACE KEY=VALUE`, with the lifetime, or `PLACE KEY: REASON`.
    pub(in super::super) fn shown(text: &[u8], format: Option<Format>) -> Result<String, String> {
        let mut all = String::new();
        let mut each = |Entry { place, key, content, .. }: Entry| {
            let key = key.escape_ascii();
            let line = match content {
                Ok(content) => {
                    let expires =
                        content.expires.map(|time| format!(" until {}", time.to_rfc3339()));
                    let lease = if content.has_lease { " with a lease" } else { "" };
                    let value = content.value.escape_ascii();
                    format!("{place} {key}={value}{}{lease}\n", expires.unwrap_or_default())
                }
                Err(reason) => format!("{place} {key}: {reason}\n"),
            };
            all.push_str(&line);
            Ok(())
        };
        let now = "2026-12-20T12:00:00Z".parse().unwrap();
        read(text, format, now, &mut each).map_err(|error| error.to_string())?;
        Ok(all)
    }

    #[test]
    fn format_is_recognized() {
        for (text, expected) in [
            ("", ""),
            ("\u{feff}/a\t1\r\n", "line 1 /a=1\n"),
            ("[a]\t1", "line 1 [a]=1\n"),
            ("{a}\t1", "line 1 {a}=1\n"),
            ("[]", ""),
            ("\u{feff}\r\n [\r\n\t{\"key\":\"a\",\"value\":\"MQ==\"}]\r\n", ".[0] a=1\n"),
            (r#"{"header":{}}"#, ""),
            (r#"{"kvs":[{"key":"YQ==","value":"MQ=="}]}"#, ".kvs[0] a=1\n"),
            (r#"{"action":"get","node":{"key":"/a","value":"1"}}"#, ".node /a=1\n"),
        ] {
            assert_eq!(shown(text.as_bytes(), None).as_deref(), Ok(expected), "{text}");
        }
        let json = r#"["a"]	1"#.as_bytes();
        assert_eq!(shown(json, Some(Format::Lines)).unwrap(), "line 1 [\\\"a\\\"]=1\n");
    }

    #[test]
    fn other_files_are_refused() {
        for (text, format, error) in [
            ("a\0=\0", None, "the file is UTF-16; save it as UTF-8"),
            (
                r#"{"errorCode":100}"#,
                None,
                "neither Consul nor etcd exported this at line 1 column 17",
            ),
            (r#"{"kvs":["#, None, "EOF while parsing a list at line 1 column 8"),
            (
                r#"[{"action":"GET","key":"/a","dir":true,"index":4}]"#,
                None,
                "this lists only one directory; export with etcd list -r, or with recursive=true at line 1 column 50",
            ),
            (
                r#"{"header":{},"count":2}"#,
                None,
                "this only counts keys; export without --count-only at line 1 column 23",
            ),
            ("[] []", None, "trailing characters at line 1 column 4"),
            ("/a\t1", Some(Format::Etcd3), "expected value at line 1 column 1"),
            (
                "[]",
                Some(Format::Etcd3),
                "this is an export of Consul, not an export of etcd 3 at line 1 column 2",
            ),
        ] {
            assert_eq!(shown(text.as_bytes(), format), Err(error.to_owned()), "{text}");
        }
    }

    #[test]
    fn fuzzed_exports_are_read_or_refused() {
        let valid = [
            "/a\t1\n",
            "\"/a\"\t\"1\"\"\"\r",
            r#"{"action":"GET","key":"/a","value":"1","index":4}"#,
            r#"[{"key":"a/b","flags":0,"value":"MQ=="}]"#,
            r#"{"header":{},"kvs":[{"key":"YQ==","lease":7}],"more":true,"count":1}"#,
            r#"{"node":{"dir":true,"ttl":5,"nodes":[{"key":"/a","value":"1","ttl":5}]}}"#,
        ];
        let words =
            ["\"", "{", "[", "null", "\"nodes\":", "\"expiration\":", "\\ud800", "\t", "\n"];
        fuzz(&valid, &words, |bytes| drop(shown(bytes, None)));
    }
}
