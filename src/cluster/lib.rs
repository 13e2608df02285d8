//! The cluster: how machines agree on one log, and how a machine writes to it and reads what it has applied.
//!
//! It may use `etcd-storage` and `etcd-base`. Start at `reads_and_writes/proposer/mod.rs`, and follow a write into
//! `consensus`. Each folder may import those below it in the table.
//!
//! | folder | contents | guarantee |
//! |---|---|---|
//! | `members` | machines join, move and leave | the next leader completes an interrupted change |
//! | `reads_and_writes` | the proposer, which packs commands into batches; the read barrier; views of the keys | nothing is acknowledged before it is applied |
//! | `consensus` | Raft: elections, heartbeats, replication; the only folder that knows openraft | messages are validated before openraft sees them |
//! | `publishing` | handing the applied state to readers, and waking watches; the state itself is in `etcd-projections` | applying never waits for a reader |
//! | `authentication` | passwords, tokens, failed attempts | no secret is stored in plain text |
//! | `peers` | messages between machines | bounded, hashed, with a timeout |
#![allow(
    missing_docs,
    clippy::missing_panics_doc,
    rustdoc::private_intra_doc_links,
    reason = "only this program uses the crate"
)]

pub mod authentication;
pub mod consensus;
pub mod members;
pub mod peers;
pub mod publishing;
pub mod reads_and_writes;
