//! The body of a stream of commits, made piece by piece as the client reads it.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::{LONG_BYTES, busy};
use etcd_base::util::error_chain::ErrorChain;
use etcd_machine::operations::{CommitStream, CommitsError, PastState, StateError, StatePoint};
use etcd_projections::{Bookmark, Commit, KeyChange};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream;
use hyper::body::Frame;
use tokio::time::timeout;

use super::api_request::ApiRequest;
use super::commits_format::Format;
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::response::Pieces;
use crate::api::transport::slow_readers::written_by;

/// How long a stream is quiet before it sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// The approximate size of the changes that are serialized at once.
const PIECE_BYTES: usize = 256 << 10;

/// The number of changes whose keys take about a millisecond to compare.
const MANY_CHANGES: usize = 100_000;

/// A body in progress.
pub(super) struct Body {
    phase: Phase,
    commits: CommitStream,
    format: Format,
    prefix: Vec<u8>,
    connection: Arc<ConnectionState>,
    unsent: VecDeque<Arc<Commit>>,
    /// How many changes of the first of them were sent.
    sent: usize,
    is_caught_up: bool,
}

enum Phase {
    /// The first state is being computed.
    Replay(BoxFuture<'static, Result<PastState, StateError>>),
    /// Its lines are being sent.
    State(Pieces),
    Commits,
    Ended,
}

impl Body {
    pub(super) fn new(
        commits: CommitStream,
        first_state: Option<StatePoint>,
        format: Format,
        prefix: Vec<u8>,
        request: &ApiRequest,
    ) -> Self {
        let phase = match first_state {
            Some(point) => Phase::Replay(Box::pin(commits.first_state(point))),
            None => Phase::Commits,
        };
        Self {
            phase,
            commits,
            format,
            prefix,
            connection: Arc::clone(&request.connection),
            unsent: VecDeque::new(),
            sent: 0,
            is_caught_up: false,
        }
    }

    pub(super) fn into_pieces(self) -> Pieces {
        Box::pin(stream::unfold(self, |mut body| async move {
            let mut piece = Vec::new();
            while piece.is_empty() {
                match &mut body.phase {
                    Phase::Replay(replay) => match timeout(HEARTBEAT, replay).await {
                        Ok(Ok(state)) => body.begin_state(state),
                        Ok(Err(error)) => body.end(&mut piece, &error, error.is_permanent()),
                        Err(_) => body.format.heartbeat(&mut piece),
                    },
                    Phase::State(pieces) => match pieces.next().await {
                        Some(Ok(frame)) => return Some((Ok(frame), body)),
                        // No commit may follow a state that is incomplete.
                        Some(Err(error)) => {
                            body.phase = Phase::Ended;
                            return Some((Err(error), body));
                        }
                        None => body.phase = Phase::Commits,
                    },
                    Phase::Commits => body.write_commits(&mut piece).await,
                    Phase::Ended => return None,
                }
            }
            Some((Ok(Frame::data(piece.into())), body))
        }))
    }

    fn begin_state(&mut self, state: PastState) {
        let bookmark = self.commits.continue_after(&state);
        let format = self.format;
        let prefix = self.prefix.clone();
        self.phase =
            Phase::State(written_by(Arc::clone(&self.connection), state.hold(), move |out| {
                write_state(out, &state, bookmark, format, &prefix)
            }));
    }

    /// Writes the next commits, or waits for some.
    async fn write_commits(&mut self, piece: &mut Vec<u8>) {
        if !self.unsent.is_empty() {
            return self.write_unsent(piece);
        }
        if !self.is_caught_up && self.commits.is_caught_up() {
            self.is_caught_up = true;
            return self.format.caught_up(piece, self.commits.bookmark());
        }
        match timeout(HEARTBEAT, self.commits.next()).await {
            Ok(Ok(commits)) => self.unsent = commits.into(),
            Ok(Err(error)) => {
                let is_gone =
                    matches!(error, CommitsError::Gone(_) | CommitsError::UnknownBookmark(_));
                self.end(piece, &error, is_gone);
            }
            Err(_) => self.format.heartbeat(piece),
        }
    }

    fn write_unsent(&mut self, piece: &mut Vec<u8>) {
        while piece.len() < PIECE_BYTES
            && let Some(commit) = self.unsent.pop_front()
        {
            let is_sent = self.sent > 0
                || busy(commit.changes.len() > MANY_CHANGES, || {
                    self.format.has(&commit, &self.prefix)
                });
            if !is_sent {
                // Otherwise the bookmark of a quiet prefix would grow older than the kept history.
                if self.unsent.is_empty() {
                    self.format.bookmark(piece, commit.bookmark());
                }
                continue;
            }

            let rest = &commit.changes[self.sent..];
            let (changes, bytes) = first_piece(rest);
            if changes.len() == rest.len() {
                self.sent = 0;
                busy(bytes > LONG_BYTES, || {
                    self.format.commit(piece, &commit, changes, &self.prefix);
                });
            } else {
                self.sent += changes.len();
                busy(bytes > LONG_BYTES, || self.format.changes(piece, changes, &self.prefix));
                self.unsent.push_front(commit);
            }
        }
    }

    fn end(&mut self, piece: &mut Vec<u8>, error: &dyn std::error::Error, is_permanent: bool) {
        self.phase = Phase::Ended;
        let why = ErrorChain(error).to_string();
        if is_permanent { self.format.gone(piece, why) } else { self.format.error(piece, why) }
    }
}

/// Returns the first changes, as many as make a piece, with their size.
fn first_piece(changes: &[KeyChange]) -> (&[KeyChange], usize) {
    let mut bytes = 0;
    for (count, change) in changes.iter().enumerate() {
        if bytes >= PIECE_BYTES {
            return (&changes[..count], bytes);
        }
        bytes += change.event().size();
    }
    (changes, bytes)
}

fn write_state(
    out: &mut dyn Write,
    state: &PastState,
    bookmark: Bookmark,
    format: Format,
    prefix: &[u8],
) -> io::Result<()> {
    let mut lines = Vec::new();
    format.reset(&mut lines, bookmark.position);
    for key in state.keys(prefix) {
        format.key(&mut lines, key.map_err(io::Error::other)?, bookmark.position);
        out.write_all(&lines)?;
        lines.clear();
    }
    format.bookmark(&mut lines, bookmark);
    out.write_all(&lines)
}
