//! The command line, and each command.

pub mod accounts;
pub mod backup;
pub mod bench;
pub mod certificates;
pub mod check;
pub mod command_line;
pub mod erase;
pub mod etcdctl;
pub mod flags;
pub mod import;
pub mod joining;
pub mod keys;
pub mod log;
pub mod machines;
pub mod mirror;
pub mod pages;
pub mod quotas;
pub mod recover;
pub mod restore;
pub mod serve;
pub mod shared;
pub mod snapshot;
pub mod status;
pub mod top;
