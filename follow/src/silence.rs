//! The timeout of a response. It begins again whenever a part of a long body has arrived, so that a slow link does
//! not fail it at every attempt.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::{Instant, timeout};

use crate::error::Fault;

/// The bytes that count as progress. A shorter response, such as that for a lock, has the timeout once.
const PROGRESS_BYTES: usize = 4 << 10;

/// The time for which a response has made no progress.
pub(crate) struct Silence {
    limit: Duration,
    since: Instant,
}

impl Silence {
    pub(crate) fn begin(limit: Duration) -> Self {
        Self { limit, since: Instant::now() }
    }

    /// Waits for a step, until the silence has reached its limit.
    pub(crate) async fn wait<T>(
        &self,
        step: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let left = self.limit.saturating_sub(self.since.elapsed());
        timeout(left, step).await.unwrap_or(Err(Fault::Silent { seconds: self.limit.as_secs() }))
    }

    /// Reads a whole body.
    pub(crate) async fn read_body(
        &mut self,
        mut body: Incoming,
        max_bytes: usize,
    ) -> Result<Bytes, Fault> {
        let mut received = BytesMut::new();
        let mut at_last_progress = 0;
        while let Some(frame) = self.wait(async { Ok(body.frame().await.transpose()?) }).await? {
            let Some(data) = frame.data_ref() else { continue };
            if data.len() > max_bytes - received.len() {
                return Err(Fault::TooLong { max_bytes });
            }
            received.extend_from_slice(data);
            if received.len() >= at_last_progress + PROGRESS_BYTES {
                at_last_progress = received.len();
                self.since = Instant::now();
            }
        }
        Ok(received.freeze())
    }
}
