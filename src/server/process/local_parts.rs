//! The first half of a start: the ports, the identity and the log.

use std::path::PathBuf;
use std::sync::Arc;

use etcd_base::metrics::Metrics;
use etcd_base::util::IS_DEV_BUILD;
use etcd_cluster::peers::{Connect, PROTOCOL_VERSION};
use etcd_log::{Machine, Recovered, Wal};
use etcd_storage::directory::data_dir::{DataDir, DataDirError, Identity};
use etcd_storage::directory::marker;
use tokio::task::block_in_place;

use super::bootstrap::{bootstrap, follow_restore, name_restored};
use super::early::EarlyPorts;
use super::error::ServeError;
use super::listen::{Listeners, Ports, describe};
use super::mirror::protect_peer_port;
use super::options::Options;
use super::plan::StartPlan;
use super::prepare::{Preparation, StartTools};
use super::recovery::open_log;
use super::security::{self, Security, client_tls};
use crate::api::{Stage, Startup};

/// The local parts of a machine, before it contacts the others.
pub(super) struct LocalParts {
    pub(super) listeners: Listeners,
    pub(super) security: Security,
    pub(super) identity: Identity,
    /// Whether the directory already had an identity.
    pub(super) is_known: bool,
    pub(super) wal: Wal,
    pub(super) recovered: Recovered,
    pub(super) metrics: Metrics,
}

impl LocalParts {
    /// Binds the ports, determines the identity, and opens the log. If this fails, the directory is
    /// restored to its previous state.
    pub(super) async fn open(
        data_dir: &DataDir,
        options: &mut Options,
        tools: StartTools,
        startup: &Startup,
    ) -> Result<Self, ServeError> {
        let mut aside = None;
        let opened = Self::try_open(data_dir, options, tools, startup, &mut aside).await;
        if opened.is_err() {
            if let Some(aside) = aside {
                data_dir.undo_move_aside(&aside)?;
                tracing::info!("moved the previous data back");
            }
            data_dir.remove_created();
        }
        opened
    }

    async fn try_open(
        data_dir: &DataDir,
        options: &mut Options,
        tools: StartTools,
        startup: &Startup,
        aside: &mut Option<PathBuf>,
    ) -> Result<Self, ServeError> {
        let plan = StartPlan::of(options)?;
        if matches!(plan, StartPlan::New | StartPlan::Resume) {
            follow_restore(data_dir, options)?;
        }
        block_in_place(|| protect_peer_port(data_dir, options))?;
        let (ports, metrics) = (Ports::bind(&options.listen)?, Metrics::default());
        ports.complete_advertised(options)?;
        let is_joining =
            !options.join.is_empty() && (options.start_empty || data_dir.identity()?.is_none());
        if is_joining {
            // Joining may take hours. Otherwise the version is the first line.
            ports.announce()?;
            startup.reach(Stage::Joining);
        }
        security::choose_flag_names(options);
        let given = client_tls(options)?;
        let early = EarlyPorts::open(&ports, options, startup, &metrics)?;
        if !options.tls.auto {
            early.serve_clients(given.clone())?;
        }
        let security = Security::open(data_dir, options, given).await?;
        if options.tls.auto {
            early.serve_clients(security.clients())?;
        }
        // Start now, because joining may take long and the TLS files may change meanwhile.
        security.watch_files(&metrics);
        let listeners = Listeners::new(ports, options, &security)?;
        if options.start_empty {
            *aside = data_dir.move_aside()?;
            if let Some(aside) = &aside {
                tracing::info!("moved the previous data to {}", aside.display());
            }
        }
        let network: Arc<dyn Connect> = Arc::new(security.sockets());
        let preparation = Preparation { data_dir, listeners: &listeners, network: &network, tools };
        preparation.run(plan, options).await?;
        let (identity, is_known) = identify(data_dir, options, &listeners, network).await?;
        *aside = None;
        marker::record_forced(data_dir.path(), options.force_new_cluster)
            .map_err(DataDirError::from)?;
        security.record(data_dir);
        startup.reach(Stage::Recovering);
        announce(&identity, &describe(&identity, &listeners.addresses), data_dir);
        if !is_joining {
            listeners.ports.announce()?;
        }
        if let Some(url) = listeners.page_url()? {
            tracing::info!("page: {url}");
        }
        let open = || open_log(data_dir, &identity, options, is_known, &metrics);
        let (wal, recovered) = block_in_place(open)?;
        Ok(Self { listeners, security, identity, is_known, wal, recovered, metrics })
    }
}

/// Returns the identity in the data directory, or a new one; and whether it existed.
async fn identify(
    data_dir: &DataDir,
    options: &Options,
    listeners: &Listeners,
    network: Arc<dyn Connect>,
) -> Result<(Identity, bool), ServeError> {
    match data_dir.identity()? {
        Some(known) if known.removed => Err(ServeError::WasRemoved(data_dir.path().to_owned())),
        Some(known) => {
            if let Some(reason) =
                marker::exclusion_reason(data_dir.path()).map_err(DataDirError::from)?
            {
                return Err(ServeError::WasExcluded { dir: data_dir.path().to_owned(), reason });
            }
            let known = name_restored(data_dir, options, known)?;
            options.check_name(&known, data_dir)?;
            Ok((known, true))
        }
        None => Ok((bootstrap(data_dir, options, listeners, network).await?, false)),
    }
}

fn announce(identity: &Identity, machine: &Machine, data_dir: &DataDir) {
    let Identity { node, name, cluster, .. } = identity;
    tracing::info!(
        "etcd {}: machine {name} ({node}) of cluster {cluster}",
        env!("CARGO_PKG_VERSION")
    );
    tracing::info!("clients: {}  peers: {}", machine.client_url, machine.peer_url);
    let path = data_dir.path().canonicalize().unwrap_or_else(|_| data_dir.path().to_owned());
    tracing::info!("data: {}", path.display());
    tracing::info!("using peer protocol {PROTOCOL_VERSION}");
    if IS_DEV_BUILD {
        tracing::info!(
            "this build is unoptimised, and several times slower; for real use, build with cargo build --release"
        );
    }
}
