//! The problems of requests about the past.

use etcd_log::{Index, LogTime};
use etcd_machine::operations::{PastError, PointInTime, Unavailable, WriteError};
use etcd_projections::Gap;
use hyper::header::HeaderName;

use super::{Problem, code_of, text_of};
use crate::api::transport::error_code::ErrorCode;
use crate::api::v1::gap_text::read_in_gap;

/// The cause of the gap that hides a point in time.
const X_ETCD_GAP: HeaderName = HeaderName::from_static("x-etcd-gap");

/// What to do about an undo that is too large.
const IN_PARTS: &str = "undo in parts, one directory or pattern after the other, to the same index";

const NO_RESTORE: &str = "lost: the history shows no restore there; name the revision before a gap";

impl Problem {
    /// A request for the past failed; `subject` names its field or request.
    pub(crate) fn past(subject: &str, error: PastError) -> Self {
        match error {
            PastError::NotReached { moment, newest, now } => {
                Self::not_reached(subject, moment, newest.index, now)
            }
            PastError::FutureRevision { revision, newest } => {
                let [moment, newest] = [revision, newest].map(PointInTime::Revision);
                let text = format!("{subject}: {moment} is not reached; the newest is {newest}");
                Self::new(ErrorCode::NotReached, text)
            }
            PastError::Gone { moment, oldest: Index(oldest) } => {
                let text = format!("{subject}: {moment} is no longer kept; the oldest is {oldest}");
                Self::new(ErrorCode::HistoryExpired, text)
            }
            PastError::Skipped(_) => Self::new(ErrorCode::HistoryExpired, error.to_string()),
            PastError::OtherHistory => {
                Self::new(ErrorCode::HistoryExpired, format!("{error}; list again without start="))
            }
            PastError::InGap { moment, gap } => Self::in_gap(subject, moment, &gap),
            PastError::NoUsers => Self::invalid("by: a mirror knows no users"),
            PastError::Erased(erased) => Self::new(
                ErrorCode::HistoryExpired,
                format!("{subject}: the value was erased by command {}", erased.index.0),
            ),
            PastError::BeforeFirst { moment } => Self::invalid(format!(
                "{moment} is before the first command; name a later time, or an index"
            )),
            PastError::NotStored { .. } => Self::unavailable(
                ErrorCode::HistoryUnavailable,
                "history is still being read from the log",
            ),
            PastError::NoStore => {
                Self::unavailable(ErrorCode::HistoryUnavailable, "this machine stores no events")
            }
            PastError::Backwards { from, to } => {
                Self::invalid(format!("from {from} is after to {to}"))
            }
            PastError::TooMuch { max } => {
                let text = format!("{subject}: needs more than {} MiB of memory", max >> 20);
                let advice =
                    if subject == "undo" { IN_PARTS } else { "choose a smaller directory" };
                Self::new(ErrorCode::TooMuch, format!("{text}; {advice}"))
            }
            PastError::Shortage(_) => Unavailable::NoMemory.into(),
            PastError::NoRoomToStage => Self::new(
                ErrorCode::DataLimit,
                format!(
                    "data limit reached: the earlier values have no room beside the current ones; {IN_PARTS}"
                ),
            ),
            PastError::TooLarge { what, found, max } => {
                let text =
                    format!("{subject}: {found} {what} exceed the limit of one batch, {max}");
                Self::new(ErrorCode::TooMuch, text)
            }
            PastError::Changed { key, index: Index(index) } => {
                Self::new(ErrorCode::Conflict, format!("{subject}: {key} was changed by {index}"))
            }
            PastError::Outdated => Self::new(ErrorCode::PlanOutdated, "the plan is outdated"),
            PastError::NoRestore => Self::invalid(NO_RESTORE),
            PastError::Source(why) => Self::new(ErrorCode::Behind, format!("source: {why}")),
            PastError::Refused(refusal) => refusal.into(),
            PastError::Unavailable(which) | PastError::Write(WriteError::Unavailable(which)) => {
                Self::unavailable(code_of(which), text_of(which))
            }
            PastError::Write(error) => error.into(),
        }
    }

    fn not_reached(subject: &str, moment: PointInTime, newest: Index, now: LogTime) -> Self {
        let end = match moment {
            PointInTime::Index(_) => format!("the newest is {}", newest.0),
            _ => format!("the time is {now}"),
        };
        Self::new(ErrorCode::NotReached, format!("{subject}: {moment} is not reached; {end}"))
    }

    fn in_gap(subject: &str, moment: PointInTime, gap: &Gap) -> Self {
        let cause = gap.cause.to_string().try_into().expect("a cause is one word");
        Self::new(ErrorCode::MirrorGap, read_in_gap(subject, moment, gap)).with(X_ETCD_GAP, cause)
    }
}
