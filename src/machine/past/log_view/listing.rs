//! A page of the log: the rows before or after a point that match a filter.
//!
//! A replay only runs forwards. So a search backwards replays span by span, from the newest checkpoint to the oldest,
//! and keeps the last matches of each. A search is limited in time, and says where the next one continues.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_cluster::publishing::replay::Replay;
use etcd_log::{EntryStream, Index, RaftIndex, UserName};
use etcd_projections::{Bookmark, Erasures, Position};
use tokio::time::Instant;

use super::point::LogPoint;
use super::row::{LogResult, LogRow};
use super::step::Step;
use super::{LogViewError, Waiting};
use crate::past::commits::CommitsError;
use crate::past::handle::Past;
use crate::upkeep::{ReplayStart, next_entry};

/// The time after which a search returns what it has, at the next place from which another can continue.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// A request for a page.
#[derive(Clone, Debug)]
pub struct LogQuery {
    pub start: LogStart,
    pub filter: LogFilter,
    /// The maximum number of rows; at least one.
    pub limit: usize,
}

/// Where a page begins, and in which direction it goes.
#[derive(Clone, Copy, Debug)]
pub enum LogStart {
    /// At the end of the log, backwards.
    Newest,
    Before(LogPoint),
    After(LogPoint),
}

/// Which rows are listed.
#[derive(Clone, Debug, Default)]
pub struct LogFilter {
    /// What one of their keys begins with; empty for any.
    pub prefix: Vec<u8>,
    pub by: Option<UserName>,
    pub result: Option<LogResult>,
}

/// A page.
#[derive(Debug)]
pub struct LogPage {
    pub rows: Vec<LogRow>,
    pub end: LogEnd,
}

/// Why a page ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEnd {
    /// The log has been searched as far as this bound.
    Next(LogPoint),
    /// The log ends in that direction.
    End,
    /// The commands before this one are no longer kept.
    Oldest(Index),
}

impl LogQuery {
    /// The maximum number of rows in a page.
    pub const MAX_LIMIT: usize = 1000;
}

impl LogFilter {
    fn is_empty(&self) -> bool {
        self.prefix.is_empty() && self.by.is_none() && self.result.is_none()
    }

    fn matches(&self, step: Step<'_>) -> bool {
        let author = step.command.and_then(|command| command.authored().0);
        self.result.is_none_or(|result| result == LogResult::of(step))
            && self.by.as_ref().is_none_or(|user| Some(user) == author)
            && (self.prefix.is_empty()
                || step.has_key(|key| key.as_bytes().starts_with(&self.prefix)))
    }
}

impl Past {
    /// Returns a page of the log.
    pub(crate) async fn log_page(
        &self,
        query: &LogQuery,
        timeout: Duration,
    ) -> Result<LogPage, LogViewError> {
        loop {
            let erasures = self.published.erasures();
            let pending = erasures.after(self.upkeep.erased());
            let query = query.clone();
            let searching = self.in_replay(timeout, |past, waiting| async move {
                let search = Search::new(&past, &query, &pending, &waiting);
                let page = search.run().await;
                waiting.respond(page);
            });
            let page = searching.await?;
            // Otherwise the page may have values that were erased meanwhile.
            if self.published.erasures().last() == erasures.last() {
                return Ok(page);
            }
        }
    }

    /// Starts a replay that meets something before a point. Returns `None` if the kept log has nothing there.
    pub(super) async fn start_before(
        &self,
        point: LogPoint,
    ) -> Result<Option<ReplayStart>, CommitsError> {
        let Some(position) = point.start() else { return Ok(None) };
        match self.checkpoint_before(Bookmark { position, ..Bookmark::default() }).await {
            Err(CommitsError::Gone(_)) => Ok(None),
            start => start.map(Some),
        }
    }

    /// Starts a replay that meets a point, or else one of all that is kept.
    pub(super) async fn start_for(&self, point: LogPoint) -> Result<ReplayStart, CommitsError> {
        match self.start_before(point).await? {
            Some(start) => Ok(start),
            None => self.oldest_start().await,
        }
    }
}

struct Search<'s> {
    past: &'s Past,
    query: &'s LogQuery,
    pending: &'s Erasures,
    waiting: &'s Waiting<LogPage>,
    /// The state when the search began, and the entry after it.
    newest: (Position, RaftIndex),
    until: Instant,
}

impl<'s> Search<'s> {
    fn new(
        past: &'s Past,
        query: &'s LogQuery,
        pending: &'s Erasures,
        waiting: &'s Waiting<LogPage>,
    ) -> Self {
        let now = past.published.summary();
        let newest = (now.position, next_entry(now.applied));
        Self { past, query, pending, waiting, newest, until: Instant::now() + SEARCH_TIME }
    }

    async fn run(self) -> Result<LogPage, CommitsError> {
        let end = LogPoint::after_state(self.newest.0);
        match self.query.start {
            LogStart::Newest => self.backwards(end).await,
            LogStart::Before(point) => self.backwards(point.min(end)).await,
            LogStart::After(point) => self.forwards(point).await,
        }
    }

    fn replay(&self, ReplayStart { applied, state }: ReplayStart) -> Replay<EntryStream> {
        Replay::new(state, self.past.log.read(next_entry(applied)..self.newest.1))
    }

    async fn forwards(&self, after: LogPoint) -> Result<LogPage, CommitsError> {
        let mut replay = self.replay(self.past.start_for(after).await?);
        let mut rows = Vec::new();
        while let Some(replayed) = replay.next().await? {
            self.waiting.check()?;
            let Some(batch) = replayed.entry.batch() else { continue };
            for step in Step::all_of(batch, &replayed.commits).filter(|it| it.point() > after) {
                if self.query.filter.matches(step) {
                    rows.push(LogRow::of(step, self.pending));
                }
                if rows.len() >= self.query.limit || Instant::now() >= self.until {
                    return Ok(LogPage { rows, end: LogEnd::Next(step.point()) });
                }
            }
        }
        Ok(LogPage { rows, end: LogEnd::End })
    }

    async fn backwards(&self, mut before: LogPoint) -> Result<LogPage, CommitsError> {
        let mut rows = Vec::new();
        loop {
            let Some(start) = self.past.start_before(before).await? else {
                let oldest = self.past.oldest();
                let end = if oldest > Index(1) { LogEnd::Oldest(oldest) } else { LogEnd::End };
                return Ok(LogPage { rows, end });
            };
            let wanted = self.query.limit - rows.len();
            let (found, searched) = self.last_of_span(start, before, wanted).await?;
            rows.extend(found.into_iter().rev());
            let Some(searched) = searched else { return Ok(LogPage { rows, end: LogEnd::End }) };
            if rows.len() >= self.query.limit || Instant::now() >= self.until {
                return Ok(LogPage { rows, end: LogEnd::Next(searched) });
            }
            before = searched;
        }
    }

    /// Returns the last matches between a state and a bound, oldest first. Also returns the bound before which
    /// further ones may be; `None` if the log begins there.
    async fn last_of_span(
        &self,
        start: ReplayStart,
        before: LogPoint,
        wanted: usize,
    ) -> Result<(VecDeque<LogRow>, Option<LogPoint>), CommitsError> {
        let mut searched = start.applied.map(|_| LogPoint::after_state(start.position()));
        // Without a filter, the earlier commands would only be described to be dropped.
        let first = if self.query.filter.is_empty() {
            before.index.0.saturating_sub(wanted as u64)
        } else {
            0
        };
        let mut rows = VecDeque::new();
        let mut replay = self.replay(start);
        while let Some(replayed) = replay.next().await? {
            self.waiting.check()?;
            let Some(batch) = replayed.entry.batch() else { continue };
            for step in Step::all_of(batch, &replayed.commits) {
                let point = step.point();
                if point >= before {
                    return Ok((rows, searched));
                }
                if point.index.0 < first {
                    searched = Some(point.next());
                } else if self.query.filter.matches(step) {
                    rows.push_back(LogRow::of(step, self.pending));
                }
                if rows.len() > wanted {
                    searched = rows.pop_front().map(|dropped| dropped.point.next());
                }
            }
        }
        Ok((rows, searched))
    }
}
