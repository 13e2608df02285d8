//! Requests about damaged history, for the owner of the data directory.
//!
//! ```text
//! GET  /v1/damage            {"file":"…","lastIndex":41,"lastTime":"…"}
//! POST /v1/damage  to=41     deletes the history up to that command
//! ```

use etcd_log::Index;
use etcd_machine::operations::{Client, DropError};
use hyper::Method;

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// Routes a request to `/v1/damage`.
pub(super) async fn route(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    match *request.method() {
        Method::GET | Method::HEAD => {
            Ok(Response::json(to_vec(&client.damaged_history().map_err(problem)?)))
        }
        Method::POST => drop_history(client, request).await,
        _ => Err(Problem::method("GET, HEAD, POST")),
    }
}

async fn drop_history(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    const BAD: &str = "to must be the index of the last command that goes";
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&["to", "timeout"])?;
    let last = Index(fields.number("to", BAD)?.ok_or(Problem::invalid(BAD))?);
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);

    match tokio::time::timeout(timeout, client.drop_damaged_history(last)).await {
        Ok(dropped) => dropped.map(|()| Response::empty()).map_err(problem),
        Err(_) => Err(Problem::new(ErrorCode::Behind, "timed out: the files are not deleted yet")),
    }
}

fn problem(error: DropError) -> Problem {
    match error {
        DropError::NotOwner => Problem::owner_only(),
        DropError::Damage(error) => Problem::new(ErrorCode::Conflict, error.to_string()),
    }
}
