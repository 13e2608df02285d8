//! The method `Snapshot`: sends the keys as a file that etcd can restore.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use etcd_base::memory::Hold;
use etcd_base::util::blocking::blocking_on_client;
use etcd_base::v3_messages::{Empty, SnapshotResponse};
use etcd_log::KeyRange;
use etcd_machine::operations::View;
use etcd_machine::operations::{Client, Freshness};
use etcd_storage::etcd_files::snapshot::{SnapshotSettings, SnapshotWriter};
use tokio::runtime::Handle;

use super::{DEFAULT_TIMEOUT, ETCD_VERSION};
use crate::api::transport::grpc::{Code, Failure};
use crate::api::transport::grpc_request::Requests;
use crate::api::transport::message_stream::ResponseSender;

/// The size of the file's piece in one response.
const PIECE_BYTES: usize = 256 << 10;

/// How long a snapshot waits for a majority.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long it waits for memory. Clients do not repeat it.
const MEMORY_TIMEOUT: Duration = Duration::from_mins(1);

const INCOMPLETE: Failure = Failure(Code::Internal, "the snapshot is incomplete");

const LACKS_ACCOUNTS: Failure = Failure(
    Code::FailedPrecondition,
    "etcdserver: a mirror lacks the accounts of its source; use etcd snapshot FILE --accounts-from SNAPSHOT",
);

/// Sends a snapshot of the current keys. Without a majority, it has those of this machine, which may be all
/// that is left of the cluster.
pub(super) async fn snapshot(
    client: Client,
    _requests: Requests<Empty>,
    responses: ResponseSender<SnapshotResponse>,
) -> Result<(), Failure> {
    if client.require_root(Freshness::Linearizable, MAJORITY_TIMEOUT).await.is_err() {
        client.require_root(Freshness::Stale, DEFAULT_TIMEOUT).await?;
    }
    let with_memory = |view: View| {
        view.hold().add(view.tree.len() * SnapshotWriter::KEY_BYTES)?;
        Ok(view)
    };
    let view = client.read_lasting(MEMORY_TIMEOUT, with_memory).await?;
    client.permit_range(&KeyRange::all())?;
    if view.tree.mirror().is_some_and(|mirror| mirror.source.is_protected) {
        return Err(LACKS_ACCOUNTS);
    }
    let (access, quotas) = client.accounts_and_quotas();
    let send = move || {
        // All of it, since its permit limits the number of snapshots in progress.
        let view = view;
        // Those of a mirror are not those of its source.
        let settings = if view.tree.mirror().is_some() {
            SnapshotSettings::none()
        } else {
            SnapshotSettings::of(&view.tree, &access, &quotas)
        };
        let writer = SnapshotWriter::new(&view.tree, settings, view.time)?;
        let pieces = Pieces { responses, hold: view.hold(), remaining: writer.database_bytes() };
        writer.write(&mut BufWriter::with_capacity(PIECE_BYTES, pieces))
    };
    blocking_on_client(send).await.map_err(|_| INCOMPLETE)
}

/// Sends what is written, and blocks until the client takes it.
struct Pieces {
    responses: ResponseSender<SnapshotResponse>,
    hold: Hold,
    remaining: u64,
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        self.remaining = self.remaining.saturating_sub(piece.len() as u64);
        let response = || SnapshotResponse {
            remaining_bytes: self.remaining,
            blob: piece.to_vec(),
            version: ETCD_VERSION.to_owned(),
        };
        // Each piece counts as large, so that the snapshot ends if the client stops reading.
        let sent = self.hold.unless_ended(self.responses.send_large(PIECE_BYTES, response));
        let is_sent = Handle::current().block_on(sent) == Some(true);
        if is_sent { Ok(piece.len()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
