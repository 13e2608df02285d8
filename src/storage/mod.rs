//! The files of a machine.

pub mod backup;
pub mod checkpoint;
pub mod directory;
pub mod erasure_pass;
pub mod etcd_files;
pub mod events;
