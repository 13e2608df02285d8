//! The JSON form of an event, as the server sends it in a single line.
//!
//! ```text
//! {"action":"SET","key":"/foo","prevValue":"old","value":"bar","expiration":"…","ttl":4,"index":6,"event":5,"time":"…"}
//! ```
//!
//! Unknown fields are ignored, because later servers may add some. Unknown actions are an error,
//! because their effect is unknown.
//!
//! A line omits an erased value, and names the erasure in `erased` or `prevErased`.

use etcd_log::{Erased, EventNumber, Index, KeyPath, LogTime, UserName, Value};
use etcd_projections::{TreeChange, TreeEvent};
use serde::Deserialize;

use crate::error::Fault;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Line {
    action: String,
    #[serde(deserialize_with = "KeyPath::deserialize_escaped")]
    key: KeyPath,
    prev_value: Option<Value>,
    value: Option<Value>,
    prev_erased: Option<Erased>,
    erased: Option<Erased>,
    #[serde(default)]
    dir: bool,
    expiration: Option<LogTime>,
    index: Index,
    event: EventNumber,
    time: LogTime,
    by: Option<UserName>,
}

/// Parses an event from a line of JSON, as histories and event streams of the API contain it.
///
/// # Errors
///
/// If the line is not a valid event, or has an unknown action. The line `GAP` in the history of a mirror is not an
/// event.
pub fn read(line: &[u8]) -> Result<TreeEvent, Fault> {
    let unreadable = |what: String| Fault::Unreadable(what);
    let line: Line = serde_json::from_slice(line).map_err(|error| unreadable(error.to_string()))?;
    let value = line.erased.as_ref().map(placeholder).or(line.value);
    let prev = line.prev_erased.as_ref().map(placeholder).or(line.prev_value);
    let Line { action, key, dir, expiration, index, event: number, time, by, .. } = line;
    let change = match (&*action, value, prev, expiration) {
        ("SET" | "ERASED", Some(value), prev, deadline) => {
            TreeChange::Set { value, prev, deadline }
        }
        ("DELETE", None, None, None) if dir => TreeChange::DeleteDir,
        ("DELETE", None, Some(prev), deadline) => TreeChange::Delete { prev, deadline },
        ("EXPIRE", None, Some(prev), Some(deadline)) => TreeChange::Expire { prev, deadline },
        _ => return Err(unreadable(format!("{action} of {key} with unexpected fields"))),
    };
    Ok(TreeEvent { number, index, time, key, change, by })
}

/// Returns what stands for an erased value. A line does not tell its length.
fn placeholder(erased: &Erased) -> Value {
    Value::from("").erase(erased)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_with(fields: &str) -> Result<TreeEvent, Fault> {
        let time = r#""time":"1970-01-01T00:00:02.000000000+00:00""#;
        read(format!(r#"{{{fields},"index":6,"event":5,{time},"new":1}}"#).as_bytes())
    }

    #[test]
    fn each_kind_of_event_is_read() {
        let deadline = LogTime(1_500_000_000);
        let expiration = r#""expiration":"1970-01-01T01:00:01.500000000+01:00","ttl":4"#;
        let value = Value::from("bar");
        let prev = Value::from("old");
        let cases = [
            (
                r#""action":"SET","key":"/a","value":"bar","newKey":true"#.to_owned(),
                TreeChange::Set { value: value.clone(), prev: None, deadline: None },
            ),
            (
                format!(
                    r#""action":"SET","key":"/a","prevValue":"old","value":"bar",{expiration}"#
                ),
                TreeChange::Set { value, prev: Some(prev.clone()), deadline: Some(deadline) },
            ),
            (
                r#""action":"DELETE","key":"/a","prevValue":"old""#.to_owned(),
                TreeChange::Delete { prev: prev.clone(), deadline: None },
            ),
            (r#""action":"DELETE","key":"/a","dir":true"#.to_owned(), TreeChange::DeleteDir),
            (
                format!(r#""action":"EXPIRE","key":"/a","prevValue":"old",{expiration}"#),
                TreeChange::Expire { prev, deadline },
            ),
        ];
        for (fields, change) in cases {
            let read = read_with(&fields).unwrap();
            let key = KeyPath::clean("/a").unwrap();
            let (number, index, time) = (EventNumber(5), Index(6), LogTime(2_000_000_000));
            assert_eq!(read, TreeEvent { number, index, time, key, change, by: None });
        }
        let read = read_with(r#""action":"DELETE","key":"/a","dir":true,"by":"alice""#).unwrap();
        assert_eq!(read.by.map(|user| user.to_string()).as_deref(), Some("alice"));
    }

    #[test]
    fn invalid_event_is_refused() {
        for fields in [
            r#""action":"SET","key":"/a""#,
            r#""action":"ERASED","key":"/a""#,
            r#""action":"SET","key":"","value":"b""#,
            r#""action":"GET","key":"/a","value":"b""#,
            r#""action":"RESTORE","key":"/a""#,
            r#""action":"EXPIRE","key":"/a","prevValue":"b""#,
            r#""key":"/a","value":"b""#,
        ] {
            assert!(matches!(read_with(fields), Err(Fault::Unreadable(_))), "{fields}");
        }
    }
}
