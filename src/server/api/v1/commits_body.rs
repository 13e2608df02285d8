//! The body of a stream of commits, made piece by piece as the client reads it.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_machine::operations::{
    CommitStream, Commits, CommitsError, PastState, StateError, StatePoint,
};
use etcd_projections::Bookmark;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream;
use hyper::body::Frame;
use tokio::time::timeout;

use super::api_request::ApiRequest;
use super::commits_format::Format;
use super::unsent_commits::UnsentCommits;
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::response::Pieces;
use crate::api::transport::slow_readers::written_by;

/// How long a stream is quiet before it sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// A body in progress.
pub(super) struct Body {
    phase: Phase,
    commits: CommitStream,
    format: Format,
    prefix: Arc<[u8]>,
    connection: Arc<ConnectionState>,
    unsent: UnsentCommits,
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
        prefix: Arc<[u8]>,
        request: &ApiRequest,
    ) -> Self {
        let phase = match first_state {
            Some(point) => Phase::Replay(Box::pin(commits.first_state(point))),
            None => Phase::Commits,
        };
        let write = {
            let prefix = Arc::clone(&prefix);
            move |commits| UnsentCommits::new(commits, format, &prefix).into_lines()
        };
        Self {
            phase,
            commits: commits.written_by(Arc::new(write)),
            format,
            unsent: UnsentCommits::new(Vec::new(), format, &prefix),
            prefix,
            connection: Arc::clone(&request.connection),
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
        let prefix = Arc::clone(&self.prefix);
        self.phase =
            Phase::State(written_by(Arc::clone(&self.connection), state.hold(), move |out| {
                write_state(out, &state, bookmark, format, &prefix)
            }));
    }

    /// Writes the next commits, or waits for some.
    async fn write_commits(&mut self, piece: &mut Vec<u8>) {
        if !self.unsent.is_empty() {
            return self.unsent.write_piece(piece);
        }
        if !self.is_caught_up && self.commits.is_caught_up() {
            self.is_caught_up = true;
            return self.format.caught_up(piece, self.commits.bookmark());
        }
        match timeout(HEARTBEAT, self.commits.next()).await {
            Ok(Ok(Commits::Written(lines, _))) => *piece = lines,
            Ok(Ok(Commits::Whole(commits))) => {
                self.unsent = UnsentCommits::new(commits, self.format, &self.prefix);
            }
            Ok(Err(error)) => {
                let is_gone =
                    matches!(error, CommitsError::Gone(_) | CommitsError::UnknownBookmark(_));
                self.end(piece, &error, is_gone);
            }
            Err(_) => self.format.heartbeat(piece),
        }
    }

    fn end(&mut self, piece: &mut Vec<u8>, error: &dyn std::error::Error, is_permanent: bool) {
        self.phase = Phase::Ended;
        let why = ErrorChain(error).to_string();
        if is_permanent { self.format.gone(piece, why) } else { self.format.error(piece, why) }
    }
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
