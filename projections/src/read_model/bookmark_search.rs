//! The search for the commit after which a read model resumes.

use etcd_log::Digest;

use crate::model::commit::Commit;
use crate::model::position::Bookmark;
use crate::model::system_keys::erasures_key;

/// The search for a bookmark among the commits of a replay.
///
/// From an erased digest up to the erasure, only positions are compared. A restore in between starts the
/// digest again, so the replay has other digests than the cluster had before the log was redacted.
#[derive(Clone, Debug)]
pub struct BookmarkSearch {
    wanted: Bookmark,
    /// Whether a digest was erased since the last erasure.
    is_redacted: bool,
    is_found: bool,
}

impl BookmarkSearch {
    /// Begins the search in a replay whose first state is at `start`.
    pub fn new(wanted: Bookmark, start: Bookmark) -> Self {
        let is_redacted = start.digest == Digest::ERASED;
        Self { wanted, is_redacted, is_found: start.agrees_with(wanted) }
    }

    /// Returns whether the replay has reached the bookmark.
    pub fn is_found(&self) -> bool {
        self.is_found
    }

    /// Passes the next commit. Returns `false` if the history cannot contain the bookmark.
    #[must_use]
    pub fn advance(&mut self, commit: &Commit) -> bool {
        self.is_redacted =
            commit.digest == Digest::ERASED || (self.is_redacted && !is_erasure(commit));
        self.is_found |= commit.bookmark().agrees_with(self.wanted)
            || (self.is_redacted && commit.position == self.wanted.position);
        self.is_found || commit.position < self.wanted.position
    }
}

fn is_erasure(commit: &Commit) -> bool {
    commit.changes.iter().any(|it| it.is_internal() && erasures_key().covers(&it.event().key))
}
