//! The flags of etcd for TLS. Only they relax the checks that this program makes with its own flags.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use etcd_base::tls::{AllowedNames, CipherSuites, CommonName, PeerCheck, TlsFiles, TlsVersion};
use etcd_server::process::TlsOptions;

use super::values::{List, list, parse_switch};
use crate::flags::values::parse_own_host;

/// This program's own flags for each port. They exclude all of etcd's for it: clap does not require a
/// flag that conflicts with a given one, so a CA could otherwise be left without effect.
const OWN_FOR_CLIENTS: [&str; 4] = ["client_cert", "client_key", "client_ca_file", "client_crl"];
const OWN_FOR_PEERS: [&str; 7] = [
    "server_cert",
    "server_key",
    "server_ca_file",
    "server_crl",
    "peer_identity",
    "cluster_secret",
    "join_token",
];

#[derive(Debug, Args)]
pub(super) struct EtcdTlsArgs {
    /// As --client-cert
    #[arg(long, value_name = "FILE", requires = "key_file")]
    #[arg(conflicts_with_all = OWN_FOR_CLIENTS)]
    cert_file: Option<PathBuf>,

    /// As --client-key
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    #[arg(conflicts_with_all = OWN_FOR_CLIENTS)]
    key_file: Option<PathBuf>,

    /// Require clients to have a certificate of these CAs
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    #[arg(conflicts_with_all = OWN_FOR_CLIENTS)]
    trusted_ca_file: Option<PathBuf>,

    /// Take its common name as the user
    #[arg(long, value_name = "true|false", value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    client_cert_auth: Option<bool>,

    /// As --client-crl
    #[arg(long, value_name = "FILE", requires = "trusted_ca_file")]
    #[arg(conflicts_with_all = OWN_FOR_CLIENTS)]
    client_crl_file: Option<PathBuf>,

    /// As --server-cert
    #[arg(long, value_name = "FILE", requires_all = ["peer_key_file", "peer_trusted_ca_file"])]
    #[arg(conflicts_with_all = OWN_FOR_PEERS)]
    peer_cert_file: Option<PathBuf>,

    /// As --server-key
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    #[arg(conflicts_with_all = OWN_FOR_PEERS)]
    peer_key_file: Option<PathBuf>,

    /// Accept any server certificate of these CAs for any machine
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    #[arg(conflicts_with_all = OWN_FOR_PEERS)]
    peer_trusted_ca_file: Option<PathBuf>,

    /// Implied by --peer-trusted-ca-file
    #[arg(long, value_name = "true|false", value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    peer_client_cert_auth: Option<bool>,

    /// As --server-crl
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    #[arg(conflicts_with_all = OWN_FOR_PEERS)]
    peer_crl_file: Option<PathBuf>,

    /// Accept only machines with one of these common names
    #[arg(long, value_name = "NAME,...", requires = "peer_cert_file")]
    #[arg(value_parser = list(|name| Ok(name.to_owned())))]
    #[arg(conflicts_with_all = OWN_FOR_PEERS)]
    peer_cert_allowed_cn: Option<List<String>>,

    /// Accept only machines with a certificate for one of these hosts
    #[arg(long, value_name = "HOST,...", requires = "peer_cert_file")]
    #[arg(value_parser = list(parse_own_host))]
    #[arg(conflicts_with_all = OWN_FOR_PEERS)]
    peer_cert_allowed_hostname: Option<List<String>>,

    /// Minimum version of TLS for clients
    #[arg(long, value_name = "TLS1.2|TLS1.3", hide_possible_values = true, ignore_case = true)]
    tls_min_version: Option<Version>,

    /// Maximum version of TLS for clients
    #[arg(long, value_name = "TLS1.2|TLS1.3", hide_possible_values = true, ignore_case = true)]
    tls_max_version: Option<Version>,

    /// Accept only these cipher suites of TLS 1.2
    #[arg(long, value_name = "SUITE,...")]
    cipher_suites: Option<CipherSuites>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Version {
    #[value(name = "TLS1.2")]
    Tls12,
    #[value(name = "TLS1.3")]
    Tls13,
}

impl From<Version> for TlsVersion {
    fn from(version: Version) -> Self {
        match version {
            Version::Tls12 => Self::Tls12,
            Version::Tls13 => Self::Tls13,
        }
    }
}

impl EtcdTlsArgs {
    /// Changes the options. `has_members` is whether `--initial-cluster` is given.
    pub(super) fn apply(self, tls: &mut TlsOptions, has_members: bool, errors: &mut Vec<String>) {
        let names_users = self.client_cert_auth == Some(true);
        if let Some((cert, key)) = self.cert_file.zip(self.key_file) {
            let (ca, crl) = (self.trusted_ca_file, self.client_crl_file);
            // Machines with this program's own flags stay as strict as with `--client-ca-file`.
            tls.peers.iter_mut().for_each(|peers| peers.ca_of_others.clone_from(&ca));
            tls.clients =
                Some(TlsFiles { cert, key, ca, crl, ca_of_others: None, are_of_etcd: true });
            tls.auto = false;
            tls.certificate_user = None;
        }
        if names_users {
            tls.certificate_user = Some(CommonName::Last);
        }
        if let Some((cert, key)) = self.peer_cert_file.zip(self.peer_key_file) {
            let (ca, crl) = (self.peer_trusted_ca_file, self.peer_crl_file);
            tls.peers =
                Some(TlsFiles { cert, key, ca, crl, ca_of_others: None, are_of_etcd: true });
            let names = |list: Option<List<String>>| list.map_or_default(|it| it.0);
            let common_names = names(self.peer_cert_allowed_cn);
            let hosts = names(self.peer_cert_allowed_hostname);
            tls.peer_check = PeerCheck::Servers(AllowedNames { common_names, hosts });
            tls.own = false;
        } else if tls.own && has_members && tls.cluster_secret.is_none() {
            (tls.own, tls.peer_check) = (false, PeerCheck::Unverified);
        }
        let protocols = &mut tls.protocols;
        protocols.min = protocols.min.max(self.tls_min_version.map_or_default(Into::into));
        (protocols.max, protocols.suites) =
            (self.tls_max_version.map(Into::into), self.cipher_suites);

        if protocols.max.is_some_and(|max| max < protocols.min) {
            errors.push("--tls-max-version is below the minimum version".to_owned());
        }
        if names_users && tls.clients.as_ref().is_none_or(|files| files.ca.is_none()) {
            let text = "--client-cert-auth needs --cert-file, --key-file and --trusted-ca-file";
            errors.push(text.to_owned());
        }
        if self.peer_client_cert_auth == Some(true) && tls.peers.is_none() {
            let text = "--peer-client-cert-auth needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file";
            errors.push(text.to_owned());
        }
    }
}
