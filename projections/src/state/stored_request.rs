//! The record of a request, as checkpoints store it.
//!
//! ```text
//! {"requested":{…},"index":7,"time":"…","came":{"event":{…}},"changed":1}
//! {"requested":{…},"index":8,"time":"…","came":{"refused":"keyNotFound"},"changed":0}
//! ```
//!
//! The names here are part of the format. It differs from a [`RequestRecord`] in two more ways: a value is
//! always its [text](Value::encoded), also in a packed checkpoint, and a refresh is listed among the refusals.

use std::sync::Arc;

use etcd_log::{EventNumber, Index, KeyPath, LogTime, UserName, Value};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::model::event::{TreeChange, TreeEvent};
use crate::model::refusal::Refusal;
use crate::model::request::{RecordedResult, RequestRecord, Requested};

/// Writes a record. Fails for a refusal that the format does not have.
pub(super) fn serialize<S: Serializer>(
    record: &RequestRecord,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let RequestRecord { request, index, time, result, changed } = record.clone();
    let result = match result {
        RecordedResult::Succeeded(event) if matches!(event.change, TreeChange::Refresh { .. }) => {
            StoredResult::Refused(StoredRefusal::Refreshed(StoredEvent::from(&*event)))
        }
        RecordedResult::Succeeded(event) => StoredResult::Event(StoredEvent::from(&*event)),
        RecordedResult::Refused(refusal) => {
            StoredResult::Refused(StoredRefusal::of(refusal).map_err(S::Error::custom)?)
        }
        RecordedResult::Evicted => StoredResult::Evicted,
    };
    StoredRequest { request, index, time, result, changed }.serialize(serializer)
}

/// Reads a record.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Arc<RequestRecord>, D::Error> {
    let StoredRequest { request, index, time, result, changed } =
        StoredRequest::deserialize(deserializer)?;
    let result = match result {
        StoredResult::Event(event) => RecordedResult::Succeeded(Arc::new(event.into())),
        StoredResult::Refused(refusal) => refusal.into_result(),
        StoredResult::Evicted => RecordedResult::Evicted,
    };
    Ok(Arc::new(RequestRecord { request, index, time, result, changed }))
}

/// A [`RequestRecord`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredRequest {
    #[serde(rename = "requested")]
    request: Arc<Requested>,
    index: Index,
    time: LogTime,
    #[serde(rename = "came")]
    result: StoredResult,
    changed: u32,
}

/// A [`RecordedResult`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
enum StoredResult {
    Event(StoredEvent),
    Refused(StoredRefusal),
    #[serde(rename = "letGo")]
    Evicted,
}

/// A [`Refusal`] of a command that can have a request id, or a refresh.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
enum StoredRefusal {
    KeyNotFound,
    TestFailed { found: Arc<str>, expected: Arc<str> },
    NotAFile(KeyPath),
    NotADirectory(KeyPath),
    NotEmpty(KeyPath),
    KeyExists(KeyPath),
    Overtaken { base: Index },
    NothingToDo,
    Refreshed(StoredEvent),
    Reserved(KeyPath),
    InvalidMachine(Arc<str>),
}

impl StoredRefusal {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the format has no other refusals")]
    fn of(refusal: Refusal) -> Result<Self, String> {
        Ok(match refusal {
            Refusal::KeyNotFound => Self::KeyNotFound,
            Refusal::TestFailed { found, expected } => {
                Self::TestFailed { found: Arc::from(&found), expected: Arc::from(&expected) }
            }
            Refusal::NotAFile(key) => Self::NotAFile(key),
            Refusal::NotADirectory(key) => Self::NotADirectory(key),
            Refusal::NotEmpty(key) => Self::NotEmpty(key),
            Refusal::KeyExists(key) => Self::KeyExists(key),
            Refusal::Overtaken { base } => Self::Overtaken { base },
            Refusal::NothingToDo => Self::NothingToDo,
            Refusal::Reserved(key) => Self::Reserved(key),
            Refusal::InvalidMachine(name) => Self::InvalidMachine(name),
            other => return Err(format!("a checkpoint cannot store this refusal: {other}")),
        })
    }

    fn into_result(self) -> RecordedResult {
        RecordedResult::Refused(match self {
            Self::Refreshed(event) => return RecordedResult::Succeeded(Arc::new(event.into())),
            Self::KeyNotFound => Refusal::KeyNotFound,
            Self::TestFailed { found, expected } => {
                Refusal::TestFailed { found: Value::from(&found), expected: Value::from(&expected) }
            }
            Self::NotAFile(key) => Refusal::NotAFile(key),
            Self::NotADirectory(key) => Refusal::NotADirectory(key),
            Self::NotEmpty(key) => Refusal::NotEmpty(key),
            Self::KeyExists(key) => Refusal::KeyExists(key),
            Self::Overtaken { base } => Refusal::Overtaken { base },
            Self::NothingToDo => Refusal::NothingToDo,
            Self::Reserved(key) => Refusal::Reserved(key),
            Self::InvalidMachine(name) => Refusal::InvalidMachine(name),
        })
    }
}

/// A [`TreeEvent`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredEvent {
    number: EventNumber,
    index: Index,
    time: LogTime,
    key: KeyPath,
    change: StoredChange,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    by: Option<UserName>,
}

impl From<&TreeEvent> for StoredEvent {
    fn from(event: &TreeEvent) -> Self {
        let TreeEvent { number, index, time, key, change, by } = event.clone();
        Self { number, index, time, key, change: change.into(), by }
    }
}

impl From<StoredEvent> for TreeEvent {
    fn from(event: StoredEvent) -> Self {
        let StoredEvent { number, index, time, key, change, by } = event;
        Self { number, index, time, key, change: change.into(), by }
    }
}

/// A [`TreeChange`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
enum StoredChange {
    Set {
        value: Arc<str>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prev: Option<Arc<str>>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
    },
    Delete {
        prev: Arc<str>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
    },
    DeleteDir,
    Expire {
        prev: Arc<str>,
        deadline: LogTime,
    },
    Refresh {
        deadline: LogTime,
    },
}

impl From<TreeChange> for StoredChange {
    fn from(change: TreeChange) -> Self {
        match change {
            TreeChange::Set { value, prev, deadline } => {
                Self::Set { value: Arc::from(&value), prev: prev.as_ref().map(Arc::from), deadline }
            }
            TreeChange::Delete { prev, deadline } => {
                Self::Delete { prev: Arc::from(&prev), deadline }
            }
            TreeChange::DeleteDir => Self::DeleteDir,
            TreeChange::Expire { prev, deadline } => {
                Self::Expire { prev: Arc::from(&prev), deadline }
            }
            TreeChange::Refresh { deadline } => Self::Refresh { deadline },
        }
    }
}

impl From<StoredChange> for TreeChange {
    fn from(change: StoredChange) -> Self {
        match change {
            StoredChange::Set { value, prev, deadline } => Self::Set {
                value: Value::from(&value),
                prev: prev.as_ref().map(Value::from),
                deadline,
            },
            StoredChange::Delete { prev, deadline } => {
                Self::Delete { prev: Value::from(&prev), deadline }
            }
            StoredChange::DeleteDir => Self::DeleteDir,
            StoredChange::Expire { prev, deadline } => {
                Self::Expire { prev: Value::from(&prev), deadline }
            }
            StoredChange::Refresh { deadline } => Self::Refresh { deadline },
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{pack, unpack};

    use crate::state::snapshot::CheckpointItem;

    const TIME: &str = r#""time":"1970-01-01T00:00:01.000000000Z""#;
    const DEADLINE: &str = r#""deadline":"1970-01-01T00:00:09.000000000Z""#;
    const BINARY: &str = "data:;base64,AP8=";

    fn item(result: &str) -> String {
        let request = r#""requested":{"id":"r1","hash":"0000000000000001"}"#;
        format!(r#"{{"request":{{{request},"index":7,{TIME},"came":{result},"changed":1}}}}"#)
    }

    fn event(change: &str) -> String {
        format!(r#"{{"number":5,"index":7,{TIME},"key":"/a","change":{change},"by":"alice"}}"#)
    }

    /// This is part of the format: do not change a row, only add new ones.
    #[test]
    fn each_result_is_written_as_it_is_read() {
        let changes = [
            r#"{"set":{"value":"x"}}"#.to_owned(),
            format!(r#"{{"set":{{"value":"x","prev":"{BINARY}",{DEADLINE}}}}}"#),
            format!(r#"{{"delete":{{"prev":"x",{DEADLINE}}}}}"#),
            r#""deleteDir""#.to_owned(),
        ];
        let refresh = event(&format!(r#"{{"refresh":{{{DEADLINE}}}}}"#));
        let refusals = [
            r#""keyNotFound""#,
            r#"{"testFailed":{"found":"x","expected":"y"}}"#,
            r#"{"notAFile":"/a"}"#,
            r#"{"notADirectory":"/a"}"#,
            r#"{"notEmpty":"/a"}"#,
            r#"{"keyExists":"/a"}"#,
            r#"{"overtaken":{"base":3}}"#,
            r#""nothingToDo""#,
            r#"{"reserved":"/_etcd"}"#,
            r#"{"invalidMachine":"a b"}"#,
            &format!(r#"{{"refreshed":{refresh}}}"#),
        ];

        let mut results = vec![r#""letGo""#.to_owned()];
        results.extend(changes.map(|change| format!(r#"{{"event":{}}}"#, event(&change))));
        results.extend(refusals.map(|refusal| format!(r#"{{"refused":{refusal}}}"#)));
        for result in results {
            let stored = item(&result);
            let read: CheckpointItem = serde_json::from_str(&stored).unwrap();
            assert_eq!(serde_json::to_string(&read).unwrap(), stored);
        }
    }

    #[test]
    fn binary_value_is_packed_as_its_text() {
        let set = event(&format!(r#"{{"set":{{"value":"{BINARY}"}}}}"#));
        let stored = item(&format!(r#"{{"event":{set}}}"#));
        let read: CheckpointItem = serde_json::from_str(&stored).unwrap();

        let mut packed = Vec::new();
        pack(&mut packed, &read);
        assert!(String::from_utf8_lossy(&packed).contains(BINARY));
        assert_eq!(unpack::<CheckpointItem>(&packed).unwrap(), read);
    }
}
