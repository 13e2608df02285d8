//! The messages of the etcd v3 API, for the server, its client of etcd, snapshots and benchmarks.
//!
//! In protobuf, unknown fields are skipped, as it requires. JSON is written by hand, so there every message of a
//! write refuses them: a misspelled condition, lease or range must not be dropped.
//!
//! `api/v3/descriptors.rs` compares all messages with the descriptors of etcd.

mod accounts;
mod cluster;
mod concurrency;
mod keys;
pub mod message;

pub use accounts::*;
pub use cluster::*;
pub use concurrency::*;
pub use keys::*;
