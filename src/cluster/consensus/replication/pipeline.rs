//! openraft's stream of appends to one machine: when each is sent.
//!
//! ```text
//! fast link   entries ───▶ response   entries ───▶ response     what waits meanwhile is sent together
//! long link   entries ──────────────▶ response
//!                entries ──────────────▶ response
//! ```
//!
//! Appends in flight have connections of their own, so one may overtake another. The follower waits
//! briefly for the missing one. Otherwise the stream fails, and openraft begins another.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_base::util::lock::lock;
use futures_util::future::{self, BoxFuture};
use futures_util::stream::{self, BoxStream, Fuse, FuturesOrdered};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use openraft::LogIdOptionExt as _;
use openraft::errors::NetworkError;
use openraft::network::{NetStreamAppend, RPCOption};
use openraft::raft::AppendEntriesRequest;

use super::append::AppendResponse;
use super::connection::{Connection, Network, RpcResult};
use crate::consensus::engine::MAX_APPENDS;
use crate::consensus::types::TypeConfig;

/// The round trip from which several batches are in flight.
const LONG_LINK: Duration = Duration::from_millis(5);

/// Nothing follows so many bytes in flight: it would overtake them.
const MAX_BYTES: usize = 512 << 10;

/// How many times an append that only declares a commit yields to the scheduler. Entries that follow
/// meanwhile make it unnecessary. On an idle machine this takes microseconds.
const MAX_YIELDS: usize = 8;

struct Pipeline<'c, S> {
    connection: &'c Connection,
    requests: Fuse<S>,
    responses: FuturesOrdered<BoxFuture<'c, AppendResponse>>,
    /// The size of the entries in each append that is in flight.
    sizes: VecDeque<usize>,
    /// Whether the next append has to wait for all responses.
    is_held: bool,
    has_sent: bool,
}

impl Network {
    /// Returns how many appends with entries may be in flight to a machine.
    pub(in crate::consensus) fn window(&self) -> usize {
        if *lock(&self.round_trip) < LONG_LINK { 1 } else { MAX_APPENDS }
    }
}

impl NetStreamAppend<TypeConfig> for Connection {
    fn stream_append<S>(
        &mut self,
        requests: S,
        _option: RPCOption,
    ) -> BoxFuture<'_, RpcResult<BoxStream<'_, AppendResponse>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let (requests, (responses, sizes)) = (requests.fuse(), Default::default());
        let pipeline = Pipeline {
            connection: self,
            requests,
            responses,
            sizes,
            is_held: false,
            has_sent: false,
        };
        let responses = stream::unfold(pipeline, |mut it| async { Some((it.next().await?, it)) });
        future::ok(responses.boxed()).boxed()
    }
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Pipeline<'_, S> {
    /// Sends what fits until the oldest append has its response, and returns that.
    async fn next(&mut self) -> Option<AppendResponse> {
        loop {
            let has_room = self.has_room();
            tokio::select! {
                biased;
                Some(response) = self.responses.next() => {
                    self.sizes.pop_front();
                    return Some(response);
                }
                Some(request) = self.requests.next(), if has_room => self.send(request).await,
                else => return None,
            }
        }
    }

    fn has_room(&self) -> bool {
        let window = self.connection.network.window();
        self.sizes.iter().filter(|size| **size > 0).count() < window
            && (!self.is_held || self.sizes.is_empty())
            && self.sizes.len() < 2 * window
            && self.sizes.iter().sum::<usize>() < MAX_BYTES
    }

    async fn send(&mut self, mut request: AppendEntriesRequest<TypeConfig>) {
        // The first append is sent at once and in any case: it may be a heartbeat, or a probe.
        let is_first = !std::mem::replace(&mut self.has_sent, true);
        for _ in 0..MAX_YIELDS {
            if is_first || !request.entries.is_empty() {
                break;
            }
            tokio::task::yield_now().await;
            request = self.requests.next().now_or_never().flatten().unwrap_or(request);
        }
        let first_kept = self.connection.network.first_kept.load(Ordering::Relaxed);
        let is_behind = !is_first && request.prev_log_id.next_index() < first_kept;
        // Appends that share a slow link may all time out. So each stream begins with a single one,
        // and a backlog is sent in turn.
        self.is_held = is_first || is_behind || request.entries.len() > MAX_APPENDS;
        let (append, in_flight) = (self.connection.encode(request), self.sizes.iter().sum());
        self.sizes.push_back(append.entries.len());
        self.responses.push_back(if is_behind {
            tracing::debug!("ending the appends to a machine that needs a checkpoint");
            // openraft purges nothing that a stream needs, so a slow machine would hold up retention.
            future::err(NetworkError::from_string("the machine needs a checkpoint").into()).boxed()
        } else {
            self.connection.append(append, in_flight).boxed()
        });
    }
}

#[cfg(test)]
mod tests;
