//! Decides when the log reminds of a certificate that expires.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

/// The remaining validity from which a certificate is logged.
const NOTICE: Duration = Duration::from_hours(30 * 24);

/// The interval of these log lines.
const INTERVAL: Duration = Duration::from_hours(24);

/// What the log says of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    Soon,
    Past,
}

/// The last reminder of one certificate.
#[derive(Debug, Default)]
pub(super) struct Reminder(Option<(Expiry, Instant)>);

impl Reminder {
    /// Returns what is to be logged now of a certificate that is valid until a time.
    pub(super) fn due(&mut self, until: SystemTime) -> Option<Expiry> {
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
