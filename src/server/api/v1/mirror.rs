//! Requests about a mirror, and its gaps in a history.
//!
//! ```text
//! GET  /v1/mirror           {"source":"…","state":"following","revision":13,…,"gaps":[…]}
//! POST /v1/mirror/verify    {"revision":13,"keys":2,"differing":0,"differences":[]}
//! GET  /v1/history/K        {"action":"GAP","index":11,"cause":"compacted",…}
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use etcd_log::Index;
use etcd_machine::operations::{
    Client, Freshness, GapStatus, MirrorState, MirrorStatus, VerifyError,
};
use etcd_projections::Gap;
use hyper::Method;
use serde::Serialize;

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// The default timeout of a comparison, which reads all keys of the source with pauses.
pub const VERIFY_TIMEOUT: Duration = Duration::from_hours(6);

/// Routes a request below `/v1/mirror`.
pub(super) async fn route(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    match (request.uri().path(), request.method()) {
        ("/v1/mirror", &Method::GET | &Method::HEAD) => {
            let timeout = Fields::of_query(request).timeout()?.unwrap_or(REQUEST_TIMEOUT);
            Ok(Response::json(to_vec(&status(client, timeout).await?)))
        }
        ("/v1/mirror", _) => Err(Problem::method("GET, HEAD")),
        ("/v1/mirror/verify", &Method::POST) => verify(client, request).await,
        ("/v1/mirror/verify", _) => Err(Problem::method("POST")),
        _ => Err(Problem::unknown_path()),
    }
}

async fn status(client: &Client, timeout: Duration) -> Result<MirrorStatus, Problem> {
    let status = client.mirror_status(timeout).await?;
    status.ok_or_else(not_a_mirror)
}

pub(super) fn not_a_mirror() -> Problem {
    Problem::new(ErrorCode::NameNotFound, "this cluster is not a mirror")
}

async fn verify(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&["timeout"])?;
    let timeout = fields.timeout()?.unwrap_or(VERIFY_TIMEOUT);
    let at_start = timeout.min(REQUEST_TIMEOUT);
    client.require_root(Freshness::Linearizable, at_start).await?;
    let MirrorStatus { state, problem, .. } = status(client, at_start).await?;
    // Equal keys would not undo that.
    if state == MirrorState::Diverged {
        let text = format!("verify: {}", problem.unwrap_or_default());
        return Err(Problem::new(ErrorCode::Conflict, text));
    }
    let (code, why) = match tokio::time::timeout(timeout, client.verify_mirror()).await {
        Ok(Ok(comparison)) => return Ok(Response::json(to_vec(&comparison))),
        Ok(Err(VerifyError::Unavailable(which))) => return Err(which.into()),
        Ok(Err(error @ VerifyError::NoSource)) => (ErrorCode::Conflict, error.to_string()),
        Ok(Err(error @ VerifyError::Source(_))) => (ErrorCode::Behind, error.to_string()),
        Err(_) => (ErrorCode::Behind, "timed out: raise timeout=".to_owned()),
    };
    Err(Problem::new(code, format!("verify: {why}")))
}

#[derive(Serialize)]
struct GapLine {
    action: &'static str,
    index: Index,
    #[serde(flatten)]
    gap: GapStatus,
}

/// The gaps that a history has not sent yet, in its order.
pub(super) struct GapLines {
    gaps: VecDeque<Gap>,
    reverse: bool,
}

impl GapLines {
    /// Takes the gaps of a history, the oldest first.
    pub(super) fn new(mut gaps: Vec<Gap>, reverse: bool) -> Self {
        if reverse {
            gaps.reverse();
        }
        Self { gaps: gaps.into(), reverse }
    }

    /// Writes those that come before the changes of a command.
    pub(super) fn write_before(&mut self, index: Index, piece: &mut Vec<u8>) {
        let reverse = self.reverse;
        self.write_while(|gap| (index > gap.start.position.index) != reverse, piece);
    }

    /// Writes the one that a command is in. A reversed history that ends there would not reach its line.
    pub(super) fn write_around(&mut self, index: Index, piece: &mut Vec<u8>) {
        let has_it = |gap: &Gap| {
            index > gap.start.position.index
                && gap.end.is_none_or(|end| index <= end.position.index)
        };
        self.write_while(has_it, piece);
    }

    pub(super) fn write_rest(&mut self, piece: &mut Vec<u8>) {
        self.write_while(|_| true, piece);
    }

    fn write_while(&mut self, is_due: impl Fn(&Gap) -> bool, piece: &mut Vec<u8>) {
        while let Some(gap) = self.gaps.pop_front_if(|gap| is_due(gap)) {
            let index = gap.start.position.index.next();
            piece.extend(to_vec(&GapLine { action: "GAP", index, gap: GapStatus::from(&gap) }));
            piece.push(b'\n');
        }
    }
}
