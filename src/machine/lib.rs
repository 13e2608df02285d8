//! A machine without its ports: all that it does for clients, and the work that it does by itself.
//!
//! It may use `etcd-cluster`, `etcd-storage` and `etcd-base`. Start at `operations/handle.rs` for what a machine
//! consists of, and at `operations/client.rs` for what a request may do. Each folder may import those below it in the table.
//!
//! | folder | contents | guarantee |
//! |---|---|---|
//! | `operations` | what both APIs and other machines call: reads, writes, leases, accounts; the facts for health and metrics | no operation without its permission |
//! | `join.rs` | asking a cluster to take a new machine | the log has each machine once |
//! | `mirror` | recording the changes of an etcd | changes that it has missed are marked as a gap |
//! | `past` | earlier events and states, from the event store: watches, history, the plan of an undo | no event is skipped or repeated; no file is changed |
//! | `upkeep` | trimming, fetching and erasing history; refilling the event store | nothing else deletes history |
//! | `command_text` | commands as people read them | no secret hash |
//! | `etcd_client` | a client of etcd v3, for the mirror and the commands `check` and `undo --write-to` | keys are read in bounded pieces |
#![allow(
    missing_docs,
    clippy::missing_panics_doc,
    rustdoc::private_intra_doc_links,
    reason = "only this program uses the crate"
)]

pub mod command_text;
pub mod etcd_client;
pub mod join;
pub mod mirror;
pub mod operations;
pub mod past;
pub mod upkeep;
