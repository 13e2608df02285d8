//! The files of etcd: its snapshots, and the data directory of a member.

pub mod member;
pub mod names;
pub mod snapshot;
