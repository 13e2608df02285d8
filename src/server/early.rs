//! The client and monitoring ports while a machine starts.
//!
//! A start may take hours while the cluster is down, or minutes to read a long log; health checks
//! are answered meanwhile.

use std::os::fd::AsFd as _;

use tokio::net::TcpListener;

use super::error::{ServeError, system};
use super::listen::{Ports, client_port, local};
use super::options::Options;
use crate::api::Startup;
use crate::metrics::Metrics;
use crate::tls::ReloadableTls;
use crate::util::task;

/// The ports of a starting machine.
pub(super) struct EarlyPorts<'a> {
    ports: &'a Ports,
    options: &'a Options,
    startup: &'a Startup,
    metrics: &'a Metrics,
}

impl<'a> EarlyPorts<'a> {
    /// Serves the monitoring ports.
    pub(super) fn open(
        ports: &'a Ports,
        options: &'a Options,
        startup: &'a Startup,
        metrics: &'a Metrics,
    ) -> Result<Self, ServeError> {
        for listener in &ports.monitoring {
            tracing::info!("monitoring: http://{}", local(listener)?);
            let startup = startup.clone();
            task::spawn(startup.serve_monitoring(share(listener)?, metrics.clone()));
        }
        Ok(Self { ports, options, startup, metrics })
    }

    /// Serves the client ports. With `--auto-tls`, their certificate may only be available after the
    /// machine has contacted its cluster.
    pub(super) fn serve_clients(&self, tls: Option<ReloadableTls>) -> Result<(), ServeError> {
        let Self { ports, options, startup, metrics } = self;
        let port = client_port(tls, options);
        // A second port for etcd is for gRPC, whose connections rather wait until the start has ended.
        let count = if ports.clients[0].1.is_etcd { ports.clients.len() } else { 1 };
        for (listener, role) in &ports.clients[..count] {
            let (startup, shared) = ((*startup).clone(), (share(listener)?, *role));
            task::spawn(startup.serve_clients(shared, port.clone(), (*metrics).clone()));
        }
        Ok(())
    }
}

/// Returns a second handle of a port, so that the machine can take it over without closing it.
fn share(listener: &TcpListener) -> Result<TcpListener, ServeError> {
    let shared = listener.as_fd().try_clone_to_owned();
    let shared = shared.and_then(|shared| TcpListener::from_std(shared.into()));
    shared.map_err(system("share a port"))
}
