//! The HTTP API and the ports of a machine.
//!
//! ```text
//! socket ─▶ hyper ─▶ request guard ─▶ route ─▶ fields, key ─▶ node: propose, read, watch
//!             │           │                        │                    │
//!             └ malformed ┴─ ambiguous ────────────┴─ invalid ──────────┴─▶ response
//! ```
//!
//! Invalid input is answered here and never reaches the log. An error is a status and one line of
//! text ([`v1::problem`]).
//!
//! [`transport`] holds what does not depend on the version of the API; [`v1`] holds its routes.

mod access_log;
mod admin_socket;
mod admission;
mod calls;
mod client_listener;
mod client_port;
mod clients;
mod dispatch;
mod error_form;
mod etcd_peer;
mod monitoring;
mod multiplexed;
mod new_machine;
mod openapi;
mod page;
mod peer_port;
mod reserve_slots;
pub(crate) mod same_origin;
mod served_replay;
mod starting;
pub mod transport;
pub mod v1;
mod v3;

pub(crate) use admin_socket::serve_admin_socket;
pub(crate) use client_listener::ClientListener;
pub use client_listener::{CLIENT_PORT, ETCD_PORT, ListenAddress, PortRole};
pub use client_port::ClientPort;
pub use clients::serve_clients;
pub(crate) use monitoring::{serve_monitoring, serve_page};
pub(crate) use new_machine::NewMachine;
pub(crate) use peer_port::{PeerPort, serve_peers};
pub use same_origin::Origin;
pub(crate) use same_origin::SameOrigin;
pub(crate) use starting::{Stage, Startup};
pub use transport::limits::Limits;
pub use v3::RequestLimits;

/// Returns the routes of the client port, as metrics name them.
pub fn routes() -> impl Iterator<Item = &'static str> {
    access_log::ROUTES.into_iter()
}

/// Returns the methods of gRPC that the client port serves.
pub fn methods() -> impl Iterator<Item = &'static str> {
    v3::METHODS.iter().map(|(method, ..)| *method)
}
