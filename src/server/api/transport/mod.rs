//! Connections and their limits: TLS, HTTP/1, HTTP/2 and the frames of gRPC, for every version of the API.
//!
//! # Hazards of hyper
//!
//! hyper parses requests and writes responses, except those to parked watches, which `parked` writes. These modules
//! make up for settings that it lacks, and rely only on the protocol:
//!
//! | module | what hyper does without it |
//! |---|---|
//! | `request_guard` | accepts ambiguous headers, which allow request smuggling |
//! | `authority` | rejects the `:authority` that several clients of etcd send |
//! | `message_stream` | keeps an HTTP/2 response in memory while the client reads nothing |
//! | `cork` | makes a system call for each HTTP/2 frame of 256 bytes or more |
//! | `http2` | starts with windows of 64 KiB, at which a burst of keep-alives closes the connection |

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
pub(super) mod renewals;
mod request_guard;
pub(crate) mod response;
pub(super) mod slow_readers;
pub(super) mod socket;
mod state_headers;
