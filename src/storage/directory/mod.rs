//! A data directory: its identity, lock, markers and disk, and the state with which a machine starts from it.

pub mod adoption;
mod aside;
mod ballast;
pub mod clock_file;
pub mod data_dir;
mod data_dir_error;
pub mod disk_space;
pub mod etcd_guard;
pub mod file_system;
pub mod founding_file;
pub mod identity;
pub mod lock;
pub mod log_copy;
pub mod log_stream;
pub mod machine_storage;
pub mod marker;
pub mod other_etcd;
mod ownership;
pub mod recovery;
pub mod release;
pub mod restored_file;
pub mod value_file;
