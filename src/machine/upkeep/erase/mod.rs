//! Erasing: removes erased values from the files of this machine.
//!
//! Not here: when a step runs (`phase`), and how a file is redacted (`storage::erasure_pass`).

mod eraser;

pub(super) use eraser::Eraser;
