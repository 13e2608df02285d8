//! Erasing: removes erased values from the files of this machine.

mod job;

pub(super) use job::Eraser;
