//! Turns the flags of a machine into its options, with the defaults that depend on other flags.

#[cfg(test)]
mod tests;

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use etcd_base::util::os::host_name;
use etcd_cluster::consensus::Timing;
use etcd_log::{LogFormat, MemberRole, Retain};
use etcd_machine::operations::{JoinPolicy, MetricsPolicy};
use etcd_projections::machine_key;
use etcd_server::api::{CLIENT_PORT, ETCD_PORT, Limits, ListenAddress, PortRole};
use etcd_server::process::{EtcdFeatures, ListenAddresses, Options, ServeError};
use etcd_storage::backup::Continuous;
use etcd_storage::checkpoint::CheckpointDistance;
use etcd_storage::directory::disk_space::Reserve;
use tracing::level_filters::LevelFilter;

use super::ServeArgs;
use super::default_names::{DEFAULT_NAME, MIRROR_DIR, default_dir, default_name};
use super::retain_arg::RetainArg;

/// The default timing of elections.
const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(100),
    election: (Duration::from_millis(600), Duration::from_millis(1200)),
    seed: None,
};

impl ServeArgs {
    fn continuous_backup(&self) -> Option<Continuous> {
        Some(Continuous {
            url: self.backup_to.clone()?,
            interval: self.backup_interval,
            retain: self.backup_retain,
            check_interval: self.backup_check,
        })
    }

    pub(crate) fn log_level(&self) -> LevelFilter {
        if self.verbose { LevelFilter::DEBUG } else { self.etcd.tuning.log_level() }
    }

    pub(crate) fn into_options(self) -> Result<Options, Box<dyn Error>> {
        let (options, errors) = self.into_options_and_errors();
        errors.into_iter().next().map_or(Ok(options), Err)
    }

    /// Returns the options as far as they can be told, and every reason not to start with them.
    pub(crate) fn into_options_and_errors(self) -> (Options, Vec<Box<dyn Error>>) {
        let backup = self.continuous_backup();
        let (name, data_dir) = self.name_and_data_dir();
        let (timing, listen) = (self.timing(), self.listen_addresses());
        let retain = self.retain.as_ref().map(|it| it.policy);
        if let Some(warning) = self.retain.as_ref().and_then(RetainArg::warning) {
            tracing::warn!("{warning}");
        }
        let mut options = Options {
            name,
            is_named: self.name.is_some(),
            data_dir,
            overridden_dirs: self.overridden_dirs,
            is_only_store: self.only_store,
            listen,
            advertise_peer: self.advertise_peer,
            client_url: None,
            cors: self.cors,
            allowed_hosts: self.allowed_hosts,
            limits: Limits { connections: self.connections_per_ip, requests: self.rate_limit },
            slow: self.slow,
            watch_progress_interval: self.watch_progress,
            has_page: !self.no_ui,
            tls: self.tls.into_options(),
            join: self.join,
            join_policy: JoinPolicy { flag: self.restrict_joins, ..JoinPolicy::default() },
            metrics_policy: MetricsPolicy { flag: self.open_metrics, is_of_etcd: false },
            may_found: true,
            origin: None,
            role: if self.replica { MemberRole::Replica } else { MemberRole::Voter },
            ring_capacity: self.ring_size as usize,
            workers: self.workers.map(usize::from),
            checkpoint_distance: self.checkpoint_bytes.map_or(
                CheckpointDistance::growing(retain.unwrap_or(Retain::DEFAULT)),
                CheckpointDistance::Fixed,
            ),
            segment_bytes: self.segment_bytes,
            retain,
            backup,
            backup_recipient: self.backup_recipient,
            timing,
            reserve: Reserve { free: self.disk_reserve, ballast: self.ballast_bytes },
            data_limit: self.data_limit,
            quota: None,
            of_etcd: EtcdFeatures::default(),
            mirror: None,
            logs_ready_line: false,
            log_format: LogFormat(self.plays_format),
            compatible_with: self.compatible_with,
            start_empty: self.ignore,
            force_new_cluster: self.etcd.force_new_cluster == Some(true),
        };
        let has_client_urls = self.etcd.network.has_client_listeners();
        let contradictions = self.etcd.apply(&mut options);
        if let Some(address) = self.advertise_client {
            let is_plain = options.listen.first_port().is_some_and(|(_, role)| role.is_plain);
            let has_tls = options.tls.is_for_clients() && !is_plain;
            let scheme = if has_tls { "https" } else { "http" };
            options.client_url = Some(format!("{scheme}://{address}"));
        }
        let of_mirror = self.mirror.into_options().map(|it| options.mirror = it).err();
        let errors = errors_in(&options, has_client_urls).map(Box::<dyn Error>::from);
        let errors =
            contradictions.into_iter().map(Into::into).chain(errors).chain(of_mirror).collect();
        (options, errors)
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.mirror.is_given()
    }

    pub(crate) fn name_and_data_dir(&self) -> (String, PathBuf) {
        let of_etcd = self.etcd.has_network().then(|| self.name.as_deref().unwrap_or(DEFAULT_NAME));
        let of_mirror = self.mirror.is_given().then(|| PathBuf::from(MIRROR_DIR));
        let data_dir = self.data_dir.clone().or(of_mirror).unwrap_or_else(|| default_dir(of_etcd));
        let name = match self.name.as_deref().or(of_etcd) {
            Some(name) => name.to_owned(),
            None => default_name(
                &data_dir,
                (!self.join.is_empty()).then(host_name),
                self.mirror.is_given(),
            ),
        };
        (name, data_dir)
    }

    fn timing(&self) -> Timing {
        let default = self.etcd.tuning.timing(self.etcd.has_network()).unwrap_or(TIMING);
        let heartbeat = self.heartbeat.map_or(default.heartbeat, Duration::from_millis);
        Timing { heartbeat, election: self.election.unwrap_or(default.election), ..default }
    }

    fn listen_addresses(&self) -> ListenAddresses {
        let at = |port| SocketAddr::new(self.address, port);
        let port =
            |at, is_etcd, is_plain| (ListenAddress::Port(at), PortRole { is_etcd, is_plain });
        let own = port(at(self.client_port), self.client_port == ETCD_PORT, false);
        let of_etcd = self.etcd_port.map(|number| port(at(number), true, false));
        // A mirror must not take the port of an etcd that is restarting.
        let has_defaults =
            self.client_port == CLIENT_PORT && of_etcd.is_none() && !self.mirror.is_given();
        ListenAddresses {
            clients: [own].into_iter().chain(of_etcd).collect(),
            clients_if_free: has_defaults.then(|| at(ETCD_PORT)),
            peers: vec![at(self.peer_port)],
            monitoring: Vec::from_iter(self.metrics_address.map(|at| port(at, false, true))),
            page: self.web_port.map(at),
        }
    }
}

/// Checks the name, the timing, the release, and that no address is announced that stands for all addresses.
/// With `has_client_urls`, the flags of etcd have an error of their own for that.
fn errors_in(options: &Options, has_client_urls: bool) -> impl Iterator<Item = ServeError> {
    let (name, Timing { heartbeat, election: (min, _), .. }) = (&options.name, options.timing);
    let name = machine_key(name).is_none().then(|| ServeError::Name(name.clone()));
    let election = (min < 3 * heartbeat).then_some(ServeError::Election { heartbeat, min });
    let peers = options.advertise_peer.is_none().then(|| options.listen.peers[0].ip());
    let clients = options.listen.first_port().filter(|_| options.client_url.is_none());
    let clients = clients.filter(|_| !has_client_urls).map(|it| it.0.ip());
    let unspecified = peers.into_iter().chain(clients).find(IpAddr::is_unspecified);
    [name, election, unspecified.map(ServeError::Unadvertised)].into_iter().flatten()
}
