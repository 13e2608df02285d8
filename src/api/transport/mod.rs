//! Connections and their limits: TLS, HTTP/1, HTTP/2 and the frames of gRPC, for every version of the API.

mod authority;
pub(super) mod body;
mod body_timeout;
pub(super) mod connection_budget;
pub(super) mod connection_state;
mod cork;
pub mod error_code;
pub(super) mod full_flag;
pub(super) mod grpc;
pub(super) mod grpc_request;
pub(super) mod http1;
pub(super) mod http2;
pub(super) mod limits;
pub(super) mod message_stream;
mod monitor;
mod parked;
pub(super) mod protocol_detection;
mod request_guard;
pub mod response;
pub(super) mod slow_readers;
pub(super) mod socket;
mod state_headers;
