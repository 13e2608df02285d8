//! The keys of another cluster, as `etcd list -r --json` and `/v1/keys/?recursive=true` print
//! them, or as `jq` prints them again.
//!
//! ```text
//! {"action":"GET","key":"/app/port","value":"80","index":41}
//! {"action":"GET","key":"/job","value":"1","expiration":"2026-12-20T04:31:16Z","ttl":4,"index":41}
//! {"action":"ERASED","key":"/pw","index":41,"erased":{"index":57}}
//! {"action":"STATE","key":"/","index":41,"event":40}       the end, with `stream=true`
//! {"error":"…"}                                            the listing is incomplete
//! ```

use std::io::BufRead;

use chrono::{DateTime, Utc};
use etcd_base::util::printable::Printable;
use etcd_log::{KeyPath, decode_value, unescape_key};
use etcd_projections::is_reserved;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::entry::{Content, Entry, Format, InputPosition, SkipReason};
use super::export::{Each, ReadError};
use super::lines::next_line;

/// Why a listing with directories is refused: the keys below them are missing.
const NOT_RECURSIVE: &str =
    "this lists only one directory; export with etcd list -r, or with recursive=true";

/// The maximum length of a line. A value of 1 MiB has up to 6 MiB in JSON.
const LINE_BYTES: usize = 32 << 20;

/// The maximum number of lines of an indented object, which has one for each field.
const OBJECT_LINES: u64 = 16;

/// An object of a listing.
#[derive(Deserialize)]
pub(super) struct Listed {
    pub(super) action: Option<String>,
    #[serde(alias = "Key")]
    pub(super) key: Option<String>,
    /// The text that stores the value; absent for a directory.
    #[serde(alias = "Value")]
    pub(super) value: Option<String>,
    /// The erasure of the value. Listings that releases up to 0.9.0 have written have an empty value beside it.
    #[serde(alias = "Erased")]
    erased: Option<IgnoredAny>,
    #[serde(default)]
    dir: bool,
    expiration: Option<DateTime<Utc>>,
    /// Why the machine ended the listing early.
    pub(super) error: Option<String>,
}

/// Passes each key to `each`.
pub(super) fn read(mut input: impl BufRead, each: Each<'_>) -> Result<(), ReadError> {
    let (mut text, mut more, mut number) = (Vec::new(), Vec::new(), 0);
    while next_line(&mut input, &mut text, LINE_BYTES)? {
        number += 1;
        if text.trim_ascii().is_empty() {
            continue;
        }
        let line = number;
        let mut listed = serde_json::from_slice::<Listed>(&text);
        while listed.as_ref().is_err_and(serde_json::Error::is_eof)
            && number - line < OBJECT_LINES
            && next_line(&mut input, &mut more, LINE_BYTES)?
        {
            number += 1;
            text.push(b'\n');
            text.append(&mut more);
            listed = serde_json::from_slice(&text);
        }
        let listed = listed.map_err(|error| without_place(&error));
        let entry = listed.and_then(|listed| listed.into_entry(InputPosition::Line(line)));
        if let Some(entry) = entry.map_err(|why| ReadError::Line { line, why })? {
            each(entry)?;
        }
    }
    Ok(())
}

impl Listed {
    /// Returns the entry; `None` for the end of the listing. The error is why the listing is refused.
    pub(super) fn into_entry(self, place: InputPosition) -> Result<Option<Entry>, String> {
        let Self { action, key, value, erased, dir, expiration: expires, error } = self;
        if let Some(error) = error {
            return Err(format!("the listing is incomplete: {}", Printable(error)));
        }
        let (key, value) = match (action.as_deref().unwrap_or("GET"), key, value) {
            ("STATE", ..) => return Ok(None),
            ("GET", Some(key), _) if erased.is_some() => (key, None),
            ("ERASED", Some(key), _) => (key, None),
            ("GET", Some(key), Some(value)) => (key, Some(value)),
            ("GET", Some(_), None) if dir => return Err(NOT_RECURSIVE.to_owned()),
            ("GET", Some(key), None) => {
                return Err(format!("{} has no value; export with the values", Printable(key)));
            }
            _ => return Err("not a key of a listing".to_owned()),
        };
        let content = if KeyPath::from_escaped(&key).is_some_and(|key| is_reserved(&key)) {
            Err(SkipReason::System)
        } else if let Some(value) = value {
            Ok(Content { value: decode_value(&value).into_owned(), expires, has_lease: false })
        } else {
            Err(SkipReason::Erased)
        };
        Ok(Some(Entry {
            format: Format::Etcd,
            place,
            key: unescape_key(&key).into_owned(),
            content,
        }))
    }
}

/// Returns the text of an error without its place, which counts from the beginning of the line.
fn without_place(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    text.strip_suffix(&place).unwrap_or(&text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::export::tests::shown;

    #[test]
    fn listing_of_another_cluster_is_read() {
        let text = r#"{"action":"GET","key":"/_etcd/machines/a","value":"x","index":41}
{"action":"GET","key":"/bin","value":"data:;base64,AP8=","index":41}
{"action":"GET","key":"/job","value":"a\nb","expiration":"2026-12-20T13:00:00.5+00:00","ttl":9,"index":41}
{"action":"STATE","key":"/","index":41,"event":40}
"#;
        let expected = r"line 1 /_etcd/machines/a: belongs to the system of the other cluster
line 2 /bin=\x00\xff
line 3 /job=a\nb until 2026-12-20T13:00:00.500+00:00
";
        assert_eq!(shown(text.as_bytes(), None).unwrap(), expected);
    }

    #[test]
    fn listing_is_read_as_other_programs_write_it_again() {
        let indented = "{\n  \"action\": \"GET\",\n  \"key\": \"a\",\n  \"value\": \"8080\"\n}\n";
        for (text, expected) in [
            (indented.repeat(2), "line 1 a=8080\nline 6 a=8080\n"),
            (format!("[\n{indented}]"), ".[0] a=8080\n"),
            (r#"[{"action":"GET","key":"a","value":"8080"}]"#.to_owned(), ".[0] a=8080\n"),
            (r#"{"value": "8080", "key": "a", "action": "GET"}"#.to_owned(), "line 1 a=8080\n"),
        ] {
            assert_eq!(shown(text.as_bytes(), None).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn incomplete_listing_is_refused() {
        let first = r#"{"action":"GET","key":"/a","value":"1","index":4}"#;
        for (second, why) in [
            (r#"{"action":"GET","key":"/b"#, "line 2: EOF while parsing a string"),
            (r#"{"error":"too slow"}"#, "line 2: the listing is incomplete: too slow"),
            (
                r#"{"action":"GET","key":"/dir","dir":true,"index":4}"#,
                "line 2: this lists only one directory; export with etcd list -r, or with recursive=true",
            ),
            (r#"{"action":"GET","key":"/b"}"#, "line 2: /b has no value; export with the values"),
            (r#"{"action":"DELETE","key":"/a","index":5}"#, "line 2: not a key of a listing"),
        ] {
            let text = format!("{first}\n{second}");
            assert_eq!(shown(text.as_bytes(), None), Err(why.to_owned()));
        }
    }
}
