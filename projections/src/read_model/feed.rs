//! Feeding a read model from a file, a directory or a backup.

use etcd_log::{History, Index};

use super::bookmark_search::BookmarkSearch;
use super::contract::{FeedStart, ReadModel};
use super::delivery::Delivery;
use super::error::FeedError;
use super::replay::{Point, Replay};
use crate::model::position::{Bookmark, Position};
use crate::replay::ReplayError;
use crate::state::State;

/// Folds a log into a read model: from the model's bookmark, or else from its start, to the end. Verifies the checks and the
/// end marker of the log from there on, and returns its final state.
///
/// The model gets a placeholder for each value that an erasure in the log covers, even if the files still have it. A pipe
/// cannot be read ahead for that, so it must come from `etcd log export`, which has no such values.
///
/// # Errors
///
/// If the log is damaged or does not contain the bookmark or the start, or the model fails. The commits before a damaged
/// part are applied and flushed.
pub fn feed(log: History, model: &mut impl ReadModel) -> Result<State, FeedError> {
    let bookmark = model.bookmark();
    let state = feed_to_end(log, model, bookmark)?;
    if state.position() < bookmark.position {
        return Err(FeedError::UnknownBookmark(bookmark));
    }
    model.caught_up().map_err(FeedError::Model)?;
    Ok(state)
}

/// Feeds a model before it goes on to a cluster, or to a later log. Unlike [`feed`], this accepts a model that is already past
/// the end of the log, and does not tell it that it has caught up. The next source verifies its bookmark.
///
/// # Errors
///
/// As [`feed`].
pub fn feed_past(log: History, model: &mut impl ReadModel) -> Result<(), FeedError> {
    let bookmark = model.bookmark();
    feed_to_end(log, model, bookmark).map(drop)
}

/// Returns the final state of the log, even if that precedes the bookmark.
fn feed_to_end(
    log: History,
    model: &mut dyn ReadModel,
    bookmark: Bookmark,
) -> Result<State, FeedError> {
    let mut delivery = Delivery::to(model);
    let start =
        if bookmark == Bookmark::default() { first_state_of(model.feed_start()) } else { None };
    let (replay, after) = if let Some(point) = start {
        let replay = replay_to(log, point)?;
        delivery.state(model, &replay.state).map_err(FeedError::Model)?;
        let after = replay.state.bookmark();
        (replay, after)
    } else {
        (replay_before(log, bookmark)?, bookmark)
    };

    let result = deliver(replay, after, &mut delivery, model);
    if !matches!(result, Err(FeedError::Model(_))) {
        delivery.flush(model).map_err(FeedError::Model)?;
    }
    result
}

/// Delivers the commits after a bookmark.
fn deliver(
    mut replay: Replay,
    after: Bookmark,
    delivery: &mut Delivery,
    model: &mut dyn ReadModel,
) -> Result<State, FeedError> {
    let mut search = BookmarkSearch::new(after, replay.state.bookmark());
    while let Some(commits) = replay.next_up_to(Point::End)? {
        for commit in &commits {
            if search.is_found() {
                delivery.commit(model, commit).map_err(FeedError::Model)?;
            } else if !search.advance(commit) {
                return Err(FeedError::UnknownBookmark(after));
            }
        }
    }
    if !search.is_found() && replay.state.position() >= after.position {
        return Err(FeedError::UnknownBookmark(after));
    }
    Ok(replay.state)
}

/// Returns the point of the first state, if a start has one.
fn first_state_of(start: FeedStart) -> Option<Point> {
    match start {
        FeedStart::Beginning => None,
        FeedStart::Oldest => Some(Point::Oldest),
        FeedStart::Index(index) => Some(Point::Index(index)),
        FeedStart::Time(time) => Some(Point::Time(time)),
        FeedStart::Now => Some(Point::End),
    }
}

/// Begins a replay that is not past a bookmark.
fn replay_before(log: History, bookmark: Bookmark) -> Result<Replay, FeedError> {
    let lacks_beginning = |found| ReplayError::Gap { found, expected: Index(1) }.into();
    let needs_beginning = bookmark == Bookmark::default();
    if needs_beginning && let Some(first) = log.trimmed_before() {
        return Err(lacks_beginning(first));
    }

    let replay = Replay::before(log, Point::Index(bookmark.position.index))?;
    let oldest = replay.state.position();
    if oldest <= bookmark.position {
        Ok(replay)
    } else if needs_beginning {
        Err(lacks_beginning(oldest.index.next()))
    } else {
        Err(FeedError::NoLongerKept { oldest: oldest.index })
    }
}

/// Replays a log up to a point.
fn replay_to(log: History, point: Point) -> Result<Replay, FeedError> {
    let place = log.place();
    let mut replay = Replay::before(log, point)?;
    let oldest = replay.state.position();
    replay.go_to(point)?;
    check_reached(point, oldest, &replay.state)?;

    let is_within = matches!(point, Point::Index(_) | Point::Time(_));
    if is_within && replay.state.position().index > Index(0) && !place.is_rereadable() {
        // This fails: a pipe cannot tell whether the values of that state are erased later.
        place.open()?;
    }
    Ok(replay)
}

/// Fails unless a replay that has begun at `oldest` has reached the state at a point.
fn check_reached(point: Point, oldest: Position, state: &State) -> Result<(), FeedError> {
    let newest = state.position().index;
    let no_longer_kept = FeedError::NoLongerKept { oldest: oldest.index };
    match point {
        Point::Oldest => Ok(()),
        Point::Index(index) if index < oldest.index => Err(no_longer_kept),
        Point::Time(time) if time < oldest.time => Err(no_longer_kept),
        Point::Index(index) if index > newest => Err(FeedError::NotReached { newest }),
        _ if state.tree().mirror().is_some_and(|mirror| !mirror.is_complete()) => {
            Err(FeedError::InGap)
        }
        Point::Index(_) | Point::Time(_) | Point::End => Ok(()),
    }
}
