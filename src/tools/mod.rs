//! The command-line tools: clients of a running cluster, tools for logs and backups, and recovery.

pub mod accounts;
pub mod backup;
pub mod bench;
pub mod certificates;
mod client;
pub mod force_new_cluster;
pub mod import;
pub mod joining;
mod key_name;
pub mod keys;
pub mod log;
pub mod machines;
mod new_cluster;
mod port;
mod previous_tls;
pub mod quotas;
pub mod restore;
mod starting;
mod table;
mod trust;

pub use client::ClientError;
pub use key_name::{KeyName, warn_of_unknown_key};
pub use port::{Endpoint, PortError};
pub use starting::NotRunning;
pub use trust::{Authorization, Trust, TrustError};
