//! The first state of a recording: what lets it begin later than with command 1. This page specifies its lines.
//!
//! ```text
//! {"part":{"from":41}}
//! {"state":{"index":40,"event":38,"time":"…","digest":"…","revision":36}}
//! {"directory":{"key":"/app"}}
//! {"key":{"key":"/app/port","value":"80","revisions":[2,35,4]}}
//! {"stateEnd":{"hash":"…"}}
//! {"index":41,"time":"…","commands":[…]}
//! ```
//!
//! The state has only what later commands depend on. [`StateHeader`] and [`StateItem`] describe the fields. Leases, users,
//! quotas and machines are keys below `/_etcd`, so they need no lines of their own.
//!
//! A digest covers the history, and not the state, so it would not reveal an edited key. Therefore `stateEnd` has a hash:
//! XXH3 with 128 bits over the lines from `state` on, each without surrounding white space and followed by `\n`.
//!
//! The batches begin with the command `from`. That may precede the state, if a machine has kept commands without a state to
//! apply them to. A replay passes over those.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::json_line;
use crate::types::{
    Digest, EventNumber, Index, KeyPath, LogTime, RequestHash, RequestId, Revision, SecretHash,
    Stage, UserName, Value,
};

/// The state with which a recording begins.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FirstState {
    /// Its position and its counters.
    pub header: StateHeader,
    /// Its content.
    pub items: Vec<StateItem>,
}

/// The position and the counters of a first state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StateHeader {
    /// The index of the last command that the state contains.
    pub index: Index,
    /// The number of the last event.
    pub event: EventNumber,
    /// The logged time.
    pub time: LogTime,
    /// The hash over all commits so far; absent if it would tell of a secret or of an erased value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    /// The revision of the keys.
    pub revision: Revision,
    /// The first revision after the cluster was last restored; absent if it never was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Revision>,
    /// The newest command whose request id is no longer known; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgotten: Option<Index>,
}

/// A part of a first state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum StateItem {
    /// A directory.
    Directory {
        /// Its key.
        key: KeyPath,
    },
    /// A key with a value. These are in the order of their bytes.
    Key {
        /// The key.
        key: KeyPath,
        /// The value, or the placeholder of an erased one.
        value: Value,
        /// The logged time at which it expires; absent if it does not.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
        /// The revision that created it, the last one that set it, and its version.
        revisions: (u64, u64, u64),
    },
    /// The request id of a recent command, whose retry is refused. These are in the order of their commands.
    Request {
        /// The id.
        id: RequestId,
        /// The hash of the request.
        hash: RequestHash,
        /// The authenticated user; absent if there was none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<UserName>,
        /// The index of the command.
        index: Index,
        /// Its logged time.
        time: LogTime,
    },
    /// The hash of a password or token.
    Secret {
        /// The key of the user or token.
        key: KeyPath,
        /// The hash.
        hash: SecretHash,
    },
    /// A command `stage` whose changes still wait.
    Stage {
        /// The index of the command.
        index: Index,
        /// Its logged time.
        time: LogTime,
        /// The command.
        stage: Stage,
    },
}

/// The line before the items.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HeaderLine {
    pub(super) state: StateHeader,
}

/// The line after the items.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) enum EndLine {
    StateEnd { hash: Digest },
}

/// The hash over the lines of a state.
#[derive(Default)]
pub(super) struct LineHash(Xxh3);

impl LineHash {
    pub(super) fn add(&mut self, line: &[u8]) {
        self.0.update(line.trim_ascii());
        self.0.update(b"\n");
    }

    pub(super) fn digest(&self) -> Digest {
        Digest(self.0.digest128())
    }
}

/// Writes the lines of a first state, from `state` to `stateEnd`.
pub fn write_state(
    out: &mut dyn Write,
    header: StateHeader,
    items: &mut dyn Iterator<Item = StateItem>,
) -> io::Result<()> {
    let mut hash = LineHash::default();
    let mut line = Vec::new();
    json_line::append(&mut line, &HeaderLine { state: header });
    hash.add(&line);
    out.write_all(&line)?;

    for item in items {
        line.clear();
        json_line::append(&mut line, &item);
        hash.add(&line);
        out.write_all(&line)?;
    }
    json_line::write(out, &EndLine::StateEnd { hash: hash.digest() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording::{Recording, RecordingReader};

    const BATCH: &str =
        r#"{"index":8,"time":"1970-01-01T00:00:09Z","commands":[{"delete":{"key":"/a"}}]}"#;

    fn state() -> FirstState {
        let header = StateHeader {
            index: Index(7),
            event: EventNumber(5),
            time: LogTime(1),
            digest: Some(Digest(3)),
            revision: Revision(4),
            restored: None,
            forgotten: None,
        };
        let key = KeyPath::from_bytes(b"/\xff").unwrap();
        let value = Value::binary(*b"\xfe");
        let item = StateItem::Key { key, value, deadline: None, revisions: (2, 4, 3) };
        FirstState { header, items: vec![item] }
    }

    fn recording() -> String {
        let FirstState { header, items } = state();
        let mut lines = b"{\"part\":{\"from\":8}}\n".to_vec();
        write_state(&mut lines, header, &mut items.into_iter()).unwrap();
        String::from_utf8(lines).unwrap() + BATCH
    }

    fn first_state(text: &str) -> Result<Option<FirstState>, String> {
        RecordingReader::new(text.as_bytes()).first_state().map_err(|error| error.to_string())
    }

    #[test]
    fn state_and_batches_are_read_back_with_any_newlines() {
        for text in [recording(), format!("\u{feff}{}", recording().replace('\n', "\r\n\r\n"))] {
            let mut reader = RecordingReader::new(text.as_bytes());
            assert_eq!(reader.first_state().unwrap(), Some(state()));
            assert_eq!(reader.map(|batch| batch.unwrap().index).collect::<Vec<_>>(), [Index(8)]);
        }
    }

    #[test]
    fn complete_recording_has_no_state_and_keeps_its_first_line() {
        let text = BATCH.replace(":8", ":1");
        let mut reader = RecordingReader::new(text.as_bytes());
        assert_eq!(reader.first_state().unwrap(), None);
        assert_eq!(reader.count(), 1);
    }

    /// It would apply the batches to an empty state.
    #[test]
    fn reader_that_does_not_ask_for_the_state_is_refused() {
        let error = Recording::read(recording().as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("line 1: partial log, from command #8 on"), "{error}");
    }

    /// Command 7 is deleted, which must not make the state swallow a later command.
    #[test]
    fn edited_recording_continues_directly_after_its_state() {
        let earlier = BATCH.replace(":8", ":6");
        let text = recording().replace(r#""from":8"#, r#""from":6"#);
        let text = text.replace(BATCH, &[&earlier, BATCH].join("\n"));
        let mut reader = RecordingReader::new(text.as_bytes()).edited();
        reader.first_state().unwrap();
        assert_eq!(reader.map(|batch| batch.unwrap().index).collect::<Vec<_>>(), [Index(8)]);
    }

    #[test]
    fn edited_state_is_refused() {
        let whole = recording();
        let lines: Vec<_> = whole.lines().collect();
        for (text, expected) in [
            (whole.replace("[2,4,3]", "[2,4,4]"), "line 4: the first state was edited"),
            (whole.replace(r#""event":5"#, r#""event":6"#), "line 4: the first state was edited"),
            (whole.replace(lines[2], ""), "line 4: the first state was edited"),
            (whole.replace(lines[3], ""), "line 5: not a part of a first state"),
            (lines[..3].join("\n"), "line 4: truncated within the first state"),
            (whole.replace(r#""from":8"#, r#""from":9"#), "line 1: batch begins with command #9"),
            (whole.replace(r#""from":8"#, r#""from":0"#), "line 1: batch begins with command #0"),
            ([lines[0], BATCH].join("\n"), "line 1: partial log, from command #8 on"),
        ] {
            let error = first_state(&text).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
