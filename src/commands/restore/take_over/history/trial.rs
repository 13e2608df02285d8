//! Tries parts of a restore without writing a log, for `etcd check`.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek};

use etcd_base::util::clock::Clock;
use etcd_log::{ClusterId, Command, LeaseId, LogFormat, Revision};
use etcd_projections::{Access, State};
use etcd_storage::etcd_files::snapshot::{KeyRecord, RestoredSettings, SnapshotReader};

use super::{Log, PendingCommand, Revisions, Sink, UNENDING, check_key_length};

/// Stands for all leases.
const LEASE: LeaseId = LeaseId(1);

const INFALLIBLE: &str = "an empty state accepts it, and nothing is written";

/// Restores some keys into an empty state, and passes each that is refused to a function. Returns the footprint
/// of the others, without that of their leases.
pub(crate) fn try_keys(records: Vec<KeyRecord>, refused: &mut dyn FnMut(&[u8], io::Error)) -> u64 {
    let sink: Sink<'_> = &mut |_| Ok(());
    let mut log = new_log(sink);
    log.grant(LEASE, UNENDING).expect(INFALLIBLE);
    let (empty, leases) = (log.state.footprint(), BTreeMap::from([(LEASE.0, 0)]));
    let mut revisions = Revisions {
        log,
        leases,
        compact_at: None,
        deleted: Vec::new(),
        pending: PendingCommand::default(),
    };
    for (created, record) in (2..).zip(records) {
        let checked = check_key_length(record.modified, &record);
        let lease = record.lease.min(LEASE.0);
        let record = KeyRecord { created, version: 1, lease, ..record };
        let restored = checked.and_then(|()| revisions.add(Revision(created), &record, false));
        if let Err(error) = restored.and_then(|()| revisions.flush()) {
            refused(&record.key, error);
        }
    }
    revisions.log.state.footprint() - empty
}

/// Returns the footprint of a lease without keys.
pub(crate) fn lease_footprint() -> u64 {
    let sink: Sink<'_> = &mut |_| Ok(());
    let mut log = new_log(sink);
    let empty = log.state.footprint();
    log.grant(LEASE, UNENDING).expect(INFALLIBLE);
    log.state.footprint() - empty
}

/// Returns the accounts that a restore takes from a snapshot.
pub(crate) fn accounts_of(snapshot: &mut SnapshotReader<impl Read + Seek>) -> io::Result<Access> {
    let sink: Sink<'_> = &mut |_| Ok(());
    let mut log = new_log(sink);
    for command in RestoredSettings::read(snapshot, log.time)?.commands {
        log.append(command)?;
    }
    Ok(log.state.access().clone())
}

fn new_log(sink: Sink<'_>) -> Log<'_> {
    let time = Clock::default().now();
    let mut log = Log { state: State::new(1), time, commands: Vec::new(), bytes: 0, sink };
    log.append(Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST })
        .expect(INFALLIBLE);
    log
}
