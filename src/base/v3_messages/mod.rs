//! The messages of the etcd v3 API, for the server, its client of etcd, snapshots and benchmarks.
//!
//! Unknown fields are skipped, as protobuf requires. `api/v3/descriptors.rs` compares all messages with the
//! descriptors of etcd.

mod accounts;
mod cluster;
mod concurrency;
mod keys;
pub mod message;

pub use accounts::*;
pub use cluster::*;
pub use concurrency::*;
pub use keys::*;
