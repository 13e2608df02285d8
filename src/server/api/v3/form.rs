//! The two forms of a call: protobuf over gRPC, and JSON for the gateway.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use etcd_base::util::blocking::{LONG_BYTES, busy};
use etcd_base::util::text_file;
use etcd_log::json_line;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::txn_size::operations_in_protobuf;
use super::{Reply, RequestLimits};
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::grpc::{self, Code, Failure, GrpcBody};
use crate::api::transport::grpc_request::{self, TOO_MANY_FIELDS};
use crate::api::transport::response::Response;
use crate::api::transport::slow_readers::written_by;
use crate::api::v1::problem::Problem;

/// The maximum number of fields, objects and lists in a request. An object needs a few bytes, but a hundred
/// times as much memory once it is read.
const MAX_FIELDS: usize = 100_000;

/// Further ones for each operation that a raised limit permits.
const OPERATION_FIELDS: usize = 6;

/// The fields of requests that etcd's definition has in camel case.
const IN_CAMEL_CASE: [&str; 5] = ["isLearner", "memberID", "peerURLs", "permType", "targetID"];

/// How a request is read and a response written.
pub(in crate::api) trait Encoding {
    type Response;

    /// Returns at least how many operations and conditions the body of a transaction has, without decoding it.
    fn operations(body: &[u8]) -> usize;

    /// Decodes a request in which so many operations were counted, or returns the response to an invalid one.
    fn decode<M: Message + Default + DeserializeOwned>(
        &self,
        body: Vec<u8>,
        operations: usize,
    ) -> Result<M, Self::Response>;

    async fn respond<M: Message + Serialize + 'static>(
        self,
        response: Result<Reply<M>, Failure>,
    ) -> Self::Response;
}

/// Protobuf over gRPC.
pub(in crate::api) struct Protobuf {
    pub(in crate::api) connection: Arc<ConnectionState>,
}

impl Encoding for Protobuf {
    type Response = hyper::Response<GrpcBody>;

    fn operations(body: &[u8]) -> usize {
        operations_in_protobuf(body)
    }

    fn decode<M: Message + Default>(
        &self,
        body: Vec<u8>,
        operations: usize,
    ) -> Result<M, Self::Response> {
        grpc_request::decode(body, operations).map_err(grpc::failed)
    }

    async fn respond<M: Message + 'static>(
        self,
        response: Result<Reply<M>, Failure>,
    ) -> Self::Response {
        match response {
            Ok(Reply { message, parts, permit, unsent }) => {
                grpc::respond(message, parts, (permit, unsent), &self.connection).await
            }
            Err(failure) => grpc::failed(failure),
        }
    }
}

/// JSON, for the gateway.
pub(super) struct Json {
    pub(super) connection: Arc<ConnectionState>,
}

impl Encoding for Json {
    type Response = Result<Response, GatewayError>;

    /// An operation has two objects, a condition has one, and so has the transaction.
    fn operations(body: &[u8]) -> usize {
        memchr::memchr_iter(b'{', body).count() / 2
    }

    fn decode<M: DeserializeOwned>(&self, body: Vec<u8>, _: usize) -> Result<M, Self::Response> {
        // An empty body stands for a request without fields.
        let body = if body.trim_ascii().is_empty() { b"{}".to_vec() } else { body };
        let value = serde_json::from_slice(&body).map(in_snake_case);
        drop(body);
        value.and_then(serde_json::from_value).map_err(|error| Err(GatewayError::invalid(error)))
    }

    async fn respond<M: Message + Serialize + 'static>(
        self,
        response: Result<Reply<M>, Failure>,
    ) -> Self::Response {
        let Reply { message, permit, .. } = response?;
        let Some(permit) = permit else {
            let is_long = message.encoded_len() > LONG_BYTES;
            return Ok(Response::json(busy(is_long, || json_line::to_vec(&message))));
        };
        Ok(Response::pieces(written_by(self.connection, permit.hold.clone(), move |out| {
            let _permit = permit;
            json_line::write(out, &message)
        })))
    }
}

/// Checks the text of a request, before it is read as JSON.
pub(super) fn check(body: Vec<u8>, limits: RequestLimits) -> io::Result<Vec<u8>> {
    let max = MAX_FIELDS + OPERATION_FIELDS * limits.further_operations();
    if memchr::memchr3_iter(b'{', b'[', b',', &body).count() > max {
        return Err(io::Error::other(TOO_MANY_FIELDS.1));
    }
    // Nearly all requests begin so, and need no copy.
    if body.starts_with(b"{") { Ok(body) } else { text_file::decode(body) }
}

/// Why a call of the gateway has failed.
pub(in crate::api) enum GatewayError {
    /// As a call of gRPC would.
    Failed(Failure),
    /// The request is not valid JSON for its method.
    Invalid(String),
    /// As a request of the v1 API would.
    Http(Problem),
}

impl GatewayError {
    pub(super) fn invalid(error: impl Display) -> Self {
        Self::Invalid(format!("invalid request: {error}"))
    }

    pub(in crate::api) fn code(&self) -> Code {
        match self {
            Self::Failed(Failure(code, _)) => *code,
            Self::Invalid(_) => Code::InvalidArgument,
            Self::Http(problem) => Code::of_http(problem.status()),
        }
    }

    /// Returns its response, or the problem that the caller responds to.
    pub(in crate::api) fn into_response(self) -> Result<Response, Problem> {
        let code = self.code();
        let respond = |text| Response::json_with(code.http_status(), described(code, text));
        match self {
            Self::Failed(Failure(_, text)) => Ok(respond(text)),
            Self::Invalid(ref text) => Ok(respond(text)),
            Self::Http(problem) => Err(problem),
        }
    }
}

impl From<Failure> for GatewayError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<Problem> for GatewayError {
    fn from(problem: Problem) -> Self {
        Self::Http(problem)
    }
}

/// Describes a problem that the gateway shares with the v1 API.
pub(in crate::api) fn describe_problem(problem: &Problem) -> Vec<u8> {
    described(Code::of_http(problem.status()), problem.text())
}

/// Describes a failure in the last line of a stream.
pub(super) fn last_line(Failure(code, text): Failure) -> Vec<u8> {
    let status = code.http_status();
    let error = json!({"error": {
        "grpc_code": code as i32,
        "http_code": status.as_u16(),
        "message": text,
        "http_status": status.canonical_reason(),
    }});
    let mut line = Vec::new();
    json_line::append(&mut line, &error);
    line
}

/// Describes a failure, with the fields in etcd's order.
fn described(code: Code, text: &str) -> Vec<u8> {
    #[derive(Serialize)]
    struct Described<'t> {
        error: &'t str,
        message: &'t str,
        code: i32,
    }
    json_line::to_vec(&Described { error: text, message: text, code: code as i32 })
}

/// Converts the names of fields to snake case. Clients may use either. `null` stands for a missing field.
pub(super) fn in_snake_case(value: Value) -> Value {
    let snake = |name: String| {
        // Names in capitals, such as `ID`, are the same in both.
        let is_lower = name.starts_with(|first: char| first.is_ascii_lowercase());
        if !is_lower || IN_CAMEL_CASE.contains(&name.as_str()) {
            return name;
        }
        let mut snake = String::with_capacity(name.len() + 4);
        for letter in name.chars() {
            if letter.is_ascii_uppercase() {
                snake.push('_');
            }
            snake.push(letter.to_ascii_lowercase());
        }
        snake
    };
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            let fields = fields.map(|(name, value)| (snake(name), in_snake_case(value)));
            Value::Object(fields.collect::<Map<_, _>>())
        }
        Value::Array(values) => values.into_iter().map(in_snake_case).collect(),
        value => value,
    }
}
