//! The commits of a running cluster, fed into a read model.

use etcd_log::EventNumber;
use etcd_projections::{Bookmark, Commit, FLUSH_COMMITS, KeyChange, ModelError, ReadModel};
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::Method;
use serde::{Deserialize, Serialize};

use crate::error::{Fault, FollowError};
use crate::follower::Follower;
use crate::lines::Lines;
use crate::request::Request;
use crate::resuming::{Route, Source, Step, resume};

/// A line of the route `/v1/commits`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum CommitLine {
    /// A commit.
    Commit(Box<Commit>),
    /// Changes of the next commit, which precede those in its own line. Only large commits have them.
    Changes(Vec<KeyChange>),
    /// The machine has nothing to send.
    Heartbeat {},
    /// The end: the history does not contain the bookmark, or no longer.
    Gone(String),
    /// The end: this machine cannot continue.
    Error(String),
}

/// Why a cluster is no longer fed into a read model.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LiveFeedError {
    /// No machine provides the commits.
    #[error(transparent)]
    Follow(#[from] FollowError),
    /// The model has failed.
    #[error("the read model failed")]
    Model(#[source] ModelError),
}

impl Follower {
    /// Folds all commits after the bookmark of a read model into it, and waits for new ones, as
    /// [`etcd_projections::feed`] does with a log. The user must be `root`. The prefix and the start are
    /// ignored. The model is flushed before each wait, so cancelling this call loses nothing.
    ///
    /// # Errors
    ///
    /// It returns only with an error: [`FollowError::Gone`] if the history of the cluster does not
    /// contain the bookmark.
    pub async fn feed(self, model: &mut impl ReadModel) -> Result<(), LiveFeedError> {
        let route = Commits { after: model.bookmark(), changes: Vec::new() };
        let mut commits = resume(route, self.source());
        while let Some(first) = commits.next().await {
            let ready = std::iter::from_fn(|| commits.next().now_or_never().flatten());
            let (mut last, mut failed) = (None, None);
            for commit in std::iter::once(first).chain(ready).take(FLUSH_COMMITS) {
                let Ok(commit) = commit.map_err(|error| failed = Some(error)) else { break };
                model.apply(&commit).map_err(LiveFeedError::Model)?;
                last = Some(commit.bookmark());
            }
            last.map_or(Ok(()), |last| model.flush(last)).map_err(LiveFeedError::Model)?;
            failed.map_or(Ok(()), Err)?;
        }
        Ok(())
    }
}

/// The position in the stream of commits.
struct Commits {
    after: Bookmark,
    /// The changes of the next commit so far.
    changes: Vec<KeyChange>,
}

impl Route for Commits {
    type Item = Box<Commit>;

    async fn open(&mut self, source: &mut Source) -> Result<Lines, Fault> {
        self.changes = Vec::new();
        let request = Request::new(Method::GET, "/v1/commits").query("after", self.after);
        source.open(request).await
    }

    fn read(&mut self, line: &[u8]) -> Result<Step<Box<Commit>>, Fault> {
        match serde_json::from_slice(line).map_err(|error| Fault::Unreadable(error.to_string()))? {
            CommitLine::Commit(mut commit) => {
                commit.changes.splice(..0, std::mem::take(&mut self.changes));
                if !commit.follows(self.after.position) {
                    let text =
                        format!("commit {} does not follow {}", commit.bookmark(), self.after);
                    return Err(Fault::Unreadable(text));
                }
                self.after = commit.bookmark();
                Ok(Step::Item(commit))
            }
            CommitLine::Changes(changes) => {
                self.changes.extend(changes);
                Ok(Step::Nothing)
            }
            CommitLine::Heartbeat {} => Ok(Step::Heartbeat),
            CommitLine::Gone(message) => Err(Fault::Gone(message)),
            CommitLine::Error(said) => Err(Fault::Unavailable { status: 503, said }),
        }
    }

    fn last_event(&self) -> EventNumber {
        self.after.position.event
    }
}
