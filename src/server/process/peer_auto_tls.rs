//! Automatic TLS between machines: where the certificate authority comes from.
//!
//! ```text
//! stored in the directory            ─▶ used as it is
//! a cluster secret                   ─▶ taken from it
//! -C and a join token                ─▶ requested from a machine, which is verified with the token
//! a new cluster, or a restored one   ─▶ created
//! ```
//!
//! A machine that has a certificate authority uses it even without the option, so that a restart
//! needs only the original command. A machine that was restored from a cluster with TLS creates one,
//! unless its options have another kind of TLS.
//!
//! A cluster with `--initial-cluster` needs no secret for this TLS, so it also keeps working after a restore.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::tls::issuing::IssuedCertificate;
use etcd_base::tls::{
    Authorities, ClientTls, ClusterSecret, PeerCheck, Purpose, ReloadableTls,
    SelfIssuedCertificates, authorities_of, fingerprint, only_certificate,
};
use etcd_cluster::authentication::JoinToken;
use etcd_cluster::peers::{CallError, PeerRefusal, Peers, Request, Response, Secret, Sockets};
use etcd_log::{ClusterId, NodeId};
use etcd_machine::join::{JoinRefused, ask_until_response};
use etcd_machine::operations::PeerAutoTls;
use etcd_storage::directory::data_dir::DataDir;
use rustls::pki_types::CertificateDer;

use super::auto_tls::host_of;
use super::error::ServeError;
use super::options::{Options, TlsOptions};

/// How long a response may take, including a request to another machine.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Prepares the certificates of the peer port; `None` without automatic TLS.
pub(super) async fn prepare(
    data_dir: &DataDir,
    options: &Options,
) -> Result<Option<PeerAutoTls>, ServeError> {
    let (tls, known) = (&options.tls, authorities_of(data_dir.path())?);
    let is_restored = !options.start_empty && data_dir.tls_required().exists();
    let is_set = tls.has_own_authority();
    // The automatic TLS of etcd has no CA, and members that join with its flags could not get one.
    let lacks_tls = is_restored && !tls.is_for_peers();
    if tls.peers.is_some() || !(is_set || known.is_some() || lacks_tls) {
        return Ok(None);
    }
    let identity = data_dir.identity()?;
    let (is_new, name) = match identity {
        Some(identity) => (false, identity.name.to_string()),
        None => (true, options.name.clone()),
    };
    let certificates =
        SelfIssuedCertificates::new(data_dir.path(), name, hosts(options), tls.certificate_life);
    // An attempt to join another cluster may have left its certificate authorities.
    let is_left_over =
        is_new && known.as_ref().is_some_and(|known| is_of_other_cluster(known, tls));
    let admitted = match known.filter(|_| !is_left_over) {
        Some(known) => stored(known, tls),
        None => obtain(options, is_restored).await?,
    };
    if let Some(clients) = admitted.clients.filter(|_| tls.auto)
        && (is_left_over || certificates.client_authority()?.is_none())
    {
        certificates.adopt_client_authority(&clients)?;
    }
    certificates.adopt(&admitted.authorities)?;
    let purpose = Purpose::Peers { check: PeerCheck::Named, allow_joining: true };
    let live = ReloadableTls::open(certificates.files(), purpose)?;
    Ok(Some(PeerAutoTls { certificates, live }))
}

/// The certificate authorities with which a machine is admitted to its cluster.
struct Admitted {
    /// For the peer ports.
    authorities: Authorities,
    /// For the client ports, if there is one.
    clients: Option<IssuedCertificate>,
}

/// Returns whether the cluster secret or the join token has another certificate authority.
fn is_of_other_cluster(known: &Authorities, tls: &TlsOptions) -> bool {
    let is_unknown = |token| matching_token(token, &known.certificates()).is_none();
    tls.cluster_secret.as_ref().is_some_and(|secret| !known.trusts(&secret.peers))
        || tls.join_token.as_ref().is_some_and(is_unknown)
}

/// Returns the stored certificate authorities, which are newer than the secret after a rotation.
fn stored(authorities: Authorities, tls: &TlsOptions) -> Admitted {
    let secret = tls.cluster_secret.as_ref();
    if secret.is_some_and(|secret| !authorities.trusts(&secret.peers)) {
        tracing::warn!(
            "--cluster-secret does not have the CA that this machine uses, so a new machine cannot join with it; replace it with the output of etcd ca export"
        );
    }
    Admitted { authorities, clients: secret.map(|secret| secret.clients.clone()) }
}

/// Returns the certificate authorities for a machine that has none.
async fn obtain(options: &Options, is_restored: bool) -> Result<Admitted, ServeError> {
    if let Some(ClusterSecret { peers, clients }) = options.tls.cluster_secret.clone() {
        return Ok(Admitted { authorities: peers, clients: Some(clients) });
    }
    if is_restored {
        // The join token and the addresses of `-C` are those of the lost cluster.
        tracing::warn!(
            "created a new CA, because the restored cluster used TLS between machines; other machines join with a new token from etcd join-token"
        );
    } else if let Some(token) = &options.tls.join_token {
        return Ok(ask_for(token, &options.join).await?);
    } else if !options.join.is_empty() {
        return Err(ServeError::NoAuthority);
    }
    Ok(Admitted { authorities: Authorities::generate()?, clients: None })
}

/// Returns the host names and addresses at which other machines reach this one.
///
/// Machines with a cluster secret look for each other at the addresses of `-C`, and cannot know yet
/// which one is their own. The name in a certificate still distinguishes them.
fn hosts(options: &Options) -> Vec<String> {
    let own = options.listen.peers.iter().map(SocketAddr::ip).filter(|it| !it.is_unspecified());
    let listed = options.join.iter().filter(|_| options.tls.cluster_secret.is_some());
    let others = options.advertise_peer.iter().chain(listed).filter_map(|it| host_of(it));
    let hosts: BTreeSet<_> = own.map(|it| it.to_string()).chain(others).collect();
    hosts.into_iter().collect()
}

/// Requests the certificate authorities of a cluster with a join token.
async fn ask_for(token: &JoinToken, through: &[String]) -> Result<Admitted, JoinRefused> {
    ask_until_response(through, |address| {
        let token = token.clone();
        async move { ask_at(&address, token).await }
    })
    .await
}

/// Returns the certificate whose fingerprint the token contains.
fn matching_token(token: &JoinToken, certificates: &[String]) -> Option<CertificateDer<'static>> {
    let mut known = certificates.iter().filter_map(|known| only_certificate(known));
    known.find(|known| fingerprint(known) == token.authority)
}

/// Requests them from one machine. The secret of the token is only sent after the machine has
/// proved that it has a certificate of the expected authority.
async fn ask_at(address: &str, token: JoinToken) -> Result<Admitted, CallError> {
    let refused = |why: &str| CallError::Refused {
        to: Arc::from(address),
        refusal: PeerRefusal::Impossible(why.to_owned()),
    };
    let peers = |sockets| Peers::new(NodeId::random(), ClusterId(0), Arc::new(sockets));
    let plain = peers(Sockets::Plain);
    let response = plain.ask_at(address, &Request::KnownAuthorities, TIMEOUT).await?.1;
    let Response::KnownAuthorities { certificates } = response else {
        return Err(refused("unexpected response"));
    };
    let authority = matching_token(&token, &certificates).ok_or_else(|| {
        refused("its certificate authority is not the one of the join token; create a new token there with etcd join-token")
    })?;
    let tls = ClientTls::trusting(authority)
        .map_err(|_| refused("its certificate authority is invalid"))?;
    let admit = Request::Admit { token: token.id, secret: Secret(token.secret) };
    match peers(Sockets::Pinned(tls)).ask_at(address, &admit, TIMEOUT).await?.1 {
        Response::Admitted { authorities, clients } => Ok(Admitted { authorities, clients }),
        _ => Err(refused("unexpected response")),
    }
}
