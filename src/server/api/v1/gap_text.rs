//! The messages for a read or a watch that meets a gap of a mirror.

use etcd_log::GapCause;
use etcd_machine::operations::PointInTime;
use etcd_projections::Gap;

/// Describes that a point in time is in a gap, and names the nearest ones that can be read.
pub fn read_in_gap(subject: &str, moment: PointInTime, gap: &Gap) -> String {
    let before = PointInTime::Revision(gap.start.revision);
    let after = gap.end.map(|end| (PointInTime::Revision(end.revision), end.position.time));
    let text = match (gap.cause, after) {
        (GapCause::First, None) => "is before the mirror's first copy".to_owned(),
        (GapCause::First, Some((first, time))) => {
            format!("is before the mirror's first copy; the oldest is {first}, at {time}")
        }
        (GapCause::Late, None) => {
            format!(
                "is after the mirror was last current, at {}; name a revision, such as {before}",
                gap.since
            )
        }
        (GapCause::Late, Some((last, _))) => {
            format!("is among changes that arrived late; name a revision from {before} to {last}")
        }
        (_, None) => format!("is in a gap of the mirror; the last state before it is {before}"),
        (_, Some((first, _))) => {
            format!("is in a gap of the mirror; the states around it are {before} and {first}")
        }
    };
    format!("{subject}: {moment} {text}")
}

/// Describes that a watch has reached a gap, and where another one can begin.
pub(super) fn watch_at_gap(gap: &Gap) -> String {
    let text = format!("watch: the mirror has a gap after index {}", gap.start.position.index.0);
    match gap.end {
        Some(end) => format!("{text}; it continues with {}", end.position.index.next().0),
        None => text,
    }
}
