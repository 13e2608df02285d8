//! `etcd log replay --serve`: replays a log into a read-only machine, and serves that.
//!
//! It listens on loopback only, because it has no TLS. Other users of the computer reach that too, so the replay of
//! a protected log asks for a token.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use etcd_base::util::point_in_time::PointInTime;
use etcd_cluster::authentication::ReplayToken;
use etcd_log::{NodeId, Payload};
use etcd_machine::operations::{ReplayCollector, ServedReplay};
use etcd_projections::{Position, State, WatchRing};
use etcd_server::process::serve_replay;

use super::ToolError;
use super::log_path::LogPath;
use super::mirror_gaps::MirrorGaps;
use super::protection::needs_credentials;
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
    let source = OpenedLog::open(&from)?;
    let replay = collect(&source, to)?;
    let token = is_protected(&source, replay.state(), to).then(ReplayToken::generate);
    // This frees the copy of a pipe.
    drop(source);
    drop(from);

    let requested = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let failed = |source| ToolError::Listen { address: requested, source };
    let listener = TcpListener::bind(requested).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    // In one write, since a program may stop reading once it has the address.
    out.write_all(greeting(replay.state().position(), address, token.as_ref()).as_bytes())?;
    out.flush()?;
    serve_replay(replay, listener, token).map_err(|error| ToolError::Serve(Box::new(error)))
}

/// Returns whether the keys need credentials in the served state, or at the end of the log. If that end cannot be
/// read, they may.
fn is_protected(source: &OpenedLog, served: &State, to: Option<PointInTime>) -> bool {
    if needs_credentials(served) {
        return true;
    }
    if to.is_none() {
        return false;
    }
    let (later, knows_end) = MirrorGaps::with_newest(source, served);
    !knows_end || needs_credentials(later.newest())
}

/// Returns the lines that say what is served, and where.
fn greeting(position: Position, address: SocketAddr, token: Option<&ReplayToken>) -> String {
    let Position { index, time, .. } = position;
    let mut for_curl = format!("http://{address}");
    let mut for_browser = for_curl.clone();
    let mut for_commands = String::new();
    if let Some(token) = token.map(ReplayToken::as_str) {
        for_curl = format!("http://root:{token}@{address}");
        // The script of a page cannot read a password in its address.
        for_browser = format!("http://{address}/#token={token}");
        for_commands = format!("it asks for a token; give etcd and etcdctl --user root:{token}\n");
    }
    format!(
        "serving the state after index {index}, at {time}\n\
         read it with curl {for_curl}/v1/keys/?recursive=true (Ctrl-C stops)\n\
         or step through its log in a browser: {for_browser}\n{for_commands}"
    )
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
