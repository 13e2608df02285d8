//! Request ids: they make a client's commands idempotent.
//!
//! ```text
//! {"as":{"id":"7f3a-1","hash":"0123456789abcdef","since":41,"do":{"set":{"key":"/a","value":"b"}}}}
//! ```
//!
//! A client that gets no response does not know whether its command took effect, and retries under
//! the same id. The state remembers the ids of executed commands, and does not execute them again
//! (Raft, section 8).
//!
//! * `hash` covers the original request. It tells a retry from another command with the same id. It
//!   is stored because the command may differ from the request: the leader adjusts lifetimes if
//!   its clock lags, and computes the changes of a restore.
//! * `since` is an index from before the first attempt, as far as the proposer knows. If an id has
//!   been evicted after this index, it may have been this one, so the state cannot rule out that
//!   the command has already run.
//!
//! Not here: how long ids are remembered (`etcd-projections`).

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::command::{Command, TestAndSet};
use super::numbers::{Index, RequestHash};

/// The id of a request: 1 to 64 visible ASCII characters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Arc<str>")]
pub struct RequestId(Arc<str>);

/// The error of a text that is not 1 to [`RequestId::MAX_CHARS`] visible ASCII characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a request id of 1 to {} visible ASCII characters", RequestId::MAX_CHARS)]
pub struct InvalidRequestId;

impl RequestId {
    /// The maximum length, in characters.
    pub const MAX_CHARS: usize = 64;

    /// Returns the id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<Arc<str>> for RequestId {
    type Error = InvalidRequestId;

    fn try_from(text: Arc<str>) -> Result<Self, InvalidRequestId> {
        let is_visible = text.bytes().all(|byte| byte.is_ascii_graphic());
        let is_valid = is_visible && (1..=Self::MAX_CHARS).contains(&text.len());
        if is_valid { Ok(Self(text)) } else { Err(InvalidRequestId) }
    }
}

impl FromStr for RequestId {
    type Err = InvalidRequestId;

    fn from_str(text: &str) -> Result<Self, InvalidRequestId> {
        Self::try_from(Arc::from(text))
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl RequestHash {
    /// Hashes the texts that identify a request, in order.
    pub fn of<'t>(texts: impl IntoIterator<Item = &'t str>) -> Self {
        let mut hash = Xxh3::new();
        for text in texts {
            hash.update(&(text.len() as u64).to_le_bytes());
            hash.update(text.as_bytes());
        }
        Self(hash.digest())
    }
}

/// A client's command with its request id. Deserialization fails for commands that a client cannot
/// send with an id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Read")]
pub struct IdempotentCommand {
    /// The id.
    pub id: RequestId,
    /// The hash of the original request, which identifies retries.
    pub hash: RequestHash,
    /// An index from before the first attempt.
    pub since: Index,
    /// The command.
    #[serde(rename = "do")]
    pub command: Box<Command>,
}

/// The unchecked JSON form.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Read {
    id: RequestId,
    hash: RequestHash,
    since: Index,
    #[serde(rename = "do")]
    command: Box<Command>,
}

impl TryFrom<Read> for IdempotentCommand {
    type Error = &'static str;

    fn try_from(read: Read) -> Result<Self, Self::Error> {
        let Read { id, hash, since, command } = read;
        if !command.class().takes_request_id {
            return Err("this command cannot have a request id");
        }
        Ok(Self { id, hash, since, command })
    }
}

impl IdempotentCommand {
    /// Combines a command with a request id. `since` is an index from before the first attempt. The
    /// hash is computed from the command.
    ///
    /// # Panics
    ///
    /// If the command is a restore, whose hash must come from the original request, or a command
    /// that cannot have a request id.
    pub fn new(id: RequestId, since: Index, command: Command) -> Self {
        let hash = said(&command).expect("a command that says what a client said");
        Self { id, hash, since, command: Box::new(command) }
    }
}

/// Hashes the fields of a client's command; `None` if the command does not determine the request.
fn said(command: &Command) -> Option<RequestHash> {
    let (name, [key, value, prev], ttl) = match command {
        Command::Set { key, value, ttl } => ("set", [key.as_str(), value, ""], *ttl),
        Command::Create { key, value, ttl } => ("create", [key.as_str(), value, ""], *ttl),
        Command::TestAndSet(TestAndSet { key, prev_value, value, ttl }) => {
            ("testAndSet", [key.as_str(), value, prev_value], *ttl)
        }
        Command::SetBytes(set) => return said(&set.to_text()),
        Command::Delete { key } => ("delete", [key.as_str(), "", ""], None),
        Command::DeleteDir { key } => ("deleteDir", [key.as_str(), "", ""], None),
        Command::TestAndDelete { key, prev_value } => {
            ("testAndDelete", [key.as_str(), "", prev_value], None)
        }
        Command::DeleteTree { key } => ("deleteTree", [key.as_str(), "", ""], None),
        Command::Refresh { key, prev_value: None, ttl } => {
            ("refresh", [key.as_str(), "", ""], Some(*ttl))
        }
        Command::Refresh { key, prev_value: Some(prev_value), ttl } => {
            ("testAndRefresh", [key.as_str(), "", prev_value], Some(*ttl))
        }
        _ => return None,
    };
    let ttl = ttl.map_or_default(|ttl| ttl.to_string());
    Some(RequestHash::of([name, key, value, prev, &ttl]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{KeyPath, Ttl};

    #[test]
    fn id_has_visible_characters_only() {
        for good in ["a", "~!\"#", &"x".repeat(64), "0f8fad5b-d9cb-469f-a165-70867728950e"] {
            assert_eq!(good.parse::<RequestId>().map(|id| id.to_string()), Ok(good.to_owned()));
        }
        for bad in ["", " ", "a b", "a\n", "\u{7f}", "é", &"x".repeat(65)] {
            assert_eq!(bad.parse::<RequestId>(), Err(InvalidRequestId), "{bad:?}");
        }
    }

    /// Commands that differ in any field have different hashes.
    #[test]
    fn different_commands_have_different_hashes() {
        let key = |path| KeyPath::clean(path).unwrap();
        let set = |path, value: &str, ttl| Command::Set {
            key: key(path),
            value: Arc::from(value),
            ttl: Ttl::new(ttl),
        };
        let test = |prev: &str, value: &str| {
            let (key, prev_value, value) = (key("/a"), Arc::from(prev), Arc::from(value));
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl: None })
        };
        let create =
            |value: &str| Command::Create { key: key("/a"), value: Arc::from(value), ttl: None };
        let test_and_delete =
            |prev: &str| Command::TestAndDelete { key: key("/a"), prev_value: Arc::from(prev) };
        let refresh = |prev: Option<&str>, ttl| Command::Refresh {
            key: key("/a"),
            prev_value: prev.map(Arc::from),
            ttl: Ttl::new(ttl).unwrap(),
        };
        let commands = [
            refresh(None, 1),
            refresh(None, 2),
            refresh(Some(""), 1),
            refresh(Some("b"), 1),
            Command::DeleteTree { key: key("/a") },
            set("/a", "b", 0),
            set("/a", "b", 1),
            set("/a", "b1", 0),
            set("/ab", "1", 0),
            create("b"),
            test("b", "c"),
            test("c", "b"),
            test_and_delete("b"),
            Command::Delete { key: key("/a") },
            Command::DeleteDir { key: key("/a") },
        ];
        let id: RequestId = "x".parse().unwrap();
        let hash =
            |command: &Command| IdempotentCommand::new(id.clone(), Index(0), command.clone()).hash;
        for (at, command) in commands.iter().enumerate() {
            let same = commands.iter().filter(|other| hash(other) == hash(command));
            assert_eq!(same.count(), 1, "{at}: {command:?}");
        }
        // The hash is part of the log format.
        assert_eq!(hash(&set("/a", "b", 5)).to_string(), "d4aa6fab6c208680");
    }
}
