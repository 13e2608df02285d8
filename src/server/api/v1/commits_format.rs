//! The two formats of the stream of commits. Each method appends whole lines.

use etcd_follow::CommitLine;
use etcd_log::json_line::append;
use etcd_projections::{Bookmark, Commit, KeyChange, KeyState, Position};
use serde::Serialize;

use super::feed_lines;

/// How the stream is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// `/v1/commits`: each commit in full, so that `etcd-follow` can check that none is missing.
    Commits,
    /// `/v1/feed`: a line for each change of a key within the prefix.
    Feed,
}

/// The frequent kinds of [`CommitLine`], without a copy of their content.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum BorrowedLine<'c> {
    Commit(&'c Commit),
    Changes(&'c [KeyChange]),
}

impl Format {
    pub(super) fn reset(self, piece: &mut Vec<u8>, position: Position) {
        match self {
            Self::Commits => append(piece, &CommitLine::Reset(position)),
            Self::Feed => push(piece, &feed_lines::reset(position)),
        }
    }

    pub(super) fn key(self, piece: &mut Vec<u8>, key: KeyState, position: Position) {
        match self {
            Self::Commits => append(piece, &CommitLine::Key(Box::new(key))),
            Self::Feed => push(piece, &feed_lines::key(&key, position)),
        }
    }

    pub(super) fn bookmark(self, piece: &mut Vec<u8>, bookmark: Bookmark) {
        match self {
            Self::Commits => append(piece, &CommitLine::Bookmark(bookmark.to_string())),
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
            return append(piece, &BorrowedLine::Changes(changes));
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
            return append_commit(piece, commit, changes);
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
            Self::Commits => append(piece, &CommitLine::Heartbeat {}),
            Self::Feed => push(piece, &feed_lines::heartbeat()),
        }
    }

    /// Writes the last line of a stream that no machine can continue.
    pub(super) fn gone(self, piece: &mut Vec<u8>, why: String) {
        match self {
            Self::Commits => append(piece, &CommitLine::Gone(why)),
            Self::Feed => push(piece, &feed_lines::gone(&why)),
        }
    }

    /// Writes the last line of a stream that another machine may continue.
    pub(super) fn error(self, piece: &mut Vec<u8>, why: String) {
        match self {
            Self::Commits => append(piece, &CommitLine::Error(why)),
            Self::Feed => push(piece, &feed_lines::error(&why)),
        }
    }
}

/// Writes a commit with these last ones of its changes.
fn append_commit(piece: &mut Vec<u8>, commit: &Commit, changes: &[KeyChange]) {
    if changes.len() == commit.changes.len() {
        append(piece, &BorrowedLine::Commit(commit));
    } else {
        append(piece, &BorrowedLine::Commit(&commit.with_changes(changes.to_vec())));
    }
}

fn push(piece: &mut Vec<u8>, line: &[u8]) {
    piece.extend_from_slice(line);
    piece.push(b'\n');
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::BufReader;

    use etcd_log::RecordedBatch;
    use etcd_projections::State;

    use super::*;

    const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/recorded");

    fn recorded_commits() -> Vec<Commit> {
        let mut commits = Vec::new();
        for file in fs::read_dir(RECORDED).unwrap() {
            let lines = BufReader::new(File::open(file.unwrap().path()).unwrap());
            let mut state = State::new(1);
            for batch in RecordedBatch::read_all(lines).unwrap() {
                commits.extend(state.commit(&batch));
            }
        }
        assert!(commits.len() > 700, "{} commits", commits.len());
        commits
    }

    #[test]
    fn commits_and_their_parts_are_written_as_commit_lines() {
        for commit in recorded_commits() {
            let (first, last) = commit.changes.split_at(commit.changes.len() / 2);
            let mut written = Vec::new();
            Format::Commits.changes(&mut written, first, b"");
            Format::Commits.commit(&mut written, &commit, last, b"");

            let mut rest = commit.clone();
            rest.changes = last.to_vec();
            let mut expected = Vec::new();
            append(&mut expected, &CommitLine::Changes(first.to_vec()));
            append(&mut expected, &CommitLine::Commit(Box::new(rest)));
            assert_eq!(String::from_utf8(written), String::from_utf8(expected));
        }
    }
}
