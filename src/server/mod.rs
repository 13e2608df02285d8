//! The ports and the process of a machine.

pub mod api;
pub mod process;
