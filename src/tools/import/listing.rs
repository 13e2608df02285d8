//! The keys of another cluster, as `etcd list / -r --json` and `/v1/keys/?recursive=true` print
//! them.
//!
//! ```text
//! {"action":"GET","key":"/app/port","value":"80","index":41}
//! {"action":"GET","key":"/job","value":"1","expiration":"2026-12-20T04:31:16Z","ttl":4,"index":41}
//! {"action":"STATE","key":"/","index":41,"event":40}       the end, with `stream=true`
//! {"error":"…"}                                            the listing is incomplete
//! ```

use std::io::BufRead;

use chrono::{DateTime, Utc};
use etcd_log::{KeyPath, decode_value};
use etcd_projections::is_reserved;
use serde::Deserialize;

use super::entry::{Content, Entry, InputPosition, SkipReason};
use super::export::{Each, ReadError};
use super::lines::next_line;
use crate::util::printable::Printable;

/// Why a listing with directories is refused: the keys below them are missing.
pub(super) const NOT_RECURSIVE: &str =
    "this lists only one directory; export with etcd list -r, or with recursive=true";

/// The maximum length of a line. A value of 1 MiB has up to 6 MiB in JSON.
const LINE_BYTES: usize = 32 << 20;

#[derive(Deserialize)]
struct ListingLine {
    #[serde(default)]
    action: String,
    #[serde(default)]
    key: String,
    /// The text that stores the value; absent for a directory.
    value: Option<String>,
    expiration: Option<DateTime<Utc>>,
    /// Why the machine ended the listing early.
    error: Option<String>,
}

/// Passes each key to `each`.
pub(super) fn read(mut input: impl BufRead, each: Each<'_>) -> Result<(), ReadError> {
    let (mut text, mut number) = (Vec::new(), 0);
    while next_line(&mut input, &mut text, LINE_BYTES)? {
        number += 1;
        if text.trim_ascii().is_empty() {
            continue;
        }
        let refused = |why| ReadError::Line { line: number, why };
        let line: ListingLine =
            serde_json::from_slice(&text).map_err(|error| refused(without_place(&error)))?;
        if let Some(error) = &line.error {
            return Err(refused(format!("the listing is incomplete: {}", Printable(error))));
        }
        match (line.action.as_str(), line.value) {
            ("GET", Some(value)) => each(entry(line.key, &value, line.expiration, number))?,
            ("GET", None) => return Err(refused(NOT_RECURSIVE.to_owned())),
            ("STATE", _) => {}
            _ => return Err(refused("not a key of a listing".to_owned())),
        }
    }
    Ok(())
}

fn entry(key: String, value: &str, expires: Option<DateTime<Utc>>, number: u64) -> Entry {
    let content = if KeyPath::clean(&key).is_ok_and(|key| is_reserved(&key)) {
        Err(SkipReason::System)
    } else {
        Ok(Content { value: decode_value(value).into_owned(), expires, has_lease: false })
    };
    Entry { place: InputPosition::Line(number), key: key.into_bytes(), content }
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
    fn incomplete_listing_is_refused() {
        let first = r#"{"action":"GET","key":"/a","value":"1","index":4}"#;
        for (second, why) in [
            (r#"{"action":"GET","key":"/b"#, "line 2: EOF while parsing a string"),
            (r#"{"error":"too slow"}"#, "line 2: the listing is incomplete: too slow"),
            (
                r#"{"action":"GET","key":"/dir","dir":true,"index":4}"#,
                "line 2: this lists only one directory; export with etcd list -r, or with recursive=true",
            ),
            (r#"{"action":"DELETE","key":"/a","index":5}"#, "line 2: not a key of a listing"),
        ] {
            let text = format!("{first}\n{second}");
            assert_eq!(shown(text.as_bytes(), None), Err(why.to_owned()));
        }
    }
}
