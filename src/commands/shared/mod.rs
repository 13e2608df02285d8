//! What several commands need: the client, output and tables, and the files of a new cluster.

pub(super) mod advised;
pub(super) mod client;
pub(super) mod clock_gap;
pub(super) mod key_name;
pub(super) mod new_cluster;
pub(super) mod output;
pub(super) mod printable_json;
pub(super) mod starting;
pub(super) mod table;

pub(crate) use client::reached_no_machine;
pub(crate) use client::{RequestError, TrustError, admin_client, client_of};
pub(crate) use clock_gap::warn_of_clock_gap;
pub(crate) use key_name::{KeyName, warn_of_unknown_key};
pub(crate) use starting::has_machine;
