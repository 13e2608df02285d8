//! `etcd join-token` and `etcd ca`: automatic certificates for machines that join.

pub(crate) mod args;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use etcd_base::tls::{Authorities, CertError, ClusterSecret, authorities_of, client_folder};
use etcd_cluster::authentication::JoinToken;
use etcd_follow::{Method, Request};
use etcd_log::TokenId;
use etcd_storage::directory::data_dir::{DataDirError, identity_of};

use super::accounts::{AccountError, CreatedToken, ask_for};
use crate::shared::client::admin_client;
use crate::shared::starting::{self, NotRunning};

/// The reason why a join token or a new CA cannot be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoiningError {
    /// No machine is running in the directory.
    #[error(transparent)]
    NoMachine(#[from] NotRunning),
    /// The machine does not use automatic certificates.
    #[error("the machine in {} does not run with --peer-auto-tls", .0.display())]
    NotOwn(PathBuf),
    /// The files of a certificate authority are malformed.
    #[error("cannot export the CAs: a certificate or key is not in PEM")]
    NotPem,
    /// The machine's response is not a token.
    #[error("unexpected response: it has no token")]
    NoToken,
    /// The data directory cannot be read.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The machine's CA cannot be read.
    #[error(transparent)]
    CertificateAuthority(#[from] CertError),
    /// The request failed or was rejected.
    #[error(transparent)]
    Request(#[from] AccountError),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// Creates a join token that is valid for `ttl` seconds, and prints it.
///
/// # Errors
///
/// If no machine runs in the directory, or it does not use automatic certificates.
pub(crate) async fn add_token(
    dir: &Path,
    ttl: u64,
    out: &mut impl Write,
) -> Result<(), JoiningError> {
    // The identity and the certificates exist once the machine accepts connections.
    starting::wait(dir).await?;
    let identity = identity_of(dir)?.ok_or_else(|| NotRunning::Stopped(dir.to_owned()))?;
    let authorities = authorities_of(dir)?.ok_or_else(|| JoiningError::NotOwn(dir.to_owned()))?;
    let request = Request::new(Method::POST, "/v1/auth/tokens").form("newcomer", true);
    let response = ask_for(&mut admin_client(dir), request.form("ttl", ttl)).await?;
    let CreatedToken { token } = serde_json::from_slice(&response).map_err(AccountError::from)?;
    let (id, secret) = TokenId::parse_token(&token).ok_or(JoiningError::NoToken)?;
    let (cluster, authority) = (identity.cluster, authorities.fingerprint());
    let token = JoinToken { cluster, authority, id, secret: secret.to_owned() };
    Ok(writeln!(out, "{token}")?)
}

/// Creates the CAs of a new cluster, and prints them as a cluster secret.
///
/// # Errors
///
/// If the system provides no randomness.
pub(crate) fn create_secret(out: &mut impl Write) -> Result<(), JoiningError> {
    print_secret(&ClusterSecret::of(Authorities::generate()?, None)?, out)
}

/// Prints the CAs of the machine in a directory as a cluster secret.
///
/// # Errors
///
/// If there is no machine, or it does not use automatic certificates.
pub(crate) fn export_secret(dir: &Path, out: &mut impl Write) -> Result<(), JoiningError> {
    identity_of(dir)?.ok_or_else(|| DataDirError::Empty(dir.to_owned()))?;
    let peers = authorities_of(dir)?.ok_or_else(|| JoiningError::NotOwn(dir.to_owned()))?;
    print_secret(&ClusterSecret::of(peers, client_folder(dir).issued_authority()?)?, out)
}

fn print_secret(secret: &ClusterSecret, out: &mut impl Write) -> Result<(), JoiningError> {
    Ok(writeln!(out, "{}", secret.reveal().ok_or(JoiningError::NotPem)?)?)
}

/// Replaces the CA of all machines.
///
/// # Errors
///
/// If no machine runs in the directory, or not all machines accept the new CA.
pub(crate) async fn rotate(dir: &Path, out: &mut impl Write) -> Result<(), JoiningError> {
    let request = Request::new(Method::POST, "/v1/auth/authority");
    let machines = ask_for(&mut admin_client(dir), request).await?;
    let machines: Vec<String> = serde_json::from_slice(&machines).map_err(AccountError::from)?;
    let names = machines.join(", ");
    writeln!(
        out,
        "{names}: changed to a new certificate authority; the old one is no longer trusted"
    )?;
    Ok(writeln!(
        out,
        "earlier join tokens and cluster secrets are no longer valid; get new ones with etcd join-token and etcd ca export"
    )?)
}
