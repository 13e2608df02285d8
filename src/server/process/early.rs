//! The client and monitoring ports while a machine starts.
//!
//! A start may take hours while the cluster is down, or minutes to read a long log; health checks
//! are answered meanwhile.

use etcd_base::metrics::Metrics;
use etcd_base::tls::ReloadableTls;
use etcd_base::util::task;

use super::error::{ServeError, system};
use super::listen::{Ports, client_port, listen_address};
use super::options::Options;
use crate::api::{ClientListener, Startup};

/// The ports of a starting machine.
pub(super) struct EarlyPorts<'a> {
    ports: &'a Ports,
    options: &'a Options,
    startup: &'a Startup,
    metrics: &'a Metrics,
}

impl<'a> EarlyPorts<'a> {
    /// Serves the monitoring ports without TLS.
    pub(super) fn open(
        ports: &'a Ports,
        options: &'a Options,
        startup: &'a Startup,
        metrics: &'a Metrics,
    ) -> Result<Self, ServeError> {
        let early = Self { ports, options, startup, metrics };
        early.serve_monitoring(None)?;
        Ok(early)
    }

    /// Serves the monitoring ports that have this TLS, or none.
    fn serve_monitoring(&self, tls: Option<&ReloadableTls>) -> Result<(), ServeError> {
        for listener in
            self.ports.monitoring.iter().filter(|it| it.role().is_plain == tls.is_none())
        {
            tracing::info!("monitoring: {}", listen_address(listener)?.url(tls.is_some()));
            let (startup, metrics) = (self.startup.clone(), self.metrics.clone());
            task::spawn(startup.serve_monitoring(share(listener)?, tls.cloned(), metrics));
        }
        Ok(())
    }

    /// Serves the client ports, and the monitoring ports with TLS. With `--auto-tls`, their certificate may
    /// only be available after the machine has contacted its cluster.
    pub(super) fn serve_clients(&self, tls: Option<ReloadableTls>) -> Result<(), ServeError> {
        let Self { ports, options, startup, metrics } = *self;
        if let Some(tls) = &tls {
            self.serve_monitoring(Some(tls))?;
        }
        let port = client_port(tls, options);
        // A second port for etcd is for gRPC, whose connections rather wait until the start has ended.
        let count = if ports.clients[0].role().is_etcd { ports.clients.len() } else { 1 };
        for listener in &ports.clients[..count] {
            task::spawn(startup.clone().serve_clients(
                share(listener)?,
                port.clone(),
                metrics.clone(),
            ));
        }
        Ok(())
    }
}

fn share(listener: &ClientListener) -> Result<ClientListener, ServeError> {
    listener.share().map_err(system("share a port"))
}
