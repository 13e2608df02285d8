//! `etcd log replay --serve`: serves a past state over HTTP, for reading with curl.
//!
//! It listens on loopback only, because requests are not authenticated.

use std::convert::Infallible;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use etcd_base::util::accept::accept;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_projections::{Position, State};
use etcd_server::api::v1::frozen;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;

use super::ToolError;

/// The capacity of the ring of a served state, from which all watches are answered. Only
/// [`WatchRing::MAX_BYTES`](etcd_projections::WatchRing::MAX_BYTES) bounds it.
pub(crate) const SERVED_EVENTS: usize = usize::MAX;

/// Serves a state on a local port until the process ends. Port 0 stands for any free one.
///
/// # Errors
///
/// If the port is not available, or the output cannot be written.
pub(crate) async fn serve(state: State, port: u16, out: &mut dyn Write) -> Result<(), ToolError> {
    let requested = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let failed = |source| ToolError::Listen { address: requested, source };
    let listener = TcpListener::bind(requested).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let Position { index, time, .. } = state.position();
    writeln!(out, "serving the state after index {index}, at {time}")?;
    writeln!(out, "read it with curl http://{address}/v1/keys/?recursive=true (Ctrl-C stops)")?;
    out.flush()?;
    let (state, no_room) = (Arc::new(state), RateLimit::default());
    loop {
        let stream = accept(&listener, "connections", &no_room).await;
        let state = Arc::clone(&state);
        let service = service_fn(move |request| {
            let state = Arc::clone(&state);
            async move { Ok::<_, Infallible>(frozen::respond(&state, request).await) }
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new());
        // An aborted connection is not worth a message.
        task::spawn(
            async move { drop(http.serve_connection(TokioIo::new(stream), service).await) },
        );
    }
}
