//! Tests of the projections through the public API.

mod bytes;
mod commits;
mod erasure;
mod feeds;
mod forged_states;
mod laws;
mod many_leases;
mod members;
mod mirror;
mod partial;
mod permissions;
mod random_log;
mod reverts;
mod revisions;
mod scripts;
#[path = "../../../tests/support/scripts_are_tests.rs"]
mod scripts_are_tests;
mod skips;
#[path = "../../../tests/support/timeout.rs"]
mod timeout;
