//! The two formats of the stream of commits. Each method appends whole lines.

use etcd_follow::CommitLine;
use etcd_projections::{Bookmark, Commit, KeyChange, KeyState, Position};

use super::commit_line::write_commit;
use super::feed_lines;

/// How the stream is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// `/v1/commits`: each commit in full, so that `etcd-follow` can check that none is missing.
    Commits,
    /// `/v1/feed`: a line for each change of a key within the prefix.
    Feed,
}

impl Format {
    pub(super) fn reset(self, piece: &mut Vec<u8>, position: Position) {
        match self {
            Self::Commits => write(piece, &CommitLine::Reset(position)),
            Self::Feed => push(piece, &feed_lines::reset(position)),
        }
    }

    pub(super) fn key(self, piece: &mut Vec<u8>, key: KeyState, position: Position) {
        match self {
            Self::Commits => write(piece, &CommitLine::Key(Box::new(key))),
            Self::Feed => push(piece, &feed_lines::key(&key, position)),
        }
    }

    pub(super) fn bookmark(self, piece: &mut Vec<u8>, bookmark: Bookmark) {
        match self {
            Self::Commits => write(piece, &CommitLine::Bookmark(bookmark.to_string())),
            Self::Feed => push(piece, &feed_lines::bookmark(bookmark)),
        }
    }

    /// Returns whether a commit is sent.
    pub(super) fn has(self, commit: &Commit, prefix: &[u8]) -> bool {
        self == Self::Commits || prefix.is_empty() || commit.concerns(prefix)
    }

    /// Writes changes of a commit that has further ones.
    pub(super) fn changes(self, piece: &mut Vec<u8>, changes: &[KeyChange], prefix: &[u8]) {
        if self == Self::Commits {
            return write(piece, &CommitLine::Changes(changes.to_vec()));
        }
        for change in changes {
            if change.event().key.as_bytes().starts_with(prefix)
                && let Some(line) = feed_lines::change(change)
            {
                push(piece, &line);
            }
        }
    }

    /// Writes a commit with its last changes.
    pub(super) fn commit(
        self,
        piece: &mut Vec<u8>,
        commit: &Commit,
        changes: &[KeyChange],
        prefix: &[u8],
    ) {
        if self == Self::Commits {
            return write_commit(piece, commit, changes);
        }
        self.changes(piece, changes, prefix);
        if let Some(line) = feed_lines::refresh(commit) {
            push(piece, &line);
        }
        push(piece, &feed_lines::commit(commit));
    }

    /// Clients of `/v1/commits` find that out from the headers.
    pub(super) fn caught_up(self, piece: &mut Vec<u8>, bookmark: Bookmark) {
        if self == Self::Feed {
            push(piece, &feed_lines::caught_up(bookmark));
        }
    }

    pub(super) fn heartbeat(self, piece: &mut Vec<u8>) {
        match self {
            Self::Commits => write(piece, &CommitLine::Heartbeat {}),
            Self::Feed => push(piece, &feed_lines::heartbeat()),
        }
    }

    /// Writes the last line of a stream that no machine can continue.
    pub(super) fn gone(self, piece: &mut Vec<u8>, why: String) {
        match self {
            Self::Commits => write(piece, &CommitLine::Gone(why)),
            Self::Feed => push(piece, &feed_lines::gone(&why)),
        }
    }

    /// Writes the last line of a stream that another machine may continue.
    pub(super) fn error(self, piece: &mut Vec<u8>, why: String) {
        match self {
            Self::Commits => write(piece, &CommitLine::Error(why)),
            Self::Feed => push(piece, &feed_lines::error(&why)),
        }
    }
}

fn write(piece: &mut Vec<u8>, line: &CommitLine) {
    serde_json::to_writer(&mut *piece, line).expect("a commit is plain data");
    piece.push(b'\n');
}

fn push(piece: &mut Vec<u8>, line: &[u8]) {
    piece.extend_from_slice(line);
    piece.push(b'\n');
}
