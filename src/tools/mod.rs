//! The command-line tools: clients of a running cluster, tools for logs and backups, and recovery.

pub mod accounts;
mod at_start;
pub mod backup;
pub mod bench;
pub mod certificates;
pub(crate) mod check;
mod client;
pub(crate) mod damage;
pub mod erase;
pub mod force_new_cluster;
pub mod import;
mod intact_part;
pub mod joining;
mod key_name;
pub mod keys;
pub mod log;
pub mod machines;
pub mod mirror;
mod new_cluster;
mod previous_tls;
mod proxies;
pub mod quotas;
pub mod restore;
mod scratch_dir;
pub(crate) mod snapshot;
mod starting;
pub mod status;
mod table;
pub mod take_over;
pub(crate) mod top;

pub use at_start::AT_START;
pub(crate) use client::reached_no_machine;
pub use client::{RequestError, TrustError, admin_client, admin_socket_url, client_of};
pub use key_name::{KeyName, warn_of_unknown_key};
pub use proxies::{NoProxy, refuse_proxy};
pub use starting::{NotRunning, has_machine};
