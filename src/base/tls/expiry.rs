//! Reminders in the log of certificates that expire, and of outdated revocation lists.

use std::path::Path;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::files::TlsFiles;
use super::identity::written;

/// The remaining validity from which a certificate is logged.
const NOTICE: Duration = Duration::from_hours(30 * 24);

/// The interval of these log lines.
const INTERVAL: Duration = Duration::from_hours(24);

/// When the files of a port have to be replaced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines {
    /// When the port's certificate expires.
    pub(super) certificate: SystemTime,
    /// When the first of its CAs expires.
    pub(super) authority: Option<SystemTime>,
    /// When the first of its revocation lists is due to be replaced.
    pub(super) revocation_list: Option<SystemTime>,
}

/// The last reminder of each deadline of a port.
#[derive(Debug, Default)]
pub(super) struct Reminders {
    certificate: Reminder,
    authority: Reminder,
    revocation_list: Reminder,
}

impl Reminders {
    /// Logs the reminders that are due now.
    pub(super) fn log_due(&mut self, port: &str, files: &TlsFiles, deadlines: Deadlines) {
        self.of_certificate(port, &files.cert, deadlines.certificate);
        if let (Some(path), Some(until)) = (&files.ca, deadlines.authority) {
            self.of_authority(port, path, until);
        }
        if let (Some(path), Some(until)) = (&files.crl, deadlines.revocation_list) {
            self.of_revocation_list(port, path, until);
        }
    }

    fn of_certificate(&mut self, port: &str, path: &Path, until: SystemTime) {
        let Some(expiry) = self.certificate.due(until) else { return };
        let path = path.display();
        let until = written(until);
        match expiry {
            Expiry::Soon => tracing::warn!("TLS for {port}: certificate {path} expires at {until}"),
            Expiry::Past => {
                tracing::error!("TLS for {port}: certificate {path} expired at {until}");
            }
        }
    }

    fn of_authority(&mut self, port: &str, path: &Path, until: SystemTime) {
        let Some(expiry) = self.authority.due(until) else { return };
        let path = path.display();
        let until = written(until);
        match expiry {
            Expiry::Soon => tracing::warn!("TLS for {port}: a CA in {path} expires at {until}"),
            Expiry::Past => tracing::warn!(
                "TLS for {port}: a CA in {path} expired at {until}, and is still trusted; replace or remove it"
            ),
        }
    }

    /// An outdated list stays in use: refusing all certificates of its CA would stop the cluster.
    fn of_revocation_list(&mut self, port: &str, path: &Path, until: SystemTime) {
        if self.revocation_list.due(until) == Some(Expiry::Past) {
            tracing::warn!(
                "TLS for {port}: a revocation list in {} is outdated since {}, so later revocations have no effect; replace it",
                path.display(),
                written(until)
            );
        }
    }
}

/// What the log says of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expiry {
    Soon,
    Past,
}

/// The last reminder of one certificate.
#[derive(Debug, Default)]
struct Reminder(Option<(Expiry, Instant)>);

impl Reminder {
    /// Returns what is to be logged now of a certificate that is valid until a time.
    fn due(&mut self, until: SystemTime) -> Option<Expiry> {
        let expiry = match until.duration_since(SystemTime::now()) {
            Ok(left) if left > NOTICE => return None,
            Ok(_) => Expiry::Soon,
            Err(_) => Expiry::Past,
        };
        if self.0.is_some_and(|(what, when)| what == expiry && when.elapsed() <= INTERVAL) {
            return None;
        }
        self.0 = Some((expiry, Instant::now()));
        Some(expiry)
    }
}
