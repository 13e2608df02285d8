//! The base: what all other parts build on. Nothing here opens the log, joins a cluster or serves a request.
//!
//! Like every part, it may use the libraries in `log/`, `projections/` and `follow/`. Its folders are nearly
//! independent, so start at the one that you need. Each may import those below it in the table.
//!
//! | folder | contents | guarantee |
//! |---|---|---|
//! | `retention_types` | types that say how much history is wanted and kept; `etcd_machine::upkeep` acts on them | no I/O |
//! | `health` | the conditions of a machine, which `etcd status` and the alerts report | no I/O; nothing else decides what is healthy |
//! | `tls` | certificates, and who is on the other side of a connection | a revoked certificate ends its connections |
//! | `metrics` | Prometheus metrics | no key, value or user in a label |
//! | `memory` | the pools of memory, and what each uses | readers are ended before the machine is |
//! | `decode` | values as people read them: fields, lines, Kubernetes objects | bounded on any input |
//! | `v3_messages` | the messages of etcd v3, as protobuf and as JSON | they match the descriptors of etcd |
//! | `util` | tasks, clocks, files, and what differs between operating systems | |
#![allow(
    missing_docs,
    clippy::missing_panics_doc,
    rustdoc::private_intra_doc_links,
    reason = "only this program uses the crate"
)]

pub mod decode;
pub mod health;
pub mod memory;
pub mod metrics;
pub mod retention_types;
pub mod tls;
pub mod util;
pub mod v3_messages;
