//! The TLS flags. Those of 2013 are also accepted in their original form, such as `-serverCert`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use etcd_base::tls::{ClientProtocols, ClusterSecret, CommonName, PeerCheck, TlsFiles, TlsVersion};
use etcd_cluster::authentication::JoinToken;
use etcd_server::process::TlsOptions;

use crate::flags::values::secret;

/// The flags of the original etcd, and their current names.
const FLAGS_OF_2013: [(&str, &str); 6] = [
    ("-serverCert", "--server-cert"),
    ("-serverKey", "--server-key"),
    ("-serverCAFile", "--server-ca-file"),
    ("-clientCert", "--client-cert"),
    ("-clientKey", "--client-key"),
    ("-clientCAFile", "--client-ca-file"),
];

/// The TLS configuration of both ports.
#[derive(Debug, Args)]
#[command(
    next_help_heading = "TLS",
    group = ArgGroup::new("tls_for_clients").args(["client_cert", "auto_tls"]),
    group = ArgGroup::new("tls_for_peers").args(["server_cert", "peer_auto_tls", "cluster_secret", "join_token"]).multiple(true)
)]
pub(crate) struct TlsArgs {
    /// Certificate for other machines, with
    /// intermediate ones; with --server-key and
    /// --server-ca-file, machines use TLS
    #[arg(long, value_name = "FILE", verbatim_doc_comment, requires_all = ["server_key", "server_ca_file"])]
    server_cert: Option<PathBuf>,

    /// Private key of --server-cert
    #[arg(long, value_name = "FILE", requires = "server_cert")]
    server_key: Option<PathBuf>,

    /// Accept other machines with certificates of
    /// these CAs
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "FILE", requires = "server_cert")]
    server_ca_file: Option<PathBuf>,

    /// Refuse other machines with certificates in
    /// this revocation list
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "FILE", requires = "server_cert")]
    server_crl: Option<PathBuf>,

    /// Certificate of the client port, with
    /// intermediate ones; with --client-key,
    /// clients use TLS
    #[arg(long, value_name = "FILE", verbatim_doc_comment, requires = "client_key")]
    client_cert: Option<PathBuf>,

    /// Private key of --client-cert
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    client_key: Option<PathBuf>,

    /// Require clients to have a certificate of one
    /// of these CAs [default: no certificates]
    #[arg(long, value_name = "FILE", verbatim_doc_comment, requires = "client_cert")]
    client_ca_file: Option<PathBuf>,

    /// Refuse clients with certificates in this
    /// revocation list
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "FILE", requires = "client_ca_file")]
    client_crl: Option<PathBuf>,

    /// Use TLS on the client port, with a
    /// certificate that this machine creates and
    /// renews in its data directory
    #[arg(long, verbatim_doc_comment)]
    auto_tls: bool,

    /// Minimum client TLS version
    #[arg(
        long,
        value_name = "VERSION",
        default_value = "1.2",
        hide_possible_values = true,
        requires = "tls_for_clients"
    )]
    tls_min: MinimumTls,

    /// Check names in the certificates of other
    /// machines: strict requires the URI etcd:NAME;
    /// any accepts all certificates of the CA that
    /// do not name another machine [default:
    /// strict, if this machine's own has the URI]
    #[arg(
        long,
        value_name = "strict|any",
        verbatim_doc_comment,
        hide_possible_values = true,
        requires = "server_cert"
    )]
    peer_identity: Option<PeerIdentity>,

    /// Use TLS between machines, with certificates
    /// that they create and renew in their data
    /// directories; with -C, a new machine needs
    /// --cluster-secret or --join-token
    #[arg(long, verbatim_doc_comment, conflicts_with = "server_cert")]
    peer_auto_tls: bool,

    /// Take the CAs of --peer-auto-tls and
    /// --auto-tls from this output of etcd ca
    /// create, which is the same on all machines
    #[arg(long, value_name = "SECRET", verbatim_doc_comment, value_parser = secret::<ClusterSecret>(),
          conflicts_with_all = ["server_cert", "join_token"])]
    cluster_secret: Option<ClusterSecret>,

    /// Join the cluster with this token, from
    /// etcd join-token
    #[arg(verbatim_doc_comment, value_parser = secret::<JoinToken>())]
    #[arg(long, value_name = "TOKEN", requires = "join", conflicts_with = "server_cert")]
    join_token: Option<JoinToken>,

    /// Let certificates that machines create expire after this many seconds, for tests
    #[arg(long, value_name = "SECONDS", hide = true, default_value_t = 90 * 24 * 3600)]
    certificate_life: u64,

    /// Also speak to other machines without TLS,
    /// while a cluster changes to TLS machine by
    /// machine
    #[arg(long, verbatim_doc_comment, requires = "tls_for_peers")]
    peer_plain_too: bool,
}

/// The minimum version of TLS.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum MinimumTls {
    #[value(name = "1.2")]
    Tls12,
    #[value(name = "1.3")]
    Tls13,
}

/// The check of the name in a peer's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum PeerIdentity {
    Any,
    Strict,
}

impl TlsArgs {
    pub(crate) fn into_options(self) -> TlsOptions {
        let clients = self.client_cert.zip(self.client_key).map(|(cert, key)| TlsFiles {
            cert,
            key,
            ca: self.client_ca_file.clone(),
            crl: self.client_crl,
            ..TlsFiles::default()
        });
        let peers = self.server_cert.zip(self.server_key).map(|(cert, key)| TlsFiles {
            cert,
            key,
            ca: self.server_ca_file,
            crl: self.server_crl,
            ca_of_others: self.client_ca_file,
            are_of_etcd: false,
        });
        let min = match self.tls_min {
            MinimumTls::Tls12 => TlsVersion::Tls12,
            MinimumTls::Tls13 => TlsVersion::Tls13,
        };
        let peer_check = match self.peer_identity {
            None => PeerCheck::LikeOwn,
            Some(PeerIdentity::Strict) => PeerCheck::Named,
            Some(PeerIdentity::Any) => PeerCheck::AnyOfAuthority,
        };
        TlsOptions {
            clients,
            auto: self.auto_tls,
            protocols: ClientProtocols { min, ..ClientProtocols::default() },
            certificate_user: Some(CommonName::First),
            peers,
            peer_check,
            plain_too: self.peer_plain_too,
            own: self.peer_auto_tls,
            cluster_secret: self.cluster_secret,
            join_token: self.join_token,
            certificate_life: Duration::from_secs(self.certificate_life),
        }
    }
}

/// Replaces a flag of 2013 by its current name.
pub(crate) fn current_flag(argument: OsString) -> OsString {
    let Some(text) = argument.to_str() else { return argument };
    let (name, value) = text.split_once('=').map_or((text, None), |(name, it)| (name, Some(it)));
    match FLAGS_OF_2013.iter().find(|(then, _)| *then == name) {
        Some((_, now)) => value.map_or_else(|| (*now).into(), |it| format!("{now}={it}").into()),
        None => argument,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_of_2013_are_accepted() {
        for (then, now) in [
            ("-serverCert", "--server-cert"),
            ("-clientCAFile=a=b", "--client-ca-file=a=b"),
            ("-s", "-s"),
            ("-serverCerts", "-serverCerts"),
            ("--server-cert", "--server-cert"),
        ] {
            assert_eq!(current_flag(then.into()), now);
        }
    }
}
