//! `--auto-tls`: a certificate authority in the data directory, and a certificate of the client
//! port that is renewed after two thirds of its validity.
//!
//! The certificate authority is valid for ten years, so clients need not be reconfigured when the
//! certificate is renewed.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use etcd_base::tls::{CertError, CertFolder, TlsFiles, client_folder};
use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;

use super::error::ServeError;

/// The maximum interval of the checks, because the clock may be adjusted and computers sleep.
const CHECK_INTERVAL: Duration = Duration::from_hours(1);

/// The number of checks in the validity of a certificate, if that is short.
const CHECKS_PER_LIFE: u32 = 20;

/// A certificate has whole seconds, so it may expire this much earlier than asked for.
const ROUNDING: Duration = Duration::from_secs(1);

/// The name of the certificate's files.
const NAME: &str = "client";

/// The self-issued certificate of a client port.
#[derive(Clone, Debug)]
pub(super) struct AutoTls {
    folder: CertFolder,
    /// The host names and addresses at which clients reach the machine.
    hosts: Vec<String>,
    /// The validity of a certificate.
    life: Duration,
}

/// Returns the interval of the checks for certificates with this validity.
pub(super) fn check_interval(life: Duration) -> Duration {
    CHECK_INTERVAL.min(life / CHECKS_PER_LIFE)
}

/// Calls `renew` after each two thirds of the validity, for ever. The certificates must be new.
pub(super) async fn keep_renewing<F>(life: Duration, renew: impl Fn() -> F)
where
    F: Future<Output = Result<(), CertError>>,
{
    let mut made = SystemTime::now();
    loop {
        tokio::time::sleep(check_interval(life)).await;
        let now = SystemTime::now();
        let is_old = now.duration_since(made).is_ok_and(|age| age + ROUNDING > life * 2 / 3);
        if !is_old {
            continue;
        }
        match renew().await {
            Ok(()) => made = now,
            Err(error) => {
                tracing::error!("cannot renew a certificate: {}", ErrorChain(&error));
            }
        }
    }
}

/// Returns the host of `host:port`, without the brackets of an IPv6 address.
pub(super) fn host_of(address: &str) -> Option<String> {
    let (host, _port) = address.rsplit_once(':')?;
    Some(host.trim_matches(['[', ']']).to_owned())
}

impl AutoTls {
    /// Issues a certificate, and creates the certificate authority if there is none.
    pub(super) fn prepare(
        data_dir: &Path,
        hosts: Vec<String>,
        life: Duration,
    ) -> Result<Self, ServeError> {
        let auto = Self { folder: client_folder(data_dir), hosts, life };
        auto.renew()?;
        Ok(auto)
    }

    /// Returns the TLS files of the client port.
    pub(super) fn files(&self) -> TlsFiles {
        let (cert, key) = self.folder.paths(NAME);
        TlsFiles { cert, key, ..TlsFiles::default() }
    }

    /// Returns the certificate of the certificate authority, which clients must trust.
    pub(super) fn authority(&self) -> PathBuf {
        self.folder.authority_paths().0
    }

    /// Renews the certificate for ever.
    pub(super) async fn keep_renewing(self) {
        keep_renewing(self.life, || {
            let auto = self.clone();
            blocking(move || auto.renew())
        })
        .await;
    }

    fn renew(&self) -> Result<(), CertError> {
        let authority = self.folder.authority_or_create()?;
        let pair = authority.client_port("etcd", &self.hosts, self.life)?;
        self.folder.write(NAME, &pair)
    }
}
