//! The messages for a read or a watch that meets a gap of a mirror.

use etcd_log::GapCause;
use etcd_machine::operations::PointInTime;
use etcd_projections::Gap;

/// Describes that a point in time is in a gap, and names the nearest ones that can be read.
pub fn read_in_gap(subject: &str, moment: PointInTime, gap: &Gap) -> String {
    let before = PointInTime::Revision(gap.start.revision);
    let after = gap.end.map(|end| (PointInTime::Revision(end.revision), end.position.time));
    let text = match (gap.cause, after) {
        (GapCause::First, None) => "Is Before The Mirror's First Copy".to_owned(),
        (GapCause::First, Some((first, time))) => {
            format!("Is Before The Mirror's First Copy; The Oldest Is {first}, At {time}")
        }
        (GapCause::Late, None) => {
            format!(
                "Is After The Mirror Was Last Current, At {}; Name A Revision, Such As {before}",
                gap.since
            )
        }
        (GapCause::Late, Some((last, _))) => {
            format!("Is Among Changes That Arrived Late; Name A Revision From {before} To {last}")
        }
        (_, None) => format!("Is In A Gap Of The Mirror; The Last State Before It Is {before}"),
        (_, Some((first, _))) => {
            format!("Is In A Gap Of The Mirror; The States Around It Are {before} And {first}")
        }
    };
    format!("{subject}: {moment} {text}")
}

/// Describes that a watch has reached a gap, and where another one can begin.
pub(super) fn watch_at_gap(gap: &Gap) -> String {
    let text = format!("Watch: The Mirror Has A Gap After Index {}", gap.start.position.index.0);
    match gap.end {
        Some(end) => format!("{text}; It Continues With {}", end.position.index.next().0),
        None => text,
    }
}
