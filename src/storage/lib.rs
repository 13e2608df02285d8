//! Storage: the files of one machine beside its log, and its backups. The log's own files are in `etcd-log`.
//!
//! It may use `etcd-base`. Start at `directory/data_dir.rs`, which draws a data directory. Each folder may import
//! those below it in the table.
//!
//! | folder | contents | guarantee |
//! |---|---|---|
//! | `backup` | copies of the log in a folder or in S3 | what the status reports was read back |
//! | `erasure_pass` | removing erased values from the files of a machine or a backup | the log is valid after each step |
//! | `etcd_files` | reading and writing the snapshots of etcd; reading the directory of one of its members | |
//! | `checkpoint` | the state at an index, on disk, and when the next one is due | |
//! | `events` | the event store: all kept events, indexed by key | a cache of the log |
//! | `directory` | a data directory: identity, lock, markers, disk space, compatible releases | one process uses it at a time |
//!
//! The last three may import each other.
#![allow(
    missing_docs,
    clippy::missing_panics_doc,
    rustdoc::private_intra_doc_links,
    reason = "only this program uses the crate"
)]

pub mod backup;
pub mod checkpoint;
pub mod directory;
pub mod erasure_pass;
pub mod etcd_files;
pub mod events;
