//! Limits on leader hints: addresses of a leader that other machines report.
//!
//! A hint is used for one request and never stored: the address of a machine comes only from the
//! log. The number of unconfirmed hints is bounded, so that a faulty member that invents addresses
//! cannot make this machine connect to arbitrarily many of them.

use std::sync::Mutex;
use std::time::Duration;

use etcd_base::util::lock::lock;
use tokio::time::Instant;

use super::response::LeaderHint;

/// The maximum length of a hinted address: the longest host name, and a port.
pub(super) const HINT_BYTES: usize = 253 + 6;

/// The maximum number of unconfirmed hints at a time.
const MAX_HINTS: usize = 8;

/// How long an unconfirmed hint counts towards the maximum.
const EXPIRES_AFTER: Duration = Duration::from_mins(1);

/// The hints that were followed and are not confirmed.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedHints {
    tried: Mutex<Vec<(LeaderHint, Instant)>>,
}

impl UnconfirmedHints {
    /// Returns whether a hint may be followed, and counts it until it is confirmed or expires.
    pub(super) fn admit(&self, hint: &LeaderHint) -> bool {
        let mut tried = lock(&self.tried);
        tried.retain(|(_, since)| since.elapsed() < EXPIRES_AFTER);
        if tried.iter().any(|(known, _)| known == hint) {
            return true;
        }
        let is_admitted = tried.len() < MAX_HINTS && hint.address.len() <= HINT_BYTES;
        if is_admitted {
            tried.push((hint.clone(), Instant::now()));
        }
        is_admitted
    }

    /// Confirms a hint: the named machine answered at that address.
    pub(super) fn confirm(&self, hint: &LeaderHint) {
        lock(&self.tried).retain(|(known, _)| known != hint);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_base::util::timeout;
    use etcd_log::NodeId;

    use super::*;

    fn hint(number: usize) -> LeaderHint {
        LeaderHint { node: NodeId(2), address: Arc::from(format!("machine{number}:1")) }
    }

    #[tokio::test(start_paused = true)]
    async fn few_hints_are_followed_without_confirmation() {
        timeout::begin();
        let hints = UnconfirmedHints::default();
        assert!((0..MAX_HINTS).all(|number| hints.admit(&hint(number))));
        assert!(hints.admit(&hint(0)), "a known hint is not counted again");
        assert!(!hints.admit(&hint(MAX_HINTS)));
        hints.confirm(&hint(3));
        assert!(hints.admit(&hint(MAX_HINTS)) && !hints.admit(&hint(MAX_HINTS + 1)));
        tokio::time::sleep(EXPIRES_AFTER).await;
        assert!(hints.admit(&hint(MAX_HINTS + 1)));
    }
}
