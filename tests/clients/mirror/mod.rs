//! A mirror beside a real etcd.

mod access;
pub(crate) mod checks;
mod faults;
mod pair;
mod places;
mod recording;
mod relay;
mod reports;
mod seeded;
mod snapshots;
mod undo;
mod write_to;

pub(crate) use pair::Pair;
