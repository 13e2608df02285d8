//! `GET /v1/commits` and `GET /v1/feed`: a first state on request, and then every commit. Only `root` may read them, since
//! they contain every value, those of refusals too.
//!
//! ```text
//! start= ─▶ replay to that state ─▶ its keys ─┬─▶ the commits of the past ─▶ new commits
//! after=, or neither ─────────────────────────┘
//! ```
//!
//! The two routes are one stream in two formats (`commits_format`).

use etcd_base::util::point_in_time::StartPoint;
use etcd_machine::operations::Client;
use etcd_projections::Bookmark;

use super::api_request::ApiRequest;
use super::commits_body::Body;
use super::commits_format::Format;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// Streams the commits after the bookmark `after`. Without one, begins at `start`.
pub(super) async fn commits(
    client: &Client,
    request: &mut ApiRequest,
    format: Format,
) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    fields.refuse_misplaced(|name| matches!(name, "after" | "start"))?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let after = fields.text("after")?.map_or(Ok(Bookmark::default()), |text| text.parse());
    let after = after.map_err(|_| Problem::invalid("after: expected INDEX-EVENT-TIME-DIGEST"))?;
    let start = start_of(&fields)?;

    let commits = client.commits(after, timeout).await?.map_err(|_| {
        Problem::new(ErrorCode::HistoryExpired, "after: not in the history of this cluster")
    })?;
    let first_state = if after == Bookmark::default() {
        client.first_state(start, timeout).await.map_err(|error| Problem::past("start", error))?
    } else {
        None
    };

    let (newest, applied) = commits.newest();
    let prefix = fields.raw_bytes("prefix").into();
    let body = Body::new(commits, first_state, format, prefix, request);
    let response = Response::stream(body.into_pieces(), false);
    Ok(response.read_at(newest, applied))
}

fn start_of(fields: &Fields) -> Result<StartPoint, Problem> {
    let Some(text) = fields.text("start")? else { return Ok(StartPoint::Beginning) };
    text.parse()
        .map_err(|_| Problem::invalid("start: expected beginning, oldest, now, an index or a time"))
}
