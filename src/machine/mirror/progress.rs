//! How far behind the mirror is.
//!
//! etcd's events have no time. So the mirror asks for the revision each second. Once it has that revision, it has
//! all changes up to the time of the request.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_log::{LogTime, Revision};
use etcd_projections::Gap;
use tokio::time::Instant;

use super::schedule::Schedule;

/// The most polls that wait for their revision.
const MAX_POLLS: usize = 600;

/// What the machine that records knows beyond the log. On other machines, it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The URL of the member that it is connected to.
    pub member: Option<String>,
    /// The last revision that the source has reported.
    pub source_revision: Option<Revision>,
    /// The time for which changes may be missing. It is up to a second while the mirror keeps up.
    pub lag: Option<Duration>,
    /// Why it does not follow, for people. It may name a key.
    pub problem: Option<String>,
    /// The last gap in which the source was restored.
    pub restore: Option<Gap>,
}

/// The source of a [`Progress`].
#[derive(Debug, Default)]
pub(super) struct Tracker {
    known: Progress,
    /// The revisions that are not reached, each with the time at which it was asked for.
    polls: VecDeque<(Revision, LogTime)>,
    current_at: LogTime,
    /// Whether the current or last connection has opened a gap.
    pub(super) has_listed: bool,
    pub(super) comparisons: Schedule,
    /// The earliest time of another listing.
    pub(super) next_listing: Option<Instant>,
}

impl Tracker {
    /// Notes that the mirror had all changes at a time.
    pub(super) fn was_current(&mut self, at: LogTime) {
        self.current_at = self.current_at.max(at);
    }

    pub(super) fn restored(&mut self, gap: Gap) {
        self.known.restore = Some(gap);
    }

    pub(super) fn connected(&mut self, member: &str) {
        self.known.member = Some(member.to_owned());
    }

    /// Notes that changes are recorded. Returns whether there was a problem before.
    pub(super) fn works(&mut self) -> bool {
        self.known.problem.take().is_some()
    }

    /// Notes a failure. Returns whether it differs from the last one, or the recording has worked since.
    pub(super) fn halted(&mut self, problem: &str) -> bool {
        self.known.member = None;
        self.known.problem.replace(problem.to_owned()).as_deref() != Some(problem)
    }

    pub(super) fn polled(&mut self, revision: Revision, asked_at: LogTime) {
        self.known.source_revision = Some(revision);
        self.polls.truncate(MAX_POLLS - 1);
        self.polls.push_back((revision, asked_at));
    }

    pub(super) fn source_revision(&self) -> Revision {
        self.known.source_revision.unwrap_or_default()
    }

    /// Returns the last time whose changes are all up to the revision that the keys have.
    pub(super) fn current_at(&mut self, reached: Option<Revision>) -> LogTime {
        while let Some((_, at)) = self.polls.pop_front_if(|(it, _)| Some(*it) <= reached) {
            self.was_current(at);
        }
        self.current_at
    }

    pub(super) fn progress(&mut self, reached: Option<Revision>, now: LogTime) -> Progress {
        let since = Some(self.current_at(reached)).filter(|at| *at > LogTime(0));
        Progress { lag: since.map(|since| elapsed(since, now)), ..self.known.clone() }
    }
}

pub(super) fn elapsed(since: LogTime, now: LogTime) -> Duration {
    Duration::from_nanos(now.0.saturating_sub(since.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirror_is_current_up_to_the_last_poll_whose_revision_it_has() {
        let mut tracker = Tracker::default();
        assert_eq!(tracker.progress(None, LogTime(5)).lag, None);
        for (revision, at) in [(10, 1), (10, 2), (30, 3)] {
            tracker.polled(Revision(revision), LogTime(at));
        }
        let mut at = |reached: Option<u64>| tracker.current_at(reached.map(Revision)).0;
        assert_eq!([None, Some(9), Some(29), None, Some(31)].map(&mut at), [0, 0, 2, 2, 3]);
    }
}
