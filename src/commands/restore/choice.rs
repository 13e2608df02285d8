//! Which series a restore reads, and which of its states. It never settles for an older one than was asked for.

use std::io::Write;
use std::time::{Duration, SystemTime};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::point_in_time::{Fixed, PointInTime};
use etcd_log::{ClusterId, Index, LogTime};
use etcd_projections::{Erasures, Machines, Position, State};
use etcd_storage::backup::{BackupUrl, Drafts, Identities};
use itertools::Itertools as _;

use super::RestoreError;
use crate::backup::{Found, History, IntactPart, Replay, is_damage};
use crate::log::{MirrorGaps, ToolError, needs_credentials};

/// How far a logged time may be ahead of another clock.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_mins(1);

/// The series of one history.
pub(super) struct Backups {
    /// The best one first.
    all: Vec<Found>,
    /// The last command in any of them.
    pub(super) newest: Index,
}

/// A point before the end of the backups, and what is known of the time after it.
pub(super) struct Earlier {
    pub(super) asked: PointInTime,
    pub(super) point: Fixed,
    /// The last state that can be replayed.
    pub(super) later: MirrorGaps,
    /// Whether that is the end of the backups.
    pub(super) knows_end: bool,
    /// The members and the erasures of that state.
    pub(super) machines: Machines,
    pub(super) erasures: Erasures,
    /// Whether that state needs credentials.
    is_protected: bool,
    /// The series that has that state.
    pub(super) longest: Found,
    newest: Index,
}

impl Backups {
    /// Finds the series at some places. Their files will be fetched to `drafts`, which need not exist yet.
    pub(super) fn find(
        urls: &[BackupUrl],
        identities: &Identities,
        drafts: &Drafts,
    ) -> Result<Self, RestoreError> {
        let mut all = Vec::new();
        for url in urls {
            let found = Found::all(url, identities, drafts).map_err(Box::new)?;
            let clusters: Vec<_> = found.iter().map(|found| &*found.cluster).dedup().collect();
            if clusters.len() > 1 {
                let clusters = format!("{} clusters: {}", clusters.len(), clusters.join(", "));
                return Err(RestoreError::Clusters { destination: url.clone(), clusters });
            }
            all.extend(found);
        }
        let ids = all.iter().filter(|found| found.cluster.parse::<ClusterId>().is_ok());
        let firsts: Vec<_> =
            ids.unique_by(|it| &it.cluster).map(|it| &*it.series.location).collect();
        if firsts.len() > 1 {
            return Err(RestoreError::OtherClusters(firsts.join(" and ")));
        }
        let newest = all.iter().map(Found::known_last).max().unwrap_or_default();
        Ok(Self { all, newest })
    }

    /// Sorts the series, the best first. Fails if they have diverged.
    pub(super) fn compare(self) -> Result<Self, RestoreError> {
        let mut histories = History::all(self.all)?;
        if histories.len() == 1 {
            return Ok(Self { all: histories.remove(0).series, ..self });
        }
        let describe = |history: &History| {
            let location = &offered(history).series.location;
            match history.end {
                Some(end) => format!("{location} (up to {}, at {})", end.index, end.mark.time),
                None => location.clone(),
            }
        };
        Err(RestoreError::Diverged(histories.iter().map(describe).join(", or ")))
    }

    /// Prepares the restore of a point in time.
    pub(super) fn earlier(&self, asked: PointInTime) -> Result<Earlier, RestoreError> {
        let (longest, mut intact) = self.intact_part()?;
        // A duration would count from another end.
        if let Some(damage) = intact.damage.take_if(|_| matches!(asked, PointInTime::Ago(_))) {
            return Err(damage.into());
        }
        Ok(self.before(longest, intact, asked))
    }

    /// Prepares the restore of the last intact state; `None` if that is the newest one.
    pub(super) fn last_intact(&self) -> Result<Option<Earlier>, RestoreError> {
        let (longest, mut intact) = self.intact_part()?;
        let last = intact.last;
        if let Some(damage) = intact.damage.take_if(|_| last == Index(0)) {
            return Err(damage.into());
        }
        Ok((last < self.newest).then(|| self.before(longest, intact, PointInTime::Index(last))))
    }

    fn before(&self, longest: &Found, intact: IntactPart, asked: PointInTime) -> Earlier {
        if let Some(damage) = &intact.damage {
            tracing::warn!(
                "cannot read the log after command {}: {}",
                intact.last,
                ErrorChain(damage)
            );
        }
        Earlier {
            asked,
            point: asked.fixed(intact.state.position().time),
            knows_end: intact.damage.is_none(),
            machines: intact.state.machines().clone(),
            erasures: intact.state.tree().erasures(),
            is_protected: needs_credentials(&intact.state),
            longest: longest.clone(),
            later: MirrorGaps::at_end(intact.state),
            newest: self.newest,
        }
    }

    /// Returns the last state that any series gives, and that series.
    fn intact_part(&self) -> Result<(&Found, IntactPart), ToolError> {
        let mut longest = &self.all[0];
        let mut best = IntactPart::of(longest)?;
        for found in &self.all[1..] {
            if found.listing.last() <= best.last {
                break;
            }
            let other = IntactPart::of(found)?;
            if other.last > best.last {
                longest = found;
                best = IntactPart {
                    damage: best.damage.filter(|_| other.last < self.newest),
                    ..other
                };
            }
        }
        Ok((longest, best))
    }

    /// Reads the best series that has a state intact: an earlier one, or else the newest. Reports those that it
    /// has skipped.
    pub(super) fn read_best<T>(
        &self,
        earlier: Option<&Earlier>,
        out: &mut impl Write,
        read: impl Fn(&Found) -> Result<T, ToolError>,
    ) -> Result<(&Found, T), RestoreError> {
        let mut skipped = Vec::new();
        for found in self.candidates(earlier) {
            let has_state = if earlier.is_some() { Ok(()) } else { found.check_end() };
            match has_state.and_then(|()| found.read(&read)) {
                Ok(contents) => {
                    for (location, error) in skipped {
                        writeln!(out, "skipped backup {location}: {}", ErrorChain(&error))?;
                    }
                    return Ok((found, contents));
                }
                Err(error) if is_damage(&error) || self.lacks_point(&error, found) => {
                    skipped.push((&found.series.location, error));
                }
                Err(error) => return Err(error.into()),
            }
        }
        let (_, error) = skipped.swap_remove(0);
        Err(error.into())
    }

    /// Returns the series that may have a state, the best first.
    fn candidates(&self, earlier: Option<&Earlier>) -> impl Iterator<Item = &Found> {
        self.all.iter().filter(move |found| earlier.is_some() || found.known_last() == self.newest)
    }

    /// Returns whether a series that would be tried after this one lists history before a command.
    pub(super) fn has_longer(
        &self,
        earlier: Option<&Earlier>,
        found: &Found,
        first: Index,
    ) -> bool {
        let rest =
            self.candidates(earlier).skip_while(|it| it.series.location != found.series.location);
        rest.skip(1).any(|other| other.listing.reach().is_some_and(|reach| reach < first))
    }

    /// Returns whether an error is that of a series without the point in time, which another one may have.
    fn lacks_point(&self, error: &ToolError, found: &Found) -> bool {
        match error {
            ToolError::NoLongerKept { .. } => true,
            ToolError::NotReached { .. } => found.listing.last() < self.newest,
            _ => false,
        }
    }
}

impl Earlier {
    /// Frees the later state, unless it has the gaps of a mirror.
    pub(super) fn without_keys(self) -> Self {
        if self.later.newest().tree().mirror().is_some() {
            return self;
        }
        Self { later: MirrorGaps::at_end(State::new(1)), ..self }
    }

    /// Refuses the state at the point as that of a new cluster, if only the later one needs credentials.
    pub(super) fn check_not_opened(&self, state: &State) -> Result<(), ToolError> {
        if self.is_protected && !needs_credentials(state) {
            return Err(ToolError::WouldBeOpen(self.asked));
        }
        Ok(())
    }

    /// Replays a series up to the point.
    pub(super) fn reach(&self, found: &Found) -> Result<Replay, ToolError> {
        let replay = Replay::to_point(found, self.asked, self.point, self.newest)?;
        let position = replay.walk.position();
        if position.index == Index(0) {
            return Err(ToolError::BeforeAll(self.asked));
        }
        if let Some(next) = replay.walk.next_time() {
            check_clock(found, self.asked, position, next)?;
        }
        self.later.check("at", Some(self.asked), position)?;
        Ok(replay)
    }
}

/// Returns the series that stands for a history in a choice. Of several that are equally long, it is one whose
/// newest state is intact.
fn offered(history: &History) -> &Found {
    let best = &history.series[0];
    let longest: Vec<_> =
        history.series.iter().filter(|it| it.listing.last() == best.listing.last()).collect();
    if longest.len() == 1 {
        return best;
    }
    let is_intact =
        |found: &&Found| found.check_end().is_ok() && found.read(Replay::to_end).is_ok();
    longest.into_iter().find(is_intact).unwrap_or(best)
}

/// Fails if the entry after the position that was `reached` has `logged` a time that had not come yet. The logged
/// times then do not tell on which side of the point it was written.
fn check_clock(
    found: &Found,
    asked: PointInTime,
    reached: Position,
    logged: LogTime,
) -> Result<(), ToolError> {
    let now = SystemTime::now();
    let last = reached.index;
    let later = found.listing.parts.iter().filter(|part| part.last > last);
    let stored = later.map(|part| part.file.written).fold(now, SystemTime::min);
    let is_ahead = |time: LogTime| SystemTime::from(time.to_utc()) > stored + MAX_CLOCK_DIFFERENCE;
    let is_misled = match asked {
        // A time in the future can only be meant as a logged one.
        PointInTime::Time(time) => SystemTime::from(time.to_utc()) <= now,
        // A duration is right unless it ends in the jump.
        PointInTime::Ago(_) => !is_ahead(reached.time),
        PointInTime::Index(_) | PointInTime::Revision(_) => false,
    };
    if is_misled && is_ahead(logged) {
        return Err(ToolError::ClockWasAhead { last, logged, newest: found.listing.last() });
    }
    Ok(())
}
