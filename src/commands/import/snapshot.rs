//! Reads the file of `etcdctl snapshot save`.

use std::io::{self, Read, Seek};

use chrono::{DateTime, TimeDelta, Utc};
use etcd_storage::etcd_files::snapshot::{SnapshotKey, read_snapshot};

use super::entry::{Content, Entry, Format, InputPosition};
use super::export::Each;

/// Passes each key to `each`. One with a lease gets its whole lifetime from `now` on, as in a restored etcd.
pub(super) fn read(input: impl Read + Seek, now: DateTime<Utc>, each: Each<'_>) -> io::Result<()> {
    let end = |ttl: u64| now.checked_add_signed(TimeDelta::try_seconds(ttl.cast_signed())?);
    read_snapshot(input, &mut |SnapshotKey { key, value, revision, ttl }| {
        let content = Ok(Content { expires: ttl.and_then(end), ..Content::lasting(value) });
        each(Entry {
            format: Format::Etcd3,
            place: InputPosition::Revision(revision),
            key,
            content,
        })
        .map_err(io::Error::other)
    })
}
