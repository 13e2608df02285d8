//! The flags of etcd 3, translated into the options of this program.
//!
//! Names that both programs have (`name`, `data-dir`, `cors`, `auto-tls`) are flags of `serve`. `settings` says how
//! flags are read, and what becomes of the other settings of etcd.

mod network;
mod tls;
mod tuning;
mod values;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Arg, Args};
use etcd_cluster::authentication::{JwtKeys, LoginSettings};
use etcd_server::process::Options;

pub(crate) use network::{HAS_NETWORK, Members, parse_members};
pub(crate) use values::parse_switch;

/// The heading of the flags that etcd alone has.
const HEADING: &str = "Of etcd 3";

/// The flags that etcd alone has.
#[derive(Debug, Args)]
#[command(next_help_heading = HEADING)]
pub(super) struct EtcdArgs {
    /// Read settings from this YAML file
    #[arg(long = "config-file", value_name = "FILE")]
    _config_file: Option<PathBuf>,
    /// simple, or jwt with sign-method, pub-key, priv-key and ttl
    #[arg(long, value_name = "KIND,NAME=VALUE,...")]
    auth_token: Option<String>,
    /// Lifetime of a session token after its last use [default: 300]
    #[arg(long, value_name = "SECONDS")]
    auth_token_ttl: Option<u64>,
    /// Cost of the hashes of passwords for etcd [default: 10]
    #[arg(long, value_name = "N")]
    bcrypt_cost: Option<u64>,
    /// With false, serve no JSON at /v3/
    #[arg(long, value_name = "true|false", value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enable_grpc_gateway: Option<bool>,
    /// Change members only after a majority has responded for 5 s
    #[arg(long, value_name = "true|false", value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    strict_reconfig_check: Option<bool>,
    /// Serve other hosts only once authentication is enabled; Bitnami's script does that with this password
    #[arg(long, alias = "root-password-file", hide = true)]
    root_password: bool,
    /// Drop all other members, as etcd recover does; acts once
    #[arg(long, value_name = "true|false", value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) force_new_cluster: Option<bool>,
    #[command(flatten)]
    pub(super) network: network::NetworkArgs,
    #[command(flatten)]
    tls: tls::EtcdTlsArgs,
    #[command(flatten)]
    pub(super) tuning: tuning::TuningArgs,
}

/// Settings that contradict each other, or cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Contradiction(String);

impl EtcdArgs {
    /// Returns whether addresses or members are set as for etcd. Its defaults then apply to the ports,
    /// the name and the data directory.
    pub(super) fn has_network(&self) -> bool {
        self.network.is_given()
    }

    /// Changes the options that this program's own flags have set. It goes on after a contradiction.
    pub(crate) fn apply(self, options: &mut Options) -> Vec<Contradiction> {
        let mut errors = Vec::new();
        options.of_etcd.requires_stable_members =
            self.strict_reconfig_check.unwrap_or(self.has_network());
        options.of_etcd.awaits_authentication = self.root_password;
        let jwt = JwtKeys::open(self.auth_token.as_deref().unwrap_or_default());
        options.of_etcd.logins = LoginSettings {
            jwt: jwt
                .map_err(|error| errors.push(format!("--auth-token: {error}")))
                .unwrap_or_default(),
            session_seconds: self.auth_token_ttl.unwrap_or_default(),
            hashes_for_etcd: self.has_network(),
            bcrypt_cost: self.bcrypt_cost,
            replay_token: None,
        };
        options.of_etcd.disables_gateway = self.enable_grpc_gateway == Some(false);
        options.metrics_policy.is_of_etcd = self.has_network();
        self.apply_to_joins(options);
        // Before the URLs, whose schemes must agree with it.
        self.tls.apply(&mut options.tls, self.network.initial_cluster.is_some(), &mut errors);
        self.network.apply(options, &mut errors);
        self.tuning.apply(options, &mut errors);
        errors.into_iter().map(Contradiction).collect()
    }

    /// Restricts joins, unless machines join in this program's own ways: by `-C`, or with a secret.
    fn apply_to_joins(&self, options: &mut Options) {
        let listed = self.network.initial_cluster.as_ref();
        let has_own_way = !options.join.is_empty() || options.tls.has_own_authority();
        options.join_policy.is_of_etcd =
            listed.is_some() || (self.network.has_own_urls() && !has_own_way);
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (name, url) in listed.into_iter().flat_map(|list| &list.0) {
            members.entry(name).or_default().push(url.to_string().into());
        }
        // A member with port 0 is alone, and announces another URL than the listed one.
        if listed.is_some_and(|list| list.0.iter().all(|(_, url)| url.port > 0)) {
            options.join_policy.founders = members.into_values().collect();
        }
    }
}

/// Returns whether etcd alone has a flag.
pub(super) fn is_of_etcd(flag: &Arg) -> bool {
    flag.get_help_heading() == Some(HEADING)
}
