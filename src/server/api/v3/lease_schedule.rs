//! Whether the client of a stream of keep-alives follows a schedule.
//!
//! If so, its extensions may wait briefly, to share a sync with others. That must not slow down a client that waits for
//! each response, and asks again at once.
//!
//! Not here: the first request of a stream. Only its connection tells whether that follows a schedule (`renewals`).

use tokio::time::Instant;

use crate::api::transport::renewals::PAUSE;

/// How a client has used its stream so far.
#[derive(Default)]
pub(super) struct KeepAlivePattern {
    last_response: Option<Instant>,
    unanswered: usize,
    /// Whether it has ever sent a request before it had the response to the last one.
    sends_ahead: bool,
}

impl KeepAlivePattern {
    /// Notes a request, and returns whether it follows a schedule. A stream with many leases has no pauses, so there
    /// `is_due` decides by the age of the lease.
    pub(super) fn note_request(&mut self, is_due: impl FnOnce() -> bool) -> bool {
        self.sends_ahead |= self.unanswered > 0;
        self.unanswered += 1;
        self.last_response.is_some_and(|at| at.elapsed() >= PAUSE || (self.sends_ahead && is_due()))
    }

    /// Returns whether the stream has had no request yet.
    pub(super) fn is_new(&self) -> bool {
        self.last_response.is_none() && self.unanswered == 0
    }

    pub(super) fn note_response(&mut self) {
        self.unanswered -= 1;
        self.last_response = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn client_that_waits_for_responses_has_a_schedule_only_after_a_pause() {
        timeout::begin();
        let mut pattern = KeepAlivePattern::default();
        advance(PAUSE).await;
        assert!(!pattern.note_request(|| true), "the first request, as of KeepAliveOnce");
        pattern.note_response();
        assert!(!pattern.note_request(|| true), "it asks again at once");
        pattern.note_response();
        advance(PAUSE).await;
        assert!(pattern.note_request(|| false));
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_sends_ahead_has_a_schedule_for_the_leases_that_are_due() {
        timeout::begin();
        let mut pattern = KeepAlivePattern::default();
        assert!(!pattern.note_request(|| true));
        assert!(!pattern.note_request(|| true));
        pattern.note_response();
        pattern.note_response();
        assert!(pattern.note_request(|| true));
        assert!(!pattern.note_request(|| false));
    }
}
