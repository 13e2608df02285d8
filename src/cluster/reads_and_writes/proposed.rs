//! When a request was proposed, to explain slow requests.

use std::sync::OnceLock;

use tokio::time::Instant;

/// When a client's request entered the queue, and when it entered a batch.
#[derive(Debug, Default)]
pub struct Proposed(OnceLock<(Instant, Instant)>);

impl Proposed {
    /// Notes both. If a request has several commands, the first one counts.
    pub fn note(&self, queued: Instant, taken: Instant) {
        let _known = self.0.set((queued, taken));
    }

    pub fn at(&self) -> Option<(Instant, Instant)> {
        self.0.get().copied()
    }
}

/// A clone belongs to other requests, and starts empty.
impl Clone for Proposed {
    fn clone(&self) -> Self {
        Self::default()
    }
}
