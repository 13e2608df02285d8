//! A rate limit for repeated log messages.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::lock::lock;

/// The default interval.
const INTERVAL: Duration = Duration::from_mins(1);

/// Allows an action at most once per interval.
#[derive(Debug)]
pub struct RateLimit {
    interval: Duration,
    last: Mutex<Option<Instant>>,
}

impl Default for RateLimit {
    fn default() -> Self {
        Self::every(INTERVAL)
    }
}

impl RateLimit {
    /// Creates a rate limit of one action per interval.
    pub fn every(interval: Duration) -> Self {
        Self { interval, last: Mutex::default() }
    }

    /// Returns whether the action is allowed now, and records it.
    pub fn is_due(&self) -> bool {
        let mut last = lock(&self.last);
        let is_due = last.is_none_or(|last| last.elapsed() >= self.interval);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
