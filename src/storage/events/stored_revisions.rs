//! The revisions and leases in the record of an event, from log format 7 on: see `encoding`.

use etcd_log::{EventNumber, LeaseId, Revision};
use etcd_projections::{EventRevisions, KeyChange, KeyRevisions, TreeChange};

use super::decoding::Malformed;
use super::encoding::{ORIGIN, number};

/// Marks revisions, which have no length.
pub(super) const REVISIONS: u8 = 4;

/// Marks the leases before and after an event, which have no length.
pub(super) const LEASES: u8 = 5;

/// The revisions of a record, which are relative to the number of its event.
pub(super) struct StoredRevisions {
    after_event: u64,
    version: u64,
    since: [u64; 2],
}

impl StoredRevisions {
    /// Decodes them from the next numbers of a record.
    pub(super) fn decode(
        mut number: impl FnMut() -> Result<u64, Malformed>,
    ) -> Result<Self, Malformed> {
        let (after_event, version) = (number()?, number()?);
        let since = if version > 0 { [number()?, number()?] } else { [0; 2] };
        Ok(Self { after_event, version, since })
    }

    pub(super) fn of_event(self, number: EventNumber) -> EventRevisions {
        let revision = Revision(number.0.wrapping_sub(self.after_event));
        let mut replaced = KeyRevisions::default();
        if self.version > 0 {
            let modified = Revision(revision.0.wrapping_sub(self.since[0]));
            let created = Revision(modified.0.wrapping_sub(self.since[1]));
            replaced = KeyRevisions { created, modified, version: self.version };
        }
        EventRevisions { revision, replaced, ..EventRevisions::default() }
    }
}

/// Appends the revisions around an event, and its leases, if there are any.
pub(super) fn encode_revisions(out: &mut Vec<u8>, change: &KeyChange) {
    let EventRevisions { revision, replaced, released, lease } = change.revisions();
    let KeyRevisions { created, modified, version } = replaced;
    if released.is_some() || lease.is_some() {
        out.extend([ORIGIN, LEASES]);
        for lease in [released, lease] {
            number(out, lease.unwrap_or(LeaseId::NONE).0);
        }
    }
    out.extend([ORIGIN, REVISIONS]);
    number(out, change.event().number.0.wrapping_sub(revision.0));
    let is_new =
        matches!(change.event().change, TreeChange::Set { prev: None, .. } | TreeChange::DeleteDir);
    // A key that is taken over from another store has a past there.
    if is_new && replaced == KeyRevisions::default() {
        return number(out, 0);
    }
    number(out, version);
    number(out, revision.0.wrapping_sub(modified.0));
    number(out, modified.0.wrapping_sub(created.0));
}

/// Decodes the leases before and after an event from the next numbers of a record.
pub(super) fn decode_leases(
    mut number: impl FnMut() -> Result<u64, Malformed>,
) -> Result<[Option<LeaseId>; 2], Malformed> {
    let mut lease = || Ok(Some(LeaseId(number()?)).filter(|lease| *lease != LeaseId::NONE));
    Ok([lease()?, lease()?])
}
