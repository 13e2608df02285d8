//! Serves the OpenAPI description of the v1 API.
//!
//! It is the same on all machines of a version and reveals no data, so it needs no credentials.

use hyper::Method;

use super::transport::response::Response;
use super::v1::problem::Problem;

/// The path of the description.
pub(super) const PATH: &str = "/v1/openapi.yaml";

const DESCRIPTION: &str = include_str!("../../../docs/reference/openapi.yaml");

/// Responds to a request for [`PATH`].
pub(super) fn respond(method: &Method) -> Result<Response, Problem> {
    match *method {
        Method::GET | Method::HEAD => Ok(Response::whole("application/yaml", DESCRIPTION)),
        _ => Err(Problem::method("GET, HEAD")),
    }
}
