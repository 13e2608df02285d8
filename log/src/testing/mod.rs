//! Test support: disks with simulated crashes, a model of the log, and utilities.

#[cfg(test)]
mod compare;
#[cfg_attr(not(test), expect(dead_code, reason = "the tests of this crate use all of it"))]
mod crash_image;
#[cfg(test)]
mod crash_matrix;
#[cfg(feature = "simulated-disk")]
pub mod crashing;
#[cfg(test)]
pub(crate) mod fixtures;
#[cfg(test)]
mod mirror;
#[cfg(test)]
mod model;
#[cfg(test)]
mod okaywal_hazards;
#[cfg_attr(not(test), expect(dead_code, reason = "the tests of this crate use all of it"))]
mod simulated_disk;
#[cfg(test)]
mod steps;
#[cfg(test)]
#[path = "../../../tests/support/timeout.rs"]
pub(crate) mod timeout;
