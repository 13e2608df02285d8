//! The server: the ports of a machine, and the process that runs it.
//!
//! It may use `etcd-machine` and all parts below that. Start at `api/v1/mod.rs` for the routes, and at
//! `process/mod.rs` for a start. Each folder may import those below it in the table.
//!
//! | folder | contents | guarantee |
//! |---|---|---|
//! | `process` | one process: start, founding a cluster, signals, stop | accepted requests are finished before it stops |
//! | `api` | HTTP and gRPC: the v1 API in `v1`, that of etcd v3 in `v3`, connections and limits in `transport` | invalid requests never reach the log |
//! | `page` | the web page, in JavaScript, which `api/page.rs` serves | it uses only the public API |
#![allow(
    missing_docs,
    clippy::missing_panics_doc,
    rustdoc::private_intra_doc_links,
    reason = "only this program uses the crate"
)]

pub mod api;
pub mod process;
