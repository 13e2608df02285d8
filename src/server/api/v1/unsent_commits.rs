//! Commits that a stream has read, and writes piece by piece. A large commit takes several pieces.

use std::collections::VecDeque;
use std::sync::Arc;

use etcd_base::util::blocking::{LONG_BYTES, busy};
use etcd_projections::{Commit, KeyChange};

use super::commits_format::Format;

/// The approximate size of the changes that are serialized at once.
const PIECE_BYTES: usize = 256 << 10;

/// The number of changes whose keys take about a millisecond to compare.
const MANY_CHANGES: usize = 100_000;

/// Consecutive commits, of which a part may have been written.
pub(super) struct UnsentCommits {
    format: Format,
    prefix: Arc<[u8]>,
    commits: VecDeque<Arc<Commit>>,
    /// How many changes of the first of them were written.
    sent: usize,
}

impl UnsentCommits {
    pub(super) fn new(commits: Vec<Arc<Commit>>, format: Format, prefix: &Arc<[u8]>) -> Self {
        Self { format, prefix: Arc::clone(prefix), commits: commits.into(), sent: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commits.is_empty()
    }

    /// Returns the lines of all commits.
    pub(super) fn into_lines(mut self) -> Vec<u8> {
        let mut lines = Vec::with_capacity(self.commits.iter().map(|commit| commit.size()).sum());
        while let Some(commit) = self.commits.pop_front() {
            self.write_first(&mut lines, commit);
        }
        lines
    }

    /// Writes until there is a piece.
    pub(super) fn write_piece(&mut self, piece: &mut Vec<u8>) {
        while piece.len() < PIECE_BYTES
            && let Some(commit) = self.commits.pop_front()
        {
            self.write_first(piece, commit);
        }
    }

    /// Writes the commit that was taken from the front. If it is large, writes a part, and puts it back.
    fn write_first(&mut self, piece: &mut Vec<u8>, commit: Arc<Commit>) {
        let is_sent = self.sent > 0
            || busy(commit.changes.len() > MANY_CHANGES, || self.format.has(&commit, &self.prefix));
        if !is_sent {
            // Otherwise the bookmark of a quiet prefix would grow older than the kept history.
            if self.commits.is_empty() {
                self.format.bookmark(piece, commit.bookmark());
            }
            return;
        }

        let rest = &commit.changes[self.sent..];
        let (changes, bytes) = first_piece(rest);
        if changes.len() == rest.len() {
            self.sent = 0;
            busy(bytes > LONG_BYTES, || self.format.commit(piece, &commit, changes, &self.prefix));
        } else {
            self.sent += changes.len();
            busy(bytes > LONG_BYTES, || self.format.changes(piece, changes, &self.prefix));
            self.commits.push_front(commit);
        }
    }
}

/// Returns the first changes, as many as make a piece, with their size.
fn first_piece(changes: &[KeyChange]) -> (&[KeyChange], usize) {
    let mut bytes = 0;
    for (count, change) in changes.iter().enumerate() {
        if bytes >= PIECE_BYTES {
            return (&changes[..count], bytes);
        }
        bytes += change.event().size();
    }
    (changes, bytes)
}
