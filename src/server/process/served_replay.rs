//! Runs the machine of a served replay, on one port. It has nothing to finish, so any signal may end it.

use std::net::TcpListener;

use etcd_base::util::task;
use etcd_cluster::authentication::{LoginSettings, ReplayToken};
use etcd_machine::operations::ServedReplay;

use super::error::{ServeError, system};
use super::{raise_file_limit, runtime_for};
use crate::api::{self, ClientPort, SameOrigin};

/// Serves a replay at a port of the loopback interface, until the process ends. With a token, it serves only
/// the clients that have it.
///
/// # Errors
///
/// If its threads or its machine cannot be started.
pub fn serve_replay(
    replay: ServedReplay,
    listener: TcpListener,
    token: Option<ReplayToken>,
) -> Result<(), ServeError> {
    raise_file_limit();
    let runtime = runtime_for(replay.memory().plan())?;
    task::block_on(&runtime, async {
        let address = listener.local_addr().map_err(system("listen"))?;
        listener.set_nonblocking(true).map_err(system("listen"))?;
        let listener = tokio::net::TcpListener::from_std(listener).map_err(system("listen"))?;
        let node = replay.start(&format!("http://{address}")).await?;
        node.configure_logins(LoginSettings { replay_token: token, ..LoginSettings::default() });
        let port = ClientPort {
            // Only loopback host names, and no web pages of other origins.
            same_origin: SameOrigin::new(Vec::new(), Vec::new(), true),
            has_page: true,
            ..ClientPort::default()
        };
        api::serve_clients(vec![listener.into()], node, port).await;
        Ok(())
    })
}
