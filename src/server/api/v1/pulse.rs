//! `/v1/pulse`: a summary of all changes, a few times a second.
//!
//! ```text
//! {"index":4711,"event":4702,"time":"…","leader":"node1","events":812,"keys":["/a","/b"],"more":true}
//! ```
//!
//! A watch sends every event, which is too much for a client that only shows where changes happen.
//! This stream has at most four lines a second, each with the keys that have changed since the last
//! one, up to a maximum. Without changes, a line is sent every few seconds.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use etcd_cluster::publishing::filter::{Actions, Filter};
use etcd_log::KeyPath;
use etcd_machine::operations::{Client, Start, Watch, WatchError};
use etcd_projections::TreeEvent;
use futures_util::stream;
use hyper::Request;
use hyper::body::Frame;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::json;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use super::stream::{StreamFormat, end_reason};
use crate::api::transport::response::{Pieces, Response};

/// The minimum time between two lines.
const MIN_INTERVAL: Duration = Duration::from_millis(250);

/// The time between two lines without changes.
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of keys in a line.
const KEYS: usize = 200;

/// The changes since the last line.
#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) events: u64,
    pub(super) keys: BTreeSet<KeyPath>,
    /// Whether more keys have changed than are listed.
    pub(super) has_more: bool,
}

impl Summary {
    fn add(&mut self, event: &TreeEvent) {
        self.events += 1;
        if self.keys.len() < KEYS {
            self.keys.insert(event.key.clone());
        } else {
            self.has_more |= !self.keys.contains(&event.key);
        }
    }
}

struct SummaryStream {
    client: Client,
    watch: Watch,
    format: StreamFormat,
    /// When the last line was sent.
    sent: Instant,
    /// When the next line is sent if nothing changes.
    next: Instant,
    is_over: bool,
}

/// Streams summaries of the changes in a subtree.
pub(super) async fn pulse<B>(client: &Client, request: &Request<B>) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let prefix = fields.prefix()?;
    let filter = Filter { prefix, children: false, actions: Actions::ALL };
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let watch = client.watch(filter, Start::Now, timeout).await?;
    let is_sse = StreamFormat::is_requested_by(request);
    let format = if is_sse {
        StreamFormat::ServerSentEvents
    } else {
        StreamFormat::Lines { bookmarks: false }
    };
    let (client, now) = (client.clone(), Instant::now());
    // The first line is sent immediately, with the current position.
    let pulse = SummaryStream { client, watch, format, sent: now, next: now, is_over: false };
    let pieces: Pieces = Box::pin(stream::unfold(pulse, |mut pulse| async move {
        let line = pulse.line().await?;
        Some((Ok(Frame::data(Bytes::from(line))), pulse))
    }));
    Ok(Response::stream(pieces, is_sse))
}

impl SummaryStream {
    /// Returns the next line; `None` after the machine has closed.
    async fn line(&mut self) -> Option<Vec<u8>> {
        if self.is_over {
            return None;
        }
        let mut summary = Summary::default();
        let mut until = self.next;
        while summary.events == 0 || Instant::now() < until {
            match timeout_at(until, self.watch.next()).await {
                Ok(Ok(event)) => {
                    summary.add(&event);
                    until = self.sent + MIN_INTERVAL;
                }
                Ok(Err(WatchError::EndOfReplay)) => {
                    sleep_until(until).await;
                    break;
                }
                Ok(Err(error)) => {
                    self.is_over = true;
                    return end_reason(&mut self.watch, &error)
                        .map(|end_reason| self.format.line(&json::error(&end_reason)));
                }
                Err(_) => break,
            }
        }
        self.sent = Instant::now();
        self.next = self.sent + MAX_INTERVAL;
        Some(self.format.line(&json::summary(&self.client, &summary)))
    }
}
