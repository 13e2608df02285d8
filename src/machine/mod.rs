//! One machine, without its ports.

pub mod etcd_client;
pub mod join;
pub mod mirror;
pub mod operations;
pub mod past;
pub mod upkeep;
