//! The flags that several commands have, and how their values are read.

pub(crate) mod cluster_arg;
pub(crate) mod connection;
pub(crate) mod environment;
pub(crate) mod home_dir;
pub(crate) mod key_arg;
pub(crate) mod scanner;
pub(crate) mod secrets_arg;
pub(crate) mod stale_arg;
pub(crate) mod store;
pub(crate) mod trust_args;
pub(crate) mod values;
pub(crate) mod when;
