//! `GET /v1/state?at=WHEN`: the whole state at a point in time, for `etcd snapshot`. Only `root` may read it.
//!
//! The lines of JSON are a header, and then the items of a checkpoint.

use std::io;
use std::sync::Arc;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::json_line;
use etcd_machine::operations::{Client, StateError};

use super::api_request::ApiRequest;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;
use crate::api::transport::slow_readers::written_by;

/// Streams the state at `at`, or the newest one.
pub(super) async fn state(client: &Client, request: &ApiRequest) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let at = fields.point_in_time("at")?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let state = client.state_at(at, fields.freshness()?, timeout).await.map_err(problem)?;
    let (connection, hold) = (Arc::clone(&request.connection), state.hold());
    let pieces = written_by(connection, hold, move |out| {
        json_line::write(&mut *out, &state.header)?;
        for item in state.items() {
            json_line::write(&mut *out, &item.map_err(io::Error::other)?)?;
        }
        Ok(())
    });
    Ok(Response::pieces(pieces).of_json_lines())
}

fn problem(error: StateError) -> Problem {
    match error {
        StateError::Past(error) => Problem::past("at", error),
        StateError::InsideBatch(at) => Problem::invalid(format!(
            "at: more keys expired at the same time; use an index near {}",
            at.index.0
        )),
        StateError::Replay(_) | StateError::MissingKey => {
            let text = format!("at: replay failed: {}", ErrorChain(&error));
            Problem::new(ErrorCode::HistoryUnavailable, text)
        }
    }
}
