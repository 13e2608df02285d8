//! Agreement among the machines.

pub mod authentication;
pub mod consensus;
pub mod members;
pub mod peers;
pub mod publishing;
pub mod reads_and_writes;
