//! `GET /v1/commits`: all commits after a bookmark, as lines of JSON. Only `root` may read them, since
//! they contain every value, those of refusals too.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_follow::CommitLine;
use etcd_projections::{Bookmark, Commit};
use futures_util::stream;
use hyper::body::Frame;

use super::api_request::ApiRequest;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;
use crate::node::{Client, CommitStream, CommitsError};
use crate::util::blocking::{LONG_BYTES, busy};
use crate::util::error_chain::ErrorChain;

/// How long a stream is quiet before it sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// The approximate size of the changes that are serialized at once.
const PIECE_BYTES: usize = 256 << 10;

/// Streams the commits after the bookmark `after`, or from the beginning.
pub(super) async fn commits(
    client: &Client,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    let after = fields.text("after")?.map_or(Ok(Bookmark::default()), |text| text.parse());
    let after = after.map_err(|_| Problem::invalid("After: Expected INDEX-EVENT-TIME-DIGEST"))?;
    let commits = client.commits(after, fields.timeout()?.unwrap_or(REQUEST_TIMEOUT)).await?;
    let unknown =
        |_| Problem::new(ErrorCode::HistoryExpired, "After: Not In The History Of This Cluster");
    let lines =
        Lines { commits: Some(commits.map_err(unknown)?), unsent: VecDeque::new(), sent: 0 };
    let pieces = stream::unfold(lines, |mut lines| async move {
        Some((Ok(Frame::data(lines.next().await?)), lines))
    });
    Ok(Response::stream(Box::pin(pieces), false))
}

struct Lines {
    /// `None` after an error.
    commits: Option<CommitStream>,
    unsent: VecDeque<Arc<Commit>>,
    /// How many changes of the first of them were sent.
    sent: usize,
}

impl Lines {
    /// Returns the next piece of the body; `None` after the end.
    async fn next(&mut self) -> Option<Bytes> {
        let mut piece = Vec::new();
        if self.unsent.is_empty() {
            match tokio::time::timeout(HEARTBEAT, self.commits.as_mut()?.next()).await {
                Ok(Ok(commits)) => self.unsent = commits.into(),
                Ok(Err(error)) => {
                    self.commits = None;
                    let text = ErrorChain(&error).to_string();
                    let is_gone =
                        matches!(error, CommitsError::Gone(_) | CommitsError::UnknownBookmark(_));
                    write(
                        &mut piece,
                        &if is_gone { CommitLine::Gone(text) } else { CommitLine::Error(text) },
                    );
                }
                Err(_) => write(&mut piece, &CommitLine::Heartbeat {}),
            }
        }
        while piece.len() < PIECE_BYTES
            && let Some(commit) = self.unsent.front()
        {
            let (rest, mut bytes) = (&commit.changes[self.sent..], 0);
            let count = rest.iter().take_while(|change| {
                let fits = bytes < PIECE_BYTES;
                bytes += change.event().size();
                fits
            });
            let changes = rest[..count.count()].to_vec();
            let line = if changes.len() < rest.len() {
                self.sent += changes.len();
                CommitLine::Changes(changes)
            } else {
                let last = commit.with_changes(changes);
                self.sent = 0;
                self.unsent.pop_front();
                CommitLine::Commit(Box::new(last))
            };
            busy(bytes > LONG_BYTES, || write(&mut piece, &line));
        }
        Some(piece.into())
    }
}

fn write(piece: &mut Vec<u8>, line: &CommitLine) {
    serde_json::to_writer(&mut *piece, line).expect("a commit is plain data");
    piece.push(b'\n');
}
