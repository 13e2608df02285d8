//! General utilities. They depend on no other part of the program.

pub mod accept;
pub mod blocking;
pub mod clock;
pub mod error_chain;
pub mod files;
#[cfg(any(test, feature = "test-kits"))]
pub mod fuzz;
pub mod go_syntax;
pub mod key_pattern;
pub mod lock;
pub mod lock_holder;
pub mod network;
pub mod os;
pub mod pacer;
pub mod path_encoding;
pub mod pauses;
pub mod point_in_time;
pub mod printable;
pub mod rate_limit;
pub mod scope;
#[cfg(any(test, feature = "test-kits"))]
#[path = "../../../tests/support/scripts_are_tests.rs"]
pub mod scripts_are_tests;
pub mod stderr;
pub mod stride;
pub mod task;
pub mod text_file;
#[cfg(any(test, feature = "test-kits"))]
#[path = "../../../tests/support/timeout.rs"]
pub mod timeout;
pub mod yaml_file;

/// Whether this is the build of `cargo run` and of the tests, and not that of a release.
pub const IS_DEV_BUILD: bool = cfg!(dev_build);
