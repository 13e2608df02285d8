//! `etcd log feed`: the lines of `/v1/feed`, from a log or from a cluster.
//!
//! The lines come from a read model, so each source gives the same ones.

use std::io::{self, Write};

use etcd_base::util::point_in_time::{Bound, PointInTime, StartPoint};
use etcd_base::util::scope::Scope;
use etcd_follow::{Client, LiveFeedError};
use etcd_log::KeyPath;
use etcd_projections::{
    Bookmark, BookmarkSearch, Commit, Delivery, KeyState, ModelError, Position, ReadModel,
};
use etcd_server::api::v1::feed_lines;

use super::log_path::LogPath;
use super::mirror_gaps::MirrorGaps;
use super::source::OpenedLog;
use super::walk::Walk;
use super::{ToolError, remote};
use crate::shared::client::follower;
use crate::shared::clock_gap::warn_of_clock_gap;

/// The arguments of `feed`.
#[derive(Clone, Debug)]
pub(crate) struct FeedQuery {
    /// The bookmark after which to resume. With the default, the feed begins at `start`.
    pub after: Bookmark,
    /// Where a feed without a bookmark begins.
    pub start: StartPoint,
    /// The bytes with which the keys begin.
    pub prefix: Vec<u8>,
}

impl FeedQuery {
    fn needs_first_state(&self) -> bool {
        self.after == Bookmark::default() && self.start != StartPoint::Beginning
    }
}

/// Prints the feed of a log, up to its end.
///
/// # Errors
///
/// If the log cannot be read or does not contain the bookmark or the start, or the output cannot be written.
pub(crate) fn feed(
    from: &LogPath,
    query: &FeedQuery,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let source = OpenedLog::open(from)?;
    let mut lines = FeedWriter::new(query, false, out);
    let mut delivery = Delivery::to(&lines);
    let mut walk = if query.needs_first_state() {
        let walk = walk_to_start(&source, query.start)?;
        delivery.state(&mut lines, walk.state()).map_err(output_error)?;
        walk
    } else {
        walk_before(&source, query.after)?
    };

    let after = lines.bookmark;
    let mut search = BookmarkSearch::new(after, walk.state().bookmark());
    while let Some(step) = walk.next(None)? {
        for commit in &step.commits {
            if search.is_found() {
                delivery.commit(&mut lines, commit).map_err(output_error)?;
            } else if !search.advance(commit) {
                return Err(ToolError::OtherHistory(after));
            }
        }
    }
    if !search.is_found() {
        return Err(ToolError::BookmarkNotReached { after, newest: walk.position().index });
    }
    delivery.caught_up(&mut lines).map_err(output_error)
}

/// Prints the feed of a cluster. Unless it `follows`, it ends once it has caught up.
///
/// # Errors
///
/// If no machine has the bookmark or the start, the user is not `root`, or the output cannot be written.
pub(crate) async fn feed_of_cluster(
    mut client: Client,
    query: &FeedQuery,
    follows: bool,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let all = Scope::Subtree(KeyPath::top());
    if !follows {
        // A follower would wait for a cluster that is down.
        remote::check(&mut client, &all).await?;
    }
    if let StartPoint::At(point) = query.start
        && query.needs_first_state()
    {
        warn_of_clock_gap(&mut client, &[Some(point)]).await;
    }
    let first_state = query.needs_first_state().then(|| query.start.to_string());
    let mut lines = FeedWriter::new(query, !follows, out);
    match follower(&client, &all).feed_from(first_state, &mut lines).await {
        Err(LiveFeedError::Follow(error)) => Err(error.into()),
        Err(LiveFeedError::Model(error)) if !error.is::<CaughtUp>() => Err(output_error(error)),
        _ => Ok(()),
    }
}

/// Replays a log up to the first state of a feed.
fn walk_to_start(source: &OpenedLog, start: StartPoint) -> Result<Walk, ToolError> {
    match start {
        StartPoint::Beginning | StartPoint::Oldest => source.walk(1),
        StartPoint::At(point) => walk_to(source, point),
        StartPoint::Now => {
            let mut walk = source.walk_from_newest()?;
            walk.go(None)?;
            MirrorGaps::at_end(walk.state().clone()).check("start", None, walk.position())?;
            Ok(walk)
        }
    }
}

fn walk_to(source: &OpenedLog, point: PointInTime) -> Result<Walk, ToolError> {
    let bound = source.bound(point)?;
    let mut walk = source.walk_before(bound)?;
    walk.check_start(Some(point), Some(bound))?;
    walk.go(Some(bound))?;
    walk.check_end(Some(point), Some(bound))?;
    MirrorGaps::of(source, walk.state()).check("start", Some(point), walk.position())?;
    Ok(walk)
}

/// Begins a replay that is not past a bookmark.
fn walk_before(source: &OpenedLog, after: Bookmark) -> Result<Walk, ToolError> {
    let walk = source.walk_before(Bound::Index(after.position.index))?;
    let oldest = walk.position();
    if oldest > after.position {
        return Err(ToolError::FeedNoLongerKept { oldest: oldest.index.next() });
    }
    Ok(walk)
}

fn output_error(error: ModelError) -> ToolError {
    ToolError::Output(error.downcast().map_or_else(io::Error::other, |error| *error))
}

/// Ends the feed of a cluster that is not followed.
#[derive(Debug, thiserror::Error)]
#[error("the feed has caught up")]
struct CaughtUp;

/// The read model that writes lines.
struct FeedWriter<'w> {
    out: &'w mut dyn Write,
    prefix: &'w [u8],
    ends_when_caught_up: bool,
    /// The last bookmark that was written.
    bookmark: Bookmark,
    /// The position of the first state, until its bookmark is written.
    loading: Option<Position>,
}

impl<'w> FeedWriter<'w> {
    fn new(query: &'w FeedQuery, ends_when_caught_up: bool, out: &'w mut dyn Write) -> Self {
        Self {
            out,
            prefix: &query.prefix,
            ends_when_caught_up,
            bookmark: query.after,
            loading: None,
        }
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        self.out.write_all(line)?;
        self.out.write_all(b"\n")
    }
}

impl ReadModel for FeedWriter<'_> {
    fn bookmark(&self) -> Bookmark {
        self.bookmark
    }

    fn key_prefix(&self) -> &[u8] {
        self.prefix
    }

    fn begin_state(&mut self, position: Position) -> Result<(), ModelError> {
        self.loading = Some(position);
        Ok(self.write(&feed_lines::reset(position))?)
    }

    fn load_key(&mut self, key: &KeyState) -> Result<(), ModelError> {
        Ok(self.write(&feed_lines::key(key, self.loading.unwrap_or_default()))?)
    }

    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        let changes = commit.changes.iter().filter_map(feed_lines::change);
        for line in changes.chain(feed_lines::refresh(commit)) {
            self.write(&line)?;
        }
        self.bookmark = commit.bookmark();
        Ok(self.write(&feed_lines::commit(commit))?)
    }

    fn flush(&mut self, bookmark: Bookmark) -> Result<(), ModelError> {
        if self.loading.take().is_some() || bookmark != self.bookmark {
            self.bookmark = bookmark;
            self.write(&feed_lines::bookmark(bookmark))?;
        }
        Ok(self.out.flush()?)
    }

    fn caught_up(&mut self) -> Result<(), ModelError> {
        self.write(&feed_lines::caught_up(self.bookmark))?;
        self.out.flush()?;
        if self.ends_when_caught_up { Err(CaughtUp.into()) } else { Ok(()) }
    }
}
