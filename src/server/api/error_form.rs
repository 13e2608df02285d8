//! The form of an error response, which depends on the path: clients of etcd parse some as JSON.

use etcd_log::json_line;
use serde_json::json;

use super::transport::response::Response;
use super::v1::problem::Problem;
use super::v3;

/// How a problem is described.
#[derive(Clone, Copy, Debug)]
pub(super) enum ErrorForm {
    /// One line of text.
    Text,
    /// As the gateway of etcd does.
    Gateway,
    /// As `/health` of etcd does.
    Health,
}

impl ErrorForm {
    pub(super) fn of(path: &str) -> Self {
        match path {
            "/health" => Self::Health,
            _ if v3::is_gateway(path) => Self::Gateway,
            _ => Self::Text,
        }
    }

    /// Returns the response to a problem. Its status and its headers are the same in all forms.
    pub(super) fn respond(self, problem: Problem) -> Response {
        let json = match self {
            Self::Text => return problem.into_response(),
            Self::Gateway => v3::describe_problem(&problem),
            Self::Health => {
                json_line::to_vec(&json!({"health": "false", "reason": problem.text()}))
            }
        };
        problem.into_response().with_json(json)
    }
}
