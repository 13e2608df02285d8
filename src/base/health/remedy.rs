//! The remedies that conditions share with the errors of a start.
//!
//! They must also work for a service with TLS and users. So a command reaches a machine through its directory, and
//! a machine starts with all its settings. `tests/cluster/remedies.rs` follows them there.

/// How a machine joins its cluster again. With `-i`, a service would set its data aside at every start.
pub const START_EMPTY: &str = "start it as before, with -C and an empty directory";

/// How a member is replaced that cannot return with its directory.
pub const REPLACE: &str = "remove this machine (etcd machine remove NAME -d DIR, on a running machine), and start it as before, with -C and an empty directory";
