//! The files of a data directory other than the log itself, the log as a stream, and the files of etcd.

pub(crate) mod adoption;
mod aside;
mod ballast;
pub mod checkpoint;
pub mod clock_file;
pub mod data_dir;
mod data_dir_error;
pub mod disk_space;
pub(crate) mod etcd_guard;
pub mod etcd_member;
pub mod etcd_names;
pub(crate) mod etcd_snapshot;
pub mod events;
pub(crate) mod file_system;
pub mod founding_file;
pub mod identity;
pub mod lock;
pub mod log_stream;
pub mod machine_storage;
pub(crate) mod marker;
pub mod other_etcd;
mod ownership;
pub mod recovery;
pub mod release;
pub mod restored_file;
pub mod value_file;
