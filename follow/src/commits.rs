//! The commits of a running cluster, fed into a read model.

use etcd_log::{EventNumber, Index};
use etcd_projections::{
    Bookmark, Commit, Delivery, FeedStart, KeyChange, KeyState, ModelError, Position, ReadModel,
};
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::Method;
use serde::{Deserialize, Serialize};

use crate::error::{Fault, FollowError};
use crate::follower::Follower;
use crate::lines::Lines;
use crate::request::Request;
use crate::response::Response;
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
    /// The keys of the state at this position follow. This and the next two come only if a start asks for a first state.
    Reset(Position),
    /// A key of that state.
    Key(Box<KeyState>),
    /// The state is complete. This is the text of its bookmark.
    Bookmark(String),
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
    /// Folds the cluster into a read model, from the model's bookmark or else its start, and waits for new commits. It does
    /// what [`etcd_projections::feed`] does with a log. The user must be `root`. The prefix and the start of the follower are
    /// ignored, since the model has its own. The model is flushed before each wait, so cancelling this call loses nothing.
    ///
    /// # Errors
    ///
    /// It returns only with an error: [`FollowError::Gone`] if the history of the cluster does not contain the bookmark or
    /// the start.
    pub async fn feed(self, model: &mut impl ReadModel) -> Result<(), LiveFeedError> {
        let start = model.feed_start();
        let first_state = (start != FeedStart::Beginning).then(|| start.to_string());
        self.feed_from(first_state, model).await
    }

    /// As [`Self::feed`], with any point in time of the API for the first state.
    #[doc(hidden)]
    pub async fn feed_from(
        self,
        first_state: Option<String>,
        model: &mut impl ReadModel,
    ) -> Result<(), LiveFeedError> {
        let mut delivery = Delivery::to(model);
        let mut items = resume(Commits::of(model, first_state), self.source());
        loop {
            let mut next = items.next().now_or_never();
            if !matches!(next, Some(Some(Ok(_)))) {
                delivery.flush(model).map_err(LiveFeedError::Model)?;
            }
            if next.is_none() {
                next = Some(items.next().await);
            }
            let Some(item) = next.flatten() else { return Ok(()) };
            item?.deliver(&mut delivery, model).map_err(LiveFeedError::Model)?;
        }
    }
}

/// What a read model gets.
enum Item {
    Reset(Position),
    Key(Box<KeyState>),
    Loaded(Bookmark),
    Commit(Box<Commit>),
    CaughtUp,
}

impl Item {
    fn deliver(self, delivery: &mut Delivery, model: &mut dyn ReadModel) -> Result<(), ModelError> {
        match self {
            Self::Reset(position) => model.begin_state(position),
            Self::Key(key) => delivery.key(model, &key),
            Self::Loaded(bookmark) => model.flush(bookmark),
            Self::Commit(commit) => delivery.commit(model, &commit),
            Self::CaughtUp => delivery.caught_up(model),
        }
    }
}

/// The position in the stream of commits.
struct Commits {
    after: Bookmark,
    /// The point in time of the first state, until all of it has arrived.
    first_state: Option<String>,
    prefix: Vec<u8>,
    /// The changes of the next commit so far.
    changes: Vec<KeyChange>,
    progress: Progress,
}

/// Whether the stream has reached the present.
#[derive(Clone, Copy)]
enum Progress {
    Unknown,
    /// The cluster had this position when the stream was opened.
    Behind(Position),
    CaughtUp,
}

impl Commits {
    fn of(model: &dyn ReadModel, first_state: Option<String>) -> Self {
        let after = model.bookmark();
        Self {
            after,
            first_state: first_state.filter(|_| after == Bookmark::default()),
            prefix: model.key_prefix().to_vec(),
            changes: Vec::new(),
            progress: Progress::Unknown,
        }
    }

    fn commit(&mut self, mut commit: Box<Commit>) -> Result<Item, Fault> {
        commit.changes.splice(..0, std::mem::take(&mut self.changes));
        if !commit.follows(self.after.position) {
            let text = format!("commit {} does not follow {}", commit.bookmark(), self.after);
            return Err(Fault::Unreadable(text));
        }
        self.after = commit.bookmark();
        Ok(Item::Commit(commit))
    }

    fn loaded(&mut self, bookmark: &str) -> Result<Item, Fault> {
        self.after = bookmark.parse().map_err(|_| Fault::Unreadable(bookmark.to_owned()))?;
        self.first_state = None;
        Ok(Item::Loaded(self.after))
    }
}

impl Route for Commits {
    type Item = Item;

    async fn open(&mut self, source: &mut Source) -> Result<Lines, Fault> {
        self.changes = Vec::new();
        let request = Request::new(Method::GET, "/v1/commits");
        let request = match &self.first_state {
            Some(point) => request.query("start", point).query_bytes("prefix", &self.prefix),
            None => request.query("after", self.after),
        };
        let response = source.send(request.streamed()).await?;
        if !matches!(self.progress, Progress::CaughtUp) {
            self.progress = Progress::Behind(newest_position(&response));
        }
        Ok(source.lines_of(response))
    }

    fn pending(&mut self) -> Option<Item> {
        let Progress::Behind(newest) = self.progress else { return None };
        let Position { index, event, time } = self.after.position;
        let is_behind = index < newest.index || event < newest.event || time < newest.time;
        if is_behind || self.first_state.is_some() {
            return None;
        }
        self.progress = Progress::CaughtUp;
        Some(Item::CaughtUp)
    }

    fn keeps_progress(&self) -> bool {
        self.first_state.is_none()
    }

    fn read(&mut self, line: &[u8]) -> Result<Step<Item>, Fault> {
        let line =
            serde_json::from_slice(line).map_err(|error| Fault::Unreadable(error.to_string()))?;
        let needs_state = self.first_state.is_some();
        match line {
            CommitLine::Commit(_) | CommitLine::Changes(_) if needs_state => {
                Err(Fault::Unreadable("the first state is missing".to_owned()))
            }
            CommitLine::Reset(_) | CommitLine::Key(_) | CommitLine::Bookmark(_) if !needs_state => {
                Err(Fault::Unreadable("a first state was not requested".to_owned()))
            }
            CommitLine::Reset(position) => Ok(Step::Item(Item::Reset(position))),
            CommitLine::Key(key) => Ok(Step::Item(Item::Key(key))),
            CommitLine::Bookmark(bookmark) => self.loaded(&bookmark).map(Step::Item),
            CommitLine::Commit(commit) => self.commit(commit).map(Step::Item),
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

/// Returns the position that the headers of a response describe.
fn newest_position(response: &Response) -> Position {
    let number = |name| response.header(name).parse().unwrap_or(0);
    Position {
        index: Index(number("x-etcd-index")),
        event: EventNumber(number("x-etcd-event")),
        time: response.header("x-etcd-time").parse().unwrap_or_default(),
    }
}
