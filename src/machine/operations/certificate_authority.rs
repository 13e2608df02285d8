//! The certificate authority (CA) of the cluster, for machines that issue their certificates
//! themselves: how a new machine gets it, and how it is replaced.
//!
//! ```text
//! new machine ─ join token ─▶ any member: valid? ─▶ the CA, to sign its own certificate
//!
//! rotation:  trust both ─▶ all ─▶ sign with the new CA ─▶ all ─▶ trust only the new CA ─▶ all
//! ```
//!
//! All machines complete a step before the next one begins, so they trust each other at any time.
//! An interrupted rotation continues when it is requested again.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::tls::{Authorities, CertError, ReloadableTls, SelfIssuedCertificates};
use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_cluster::authentication::is_valid_join_token;
use etcd_cluster::peers::{CallError, PeerRefusal, Request, Response};
use etcd_log::{Machine, TokenId};

use super::Node;

/// How long a machine may take for a step.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for the requests on connections that were made with the old CA. This is longer
/// than the default timeout of client requests.
const PAUSE: Duration = Duration::from_millis(5500);

/// How long to wait for commands that other machines have already committed.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// The certificates that a machine issues itself for peer connections.
#[derive(Clone, Debug)]
pub struct PeerAutoTls {
    /// The certificates.
    pub certificates: SelfIssuedCertificates,
    /// The TLS configuration of the peer port that uses them.
    pub live: ReloadableTls,
}

impl PeerAutoTls {
    /// Returns the CAs that this machine trusts.
    async fn authorities(&self) -> Result<Authorities, RotateError> {
        let certificates = self.certificates.clone();
        blocking(move || certificates.authorities()).await?.ok_or(RotateError::NotSelfIssued)
    }
}

/// Why the CA was not replaced, or not on all machines.
#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    /// Only the owner of the machine's directory may do this.
    #[error("not permitted: use the admin socket in the machine's directory")]
    NotOwner,
    /// The machine does not issue its certificates itself.
    #[error("this machine does not run with --peer-auto-tls")]
    NotSelfIssued,
    /// A machine has not completed a step.
    #[error("cannot update machine {name}; run the command again once it responds, to continue")]
    StepFailed {
        /// The name of the machine.
        name: Arc<str>,
        /// The reason.
        source: CallError,
    },
    /// A machine accepts connections without TLS, over which the private keys would be readable.
    #[error("machine {0} still accepts peers without TLS; start it without --peer-plain-too")]
    PlainPeer(Arc<str>),
    /// Another machine leads. Two rotations at once would conflict.
    #[error("machine {0} is the leader; run the command there, with its directory")]
    NotLeader(Arc<str>),
    /// There is no leader.
    #[error("no leader; run the command again once there is one")]
    NoLeader,
    /// Another rotation is in progress.
    #[error("another change of the certificate authority is in progress; run the command again")]
    InProgress,
    /// This machine's files cannot be read or written.
    #[error("cannot update this machine")]
    Files(#[from] CertError),
    /// The new files are not valid.
    #[error("the new certificate is not accepted: {0}")]
    Invalid(String),
}

impl Node {
    /// Returns the CA for a new machine with a join token.
    ///
    /// # Errors
    ///
    /// If the token is not valid, or this machine does not issue its certificates itself.
    pub async fn admit(&self, id: TokenId, secret: &str) -> Result<Response, PeerRefusal> {
        let impossible = |text: &str| PeerRefusal::Impossible(text.to_owned());
        let own = self.inner.peer_auto_tls.as_ref();
        let own = own.ok_or_else(|| impossible("it does not run with --peer-auto-tls"))?;
        // Another machine may have just added or removed the token.
        let passed = self.inner.reads.barrier.confirm(BARRIER_TIMEOUT).await;
        passed.map_err(|_| PeerRefusal::NotReady)?;
        if !is_valid_join_token(&self.access(), id, secret) {
            if self.inner.logins.is_warning_due() {
                tracing::warn!("refused join token {id}: it is unknown or expired");
            }
            return Err(impossible("the join token is unknown or expired"));
        }
        let certificates = own.certificates.clone();
        let read =
            blocking(move || Ok((certificates.authorities()?, certificates.client_authority()?)));
        let failed = |error: CertError| PeerRefusal::Impossible(ErrorChain(&error).to_string());
        let (authorities, clients) = read.await.map_err(failed)?;
        Ok(Response::Admitted { authorities: authorities.ok_or(PeerRefusal::NotReady)?, clients })
    }

    /// Returns the certificates of the CAs that this machine trusts. These are public.
    ///
    /// # Errors
    ///
    /// If it does not issue its certificates itself.
    pub async fn known_authorities(&self) -> Result<Response, PeerRefusal> {
        let text = "it does not run with --peer-auto-tls: join without --join-token";
        let own = self.inner.peer_auto_tls.as_ref();
        let own = own.ok_or_else(|| PeerRefusal::Impossible(text.to_owned()))?;
        let known = own.authorities().await;
        let known =
            known.map_err(|error| PeerRefusal::Impossible(ErrorChain(&error).to_string()))?;
        Ok(Response::KnownAuthorities { certificates: known.certificates() })
    }

    /// Replaces the connections to other machines at this interval, for ever.
    pub async fn recycle_connections(self, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            self.inner.peers.renew_connections();
        }
    }

    /// Returns whether this machine issues its certificates itself.
    pub fn makes_certificates(&self) -> bool {
        self.inner.peer_auto_tls.is_some()
    }

    /// Trusts these CAs from now on. The request contains private keys, so the sender must have
    /// authenticated with a certificate.
    ///
    /// # Errors
    ///
    /// If this machine does not issue its certificates itself, cannot write them, or does not trust
    /// the new signing CA yet.
    pub async fn adopt(&self, authorities: Authorities) -> Result<Response, PeerRefusal> {
        let adopted = self.adopt_own(authorities).await;
        adopted.map_err(|error| PeerRefusal::Impossible(ErrorChain(&error).to_string()))?;
        Ok(Response::Done)
    }

    async fn adopt_own(&self, authorities: Authorities) -> Result<(), RotateError> {
        let own = self.inner.peer_auto_tls.as_ref().ok_or(RotateError::NotSelfIssued)?;
        if !own.authorities().await?.trusts(&authorities) {
            return Err(RotateError::InProgress);
        }
        let certificates = own.certificates.clone();
        blocking(move || certificates.adopt(&authorities)).await?;
        let refreshed = own.live.refresh().await;
        refreshed.map_err(|error| RotateError::Invalid(ErrorChain(&error).to_string()))?;
        // Connections made with the previous certificate are not used again.
        self.inner.peers.renew_connections();
        Ok(())
    }

    /// Replaces the CA on all machines. Returns their names.
    pub(super) async fn rotate_authority(&self) -> Result<Vec<Arc<str>>, RotateError> {
        let _alone = self.inner.members.lock_changes().await;
        let own = self.inner.peer_auto_tls.as_ref().ok_or(RotateError::NotSelfIssued)?;
        let is_plain = |machine: &&Machine| !machine.peer_url.starts_with("https://");
        if let Some(machine) = self.inner.published.machines().iter().find(is_plain) {
            return Err(RotateError::PlainPeer(Arc::clone(&machine.name)));
        }
        let now = own.authorities().await?;
        let [both, switched, new] = blocking(move || now.steps()).await?;
        self.apply_step(&both).await?;
        self.apply_step(&switched).await?;
        // The machines that took the step first may have connected to one that had not.
        self.apply_step(&switched).await?;
        tokio::time::sleep(PAUSE).await;
        self.apply_step(&new).await?;
        let machines = self.inner.published.machines();
        Ok(machines.iter().map(|machine| Arc::clone(&machine.name)).collect())
    }

    /// Makes all machines trust these CAs, this one last.
    async fn apply_step(&self, step: &Authorities) -> Result<(), RotateError> {
        if !self.inner.consensus.leads() {
            let leader = self.leader().map(|leader| RotateError::NotLeader(leader.name));
            return Err(leader.unwrap_or(RotateError::NoLeader));
        }
        let request = Request::Authorities { authorities: step.clone() };
        let machines = self.inner.published.machines();
        let is_other = |machine: &&Machine| machine.node != self.inner.consensus.me();
        for machine in machines.iter().filter(is_other) {
            let asked = self.inner.peers.ask(machine.node, &request, &[], STEP_TIMEOUT).await;
            asked.map_err(|source| RotateError::StepFailed {
                name: Arc::clone(&machine.name),
                source,
            })?;
        }
        self.adopt_own(step.clone()).await
    }
}
