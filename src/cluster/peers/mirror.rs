//! What a mirror reports about itself: to other machines, and in the API.

use std::fmt;

use chrono::SecondsFormat;
use etcd_log::{ClusterId, GapCause, Index, LogTime, Revision};
use etcd_projections::{Gap, GapBound};
use serde::{Deserialize, Serialize};

/// What a mirror does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MirrorState {
    /// It records each change of its source.
    Following,
    /// It copies all keys, and cannot serve the present.
    Listing,
    /// It records nothing, and keeps trying.
    #[default]
    Interrupted,
    /// It has stopped for good, because the source has another history.
    Diverged,
}

/// How a machine of a mirror records. Only the leader does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Recording {
    /// What it does.
    pub state: MirrorState,
    /// What is wrong, for any user.
    pub problem: Option<String>,
    /// Why that is so. It may name a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The last revision that the source has reported.
    pub source_revision: Option<Revision>,
    /// The time for which changes may be missing.
    pub lag_millis: Option<u64>,
    /// The last gap in which the source was restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<GapStatus>,
}

/// The response to `GET /v1/mirror`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MirrorStatus {
    /// The URLs of the source, with commas between them.
    pub source: String,
    /// Its cluster id; `None` before the first connection.
    pub cluster: Option<ClusterId>,
    /// Whether it needs credentials.
    pub protected: bool,
    /// What the mirror does.
    pub state: MirrorState,
    /// Why it is interrupted or has diverged, for people.
    pub problem: Option<String>,
    /// The last revision of which the mirror has all keys.
    pub revision: Revision,
    /// The last revision that the source is known to have.
    pub source_revision: Option<Revision>,
    /// The time for which changes may be missing.
    pub lag_seconds: Option<f64>,
    /// The last comparison that has found no difference.
    pub verified: Option<LastComparison>,
    /// The gaps, the oldest first.
    pub gaps: Vec<GapStatus>,
    /// The last of them in which the source was restored.
    pub restore: Option<GapStatus>,
    /// The oldest state of the source that this machine keeps.
    pub oldest: Option<KnownState>,
}

/// A comparison of all keys with the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastComparison {
    /// The revision at which they were compared.
    pub revision: Revision,
    /// Their number.
    pub keys: u64,
    /// When it has ended.
    pub time: LogTime,
}

/// A gap, in a status or as a line of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapStatus {
    /// The reason.
    pub cause: GapCause,
    /// The last time before it at which the mirror had all changes; `None` for the first copy.
    pub since: Option<LogTime>,
    /// The last state before it.
    pub from: GapStart,
    /// The first state after it; `None` while it is open.
    pub to: Option<KnownState>,
}

/// The last state before a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapStart {
    /// Its last command.
    pub index: Index,
    /// Its revision.
    pub revision: Revision,
}

/// A state of the source that the mirror has recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownState {
    /// Its last command.
    pub index: Index,
    /// Its revision.
    pub revision: Revision,
    /// When the mirror has reached it.
    pub time: LogTime,
}

impl From<&Gap> for GapStatus {
    fn from(gap: &Gap) -> Self {
        Self {
            cause: gap.cause,
            since: (gap.cause != GapCause::First).then_some(gap.since),
            from: GapStart { index: gap.start.position.index, revision: gap.start.revision },
            to: gap.end.map(KnownState::from),
        }
    }
}

impl From<GapBound> for KnownState {
    fn from(GapBound { position, revision }: GapBound) -> Self {
        Self { index: position.index, revision, time: position.time }
    }
}

impl fmt::Display for KnownState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = self.time.to_utc().to_rfc3339_opts(SecondsFormat::Secs, true);
        write!(f, "{} ({}, {time})", self.index, self.revision)
    }
}

impl GapStatus {
    /// Returns whether a line of a history is a gap, and not a change.
    pub fn is_line(line: &[u8]) -> bool {
        line.starts_with(br#"{"action":"GAP""#)
    }

    /// Describes it in one line.
    pub fn text(&self) -> String {
        let (cause, after) = (self.cause, self.from.revision);
        match (cause, self.to) {
            (GapCause::First, None) => "gap: the first copy is not complete".to_owned(),
            (GapCause::First, Some(end)) => {
                format!("gap: the history begins with a copy of all keys, up to {end}")
            }
            (GapCause::Late, None) => {
                format!("gap after {after}: later changes are missing or late")
            }
            (GapCause::Late, Some(end)) => {
                format!("gap after {after}: the changes up to {end} arrived late")
            }
            (_, None) => format!("gap after {after} ({cause}): the keys are not listed yet"),
            (_, Some(end)) => {
                format!("gap after {after} ({cause}): only the net changes are known up to {end}")
            }
        }
    }
}
