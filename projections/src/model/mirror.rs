//! What a mirror knows of its source and of its own history, as the keys below `/_etcd/mirror` hold it.
//!
//! ```text
//! source     00000000000000c1 protected https://10.0.0.1:2379   cluster, access, URLs
//! gaps/INDEX 7 backlog SINCE 41 40 TIME 90 57 80 TIME 21500      id, cause, time, start, and the end if it has one
//! current    TIME                                                when it last had all changes
//! verified   21600 3120 TIME                                     revision, keys, time
//! diverged   TEXT                                                why it has stopped
//! ```

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use etcd_log::{EventNumber, GapCause, Index, KeyPath, LogTime, MirrorSource, Revision, Ttl};

use super::commit::Commit;
use super::position::Position;
use super::system_keys::mirror_key;

/// The state of a cluster that mirrors an etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mirror {
    /// The etcd.
    pub source: MirrorSource,
    /// Its gaps, the oldest first. Only the last one can be open.
    pub gaps: Vec<Gap>,
    /// A time at which it had all changes, noted while the source was quiet.
    pub current_at: LogTime,
    /// The last comparison with the source.
    pub verified: Option<Verified>,
    /// The evidence that the source has another history, if there is any. It is no longer followed then.
    pub diverged: Option<Arc<str>>,
}

/// A time in which a mirror has not followed its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The number that its commands name.
    pub id: u64,
    /// The reason.
    pub cause: GapCause,
    /// The last time before it at which the mirror had all changes.
    pub since: LogTime,
    /// The last state before it.
    pub start: GapBound,
    /// The first state after it; `None` while it is open.
    pub end: Option<GapBound>,
}

/// A state next to a gap, which the source has had too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GapBound {
    /// Its position.
    pub position: Position,
    /// Its revision.
    pub revision: Revision,
}

/// A comparison of all keys with the source, which has found no difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The revision at which they were compared.
    pub revision: Revision,
    /// Their number.
    pub keys: u64,
    /// When it has ended.
    pub time: LogTime,
}

impl Gap {
    /// Returns whether changes are missing in it, and not only their times.
    pub fn lacks_changes(&self) -> bool {
        self.cause != GapCause::Late
            && self.end.is_none_or(|end| end.revision > self.start.revision)
    }

    /// Returns whether the source may have had other keys than the mirror at a position. The first gap has no
    /// state before it.
    pub fn hides_position(&self, at: Position) -> bool {
        self.lacks_changes()
            && (self.cause == GapCause::First || at.event > self.start.position.event)
            && self.end.is_none_or(|end| at.event < end.position.event)
    }

    /// Returns whether the mirror lacks the keys of a revision.
    pub fn hides_revision(&self, at: Revision) -> bool {
        self.lacks_changes()
            && (self.cause == GapCause::First || at > self.start.revision)
            && self.end.is_none_or(|end| at < end.revision)
    }

    /// Returns whether the mirror does not know which keys the source had at a time.
    pub fn hides_time(&self, at: LogTime) -> bool {
        at > self.since && self.end.is_none_or(|end| at < end.position.time)
    }

    pub(crate) fn key(&self) -> KeyPath {
        Self::directory().child(&format!("{:020}", self.start.position.index.0))
    }

    fn directory() -> KeyPath {
        mirror_key().child("gaps")
    }

    fn parse(text: &str) -> Option<Self> {
        let words = &mut Words(text.split(' '));
        let (id, cause, since) = (words.next()?, words.next()?, words.next()?);
        Some(Self { id, cause, since, start: words.bound()?, end: words.bound() })
    }
}

impl Commit {
    /// Returns the gaps of a mirror that it begins, extends or ends, except for late ones. Within a gap, commits
    /// have only the net changes.
    pub fn gaps(&self) -> impl Iterator<Item = Gap> {
        let notes = self.changes.iter().filter(|change| change.is_internal());
        let of_gaps = notes.filter(|it| it.event().key.parent() == Some(Gap::directory()));
        of_gaps
            .filter_map(|change| Gap::parse(str::from_utf8(change.after()?.value.as_bytes()).ok()?))
            .filter(|gap| gap.cause != GapCause::Late)
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.id, self.cause, self.since)?;
        [self.start].into_iter().chain(self.end).try_for_each(|GapBound { position, revision }| {
            write!(f, " {} {} {} {}", position.index.0, position.event.0, position.time, revision.0)
        })
    }
}

impl Verified {
    fn parse(text: &str) -> Option<Self> {
        let words = &mut Words(text.split(' '));
        Some(Self { revision: Revision(words.next()?), keys: words.next()?, time: words.next()? })
    }
}

impl fmt::Display for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.revision.0, self.keys, self.time)
    }
}

impl Mirror {
    /// The lifetime of a lease until the source has told the real one, in seconds.
    pub const ASSUMED_TTL: Ttl = Ttl::new(60).expect("it is not 0");

    /// Returns the directory of its keys. Staged deletions name it too.
    pub fn key() -> KeyPath {
        mirror_key()
    }

    /// Returns the gap that has not ended yet.
    pub fn open_gap(&self) -> Option<&Gap> {
        self.gaps.last().filter(|gap| gap.end.is_none())
    }

    /// Returns whether its keys are those of a revision of the source: it has a first copy, and is not listing.
    pub fn is_complete(&self) -> bool {
        !self.gaps.is_empty() && self.open_gap().is_none_or(|gap| gap.cause == GapCause::Late)
    }

    /// Returns the last gap in which the keys were listed, or are being listed.
    pub fn last_listing(&self) -> Option<&Gap> {
        self.gaps.iter().rfind(|gap| gap.cause != GapCause::Late)
    }

    /// Returns when all keys were last found equal to the source, or listed.
    pub fn compared_at(&self) -> Option<LogTime> {
        let listed = self.last_listing().and_then(|gap| Some(gap.end?.position.time));
        listed.max(self.verified.map(|verified| verified.time))
    }

    /// Returns the first gap that lacks changes, and does not end before a reader's start.
    pub fn first_gap_ahead(&self, ends_before: impl Fn(GapBound) -> bool) -> Option<&Gap> {
        let passed = self.gaps.partition_point(|gap| gap.end.is_some_and(&ends_before));
        self.gaps[passed..].iter().find(|gap| gap.lacks_changes())
    }

    /// Returns the value of the key `source`.
    pub(crate) fn source_text(source: &MirrorSource) -> String {
        let cluster = source.cluster.map_or_else(|| "unknown".to_owned(), |id| id.to_string());
        let access = if source.is_protected { "protected" } else { "open" };
        format!("{cluster} {access} {}", source.urls)
    }

    /// Reads the state from the names and values of its keys, in their order; `None` without a source.
    pub(crate) fn read<'k>(keys: impl Iterator<Item = (&'k str, &'k str)>) -> Option<Self> {
        let (mut source, mut gaps, mut current_at, mut verified, mut diverged) = Default::default();
        for (name, text) in keys {
            match name {
                "source" => source = parse_source(text),
                "current" => current_at = text.parse().unwrap_or_default(),
                "verified" => verified = Verified::parse(text),
                "diverged" => diverged = Some(text.into()),
                _ => Vec::extend(&mut gaps, Gap::parse(text)),
            }
        }
        Some(Self { source: source?, gaps, current_at, verified, diverged })
    }
}

fn parse_source(text: &str) -> Option<MirrorSource> {
    let mut words = text.splitn(3, ' ');
    let (cluster, is_protected) = (words.next()?.parse().ok(), words.next()? != "open");
    Some(MirrorSource { urls: words.next()?.into(), cluster, is_protected })
}

struct Words<'t>(std::str::Split<'t, char>);

impl Words<'_> {
    fn next<T: FromStr>(&mut self) -> Option<T> {
        self.0.next()?.parse().ok()
    }

    fn bound(&mut self) -> Option<GapBound> {
        let (index, event, time) = (Index(self.next()?), EventNumber(self.next()?), self.next()?);
        Some(GapBound {
            position: Position { index, event, time },
            revision: Revision(self.next()?),
        })
    }
}
