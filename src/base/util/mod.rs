//! General utilities. They depend on no other part of the program.

pub(crate) mod accept;
pub(crate) mod blocking;
pub mod clock;
pub mod error_chain;
pub(crate) mod files;
#[cfg(test)]
pub(crate) mod fuzz;
pub(crate) mod go_syntax;
pub mod key_pattern;
pub(crate) mod lock;
pub(crate) mod lock_holder;
pub(crate) mod network;
pub(crate) mod os;
pub(crate) mod pacer;
pub(crate) mod path_encoding;
pub(crate) mod pauses;
pub mod point_in_time;
pub mod printable;
pub(crate) mod rate_limit;
pub mod scope;
#[cfg(test)]
#[path = "../../../tests/support/scripts_are_tests.rs"]
pub(crate) mod scripts_are_tests;
pub mod stderr;
pub(crate) mod stride;
pub(crate) mod task;
pub(crate) mod text_file;
#[cfg(test)]
#[path = "../../../tests/support/timeout.rs"]
pub(crate) mod timeout;
pub(crate) mod yaml_file;
