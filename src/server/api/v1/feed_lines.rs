//! The lines of a feed, as `/v1/feed` and `etcd log feed` write them. Each function returns a line without its newline.
//!
//! ```text
//! {"action":"RESET","index":40,"time":"…"}                         a first state begins
//! {"action":"GET","key":"/app/port","value":"80","index":40}       each of its keys
//! {"action":"ERASED","key":"/app/pw","index":40,"erased":{…}}      a key or a set whose value is erased
//! {"action":"BOOKMARK","bookmark":"40-38-…"}
//! {"action":"SET","key":"/app/port","prevValue":"80","value":…}    each change of a commit
//! {"action":"COMMIT","index":41,…,"bookmark":"41-39-…"}
//! {"action":"CAUGHT_UP","bookmark":"41-39-…"}
//! ```
//!
//! Keys and changes look as in the stream of a watch. A client stores what it has whenever a line has a bookmark.

use etcd_log::{Index, LogTime, Revision};
use etcd_projections::{
    Bookmark, Commit, KeyChange, KeyState, Position, TreeEntry, TreeEvent, is_reserved,
};
use serde::Serialize;

use super::escapes::to_vec;
use super::json;

/// A line that is not about a key.
#[derive(Serialize)]
#[serde(tag = "action", rename_all = "SCREAMING_SNAKE_CASE")]
enum Line<'a> {
    Reset {
        index: Index,
        time: LogTime,
    },
    Commit {
        index: Index,
        time: LogTime,
        revision: Revision,
        #[serde(skip_serializing_if = "Option::is_none")]
        refused: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        gap: Option<&'a str>,
        bookmark: String,
    },
    Bookmark {
        bookmark: String,
    },
    CaughtUp {
        bookmark: String,
    },
    Heartbeat,
    Gone {
        error: &'a str,
    },
    Error {
        error: &'a str,
    },
}

/// Begins the state at a position.
pub fn reset(position: Position) -> Vec<u8> {
    to_vec(&Line::Reset { index: position.index, time: position.time })
}

/// Returns a key of the state at a position.
pub fn key(key: &KeyState, position: Position) -> Vec<u8> {
    let entry = TreeEntry::File { value: key.value.clone(), deadline: key.deadline };
    json::listed_node(key.key.path(), &entry, position.index, position.time)
}

/// Returns a change; `None` if it is of no value that a client has written.
pub fn change(change: &KeyChange) -> Option<Vec<u8>> {
    (!change.is_internal()).then(|| json::streamed_event(change.event()))
}

/// Returns the new deadline of a key, if that is what a commit did.
pub fn refresh(commit: &Commit) -> Option<Vec<u8>> {
    let event: &TreeEvent = commit.refresh()?.event();
    (!is_reserved(&event.key)).then(|| json::streamed_event(event))
}

/// Ends a commit.
pub fn commit(commit: &Commit) -> Vec<u8> {
    let gap = commit.gaps().last().map(|gap| if gap.end.is_some() { "closed" } else { "open" });
    to_vec(&Line::Commit {
        index: commit.position.index,
        time: commit.position.time,
        revision: commit.revision,
        refused: commit.result.as_ref().err().map(ToString::to_string),
        gap,
        bookmark: commit.bookmark().to_string(),
    })
}

/// Ends a first state, or passes commits outside the prefix.
pub fn bookmark(bookmark: Bookmark) -> Vec<u8> {
    to_vec(&Line::Bookmark { bookmark: bookmark.to_string() })
}

/// Says that the past is complete.
pub fn caught_up(bookmark: Bookmark) -> Vec<u8> {
    to_vec(&Line::CaughtUp { bookmark: bookmark.to_string() })
}

pub(super) fn heartbeat() -> Vec<u8> {
    to_vec(&Line::Heartbeat)
}

/// Ends a feed whose bookmark the history does not contain.
pub(super) fn gone(error: &str) -> Vec<u8> {
    to_vec(&Line::Gone { error })
}

/// Ends a feed that another machine may continue.
pub(super) fn error(error: &str) -> Vec<u8> {
    to_vec(&Line::Error { error })
}
