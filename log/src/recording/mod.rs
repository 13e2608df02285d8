//! Recorded logs: the commands of a log as JSON lines, one batch per line. This page specifies the
//! format.
//!
//! ```text
//! {"index":1,"time":"2026-11-22T10:00:00.000000000Z","commands":[{"sync":{…}},{"join":{…}}]}
//! {"index":3,"time":"2026-11-22T10:00:07.250000000Z","commands":[{"set":{…}}]}
//! {"index":4,"time":"2026-11-22T10:00:09.000000000Z","commands":[]}
//! {"end":{"index":3,"time":"2026-11-22T10:00:09.000000000Z","digest":"…"}}
//! ```
//!
//! # A line
//!
//! Each line is a JSON object in UTF-8 that ends with `\n`, up to 32 MiB long. If its commands need format 9
//! or later, they may have [`Command::MAX_BYTES`] instead. Empty lines are ignored, and so is a byte-order mark
//! before the first line, with which the text may also be UTF-16. The whole file may be compressed with gzip.
//!
//! An export escapes U+0085, U+2028 and U+2029, at which some readers cut a line. These escapes may exceed the 32 MiB.
//!
//! | field | meaning |
//! |---|---|
//! | `index` | the index of the batch's first command, from 1, without gaps; for a *tick*, which has no commands, the index of the next command |
//! | `time` | the leader's clock: RFC 3339 with nanoseconds. If it goes back, the logged time stays at its maximum |
//! | `commands` | any number of the commands below. Each takes an index, even if it is rejected |
//! | `check` | in some batches, the proposer's state *before* the batch: `index`, `event` (an event number), `time`, `digest` |
//!
//! | command | fields |
//! |---|---|
//! | `set` | `key`, `value`, and optionally `ttl` in whole seconds |
//! | `testAndSet` | `key`, `prevValue`, `value`, `ttl` as above |
//! | `delete`, `deleteDir` | `key` |
//! | `sync` | `cluster`: creates a cluster. The first command of every log |
//! | `join` | `name`, `node`, `peerUrl`, `clientUrl`: registers a machine, or updates its addresses |
//! | `leave` | `name` |
//!
//! Log format 2 adds these commands:
//!
//! | command | fields |
//! |---|---|
//! | `create` | `key`, `value`, `ttl`: sets a key that does not exist |
//! | `testAndDelete` | `key`, `prevValue` |
//! | `restore` | `key`, `at`, `base`, `changes`: succeeds only directly after command `base` |
//! | `upgrade` | `format`: the log format from here on |
//!
//! Format 3 adds `as`: `id`, `hash`, `since`, and `do`, the command with this request id. Format 4
//! adds access control:
//!
//! | command | fields |
//! |---|---|
//! | `by` | `user`, and `do`, the command; it is rejected if the user lacks permission for it |
//! | `user`, `role` | `name`, `change` |
//! | `token` | `id`, `change` |
//! | `auth` | `enabled`: whether authentication is required |
//!
//! Format 5 adds `quota`: `prefix`, and optionally `bytes`, the maximum size of the subtree.
//!
//! Format 6 adds empty values, and these commands:
//!
//! | command | fields |
//! |---|---|
//! | `deleteTree` | `key`: deletes the key, or the directory with everything below it |
//! | `refresh` | `key`, `ttl`, and optionally `prevValue`: moves the deadline of a key, and makes no event |
//! | `from` | `address`, and `do`, a command of a client without a user |
//!
//! Format 7 adds the writes of etcd v3. A range of keys is the text `START,END`, percent-encoded and
//! compared as bytes; without `END`, it has no upper bound.
//!
//! | command | fields |
//! |---|---|
//! | `txn` | `if`, conditions; `then` and `else`, steps: see `log/src/types/txn.rs` |
//! | `compact` | `revision`: earlier revisions are no longer readable |
//! | `lease` | `id`, and `change`: `grant` with seconds, `keepAlive` or `revoke` |
//! | `extendLeases` | `from`: the time from which all leases have their whole lifetime |
//!
//! Format 8 adds these commands:
//!
//! | command | fields |
//! |---|---|
//! | `skip` | none. As the only command of its batch, it takes 1,000,000,000 indexes and event numbers |
//! | `alarm` | `alarm`, with `machine` and `kind`; `raised` |
//!
//! Format 9 adds these commands. Binary values are data URLs here as before, and bytes in the log itself:
//!
//! | command | fields |
//! |---|---|
//! | `setBytes` | `key`, `value`, `ttl`, and optionally `if`: `"absent"`, or `{"value":…}` |
//! | `txn` | the step `putBytes` and the target `bytes`, like `put` and `value` |
//! | `restore` | the changes `setBytes`, like `set`, and `setLeased`, with a `lease` |
//! | `revert` | `at`, `base`, `guard`, `changes`: see [`Revert`](crate::Revert) |
//! | `stage`, `restoreStaged` | a restore in several commands: see `log/src/types/staged.rs` |
//! | `shiftLeases` | `from`, `to`: a time that does not count for leases; optionally `grace` in seconds, and `fast`: see [`LeaseShift`](crate::LeaseShift) |
//! | `member` | `node`, and a `change`: see [`MemberChange`](crate::MemberChange) |
//! | `erase`, `retain` | see [`Erase`](crate::Erase); `range`, and optionally `seconds` |
//! | `tested`, `refused` | what an erasure leaves of earlier commands: see `log/src/types/redacted.rs` |
//!
//! Format 10 adds `restrictJoins`, with `enabled`, and `openMetrics`. The hash of a password may be followed by a
//! space and a second hash: see [`SecretHash`](crate::SecretHash). `member` has the change `advertise`. Names of
//! users and roles need not be [simple](crate::UserName::is_simple). `mirror` has one step of a mirror: see
//! [`MirrorStep`](crate::MirrorStep).
//!
//! Format 11 adds `skipBy`: a `skip` with `indexes`, `events` and `revisions`. See [`SkipLengths`](crate::SkipLengths).
//!
//! Keys are clean paths: one slash before each part, and none at the end. Since format 7 they can be
//! any text of up to 4096 bytes and 128 slashes. Since format 9, any other key is an object with its
//! [escaped form](crate::escape_key): `{"escaped":"/a/␛FF"}`. Identities have 16 hexadecimal digits, digests 32.
//!
//! # Guarantees
//!
//! * **The meaning never changes.** Every version and every machine computes the same events, in
//!   the same order, and the same digest from a recording. A command with another meaning gets
//!   another name. The recordings in `tests/recorded` never change.
//! * **A recording is complete.** It contains the time, which determines expiries. The resulting
//!   state depends on nothing else.
//! * **A digest is a hash over all commits so far**, including refusals, so equal digests mean
//!   equal histories. `etcd-projections` computes it and compares it with each `check` and with
//!   the end marker.
//! * **The end marker names the last command** and its digest. The digest is absent if the
//!   recording cannot be replayed, or if it is erased. A recording without an end marker was truncated, or
//!   written by a version that wrote none; the reader decides whether to accept it.
//! * **An omitted secret is marked.** In place of the hash of a password or token, a recording may have the text
//!   [`omitted`](crate::SecretHash::OMITTED). From there on it has no checks, and its digests count as erased.
//! * **A partial log is marked.** If it does not begin with command 1, its first line is
//!   `{"part":{"from":41}}`. It can be replayed only if a [first state](first_state) follows. A reader
//!   that does not ask for that state rejects it.
//!
//! # Errors
//!
//! Reading stops at the first invalid line and reports its number: malformed JSON, an unknown field
//! or command, a line that is too long, an index that does not follow, an end marker with a wrong
//! index, or text after the end marker.
//!
//! [`Recording`] reads all batches into memory, [`RecordingReader`] one at a time.

mod error;
pub mod first_state;
mod reader;
mod text;

use std::io::BufRead;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::json_line;
use crate::types::{Batch, Check, Command, Digest, Index, LogTime};

#[doc(hidden)]
pub use self::error::IF_EDITED;
pub use self::error::RecordingError;
pub use self::reader::RecordingReader;

/// The maximum length of a line, in bytes. JSON escaping can make the largest command six times as long.
const LINE_BYTES: usize = 6 * Command::MAX_BYTES;

/// The maximum length of a line whose batch is not packed in the log.
const UNPACKED_LINE_BYTES: usize = 32 << 20;

/// A batch, as a line of a recorded log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedBatch {
    /// The index of the first command; for a tick, the index of the next command.
    pub index: Index,
    /// The leader's clock when it proposed the batch.
    pub time: LogTime,
    /// The commands, in the order of their indices.
    pub commands: Vec<Command>,
    /// The proposer's state before this batch; absent from most batches. Recordings have no Raft
    /// entries, so [`Check::entry`] is always absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Check>,
}

/// The end marker, as the last line of a recorded log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedEnd {
    /// The content of the marker.
    pub end: End,
}

/// The position at the end of a recorded log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct End {
    /// The index of the last command.
    pub index: Index,
    /// The logged time.
    pub time: LogTime,
    /// The hash over all commits; absent if the beginning of the log no longer existed, which
    /// makes it unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
}

/// The first line of a partial log, which does not begin with command 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedPart {
    /// The content of the line.
    pub part: Part,
}

/// The beginning of a partial log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// The index of its first command.
    pub from: Index,
}

/// A recorded log in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    /// The batches, in order.
    pub batches: Vec<Batch>,
    /// The index of the last command; zero if there is none.
    pub last: Index,
    /// The end marker, if there is one.
    pub end: Option<End>,
}

impl RecordedBatch {
    /// Creates the line for a batch whose first command has this index.
    pub fn new(index: Index, batch: &Batch) -> Self {
        let Batch { time, commands, check } = batch.clone();
        Self { index, time, commands, check: check.map(without_entry) }
    }

    /// Appends the line of [`Self::new`] and a newline, without a copy of the batch.
    pub fn write_line(out: &mut Vec<u8>, index: Index, batch: &Batch) {
        #[derive(Serialize)]
        struct Borrowed<'b> {
            index: Index,
            time: LogTime,
            commands: &'b [Command],
            #[serde(skip_serializing_if = "Option::is_none")]
            check: Option<Check>,
        }
        let Batch { time, commands, check } = batch;
        let check = check.map(without_entry);
        json_line::append(out, &Borrowed { index, time: *time, commands, check });
    }

    fn into_batch(self) -> Batch {
        let Self { index: _, time, commands, check } = self;
        // The entry numbers of another log are meaningless here.
        Batch { time, commands, check: check.map(without_entry) }
    }

    /// Reads all batches of a recorded log, with or without an end marker.
    ///
    /// # Errors
    ///
    /// As [`Recording::read`].
    pub fn read_all(lines: impl BufRead) -> Result<Vec<Batch>, RecordingError> {
        Ok(Recording::read(lines)?.batches)
    }
}

impl Recording {
    /// Reads a whole recorded log, with or without an end marker.
    ///
    /// # Errors
    ///
    /// If a line cannot be read, is invalid, or does not follow the one before it.
    pub fn read(lines: impl BufRead) -> Result<Self, RecordingError> {
        let mut reader = RecordingReader::new(lines);
        let batches = reader.by_ref().map(|batch| batch.map(|read| read.batch));
        let batches = batches.map(|batch| batch.map(Arc::unwrap_or_clone));
        let batches = batches.collect::<Result<_, _>>()?;
        Ok(Self { batches, last: reader.last_command(), end: reader.end() })
    }
}

fn without_entry(check: Check) -> Check {
    Check { entry: None, ..check }
}

#[cfg(test)]
mod tests {
    use std::io;

    use proptest::prelude::*;

    use super::*;
    use crate::types::{EventNumber, KeyPath, RaftIndex};

    const FIRST: &str = r#"{"index":1,"time":"1970-01-01T00:00:01Z","commands":[{"delete":{"key":"/a"}},{"delete":{"key":"/b"}}]}"#;
    const TICK: &str = r#"{"index":3,"time":"1970-01-01T00:00:02Z","commands":[]}"#;
    const END: &str = r#"{"end":{"index":2,"time":"1970-01-01T00:00:02.000000000Z"}}"#;

    fn read(lines: &[&str]) -> Result<Recording, String> {
        Recording::read(lines.join("\n").as_bytes()).map_err(|error| error.to_string())
    }

    fn set_of(value: String) -> Batch {
        let key = KeyPath::exact("/a").unwrap();
        Batch::new(LogTime(1), vec![Command::Set { key, value: value.into(), ttl: None }])
    }

    #[test]
    fn written_line_has_the_fields_of_a_recorded_batch() {
        let time = LogTime(1);
        let digest = Digest(5);
        let entry = Some(RaftIndex(2));
        let check = Check { entry, index: Index(3), event: EventNumber(4), time, digest };
        for check in [None, Some(check)] {
            let batch = Batch { check, ..set_of("b".to_owned()) };
            let mut line = Vec::new();
            RecordedBatch::write_line(&mut line, Index(7), &batch);
            let expected = serde_json::to_string(&RecordedBatch::new(Index(7), &batch)).unwrap();
            assert_eq!(String::from_utf8(line).unwrap(), expected + "\n");
        }
    }

    /// U+0085 has two bytes in the log, and six in a line.
    #[test]
    fn largest_command_of_line_breaks_is_read_back() {
        let batch = set_of("\u{85}".repeat(Command::MAX_JSON_BYTES / 2 - 1024));
        let mut line = Vec::new();
        RecordedBatch::write_line(&mut line, Index(1), &batch);
        assert!(line.len() > UNPACKED_LINE_BYTES);
        let read = RecordedBatch::read_all(&line[..]).unwrap();
        assert!(read == [batch], "another batch was read");
    }

    #[test]
    fn line_that_does_not_follow_is_refused() {
        assert_eq!(read(&[FIRST, "", TICK, TICK]).unwrap().batches.len(), 3);
        for lines in [&[TICK][..], &[FIRST, FIRST]] {
            let error = read(lines).unwrap_err();
            assert!(error.contains("batch begins with command #"), "{error}");
        }
    }

    /// A file that is not a recording may have no line breaks.
    #[test]
    fn endless_line_is_refused() {
        let endless = io::BufReader::new(io::repeat(b'x'));
        let error = Recording::read(endless).unwrap_err().to_string();
        assert!(error.starts_with("line 1: 33554434 bytes exceed the limit"), "{error}");
    }

    #[test]
    fn end_is_the_last_line_and_names_the_last_command() {
        let whole = read(&[FIRST, TICK, END]).unwrap();
        let end = whole.end.unwrap();
        assert_eq!((whole.last, end.index, end.digest), (Index(2), Index(2), None));
        assert_eq!(serde_json::to_string(&RecordedEnd { end }).unwrap(), END);
        assert_eq!(read(&[FIRST, TICK]).unwrap().end, None);
        let wrong = read(&[END]).unwrap_err();
        let expected = "line 1: end marker after command #2, but the last command is #0";
        assert_eq!(wrong, format!("{expected}; {IF_EDITED}"));
        let behind = read(&[FIRST, END, TICK]).unwrap_err();
        assert_eq!(behind, format!("line 3: text after the end marker; {IF_EDITED}"));
    }

    #[test]
    fn edited_recording_is_numbered_again_and_loses_its_checks() {
        let check = r#"],"check":{"index":0,"event":0,"time":"1970-01-01T00:00:00Z","digest":"1"}"#;
        let text = [TICK, FIRST, END, &FIRST.replace(']', check)].join("\n");
        let mut reader = RecordingReader::new(text.as_bytes()).edited();
        let batches: Vec<_> = reader.by_ref().map(Result::unwrap).collect();
        assert!(batches.iter().map(|read| read.index.0).eq([1, 1, 3]));
        assert!(batches.iter().all(|read| read.batch.check.is_none()));
        assert_eq!(reader.end(), None);
    }

    /// Editors and shells on Windows write byte-order marks and UTF-16.
    #[test]
    fn byte_order_mark_is_ignored_and_required_for_utf_16() {
        let whole = [FIRST, TICK, END].join("\r\n");
        let marked = format!("\u{feff}{whole}");
        assert_eq!(read(&[&marked]).unwrap(), read(&[FIRST, TICK, END]).unwrap());
        let units = || whole.encode_utf16();
        let little: Vec<_> = units().flat_map(u16::to_le_bytes).collect();
        let big: Vec<_> = units().flat_map(u16::to_be_bytes).collect();
        let with_mark = [&b"\xff\xfe"[..], &little].concat();
        assert_eq!(Recording::read(&with_mark[..]).unwrap(), read(&[FIRST, TICK, END]).unwrap());
        for bytes in [little, big] {
            let Err(RecordingError::Io(error)) = Recording::read(&bytes[..]) else {
                panic!("it is no recording")
            };
            assert_eq!(error.to_string(), "the file is UTF-16; save it as UTF-8");
        }
    }

    #[test]
    fn line_of_a_later_version_is_not_reported_as_damage() {
        let paint = FIRST.replacen("delete", "paint", 1);
        let color = TICK.replacen("[]", r#"[],"color":"red""#, 1);
        let end = END.replacen(r#""index""#, r#""color":"red","index""#, 1);
        for (lines, expected) in [
            (&[&*paint][..], "line 1: unknown word `paint`, written by a later version;"),
            (&[FIRST, &color], "line 2: unknown field `color`, written by a later version;"),
            (&[FIRST, &end], "line 2: unknown field `color`, written by a later version;"),
            (&[FIRST, r#"{"color":"red"}"#], "line 2: not a batch of commands;"),
            (&[&paint[..60]], "line 1: not a batch of commands;"),
        ] {
            let error = read(lines).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn part_of_a_log_is_refused() {
        let line = serde_json::to_string(&RecordedPart { part: Part { from: Index(3) } }).unwrap();
        assert_eq!(line, r#"{"part":{"from":3}}"#);
        let error = read(&[&line, TICK]).unwrap_err();
        assert!(error.starts_with("line 1: partial log, from command #3 on"), "{error}");
    }

    #[test]
    fn error_for_a_truncated_line_names_the_last_command() {
        let whole = [FIRST, TICK, END].join("\n");
        for length in 0..whole.len() {
            match Recording::read(&whole.as_bytes()[..length]) {
                Ok(read) => assert_eq!(read.end, None, "{length} bytes"),
                Err(RecordingError::Unreadable { last, .. }) => {
                    let last_whole = if length > FIRST.len() { 2 } else { 0 };
                    assert_eq!(last, Index(last_whole), "{length} bytes");
                }
                Err(error) => panic!("{length} bytes: {error}"),
            }
        }
    }

    proptest! {
        /// Reading arbitrary bytes does not panic.
        #[test]
        fn arbitrary_text_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), text in ".*") {
            let _read = (Recording::read(&bytes[..]), Recording::read(text.as_bytes()));
        }
    }
}
