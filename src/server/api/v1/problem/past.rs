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

/// What to do about a revert that is too large.
const IN_PARTS: &str =
    "Revert In Parts, One Directory Or Pattern After The Other, To The Same Index";

const NO_RESTORE: &str = "Lost: The History Shows No Restore There; Name The Revision Before A Gap";

impl Problem {
    /// A request for the past failed; `subject` names its field or request.
    pub(crate) fn past(subject: &str, error: PastError) -> Self {
        match error {
            PastError::NotReached { moment, newest, now } => {
                Self::not_reached(subject, moment, newest.index, now)
            }
            PastError::FutureRevision { revision, newest } => {
                let [moment, newest] = [revision, newest].map(PointInTime::Revision);
                let text = format!("{subject}: {moment} Is Not Reached; The Newest Is {newest}");
                Self::new(ErrorCode::NotReached, text)
            }
            PastError::Gone { moment, oldest: Index(oldest) } => {
                let text = format!("{subject}: {moment} Is No Longer Kept; The Oldest Is {oldest}");
                Self::new(ErrorCode::HistoryExpired, text)
            }
            PastError::Skipped(_) => Self::new(ErrorCode::HistoryExpired, error.to_string()),
            PastError::OtherHistory => {
                Self::new(ErrorCode::HistoryExpired, format!("{error}; list again without start="))
            }
            PastError::InGap { moment, gap } => Self::in_gap(subject, moment, &gap),
            PastError::NoUsers => Self::invalid("By: A Mirror Knows No Users"),
            PastError::Erased(erased) => Self::new(
                ErrorCode::HistoryExpired,
                format!("{subject}: The Value Was Erased By Command {}", erased.index.0),
            ),
            PastError::BeforeFirst { moment } => Self::invalid(format!(
                "{moment} Is Before The First Command; Name A Later Time, Or An Index"
            )),
            PastError::NotStored { .. } => Self::unavailable(
                ErrorCode::HistoryUnavailable,
                "History Is Still Being Read From The Log",
            ),
            PastError::NoStore => {
                Self::unavailable(ErrorCode::HistoryUnavailable, "This Machine Stores No Events")
            }
            PastError::Backwards { from, to } => {
                Self::invalid(format!("From {from} Is After To {to}"))
            }
            PastError::TooMuch { max } => {
                let text = format!("{subject}: Needs More Than {} MiB Of Memory", max >> 20);
                let advice =
                    if subject == "Restore" { IN_PARTS } else { "Choose A Smaller Directory" };
                Self::new(ErrorCode::TooMuch, format!("{text}; {advice}"))
            }
            PastError::Shortage(_) => Unavailable::NoMemory.into(),
            PastError::NoRoomToStage => Self::new(
                ErrorCode::DataLimit,
                format!(
                    "Data Limit Reached: The Earlier Values Have No Room Beside The Current Ones; {IN_PARTS}"
                ),
            ),
            PastError::TooLarge { what, found, max } => {
                let text =
                    format!("{subject}: {found} {what} Exceed The Limit Of One Batch, {max}");
                Self::new(ErrorCode::TooMuch, text)
            }
            PastError::Changed { key, index: Index(index) } => {
                Self::new(ErrorCode::Conflict, format!("{subject}: {key} Was Changed By {index}"))
            }
            PastError::Outdated => Self::new(ErrorCode::PlanOutdated, "The Plan Is Outdated"),
            PastError::NoRestore => Self::invalid(NO_RESTORE),
            PastError::Source(why) => Self::new(ErrorCode::Behind, format!("Source: {why}")),
            PastError::Refused(refusal) => refusal.into(),
            PastError::Unavailable(which) | PastError::Write(WriteError::Unavailable(which)) => {
                Self::unavailable(code_of(which), text_of(which))
            }
            PastError::Write(error) => error.into(),
        }
    }

    fn not_reached(subject: &str, moment: PointInTime, newest: Index, now: LogTime) -> Self {
        let end = match moment {
            PointInTime::Index(_) => format!("The Newest Is {}", newest.0),
            _ => format!("The Time Is {now}"),
        };
        Self::new(ErrorCode::NotReached, format!("{subject}: {moment} Is Not Reached; {end}"))
    }

    fn in_gap(subject: &str, moment: PointInTime, gap: &Gap) -> Self {
        let cause = gap.cause.to_string().try_into().expect("a cause is one word");
        Self::new(ErrorCode::MirrorGap, read_in_gap(subject, moment, gap)).with(X_ETCD_GAP, cause)
    }
}
