//! `etcd log replay --serve`: replays a log into a read-only machine, and serves that.
//!
//! It listens on loopback only, because requests are not authenticated.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use etcd_base::util::point_in_time::PointInTime;
use etcd_log::{NodeId, Payload};
use etcd_machine::operations::{ReplayCollector, ServedReplay};
use etcd_projections::{Position, WatchRing};
use etcd_server::process::serve_replay;

use super::ToolError;
use super::log_path::LogPath;
use super::replay::replay_with;
use super::source::OpenedLog;

/// Serves a log up to a point in time on a local port, until the process ends. Port 0 stands for any free one.
///
/// # Errors
///
/// If the log cannot be replayed, the port is not available, or the output cannot be written.
pub(crate) fn serve(
    from: LogPath,
    to: Option<PointInTime>,
    port: u16,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let replay = collect(&OpenedLog::open(&from)?, to)?;
    // This frees the copy of a pipe.
    drop(from);

    let requested = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let failed = |source| ToolError::Listen { address: requested, source };
    let listener = TcpListener::bind(requested).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let Position { index, time, .. } = replay.position();
    // In one write, since a program may stop reading once it has the address.
    let greeting = format!(
        "serving the state after index {index}, at {time}\n\
         read it with curl http://{address}/v1/keys/?recursive=true (Ctrl-C stops)\n\
         or step through its log in a browser: http://{address}\n"
    );
    out.write_all(greeting.as_bytes())?;
    out.flush()?;
    serve_replay(replay, listener).map_err(|error| ToolError::Serve(Box::new(error)))
}

fn collect(source: &OpenedLog, to: Option<PointInTime>) -> Result<ServedReplay, ToolError> {
    let walk = source.walk(WatchRing::DEFAULT_CAPACITY)?;
    let mut collector = ReplayCollector::begin(walk.state())?;
    let state = replay_with(source, walk, to, |entry, state| {
        let Payload::Batch(batch) = entry.payload else { return Ok(()) };
        let proposer = entry.id.map_or(NodeId::NONE, |id| id.node);
        Ok(collector.push(&batch, proposer, &entry.commits, state)?)
    })?;
    Ok(collector.finish(state)?)
}
